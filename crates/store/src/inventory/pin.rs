//! The objects that one restore needs.

use std::collections::BTreeSet;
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
    /// The backups whose packs the backup refers to. `None`: an older version has not named them.
    #[serde(default)]
    pub(crate) sources: Option<BTreeSet<BackupId>>,
}

impl Pin {
    /// The backup, and the log that makes it consistent.
    pub(crate) fn of(backup: &Manifest) -> Self {
        Self::up_to(backup, backup.end.offset)
    }

    /// The backup, and its log up to the offset `to`.
    pub(crate) fn up_to(backup: &Manifest, to: u64) -> Self {
        let sources = backup.sources.as_ref().map(|sources| sources.ids());
        Self { backup: backup.id.clone(), chain: backup.chain.clone(), log: backup.start..to, sources }
    }

    pub(crate) fn needs_piece(&self, piece: &PieceName) -> bool {
        piece.to > self.log.start && piece.from < self.log.end
    }

    /// Whether the backup is an incremental one with unknown sources.
    pub(crate) fn needs_whole_chain(&self) -> bool {
        self.sources.is_none() && self.backup != self.chain
    }

    /// Whether the pin may need the blocks that `backup` has stored in `chain`.
    pub(crate) fn needs_blocks(&self, chain: &BackupId, backup: &BackupId) -> bool {
        let is_source = self.sources.as_ref().is_some_and(|sources| sources.contains(backup));
        self.chain == *chain && (self.backup == *backup || is_source || self.needs_whole_chain())
    }
}
