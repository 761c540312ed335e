//! How long a restore takes: the reading by a sample, and the replay by the last test restore.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use trine_store::{LogReader, ReplayTime, RestorePlan, Store, StoreError};

/// How long the base backup is read for the sample, and how long the log.
const SAMPLE_TIME: Duration = Duration::from_secs(3);
/// A test restore says nothing about a log that is this many times as long as its own.
const MAX_EXTRAPOLATION: u64 = 100;

/// The time in which this machine fetches, decrypts and checks the two parts of a restore. `None`: the store
/// has delivered nothing of the part.
#[derive(Clone, Copy, Debug)]
pub struct ReadEstimate {
    backup: Option<Duration>,
    log: Option<Duration>,
}

impl ReadEstimate {
    /// Reads the beginning of the base backup, and the beginning of the log. Writes nothing.
    pub async fn measure(store: &Store, plan: RestorePlan) -> Self {
        let read = AtomicU64::new(0);
        let count = |amount| {
            read.fetch_add(amount, Ordering::Relaxed);
        };
        let backup = sample(store.read_backup(&plan.backup, None, &count), &read, plan.backup.size).await;
        let length = plan.log.length();
        Self { backup, log: sample(read_log(plan.log, count), &read, length).await }
    }

    /// The time for both parts.
    pub fn total(self) -> Option<Duration> {
        Some(self.backup?.saturating_add(self.log?))
    }

    /// The lines for `--dry-run`.
    pub fn describe(self) -> String {
        let (Some(total), Some(backup), Some(log)) = (self.total(), self.backup, self.log) else {
            return "  reading      unknown: the store is slow or damaged, see `trine backup verify`"
                .to_owned();
        };
        let [total, backup, log] = [total, backup, log].map(round_up);
        let indent = " ".repeat(15);
        format!(
            "  reading      about {total}: base backup {backup}, log {log}\n\
             {indent}This rests on reading each for up to {} s on this machine.\n\
             {indent}The disk and the clones of the other nodes add to it.",
            SAMPLE_TIME.as_secs()
        )
    }
}

/// How long the replay of `length` bytes or transactions takes, at the rate of the last test restore. The
/// start of the database is in this rate, so a longer log gets rather too much time.
pub fn replay_time(tested: Option<ReplayTime>, length: u64) -> Option<Duration> {
    let tested = tested.filter(|tested| length <= tested.length.saturating_mul(MAX_EXTRAPOLATION))?;
    let factor = length as f64 / tested.length.max(1) as f64;
    Duration::try_from_secs_f64(tested.duration_ms as f64 / 1000.0 * factor).ok()
}

/// The line for `--dry-run`.
pub fn describe_replay(time: Option<Duration>) -> String {
    match time.map(round_up) {
        Some(time) => format!("  replay       about {time} more, at the rate of the last test restore"),
        None => "  replay       unknown: no test restore has had enough transaction log".to_owned(),
    }
}

/// Runs `work` for a while, and scales the time from the amount in `read` to `total`.
async fn sample(
    work: impl Future<Output = Result<(), StoreError>>,
    read: &AtomicU64,
    total: u64,
) -> Option<Duration> {
    read.store(0, Ordering::Relaxed);
    let began = Instant::now();
    match timeout(SAMPLE_TIME, work).await {
        Ok(ended) => ended.ok().map(|()| began.elapsed()),
        Err(_) => {
            let share = read.load(Ordering::Relaxed) as f64 / total as f64;
            Duration::try_from_secs_f64(began.elapsed().as_secs_f64() / share).ok()
        }
    }
}

/// Calls `count` with the number of bytes or transactions.
async fn read_log(mut log: LogReader, count: impl Fn(u64)) -> Result<(), StoreError> {
    while let Some(bytes) = log.next_bytes().await? {
        count(bytes.len() as u64);
    }
    let mut counted = log.from;
    while let Some(batch) = log.next_transactions().await? {
        // Each part of a large transaction has its number.
        count(batch.transactions.iter().filter(|t| t.number > counted).count() as u64);
        counted = batch.transactions.last().map_or(counted, |last| last.number);
    }
    Ok(())
}

fn round_up(time: Duration) -> String {
    match time.as_secs().saturating_add(1) {
        seconds @ ..90 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_test_restore_says_nothing_about_a_long_replay() {
        let tested = Some(ReplayTime { length: 1000, duration_ms: 2000 });
        assert!(describe_replay(replay_time(tested, 100_000)).contains("about 4 min"));
        assert_eq!((replay_time(tested, 100_001), replay_time(None, 1)), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_sample_is_scaled_to_the_whole_and_silence_is_no_estimate() {
        let read = AtomicU64::new(0);
        let reads = async |amount| {
            read.store(amount, Ordering::Relaxed);
            std::future::pending().await
        };
        let (backup, log) = (sample(reads(10), &read, 1000).await, sample(reads(0), &read, 1000).await);
        assert_eq!(backup.map(|time| time.as_secs()), Some(300));
        assert!(ReadEstimate { backup, log }.describe().contains("unknown"));
        let text = ReadEstimate { backup, log: Some(Duration::from_millis(2500)) }.describe();
        assert!(text.contains("about 6 min") && text.contains("log 3 s"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
