//! Limits how fast somebody can guess the token.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use trine_platform::network_of;
use trine_protocol::Moment;

/// How many logins of one network may fail at once.
const MAX_FAILURES: u32 = 5;
/// After this time, one more login may fail.
const DELAY: Duration = Duration::from_secs(12);
/// The maximum number of networks in the list.
const MAX_NETWORKS: usize = 4096;

/// The networks with failed logins. For each network: the time from which on [`MAX_FAILURES`] logins may fail
/// again.
#[derive(Debug, Default)]
pub(super) struct FailedLogins(Mutex<HashMap<IpAddr, Moment>>);

impl FailedLogins {
    /// Checks a login with `is_right`, and returns the result. Two attempts are never checked at the same
    /// time.
    ///
    /// # Errors
    /// Too many logins of this network have failed, so this one was not checked. Contains the time until the
    /// next one will be.
    pub(super) fn attempt(
        &self,
        from: IpAddr,
        now: Moment,
        is_right: impl FnOnce() -> bool,
    ) -> Result<bool, Duration> {
        let from = network_of(from);
        let mut networks = self.0.lock();
        let recovery = networks.get(&from).map_or(Duration::ZERO, |until| now.until(*until));
        let wait = recovery.saturating_sub(DELAY * (MAX_FAILURES - 1));
        if !wait.is_zero() {
            return Err(wait);
        }
        if is_right() {
            return Ok(true);
        }
        if networks.len() >= MAX_NETWORKS {
            networks.retain(|_, until| !now.until(*until).is_zero());
        }
        if networks.len() >= MAX_NETWORKS {
            // Somebody uses thousands of networks. Forget the network whose delay ends first.
            let first = networks.iter().min_by_key(|(_, until)| **until).map(|(network, _)| *network);
            if let Some(first) = first {
                networks.remove(&first);
            }
        }
        networks.insert(from, now + recovery + DELAY);
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_five_failures_in_a_minute_there_is_a_delay() {
        let logins = FailedLogins::default();
        let at = |seconds| Moment::ZERO + Duration::from_secs(seconds);
        let [guesser, other]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|a| a.parse().unwrap());
        for _ in 0..5 {
            assert_eq!(logins.attempt(guesser, at(100), || false), Ok(false));
        }
        // The right token must wait, too: otherwise the delay would limit nobody.
        let wait = logins.attempt(guesser, at(102), || unreachable!());
        assert_eq!(wait, Err(Duration::from_secs(10)));
        assert_eq!(logins.attempt(other, at(102), || true), Ok(true));
        assert_eq!(logins.attempt(guesser, at(112), || false), Ok(false));
        assert!(logins.attempt(guesser, at(113), || true).is_err());
        assert_eq!(logins.attempt(guesser, at(124), || true), Ok(true));
        // A minute later, five more may fail.
        for _ in 0..5 {
            assert_eq!(logins.attempt(guesser, at(240), || false), Ok(false));
        }
        assert!(logins.attempt(guesser, at(240), || true).is_err());
    }

    #[test]
    fn many_networks_need_little_memory() {
        let logins = FailedLogins::default();
        for i in 0..5_000_u32 {
            let from = IpAddr::V4(i.into());
            assert_eq!(logins.attempt(from, Moment::ZERO, || false), Ok(false));
        }
        assert_eq!(logins.0.lock().len(), MAX_NETWORKS);
    }
}
