//! Copies the data of another node beside the existing copy.

use std::path::Path;

use tokio::sync::watch;
use trine_engine_core::common::database_paths::DatabasePaths;
use trine_engine_core::common::replace_copy::{
    finish_installation, install_copy, keep_old_copy, plan_keeping,
};
use trine_engine_core::common::tool::Tool;
use trine_engine_core::{CopyId, EngineError, Progress, Upstream};

use crate::Postgres;
use crate::binaries::data_major;
use crate::config::{LiveSettings, conninfo};
use crate::control_data::ControlData;
use crate::paths::{remove_file, sync_all, sync_dir};

/// The name under which the primary sees a clone. This must not be the name of a node, or the clone would
/// count for the sync rule.
const APPLICATION_NAME: &str = "trine_clone";

impl Postgres {
    pub(crate) async fn check_room(&self) -> Result<(), EngineError> {
        self.paths.check_room(&["pg_wal"]).await
    }

    pub(crate) async fn discard_new_copy(&self) -> Result<(), EngineError> {
        let _one = self.copy_lock.lock().await;
        self.remove_new_copy().await
    }

    async fn remove_new_copy(&self) -> Result<(), EngineError> {
        self.kill_processes_in(&self.paths.tools).await?;
        self.kill_processes_in(&self.paths.fresh).await?;
        self.restore_control_file()?;
        keep_old_copy(&self.paths.home, &self.paths.fresh, &self.paths.old)?;
        self.paths.remove_unfinished()
    }

    pub(crate) async fn make_room(&self) -> Result<bool, EngineError> {
        let _one = self.copy_lock.lock().await;
        if !self.paths.data.exists() || !self.check_room().await.is_err_and(|e| e.is_no_space()) {
            return Ok(false);
        }
        self.refuse_foreign_data()?;
        self.remove_new_copy().await?;
        self.save_diverged_log().await?;
        let _lock = self.operation_lock.lock().await;
        self.stop_locked().await?;
        self.keep_unarchived().await;
        self.paths.give_up_copy()?;
        self.remove_new_copy().await.map(|()| true)
    }

    pub(crate) async fn rebuild_from(
        &self,
        upstream: &Upstream,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let make_copy = async {
            if let Some(new) = identity.filter(|_| data_major(&self.paths.data).is_some()) {
                match self.link_into_fresh(upstream, new).await {
                    Ok(true) => {
                        self.notice(format!("{} has linked its tables into the new version", self.config.me));
                        return Ok(new);
                    }
                    Ok(false) => {}
                    Err(error) => {
                        tracing::info!(error = error.chain(), "the old copy is of no use to the new one")
                    }
                }
                self.paths.remove_unfinished()?;
            }
            self.copy_into_fresh(upstream, identity, progress).await
        };
        self.rebuild(make_copy, None, progress).await
    }

    /// Replaces the old copy with the one that `make_copy` makes in the folder `fresh`. `make_copy` returns
    /// the identity of this copy.
    pub(crate) async fn rebuild(
        &self,
        make_copy: impl Future<Output = Result<CopyId, EngineError>>,
        keep_old_as: Option<&Path>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let _one = self.copy_lock.lock().await;
        self.refuse_foreign_data()?;
        self.remove_new_copy().await?;
        self.save_diverged_log().await?;
        let identity = match make_copy.await {
            Ok(identity) => identity,
            Err(e) => {
                // The unfinished copy is useless, and may be what fills the disk.
                if let Err(left) = self.paths.remove_unfinished() {
                    tracing::warn!(error = %left.chain(), "can't remove the incomplete new copy");
                }
                return Err(e);
            }
        };
        progress.send_replace(Progress { phase: "putting in place".into(), done: 0, total: None });
        let _lock = self.operation_lock.lock().await;
        self.stop_locked().await?;
        self.keep_unarchived().await;
        self.paths.identity.replace(identity, || self.replace_copy(keep_old_as))?;
        self.set_diverged_log(None);
        self.damage.forget();
        self.write_live(&LiveSettings::default())
    }

    /// Before the old copy goes: saves the log that it has not archived.
    async fn keep_unarchived(&self) {
        if data_major(&self.paths.data).is_some()
            && let Err(error) = self.save_unarchived().await
        {
            // The old copy may be damaged, so this error does not stop the replacement.
            tracing::warn!(
                error = error.chain(),
                "can't keep the WAL files that the old copy has not archived"
            );
        }
    }

