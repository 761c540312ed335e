//! The epochs that a log consists of.

use serde::{Deserialize, Serialize};
use trine_protocol::{Epoch, Position};

/// The history of the log that the primary of `epoch` writes.
///
/// Up to the end of an earlier epoch, this log has the same bytes as the log of that epoch. After this
/// offset, the log of the earlier epoch may have bytes that were never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHistory {
    /// The earlier epochs, oldest first, each with the offset at which it ends in this log.
    pub earlier: Vec<Position>,
    /// The epoch that is still being written.
    pub epoch: Epoch,
}

impl LogHistory {
    /// The offset up to which the log of `epoch` is the same as this log. `None`: this log does not contain
    /// the epoch.
    #[must_use]
    pub fn shared_with(&self, epoch: Epoch) -> Option<u64> {
        if epoch == self.epoch {
            return Some(u64::MAX);
        }
        self.earlier.iter().find(|end| end.epoch == epoch).map(|end| end.offset)
    }

    /// Whether the log of another epoch up to `end` is a part of this log.
    #[must_use]
    pub fn contains(&self, end: Position) -> bool {
        self.shared_with(end.epoch).is_some_and(|shared| end.offset <= shared)
    }

    /// The epoch that has written the last byte before `offset`.
    #[must_use]
    pub fn epoch_before(&self, offset: u64) -> Epoch {
        self.earlier.iter().find(|end| offset <= end.offset).map_or(self.epoch, |end| end.epoch)
    }

    /// The history of the part of this log before `offset`.
    #[must_use]
    pub fn up_to(&self, offset: u64) -> Self {
        let epoch = self.epoch_before(offset);
        Self { earlier: self.earlier.iter().copied().take_while(|end| end.epoch != epoch).collect(), epoch }
    }
}
