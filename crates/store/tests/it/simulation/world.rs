//! What is true in a run, what the store has promised, and the checks of these promises.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use trine_platform::Blocking;
use trine_protocol::{Epoch, Position};
use trine_store::{
    Catalog, Keyring, LogHistory, Manifest, RestorePlan, RestoreTarget, RetentionPolicy, Store, StoreError,
};

use super::bucket::{Connection, DAY_MS, HOUR_MS, START_MS, Storage};
use crate::fixture::{history, log_bytes, series};

/// The log grows by one byte in this time.
pub(super) const BYTE_MS: u64 = HOUR_MS / 2;
const WINDOW_MS: u64 = DAY_MS;
const END_MS: u64 = START_MS + 7 * DAY_MS;

/// How often each remarkable thing has happened.
pub(super) type Counts = BTreeMap<&'static str, u32>;

/// A node or a person, with a connection and a clock of its own.
pub(super) struct Party {
    pub(super) store: Store,
    pub(super) connection: Arc<Connection>,
    storage: Arc<Storage>,
    /// The clock is behind by an hour, and ahead by this many milliseconds.
    skew_ms: u64,
}

impl Party {
    pub(super) fn clock_ms(&self) -> u64 {
        self.storage.now_ms() - HOUR_MS + self.skew_ms
    }
}

pub(super) struct World {
    pub(super) storage: Arc<Storage>,
    keys: Keyring,
    /// The store without faults.
    pub(super) truth: Store,
    pub(super) policy: RetentionPolicy,
    /// The history of the real primary.
    pub(super) history: RefCell<LogHistory>,
    /// The store has acknowledged the real primary's log up to this offset.
    pub(super) stored: Cell<u64>,
    /// The backups that the store has acknowledged.
    pub(super) backups: RefCell<Vec<Manifest>>,
    /// The backups without a name whose verification the store has acknowledged, and those for which it was
    /// asked.
    pub(super) verified: RefCell<(Vec<Manifest>, Vec<Manifest>)>,
    pub(super) counts: RefCell<Counts>,
}

fn inline() -> Blocking {
    Blocking::Inline(Arc::new(|| Box::pin(std::future::ready(()))))
}

impl World {
    pub(super) async fn new(seed: u64) -> Self {
        let (storage, keys) = (Arc::new(Storage::new(seed)), Keyring::generate().unwrap());
        let connection = Arc::new(Connection::new(storage.clone()));
        let (truth, _) = Store::open_or_create(connection, series(), keys.clone(), false).await.unwrap();
        let count = |limit| usize::try_from(storage.below(limit)).unwrap();
        let window = Duration::from_millis(WINDOW_MS);
        let truth = truth.with_blocking(inline());
        truth.write_history(&history(&[], 1)).await.unwrap();
        Self {
            policy: RetentionPolicy { window, daily: count(3), weekly: count(2), monthly: 0 },
            storage,
            keys,
            truth,
            history: RefCell::new(history(&[], 1)),
            stored: Cell::default(),
            backups: RefCell::default(),
            verified: RefCell::default(),
            counts: RefCell::default(),
        }
    }

    pub(super) async fn party(&self) -> Party {
        let connection = Arc::new(Connection::new(self.storage.clone()));
        let store = Store::open(connection.clone(), "c1", self.keys.clone()).await.unwrap();
        connection.has_faults.store(true, Relaxed);
        let skew_ms = self.storage.below(2 * HOUR_MS);
        Party { store: store.with_blocking(inline()), connection, storage: self.storage.clone(), skew_ms }
    }

    /// Sleeps for at most `limit_ms`. Returns whether the run goes on.
    pub(super) async fn goes_on(&self, limit_ms: u64) -> bool {
        self.storage.pause(limit_ms).await;
        self.storage.now_ms() < END_MS
    }

    /// The end of the log of each primary.
    pub(super) fn log_end(&self) -> u64 {
        (self.storage.now_ms().min(END_MS) - START_MS) / BYTE_MS
    }

    pub(super) fn count(&self, what: &'static str) {
        *self.counts.borrow_mut().entry(what).or_default() += 1;
    }

    /// Checks that the beginning of the window can be restored with the real primary's log, and so can the
    /// newest log.
    pub(super) async fn check_window(&self) {
        let line = self.history.borrow().clone();
        let ends = self.backups.borrow().clone().into_iter().filter(|b| b.name.is_none()).map(|b| b.end);
        let Some(first) = ends.filter(|end| line.contains(*end)).map(|end| end.offset).min() else { return };
        let window_start = (self.storage.now_ms() - WINDOW_MS).saturating_sub(START_MS) / BYTE_MS + 1;
        let offset = window_start.min(self.stored.get()).max(first);
        let catalog = Catalog::read(&self.truth).await.unwrap();
        for target in [RestoreTarget::Offset(offset), RestoreTarget::Latest] {
            let plan = catalog.plan(&target).await.unwrap_or_else(|error| panic!("{target:?}: {error}"));
            assert!(line.contains(plan.point.position), "{target:?} is the log of a stale primary");
            assert!(target != RestoreTarget::Latest || plan.log.to >= self.stored.get());
            restore(&self.truth, plan).await.unwrap_or_else(|error| panic!("{target:?}: {error}"));
        }
    }

    /// Checks the backups that must stay, and that the catalog has nothing that is incomplete.
    pub(super) async fn check_backups(&self) {
        let catalog = Catalog::read(&self.truth).await.unwrap();
        let can_restore = async |backup: &Manifest| {
            restore(&self.truth, catalog.plan(&RestoreTarget::Backup(backup.id.to_string())).await?).await
        };
        let backups = self.backups.borrow().clone();
        for named in backups.iter().filter(|backup| backup.name.is_some()) {
            can_restore(named).await.unwrap();
        }
        // A verification may have taken effect although its reply was lost.
        let (acknowledged, asked) = self.verified.borrow().clone();
        if let Some(last) = acknowledged.iter().map(|backup| backup.end).max() {
            let mut is_kept = false;
            for backup in asked.iter().filter(|backup| backup.end >= last) {
                is_kept = is_kept || can_restore(backup).await.is_ok();
            }
            assert!(is_kept, "the last verified backup is lost");
        }
        // A named backup that was days late stays listed if its writer fails to take the manifest back.
        let refused =
            catalog.backups.iter().filter(|backup| backup.name.is_some() && !backups.contains(backup));
        let mut problems = catalog.verify(&|_| {}).await.problems;
        problems.retain(|problem| !refused.clone().any(|backup| problem.contains(&backup.id.to_string())));
        assert_eq!(problems, [""; 0]);
    }
}

/// Reads what a plan names. Panics at wrong data.
pub(super) async fn restore(store: &Store, mut plan: RestorePlan) -> Result<(), StoreError> {
    store.read_backup(&plan.backup, None, &|_| {}).await?;
    let mut log = Vec::new();
    while let Some(bytes) = plan.log.next_bytes().await? {
        log.extend_from_slice(&bytes);
    }
    // A backup may end at the very beginning of its epoch.
    assert!(
        plan.log.history.contains(plan.backup.end)
            || plan.backup.end == Position { epoch: Epoch(2), offset: plan.log.to }
    );
    assert_eq!(log, log_bytes(&plan.log.history, plan.backup.start..plan.point.position.offset));
    Ok(())
}
