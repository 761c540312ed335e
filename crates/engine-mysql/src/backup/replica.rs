//! A read replica: a read-only database without a binary log, whose applier gets the log from the store.
//!
//! The applier does not read a relay log that another process extends. So the log is applied in rounds: when
//! the applier has applied all that it has, it is stopped, gets a new relay log, and is started again. The
//! database keeps the GTID of its last transaction together with the data, so a start needs no relay log.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use async_trait::async_trait;
use tokio::sync::Mutex as AsyncMutex;
use trine_engine_core::common::files::{remove_file, sync_all};
use trine_engine_core::{EngineError, ReplicaDatabase, ReplicaProgress};
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, KillOutcome, KillRequest};
use trine_store::LogReader;

use super::recover::{LENIENT, SERVER_ID};
use super::relay_writer::{RELAY_LOG, RelayWriter, describe, file_name};
use crate::dialect::Dialect;
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

const ACTION: &str = "apply the binlog from the store";

/// These arguments override the settings of a node. A crash may undo the last commits, together with their
/// GTIDs. The store still has them.
const ARGUMENTS: [&str; 4] = [SERVER_ID, LENIENT, "--skip-log-bin", "--innodb-flush-log-at-trx-commit=0"];

/// The MariaDB or MySQL of a read replica.
#[derive(Debug)]
pub(crate) struct MysqlReplica {
    mysql: Arc<Mysql>,
    copy: AsyncMutex<Option<OpenCopy>>,
}

#[derive(Debug)]
struct OpenCopy {
    /// The replica can't count on a later login: the log may change the password of its user.
    session: MysqlSession,
    /// No client may see a state before this transaction.
    backup_end: u64,
    /// The last transaction that is known to be applied, and the last one in the relay log.
    applied: u64,
    received: u64,
    /// Whether the applier was started.
    has_applier: bool,
}

impl MysqlReplica {
    pub(crate) fn new(mysql: Arc<Mysql>) -> Self {
        Self { mysql, copy: AsyncMutex::default() }
    }

