//! A new copy of another node's data, made beside the old one.
//!
//! | file | what |
//! |---|---|
//! | `backup.rs`, `backup_filter.rs` | copies by `mariadb-backup`; folders that it must leave out |
//! | `paced_backup.rs` | a copy of this node's own data by `mariadb-backup`, at a limited rate |
//! | `clone.rs` | copies by MySQL's clone plugin |
//! | `table_files.rs` | the tables that this plugin leaves out |

mod backup;
mod backup_filter;
mod clone;
mod paced_backup;
mod table_files;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use trine_platform::BoxStream;
use trine_protocol::NodeName;

pub(super) use self::backup::{BACKUP_MARK, POSITION_FILES, parse_position};
use self::table_files::table_files;
use trine_engine_core::common::files::{remove_tree, sync_all};
use trine_engine_core::common::replace_copy::{keep_old_copy, replace_copy};
use trine_engine_core::{CopyId, EngineError, PeerRequest, ProcessState, Progress, Upstream};

use super::dialect::Dialect;
use super::paths::{BINLOG_PREFIX, own};
use super::state::{Mysql, RunningState};
use super::tunnel_messages::{receive_json, send_json};

/// How often the agent checks during a copy whether commits are stuck.
const STUCK_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RESTARTS: &str = "commits wait for a standby: this database restarts, so that it can be copied";

/// The primary's message before it sends its data.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CopyOffer {
    identity: CopyId,
    /// The approximate size of the primary's data directory, in bytes.
    pub(super) bytes: u64,
    /// Whether the primary has tables that a clone leaves out. `None`: its release can't send them.
    #[serde(default)]
    has_table_files: Option<bool>,
}

/// Reads the other node's answer to the request for a copy. [`io::ErrorKind::ResourceBusy`]: it refuses.
pub(super) async fn receive_offer(stream: &mut BoxStream) -> io::Result<CopyOffer> {
    let said: Result<CopyOffer, String> = receive_json(stream).await?;
    said.map_err(|why| io::Error::new(io::ErrorKind::ResourceBusy, why))
}

impl Mysql {
    /// Serves another node's request for a copy, on the primary.
    pub(super) async fn serve_copy(
        this: &Arc<Self>,
        from: &NodeName,
        mut stream: BoxStream,
    ) -> io::Result<()> {
        let identity = this.identity().ok().flatten();
        let Some(identity) = identity.filter(|_| this.leading().is_some()) else {
            return send_json(&mut stream, &Err::<CopyOffer, _>("it is not the primary now")).await;
        };
        this.standby_registry.set_copying(from);
        // Nothing may wait here: each connection of a clone comes this way, and gives up after seconds.
        if this.restart_if_stuck(from).await {
            return send_json(&mut stream, &Err::<CopyOffer, _>(RESTARTS)).await;
        }
        send_json(&mut stream, &Ok::<_, String>(this.offer(identity).await)).await?;
        match this.config.dialect {
            Dialect::MariaDb => this.unless_stuck(from, this.marked(this.send_backup(from, stream))).await,
            Dialect::MySql => this.unless_stuck(from, this.serve_clone(stream)).await,
        }
    }

    async fn offer(&self, identity: CopyId) -> CopyOffer {
        let data = self.paths.data.clone();
        let look = move || (folder_size(&data), Some(!table_files(&data).is_ok_and(|all| all.is_empty())));
        let (bytes, has_table_files) = trine_engine_core::guard::blocking(look).await;
        CopyOffer { identity, bytes, has_table_files }
    }

    /// Ends the database if commits are stuck. The data can't be copied while commits wait, and these
    /// commits wait for the standby that needs the copy. Nothing is lost: this node becomes the primary
    /// again, with everything that the commits have written. It then takes no writes until a standby can
    /// acknowledge them.
    async fn restart_if_stuck(&self, from: &NodeName) -> bool {
        let Ok(mut session) = self.session().await else { return false };
        let Ok(is_stuck) = self.are_commits_stuck(&mut session).await else { return false };
        self.return_session(session);
        if !is_stuck {
            return false;
        }
        tracing::warn!(
            %from,
            "commits wait and no standby can acknowledge them: the database is ended, so that it can be \
             copied"
        );
        self.standby_registry.close();
        self.guard.kill();
        true
    }

