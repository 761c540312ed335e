//! A restore that does not wait for the base backup: the first copy of a clone.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use rustix::process::{Resource, getrlimit};
use trine_agent::{NodeLock, install_copy};
use trine_clone::{CloneFolder, CloneSource};
use trine_config::{Config, SECRETS_FILE, Secrets, load_store_keys};
use trine_engine_core::DataOrigin;
use trine_platform::{BootClock, Clock};
use trine_store::{HoldScope, NewHold, check_space};

use crate::job::{allow_traversal, unless_interrupted};
use crate::{RestoreError, RestoreJob, RestoreResult};

/// The folder of the base backup's files, before an engine has adopted them.
const REPLAY: &str = "replay";
/// The server of the files keeps each of them open. This many descriptors stay for new files and connections.
const SPARE_DESCRIPTORS: u64 = 1000;

/// The steps that make a clone's copy. After an error, the caller removes the node's folder and the hold.
pub struct CloneJob<'a> {
    config: &'a Config,
    folder: CloneFolder,
    _lock: NodeLock,
}

impl<'a> CloneJob<'a> {
    /// Gives the node its folder `clone`.
    pub async fn lay_out(
        config: &'a Config,
        job: &RestoreJob,
        source: &CloneSource,
        key_file: &Path,
    ) -> RestoreResult<Self> {
        let lock = NodeLock::for_restore(config)?;
        let base_bytes = if source.hydrate_mb_s > 0 { job.plan.backup.size } else { 0 };
        check_space(&config.data_home(), base_bytes.saturating_add(job.plan.log_bytes().unwrap_or(0)))?;
        allow_traversal(config)?;
        let folder = CloneFolder::of_node(&config.dir);
        folder.create(source, &load_store_keys(key_file)?)?;
        unless_interrupted(lay_out(job, &folder, source.hold.clone())).await?;
        Ok(Self { config, folder, _lock: lock })
    }

    /// Does what a restore does with the files of a base backup, in the mounted folder `work`.
    pub async fn replay(
        &self,
        job: RestoreJob,
        work: &Path,
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> RestoreResult {
        unless_interrupted(async {
            let secrets = Secrets::load(&self.config.dir.join(SECRETS_FILE))?;
            let engine = trine_engine::engine_in(work, self.config, &secrets, Arc::new(BootClock))?;
            let source = engine.enable_backups().ok_or(RestoreError::Unsupported("clone", engine.kind()))?;
            let failed = |error| RestoreError::Replay("clone", error);
            let files = work.join(REPLAY);
            source.recover(&files, job.plan.log, progress).await.map_err(failed)?;
            source.stop_archiving(&files).map_err(failed)?;
            engine.adopt(&files, DataOrigin::Restore).await.map(drop).map_err(failed)
        })
        .await
    }

    /// Puts an empty mount point in the place of the node's copy. `work` is no longer mounted.
    pub fn install(self, work: &Path) -> RestoreResult {
        let Self { config, folder, .. } = &self;
        let adopted = folder.scratch().join(config.copy_dir().file_name().unwrap_or_default());
        fs::rename(&adopted, folder.copy()).map_err(|e| RestoreError::file("move", &adopted, e))?;
        let created = fs::DirBuilder::new().mode(0o700).create(&adopted);
        created.map_err(|e| RestoreError::file("create", &adopted, e))?;
        install_copy(config, &folder.scratch())?;
        // Both are of no use any more, and do no harm.
        let _ = (fs::remove_dir_all(folder.scratch()), fs::remove_dir(work));
        Ok(())
    }
}

/// Adds the hold, and creates the files of the base backup without their content.
async fn lay_out(job: &RestoreJob, folder: &CloneFolder, hold: Option<String>) -> RestoreResult {
    if let Some(name) = hold {
        // A clone may be stopped for any time, so its hold does not expire.
        let scope = HoldScope::of(&job.plan);
        let new = NewHold { name, created_ms: BootClock.wall_ms(), expires_ms: None, scope };
        job.store.add_hold(new).await.map_err(RestoreError::CloneHold)?;
    }
    let layout = job.store.read_layout(&job.plan.backup).await?;
    let needed = layout.entries.len() as u64 + SPARE_DESCRIPTORS;
    if let Some(limit) = getrlimit(Resource::Nofile).maximum.filter(|limit| *limit < needed) {
        return Err(RestoreError::FileLimit(needed, limit));
    }
    Ok(folder.lay_out(&layout, REPLAY)?)
}
