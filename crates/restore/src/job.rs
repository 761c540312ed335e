//! One restore: its plan, and the copy that it makes in its folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use trine_agent::{CatalogView, NodeLock, install_copy};
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_engine_core::{DataOrigin, Engine};
use trine_platform::BootClock;
use trine_store::{BackupFetch, Catalog, RestorePlan, RestoreTarget, Store, check_space, free_space};

use crate::hold::RestoreHold;
use crate::{RestoreError, RestoreEvent, RestoreFolder, RestoreObserver, RestoreResult};

/// A restore that is planned.
#[derive(Debug)]
pub struct RestoreJob {
    /// The store that the restore reads.
    pub store: Store,
    /// What this store has.
    pub catalog: Catalog,
    /// The state that was asked for.
    pub target: RestoreTarget,
    /// How the restore reaches this state.
    pub plan: RestorePlan,
}

impl RestoreJob {
    /// Plans a restore. Changes nothing.
    pub async fn new(
        store: Store,
        target: RestoreTarget,
        observer: RestoreObserver<'_>,
    ) -> RestoreResult<Self> {
        let catalog = Catalog::read_for(&store, &target, |_| true).await?;
        catalog.damaged.iter().for_each(|error| observer(RestoreEvent::Unreadable(error)));
        match CatalogView(&catalog).plan(&target).await {
            Ok(plan) => Ok(Self { store, catalog, target, plan }),
            Err(error) => Err(RestoreError::NoPlan(Box::new(catalog), target, Box::new(error))),
        }
    }

    /// The last time that the store can restore, in milliseconds since the Unix epoch.
    pub fn end_ms(&self) -> Option<u64> {
        self.catalog.windows().last().and_then(|window| window.to.time_ms).max(self.plan.point.time_ms)
    }

    /// Checks that the disk has room for the log and for `copies` copies. Gives up the files of an
    /// interrupted replay if they are in the way.
    pub(crate) fn make_room(&self, folder: &RestoreFolder, copies: u64) -> RestoreResult {
        let needed = self.needed_bytes(copies).saturating_sub(folder.fetched_bytes());
        if free_space(&folder.path) < needed {
            folder.remove_replay()?;
        }
        Ok(check_space(&folder.path, needed)?)
    }

    fn needed_bytes(&self, copies: u64) -> u64 {
        self.plan.backup.size.saturating_mul(copies).saturating_add(self.plan.log_bytes().unwrap_or(0))
    }

    /// Makes the restored data the first copy of the node `config`, which has none. The restore works in
    /// `folder`, and takes blocks from the folders `old` where it can.
    pub async fn make_first_copy(
        self,
        config: &Config,
        folder: &Path,
        old: &[PathBuf],
        observer: RestoreObserver<'_>,
    ) -> RestoreResult {
        let _lock = NodeLock::for_restore(config)?;
        allow_traversal(config)?;
        let folder = RestoreFolder::open(folder)?;
        self.make_room(&folder, 1)?;
        self.make_copy(config, &folder, old, observer).await?;
        install_copy(config, &folder.path)?;
        folder.remove();
        Ok(())
    }

    /// Makes a complete copy for the node `config` in `folder`, and changes nothing else. Takes blocks from
    /// the folders `old` where it can.
    pub(crate) async fn make_copy(
        self,
        config: &Config,
        folder: &RestoreFolder,
        old: &[PathBuf],
        observer: RestoreObserver<'_>,
    ) -> RestoreResult {
        let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
        // An engine of its own shares no file with the node's database.
        let engine = trine_engine::engine_in(&folder.path, config, &secrets, Arc::new(BootClock))?;
        let target = self.target.clone();
        let store = self.store.clone();
        let hold = RestoreHold::take(&store, &self.plan, observer).await;
        let is_new_cluster = config.incarnation == 0;
        let restored = self.fetch_and_replay(&*engine, is_new_cluster, folder, old, observer);
        let restored = unless_interrupted(restored).await;
        hold.release(&store).await;
        restored.map_err(|cause| RestoreError::Unfinished(folder.path.clone(), target, Box::new(cause)))
    }

    async fn fetch_and_replay(
        self,
        engine: &dyn Engine,
        is_new_cluster: bool,
        folder: &RestoreFolder,
        old: &[PathBuf],
        observer: RestoreObserver<'_>,
    ) -> RestoreResult {
        let source = engine.enable_backups().ok_or(RestoreError::Unsupported("restore", engine.kind()))?;
        let fetch = BackupFetch {
            folder: folder.base(),
            old: [&[folder.replay()], old].concat(),
            report: Box::new(|event| observer(RestoreEvent::Fetch(event))),
        };
        let plan = fetch.with_fallback(self.catalog, self.plan, |plan| plan.log_bytes().unwrap_or(0)).await?;
        folder.begin_replay()?;
        observer(RestoreEvent::LogBegun(&plan));
        let progress = |amount| observer(RestoreEvent::LogRead(amount));
        // The log needs space as files and as changes. The cache takes at most a quarter of the rest.
        let spare = free_space(&folder.path).saturating_sub(plan.log_bytes().unwrap_or(0).saturating_mul(2));
        let log = plan.log.with_cache(folder.pieces(), spare / 4);
        let failed = |error| RestoreError::Replay("restore", error);
        source.recover(&folder.replay(), log, &progress).await.map_err(failed)?;
        if is_new_cluster {
            source.stop_archiving(&folder.replay()).map_err(failed)?;
        }
        engine.adopt(&folder.replay(), DataOrigin::Restore).await.map(drop).map_err(failed)
    }
}

/// The node's own engine lets the database's user pass through the node's folder.
pub(crate) fn allow_traversal(config: &Config) -> RestoreResult {
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    trine_engine::engine(config, &secrets, Arc::new(BootClock))?;
    Ok(())
}

pub(crate) async fn unless_interrupted(work: impl Future<Output = RestoreResult>) -> RestoreResult {
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Err(RestoreError::Interrupted),
    }
}
