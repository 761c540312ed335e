//! The upgrade to another major version.

mod catalogs;
mod check;
mod convert;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use trine_engine_core::common::replace_copy::install_copy;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::{CopyId, EngineError, MajorUpgrade, ProcessState, Rehearsal, Upstream};
use trine_protocol::Epoch;

use crate::Postgres;
use crate::binaries::{PgBinaries, data_major};
use crate::config::LiveSettings;
use crate::control_data::ControlData;
use crate::paths::{remove_file, remove_tree, sync_dir};
use crate::session::PgSession;

/// The limit -2 marks a database that is half dropped.
const DATABASES: &str = "select datname::text from pg_database where datallowconn and datconnlimit <> -2";

/// pg_upgrade gives `global/pg_control` this name when it links, so that nobody starts both copies.
pub(crate) const SET_ASIDE_CONTROL: &str = "global/pg_control.old";

#[derive(Debug)]
pub(super) struct PostgresUpgrade(pub(super) Arc<Postgres>, pub(super) Arc<Threads>);

#[async_trait]
impl MajorUpgrade for PostgresUpgrade {
    async fn check(&self, to: Option<u32>) -> Result<u32, EngineError> {
        let this = self.0.clone();
        self.1.run(async move { this.check_upgrade(to).await }).await
    }

    async fn rehearse(&self, to: u32, source: Upstream) -> Result<Rehearsal, EngineError> {
        let this = self.0.clone();
        self.1.run(async move { this.rehearse(to, &source).await }).await
    }

    async fn convert(&self, to: u32, epoch: Epoch) -> Result<[CopyId; 2], EngineError> {
        let this = self.0.clone();
        self.1.run(async move { this.convert_stopped(to, epoch).await }).await
    }

    async fn install(&self) -> Result<(), EngineError> {
        let this = self.0.clone();
        self.1.run(async move { this.install_converted().await }).await
    }

    async fn analyze(&self) -> Result<(), EngineError> {
        let this = self.0.clone();
        self.1.run(async move { this.analyze().await }).await
    }

    async fn clean_up(&self) -> Result<(), EngineError> {
        let this = self.0.clone();
        let clean = async move {
            let _one = this.copy_lock.lock().await;
            this.remove_other_copies().await
        };
        self.1.run(clean).await
    }
}

impl Postgres {
    /// A copy of the old version that is not in use: that of a rehearsal, or the one that was replaced.
    fn spare_copy(&self) -> PathBuf {
        self.paths.home.join("data.before-upgrade")
    }

    /// Makes the old copy usable again after pg_upgrade has linked it. This is safe while the new copy is not
    /// in its place, because only a primary changes the shared files.
    pub(crate) fn restore_control_file(&self) -> Result<(), EngineError> {
        let (aside, control) =
            (self.paths.data.join(SET_ASIDE_CONTROL), self.paths.data.join("global/pg_control"));
        if !self.paths.fresh.exists() || control.exists() || !aside.exists() {
            return Ok(());
        }
        safe_fs::rename(&aside, &control).map_err(EngineError::io("rename", &aside))?;
        sync_dir(&self.paths.data.join("global"))
    }

    async fn remove_other_copies(&self) -> Result<(), EngineError> {
        self.restore_control_file()?;
        remove_file(&self.pack_path())?;
        for copy in [self.paths.fresh.clone(), self.spare_copy()].iter().filter(|copy| copy.exists()) {
            // The servers that pg_upgrade starts outlive it.
            self.kill_processes_in(copy).await?;
            self.paths.remove_copy(copy)?;
        }
        self.paths.remove_unfinished()
    }

    async fn rehearse(&self, to: u32, source: &Upstream) -> Result<Rehearsal, EngineError> {
        let _one = self.copy_lock.lock().await;
        self.remove_other_copies().await?;
        let (began, copy) = (self.clock.now(), self.spare_copy());
        self.copy_into_fresh(source, None, &watch::Sender::default()).await?;
        let copied = self.clock.now();
        fs::rename(&self.paths.fresh, &copy).map_err(EngineError::io("move the copy to", &copy))?;
        remove_file(&copy.join("standby.signal"))?;
        let mut notes = self.convert(&copy, to).await?;
        let (copying, converting) = (copied.since(began), self.clock.now().since(copied));
        self.remove_other_copies().await?;
        let new = PgBinaries::find(self.config.bin_dir.as_deref(), Some(to))?.dir;
        if self.config.bin_dir.as_ref().is_some_and(|old| *old != new) {
            notes.push(format!(
                "before you remove the old programs, set engine.bin_dir = {new:?} on every node"
            ));
        }
        Ok(Rehearsal { copying, converting, notes })
    }

    async fn convert_stopped(&self, to: u32, epoch: Epoch) -> Result<[CopyId; 2], EngineError> {
        let _locks = (self.copy_lock.lock().await, self.operation_lock.lock().await);
        let old = self.control().await?;
        // Only the primary of an epoch may write more log in it.
        if old.state != "shut down" || old.timeline != epoch.0 {
            return Err(EngineError::StopFailed(format!(
                "its state is {}, but must be shut down",
                old.state
            )));
        }
        self.remove_other_copies().await?;
        let converted = self.convert(&self.paths.data, to).await;
        self.restore_control_file().and(converted)?;
        let new = self.new_identity().await?;
        self.pack_catalogs(&old, new).await?;
        Ok([old.identity, new])
    }

    async fn new_identity(&self) -> Result<CopyId, EngineError> {
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(&self.paths.fresh))?;
        Ok(ControlData::read(&binaries, &self.account, &self.paths.fresh).await?.identity)
    }

    async fn install_converted(&self) -> Result<(), EngineError> {
        let _locks = (self.copy_lock.lock().await, self.operation_lock.lock().await);
        let (paths, spare, old) = (&self.paths, self.spare_copy(), self.control().await?.identity);
        remove_tree(&paths.private())?;
        paths.identity.replace(self.new_identity().await?, || self.replace_copy(Some(&spare)))?;
        let Err(error) = self.start_as(&LiveSettings::default()).await else {
            // The promotion would ruin it. From here on, the standbys are the way back.
            return paths.remove_copy(&spare);
        };
        self.guard.kill();
        drop(self.guard.state().wait_for(|state| *state == ProcessState::Stopped).await);
        paths.identity.replace(old, || install_copy(&paths.home, &paths.data, &spare, &paths.old))?;
        Err(error)
    }

    async fn analyze(&self) -> Result<(), EngineError> {
        // Before version 18, the planner knows nothing until then, so a small sample comes first.
        let stages = ["set default_statistics_target = 1", "reset default_statistics_target"];
        for stage in stages.into_iter().skip(usize::from(self.binaries()?.major >= 18)) {
            for database in texts(&self.new_session().await?, DATABASES).await? {
                let session = self.new_session_in(&database).await?;
                session.run("gather statistics", stage).await?;
                session.run("gather statistics", "analyze (skip_locked)").await?;
            }
        }
        Ok(())
    }
}

/// The first column of a query.
async fn texts(session: &PgSession, query: &str) -> Result<Vec<String>, EngineError> {
    let rows = session.client.query(query, &[]).await.map_err(EngineError::sql("describe its data"))?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}
