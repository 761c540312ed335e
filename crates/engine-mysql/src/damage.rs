//! What the engine knows of damage in this node's copy.

use std::path::PathBuf;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// The damage of the copy in use.
#[derive(Debug, Default)]
pub(super) struct Damage(Mutex<KnownDamage>);

#[derive(Debug, Default)]
pub(super) struct KnownDamage {
    /// The first damage that was found, for people.
    pub(super) text: Option<String>,
    /// The part of a table, as JSON, that a comparison was reading when its connection broke.
    pub(super) interrupted: Option<String>,
}

impl Damage {
    pub(super) fn known(&self) -> MutexGuard<'_, KnownDamage> {
        self.0.lock()
    }

    pub(super) fn add(&self, text: String) {
        self.known().text.get_or_insert_with(|| {
            tracing::error!(why = text, "this copy is damaged");
            text
        });
    }
}

/// What a start has found, for the check of the next one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StartRecord {
    /// MariaDB: a file and an offset. Each higher position in InnoDB is one in this copy's own binary log.
    /// `None`: unknown.
    pub(super) stored: Option<(String, u64)>,
    /// The folder of the binary log, as the database names it. Empty: the copy is new.
    pub(super) logs: String,
    /// MySQL: how many transactions the data had that were never in its binary log, as after a clone.
    pub(super) unlogged: u64,
}

/// The copy before a start that is not checked yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct UncheckedStart {
    /// `None`: the copy is adopted or from an earlier release, or its last start was not completed.
    pub(super) last: Option<StartRecord>,
    /// An LSN that the redo log had reached on disk.
    pub(super) flushed_lsn: Option<u64>,
    /// The files of the binary log, and their lengths.
    pub(super) binlogs: Vec<(PathBuf, u64)>,
    /// How many bytes this start has cut off the last of them.
    pub(super) cut: u64,
}