    /// Makes the new copy, and returns its identity.
    pub(crate) async fn copy_into_fresh(
        &self,
        upstream: &Upstream,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<CopyId, EngineError> {
        let fresh = &self.paths.fresh;
        let binaries = self.newest_binaries()?;
        progress.send_replace(Progress { phase: "connecting".into(), done: 0, total: None });
        self.account.make_dir(fresh)?;
        self.copy_certificates(&self.paths.sockets)?;
        let dsn = conninfo(APPLICATION_NAME, upstream, &self.paths.sockets, None);
        let spaces = self.prepare_tablespaces(&binaries, upstream, APPLICATION_NAME).await?;
        // After a major upgrade, the configured programs may be too old for the primary.
        let binaries = match spaces.major.filter(|major| *major != binaries.major) {
            Some(major) => crate::PgBinaries::find(self.config.bin_dir.as_deref(), Some(major))?
                .known(self.config.allow_unknown_version)?,
            None => binaries,
        };
        let mut args = [
            "--wal-method=stream",
            "--checkpoint=fast",
            "--no-manifest",
            "--progress",
            "--no-sync",
            "--no-password",
            &format!("--pgdata={}", fresh.display()),
            &format!("--dbname={dsn}"),
        ]
        .map(str::to_owned)
        .to_vec();
        args.extend_from_slice(&spaces.args);
        let tool = Tool {
            program: binaries.program("pg_basebackup"),
            account: &self.account,
            workdir: &self.paths.tools,
        };
        let said = tool
            .run(&args, |line| {
                if let Some((done, total)) = parse_progress(line) {
                    progress.send_replace(Progress { phase: "copying".into(), done, total: Some(total) });
                }
            })
            .await?;
        self.check_tool("pg_basebackup", &said)?;
        spaces.finish()?;
        // The tablespaces stay locked until it is known which primary the copy follows.
        self.lock_tablespaces(fresh, true)?;
        let control = ControlData::read(&binaries, &self.account, fresh).await?;
        match identity {
            Some(expected) if expected != control.identity => {
                let what = format!("the database on {}", upstream.node);
                Err(EngineError::OtherCluster { what, found: control.identity, expected })
            }
            _ => {
                self.account.write(&fresh.join("standby.signal"), b"")?;
                progress.send_replace(Progress { phase: "writing to disk".into(), done: 0, total: None });
                if self.paths.tablespaces.exists() {
                    // The tablespaces may be on another disk.
                    sync_all(&self.paths.tablespaces).await?;
                }
                sync_all(fresh).await?;
                Ok(control.identity)
            }
        }
    }

    /// Replaces the old copy with the complete new copy, and removes the old copy unless it is to be kept.
    pub(crate) fn replace_copy(&self, keep_old_as: Option<&Path>) -> Result<(), EngineError> {
        let DatabasePaths { home, data, fresh, old, .. } = &*self.paths;
        self.paths.remove_copy(old)?;
        plan_keeping(home, data, keep_old_as)?;
        install_copy(home, data, fresh, old)?;
        // The mark of an interrupted rewind belongs to the old copy.
        remove_file(&self.paths.rewind_mark)?;
        sync_dir(&self.paths.dir)?;
        keep_old_copy(home, fresh, old)?;
        self.paths.remove_copy(fresh)?;
        self.paths.remove_copy(old)
    }

    /// Finishes or removes an interrupted clone. Called when the agent starts.
    pub(crate) fn finish_clone(&self) -> Result<(), EngineError> {
        let DatabasePaths { home, data, fresh, old, .. } = &*self.paths;
        finish_installation(home, data, fresh, old)?;
        self.restore_control_file()?;
        self.paths.remove_unfinished()?;
        if data.exists() { self.paths.remove_copy(old) } else { Ok(()) }
    }
}

/// Reads the progress in a line such as `12345/67890 kB (18%), 0/1 tablespace`, in bytes.
pub(crate) fn parse_progress(line: &str) -> Option<(u64, u64)> {
    let (done, rest) = line.trim().split_once('/')?;
    let total = rest.split_once(" kB")?.0;
    Some((
        done.trim().parse::<u64>().ok()?.checked_mul(1024)?,
        total.trim().parse::<u64>().ok()?.checked_mul(1024)?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_lines() {
        assert_eq!(parse_progress("  22/ 100 kB (22%), 0/1 tablespace"), Some((22 * 1024, 100 * 1024)));
        assert_eq!(parse_progress(" 123/456 kB (26%) copied"), Some((123 * 1024, 456 * 1024)));
        assert_eq!(parse_progress("waiting for checkpoint"), None);
    }
}