    /// Removes the files of the copy whose names begin with one of these texts.
    fn remove_files(&self, beginnings: &[&str]) -> Result<(), EngineError> {
        let list = |folder: &Path| fs::read_dir(folder).map_err(EngineError::io("read", folder));
        for entry in list(&self.mysql.paths.data)?.chain(list(&self.mysql.paths.logs())?).flatten() {
            let is_named =
                beginnings.iter().any(|text| entry.file_name().to_string_lossy().starts_with(text));
            if is_named && entry.file_type().is_ok_and(|kind| kind.is_file()) {
                remove_file(&entry.path())?;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl ReplicaDatabase for MysqlReplica {
    async fn stop(&self) -> Result<(), EngineError> {
        *self.copy.lock().await = None;
        self.mysql.guard.attach(self.mysql.paths.process_folders()).await?;
        self.mysql.stop().await.inspect_err(|_| self.mysql.guard.kill())
    }

    async fn remove_copy(&self) -> Result<(), EngineError> {
        self.mysql.paths.copy_log().remove_copy(&self.mysql.paths.data)
    }

    async fn install(&self, folder: &Path) -> Result<(), EngineError> {
        self.mysql.make_startable(folder).await?;
        let data = &self.mysql.paths.data;
        fs::rename(folder, data).map_err(EngineError::io("move the copy to", data))?;
        sync_all(data).await
    }

    async fn open(&self, backup: Range<u64>) -> Result<(), EngineError> {
        let (mysql, applier) = (&*self.mysql, self.mysql.applier());
        if !mysql.paths.data.join("ibdata1").exists() || mysql.paths.copy_log().check().is_err() {
            return Err(EngineError::NoCopy(mysql.paths.data.clone()));
        }
        mysql.settle_logs()?;
        if mysql.config.dialect == Dialect::MariaDb {
            // The database forgets the last round, and the primary of the node that the backup is from.
            self.remove_files(&["received", "master", "multi-master.info", "relay-log"])?;
        }
        let arguments = ARGUMENTS.iter().chain(applier.arguments).map(|&argument| argument.to_owned());
        mysql.log_mark.store(mysql.log_length(), Ordering::Relaxed);
        mysql.guard.spawn(&mysql.launch_spec(arguments.collect())?).await?;
        mysql.wait_until_up().await?;
        let mut session = mysql.session().await?;
        // For the accounts of clients.
        mysql.return_session(mysql.new_session().await?);
        session.run(ACTION, applier.reset).await?;
        mysql.make_placeholders(&mut session).await?;
        mysql.refuse_missing_rows(&mut session).await?;
        if let Err(error) = mysql.cache_password("app", &mysql.credentials.get().app).await {
            tracing::warn!(
                error = error.chain(),
                "without the password of app (--password-file), its first login needs TLS or the public key"
            );
        }
        let base = mysql.base_end(&mut session, &mysql.paths.data).await?;
        let applied = mysql.log_end(&mut session).await?.number.max(base);
        let copy =
            OpenCopy { session, backup_end: backup.end, applied, received: applied, has_applier: false };
        *self.copy.lock().await = Some(copy);
        Ok(())
    }

    async fn progress(&self) -> Result<ReplicaProgress, EngineError> {
        let mut copy = self.copy.lock().await;
        let copy = copy.as_mut().ok_or(EngineError::NotRunning)?;
        copy.applied = self.mysql.log_end(&mut copy.session).await?.number.max(copy.applied);
        let is_full = copy.applied < copy.received;
        if is_full {
            let [_, is_running, ..] = self.mysql.info().replication_status_columns;
            let status = copy.session.row(ACTION, self.mysql.applier().status).await?;
            let text = |name: &str| status.as_ref().and_then(|row| column::<String>(row, name));
            if text(is_running).as_deref() != Some("Yes") {
                let said = text("Last_SQL_Error").unwrap_or_default();
                let (_, why) = self.mysql.applier_error(&mut copy.session, said).await;
                return Err(EngineError::RestoreFailed(format!(
                    "the database can't apply the binlog after {}: {why}",
                    describe(copy.applied)
                )));
            }
        }
        let visible = Some(copy.applied).filter(|applied| *applied >= copy.backup_end);
        Ok(ReplicaProgress { received: copy.received, visible, is_full })
    }

    async fn apply(&self, mut log: LogReader) -> Result<(), EngineError> {
        let (mysql, applier) = (&*self.mysql, self.mysql.applier());
        let mut copy = self.copy.lock().await;
        let copy = copy.as_mut().ok_or(EngineError::NotRunning)?;
        if std::mem::take(&mut copy.has_applier) {
            for statement in applier.finish {
                copy.session.run(ACTION, statement).await?;
            }
        }
        self.remove_files(&[RELAY_LOG])?;
        let mut writer = RelayWriter::in_log_folder(mysql, log.history.clone(), copy.received);
        while let Some(batch) = log.next_transactions().await? {
            writer.add(&batch)?;
        }
        if writer.finish(log.to)? {
            copy.session.run(ACTION, &[applier.change.0, &file_name(1), applier.change.1].concat()).await?;
            copy.session.run(ACTION, applier.start).await?;
            (copy.received, copy.has_applier) = (log.to, true);
        }
        Ok(())
    }

    async fn connect(&self, origin: ClientOrigin) -> io::Result<BoxStream> {
        self.mysql.connect_client(origin).await
    }

    async fn kill_session(&self, request: KillRequest) -> Result<KillOutcome, EngineError> {
        self.mysql.kill_session(request).await
    }

    fn problem(&self) -> Option<String> {
        None
    }

    fn pid(&self) -> Option<u32> {
        self.mysql.database_pid().ok()
    }
}
