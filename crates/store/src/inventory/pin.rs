//! The objects that one restore needs.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::log::PieceName;
use crate::{BackupId, Manifest};

/// A base backup and a range of the log, which stay although the objects around them expire.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Pin {
    pub(crate) backup: BackupId,
    pub(crate) chain: BackupId,
    pub(crate) log: Range<u64>,
}

impl Pin {
    /// The backup, and the log that makes it consistent.
    pub(crate) fn of(backup: &Manifest) -> Self {
        Self::up_to(backup, backup.end.offset)
    }

    /// The backup, and its log up to the offset `to`.
    pub(crate) fn up_to(backup: &Manifest, to: u64) -> Self {
        Self { backup: backup.id.clone(), chain: backup.chain.clone(), log: backup.start..to }
    }

    pub(crate) fn needs_piece(&self, piece: &PieceName) -> bool {
        piece.to > self.log.start && piece.from < self.log.end
    }

    /// Whether the pin may need the blocks that `backup` has stored in `chain`. An incremental backup may
    /// refer to any other backup of its chain.
    pub(crate) fn needs_blocks(&self, chain: &BackupId, backup: &BackupId) -> bool {
        self.chain == *chain && (self.backup != self.chain || backup == chain)
    }
}
