//! The epochs that a log consists of, and the point where two logs diverge.

use serde::{Deserialize, Serialize};
use trine_protocol::{Epoch, Position};
use trine_store::LogHistory;

use crate::CopyId;

/// The history of a log: `forks` with the earlier epochs, oldest first, then the current epoch, which is
/// still being written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochHistory {
    /// The identity of the data.
    pub identity: CopyId,
    /// The earlier epochs, each with the offset at which it ends in this log.
    pub forks: Vec<Fork>,
    /// The current epoch.
    pub epoch: Epoch,
    /// The end of the log when this history was read.
    pub end: u64,
    /// Whether other nodes can already rewind to this log. A primary is ready once it has passed its first
    /// checkpoint.
    pub rewind_ready: bool,
    /// The suffix that standbys append to their names when they connect to this log. Only for databases that
    /// identify standbys by name alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_names: Option<String>,
    /// The machine on which the log is written. Only where the database of another node on the same machine
    /// has to know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// The offset from which on the primary still has its log. Only for databases that do not tell a standby
    /// themselves that the log it needs is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_start: Option<u64>,
}

/// The end of one epoch's part of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fork {
    /// The epoch (PostgreSQL: the timeline).
    pub epoch: Epoch,
    /// The offset at which the log continues with the next epoch.
    pub end: u64,
}

impl EpochHistory {
    /// The end of `epoch` in this log. `None` when the log does not contain the epoch, `u64::MAX` when the
    /// epoch is still being written.
    #[must_use]
    pub fn end_of(&self, epoch: Epoch) -> Option<u64> {
        if epoch == self.epoch {
            return Some(u64::MAX);
        }
        self.forks.iter().find(|f| f.epoch == epoch).map(|f| f.end)
    }

    /// The point up to which both logs are the same, and the last epoch of the common part. `None`: the logs
    /// have nothing in common.
    #[must_use]
    pub fn common_prefix(&self, other: &Self) -> Option<Fork> {
        let own = self.forks.iter().map(|f| f.epoch).chain([self.epoch]);
        own.filter_map(|epoch| {
            let end = self.end_of(epoch)?.min(other.end_of(epoch)?);
            Some(Fork { epoch, end })
        })
        .next_back()
    }
}

impl From<&EpochHistory> for LogHistory {
    fn from(history: &EpochHistory) -> Self {
        let earlier = history.forks.iter().map(|fork| Position { epoch: fork.epoch, offset: fork.end });
        Self { earlier: earlier.collect(), epoch: history.epoch }
    }
}

/// The part of a copy's log that a primary's log does not have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DivergedLog {
    /// The history of the copy's log. This log ends with the part.
    pub own: EpochHistory,
    /// Where the part begins: up to this point, both logs are the same.
    pub fork: Fork,
    /// The epoch of the primary.
    pub epoch: Epoch,
}

impl DivergedLog {
    /// Compares a copy's log with the log of a primary. `None`: the primary has all of the copy's log, or the
    /// logs have nothing in common.
    pub fn find(own: &EpochHistory, primary: &EpochHistory) -> Option<Self> {
        let fork = own.common_prefix(primary).filter(|fork| own.end > fork.end)?;
        Some(Self { own: own.clone(), fork, epoch: primary.epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(forks: &[(u64, u64)], epoch: u64) -> EpochHistory {
        let forks = forks.iter().map(|&(e, end)| Fork { epoch: Epoch(e), end }).collect();
        EpochHistory {
            identity: CopyId(7),
            forks,
            epoch: Epoch(epoch),
            end: 1000,
            rewind_ready: true,
            standby_names: None,
            machine: None,
            log_start: None,
        }
    }

    #[test]
    fn where_logs_part() {
        let one = history(&[], 1);
        let five = history(&[(1, 100)], 5);
        let six = history(&[(1, 100)], 6);
        let seven = history(&[(1, 100), (5, 200)], 7);
        assert_eq!(five.common_prefix(&one), Some(Fork { epoch: Epoch(1), end: 100 }));
        assert_eq!(one.common_prefix(&seven), Some(Fork { epoch: Epoch(1), end: 100 }));
        assert_eq!(five.common_prefix(&six), Some(Fork { epoch: Epoch(1), end: 100 }));
        assert_eq!(five.common_prefix(&seven), Some(Fork { epoch: Epoch(5), end: 200 }));
        assert_eq!(five.common_prefix(&five), Some(Fork { epoch: Epoch(5), end: u64::MAX }));
        assert_eq!(history(&[], 3).common_prefix(&seven), None);
    }

    #[test]
    fn what_only_the_copy_has() {
        let primary = history(&[(1, 100), (5, 200)], 7);
        let copy = |end| EpochHistory { end, ..history(&[(1, 100)], 5) };
        assert_eq!(DivergedLog::find(&copy(200), &primary), None);
        let found = DivergedLog::find(&copy(201), &primary).unwrap();
        assert_eq!((found.fork, found.epoch), (Fork { epoch: Epoch(5), end: 200 }, Epoch(7)));
        assert_eq!(DivergedLog::find(&history(&[], 3), &primary), None);
    }
}