    /// Runs a step of a copy for `to`, and ends it once commits are stuck. The tools would notice this only
    /// at their end, which may be hours away.
    pub(super) async fn unless_stuck<T>(
        &self,
        to: &NodeName,
        step: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let stuck = async {
            sleep(STUCK_CHECK_INTERVAL).await;
            while !self.restart_if_stuck(to).await {
                sleep(STUCK_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            done = step => done,
            () = stuck => Err(io::Error::other(RESTARTS)),
        }
    }

    pub(crate) async fn check_room(&self) -> Result<(), EngineError> {
        self.paths.check_room(&[BINLOG_PREFIX, "received.", own::LOGS]).await
    }

    pub(crate) async fn discard_new_copy(&self) -> Result<(), EngineError> {
        let _one = self.copy_lock.lock().await;
        self.remove_new_copy().await
    }

    async fn remove_new_copy(&self) -> Result<(), EngineError> {
        self.kill_processes_in(&self.paths.tools).await?;
        self.kill_processes_in(&self.paths.fresh).await?;
        keep_old_copy(&self.paths.home, &self.paths.fresh, &self.paths.old)?;
        self.paths.copy_log().remove_copy(&self.paths.fresh)
    }

    pub(crate) async fn make_room(&self) -> Result<bool, EngineError> {
        let _one = self.copy_lock.lock().await;
        if !self.paths.data.exists() || !self.check_room().await.is_err_and(|e| e.is_no_space()) {
            return Ok(false);
        }
        self.check_installed()?;
        self.refuse_foreign_data()?;
        self.remove_new_copy().await?;
        self.save_diverged_log().await?;
        let _lock = self.operation_lock.lock().await;
        self.stop_locked().await?;
        self.paths.give_up_copy()?;
        self.remove_new_copy().await.map(|()| true)
    }

    pub(super) async fn rebuild_from(
        &self,
        upstream: &Upstream,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        self.rebuild(self.copy_into_fresh(upstream, identity, progress), None, progress).await
    }

    /// Replaces the old copy with the one that `make_copy` makes in the folder `fresh`. `make_copy` returns
    /// the identity of this copy.
    pub(super) async fn rebuild(
        &self,
        make_copy: impl Future<Output = Result<CopyId, EngineError>>,
        keep_old_as: Option<&Path>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let _one = self.copy_lock.lock().await;
        self.check_installed()?;
        self.refuse_foreign_data()?;
        let fresh = &self.paths.fresh;
        self.remove_new_copy().await?;
        self.save_diverged_log().await?;
        let identity = match make_copy.await {
            Ok(identity) => identity,
            Err(e) => {
                // The incomplete copy is useless, and may be what fills the disk.
                if let Err(left) = remove_tree(fresh) {
                    tracing::warn!(error = %left.chain(), "can't remove the incomplete new copy");
                }
                return Err(e);
            }
        };
        progress.send_replace(Progress { phase: "putting in place".into(), done: 0, total: None });
        let _lock = self.operation_lock.lock().await;
        self.end_old_database().await;
        self.save_reset_log()?;
        self.forget_epochs()?;
        let install =
            || replace_copy(&self.paths.home, self.paths.copy_log(), fresh, &self.paths.old, keep_old_as);
        self.paths.identity.replace(identity, install)?;
        self.set_diverged_log(None);
        *self.damage.known() = Default::default();
        Ok(())
    }

    /// Kills the database of a copy that is about to be replaced. A clean stop of MySQL takes a minute if the
    /// relay log ends within a transaction. The caller holds the operation lock.
    pub(super) async fn end_old_database(&self) {
        self.close_receiver_proxy().await;
        self.guard.kill();
        let _ = self.guard.state().wait_for(|s| *s == ProcessState::Stopped).await;
        *self.running() = RunningState::default();
    }

    /// Makes the new copy, and returns its identity.
    async fn copy_into_fresh(
        &self,
        upstream: &Upstream,
        expected: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<CopyId, EngineError> {
        let fresh = &self.paths.fresh;
        let node = &upstream.node;
        progress.send_replace(Progress { phase: "connecting".into(), done: 0, total: None });
        let broke = |source| EngineError::Peer { action: "copy the data of", node: node.clone(), source };
        let mut stream = self.peers()?.open(node, PeerRequest::Copy).await.map_err(broke)?;
        let offer = receive_offer(&mut stream).await.map_err(broke)?;
        if let Some(expected) = expected.filter(|e| *e != offer.identity) {
            let what = format!("the database on {node}");
            return Err(EngineError::OtherCluster { what, found: offer.identity, expected });
        }
        match self.config.dialect {
            Dialect::MariaDb => self.receive_backup(stream, &offer, node, progress).await?,
            Dialect::MySql => {
                drop(stream);
                self.receive_clone(&offer, node, progress).await?;
            }
        }
        self.account.write(&fresh.join(own::IDENTITY), format!("{}\n", offer.identity).as_bytes())?;
        progress.send_replace(Progress { phase: "writing to disk".into(), done: 0, total: None });
        sync_all(fresh).await?;
        Ok(offer.identity)
    }
}

/// Returns the approximate size of a folder's files in bytes, without binary logs.
pub(super) fn folder_size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|e| match e.metadata() {
        Ok(meta) if meta.is_dir() => folder_size(&e.path()),
        Ok(meta) if !e.file_name().to_string_lossy().starts_with("binlog.") => meta.len(),
        _ => 0,
    });
    sizes.sum()
}
