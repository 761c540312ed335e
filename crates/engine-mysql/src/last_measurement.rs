//! What the measurements of the database keep for the next ones.

use std::time::Duration;

use super::file_sizes::WrittenLog;

/// What a measurement keeps for the next one.
#[derive(Debug, Default)]
pub(super) struct MeasuredProcess {
    /// The database's process id. The other fields belong to this process.
    pub(super) process: u32,
    /// The start of the database. The database only tells how many seconds ago it was, so the start would
    /// seem to change if it was computed again.
    pub(super) started_at: Option<Duration>,
    pub(super) written: WrittenLog,
}

/// The waits for an acknowledgement that have ended since the start of the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CommitWaits {
    /// The process id of the database.
    pub(super) process: u32,
    pub(super) count: u64,
    /// The time of all waits together, in microseconds.
    pub(super) micros: u64,
}

impl CommitWaits {
    /// The average of the waits since `before`. `None`: there were none, or the database has started since.
    pub(super) fn average_since(self, before: Self) -> Option<Duration> {
        if self.process != before.process {
            return None;
        }
        let (count, micros) =
            (self.count.checked_sub(before.count)?, self.micros.checked_sub(before.micros)?);
        micros.checked_div(count).map(Duration::from_micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_waits_count() {
        let waits = |process, count, micros| CommitWaits { process, count, micros };
        let before = waits(7, 100, 5_000_000);
        assert_eq!(waits(7, 104, 5_010_000).average_since(before), Some(Duration::from_micros(2500)));
        assert_eq!(before.average_since(before), None);
        // The database has started again, or somebody has reset its counters.
        assert_eq!(waits(8, 104, 5_010_000).average_since(before), None);
        assert_eq!(waits(7, 2, 10_000).average_since(before), None);
    }
}
