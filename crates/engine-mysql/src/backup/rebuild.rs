//! Makes a new copy of a node from a base backup and the log in the store.

use std::fs;

use tokio::sync::watch;
use trine_engine_core::common::files::sync_all;
use trine_engine_core::fetched_backup::{check_identity, report_replay};
use trine_engine_core::{EngineError, FetchedBackup, Progress};

use crate::state::Mysql;

impl Mysql {
    /// Like a copy from another node, the result has its position and its epochs, and no binary log.
    pub(crate) async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let FetchedBackup { folder, log, identity, keep_old_as } = backup;
        // The replay gives the copy this node's identity.
        check_identity(self.config.identity, identity)?;
        let make_copy = async {
            let fresh = &self.paths.fresh;
            fs::rename(&folder, fresh).map_err(EngineError::io("move the base backup to", fresh))?;
            {
                // The replay runs with the user's settings. The machine may have no memory for two databases.
                let _lock = self.operation_lock.lock().await;
                self.end_old_database().await;
            }
            let fetched = report_replay(&log, progress);
            self.recover(fresh, log, &fetched).await?;
            progress.send_replace(Progress { phase: "writing to disk".into(), done: 0, total: None });
            sync_all(fresh).await.map(|()| identity)
        };
        self.rebuild(make_copy, keep_old_as.as_deref(), progress).await
    }
}
