//! Notices a database that writes and does not sync.

use trine_engine_core::Finding;

/// What has happened in the volume until a moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Activity {
    /// The number of writes that have arrived, and the time of the last one that the kernel has taken.
    pub(super) written: (u64, Option<(i64, u32)>),
    pub(super) syncs: u64,
}

/// Counts the intervals in which the database has written.
#[derive(Debug, Default)]
pub(super) struct SyncWatch {
    last: Option<Activity>,
    with_sync: u64,
    without_sync: u64,
}

impl SyncWatch {
    pub(super) fn add(&mut self, now: Activity) {
        match self.last.replace(now).filter(|last| last.written != now.written) {
            Some(last) if last.syncs == now.syncs => self.without_sync += 1,
            Some(_) => self.with_sync += 1,
            None => {}
        }
    }

    /// A database that syncs each commit writes some files without a sync, too, so the majority decides.
    pub(super) fn finding(&self, database: String) -> Option<Finding> {
        Finding::warning(
            "the database writes, and does not sync for seconds",
            (self.without_sync >= self.with_sync.max(1)).then_some(database).into_iter().collect(),
            "Only synced data is sure to be on another node. If the database confirms writes before it syncs \
             them, the loss of its node costs the writes of up to 35 s.",
            "set the database to sync each commit.",
        )
    }
}
