//! Waits for states, with a deadline. Also contains the clock that all processes on this machine share.

use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, bail};
use trine_platform::{BootClock, Clock};

/// The pause between two checks of a state. It grows with the wait, because checks take the processor from
/// what is waited for.
fn pause_after(waited: Duration) -> Duration {
    (waited / 16).clamp(Duration::from_millis(25), Duration::from_millis(200))
}

/// Returns the nanoseconds since this machine's boot. The test, its clients and every namespace have the same
/// clock.
#[must_use]
pub fn now_ns() -> u64 {
    BootClock.now().as_nanos()
}

/// The seconds from one value of [`now_ns`] to another. 0 if the second value is earlier.
#[must_use]
pub fn seconds_between(from_ns: u64, to_ns: u64) -> f64 {
    Duration::from_nanos(to_ns.saturating_sub(from_ns)).as_secs_f64()
}

/// For how long some task of this machine has waited for a processor, since its boot. Zero if the kernel does
/// not say.
fn processor_pressure() -> Duration {
    let text = fs::read_to_string("/proc/pressure/cpu").unwrap_or_default();
    let total = text.split_whitespace().find_map(|word| word.strip_prefix("total=")?.parse().ok());
    Duration::from_micros(total.unwrap_or(0))
}

/// The part of a wait that counts towards its deadline. Saturated processors slow all work, and make the
/// agents patient, so such time counts a third.
fn counted(waited: Duration, pressure: Duration) -> Duration {
    waited.saturating_sub(pressure.min(waited) * 2 / 3)
}

/// Calls `check` until it returns a value. An error of `check` counts as "not yet". If the deadline passes,
/// the message contains the error of the last call. On a saturated machine, the deadline is up to three times
/// as late.
///
/// # Errors
/// The deadline has passed.
pub fn wait_for<T>(what: &str, within: Duration, mut check: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let clock = BootClock;
    let (start, pressure) = (clock.now(), processor_pressure());
    loop {
        let last = match check() {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => None,
            Err(e) => Some(e),
        };
        let waited = clock.now().since(start);
        if waited > within && counted(waited, processor_pressure().saturating_sub(pressure)) > within {
            match last {
                Some(e) => bail!("waited {waited:.0?} in vain for: {what}; the last look failed: {e:#}"),
                None => bail!("waited {waited:.0?} in vain for: {what}"),
            }
        }
        thread::sleep(pause_after(waited));
    }
}

/// Like [`wait_for`], for a condition.
///
/// # Errors
/// The deadline has passed.
pub fn wait_until(what: &str, within: Duration, mut check: impl FnMut() -> Result<bool>) -> Result<()> {
    wait_for(what, within, || Ok(check()?.then_some(())))
}

/// Waits for an answer as long as a client runs, and a few seconds more.
pub(crate) async fn while_running<T>(
    is_stopped: impl Fn() -> bool,
    answer: impl Future<Output = T>,
) -> Result<T, tokio::time::error::Elapsed> {
    let mut answer = std::pin::pin!(answer);
    loop {
        let was_stopped = is_stopped();
        let result = tokio::time::timeout(Duration::from_secs(3), &mut answer).await;
        if result.is_ok() || was_stopped {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_puts_a_deadline_off_but_not_for_ever() {
        let of_a_minute =
            |pressure| counted(Duration::from_secs(60), Duration::from_secs(pressure)).as_secs();
        assert_eq!([0, 30, 60, 61].map(of_a_minute), [60, 40, 20, 20]);
    }
}
