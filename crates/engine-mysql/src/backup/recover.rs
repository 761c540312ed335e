//! Replays the log from the store onto a base backup.
//!
//! The database's own applier replays the log, as on a standby. So a restore handles all that a standby
//! handles: DDL, XA, accounts, and transactions of any size. The applier gets the log up to the target and
//! nothing after it. The database runs without a binary log and without clients, so nothing else takes a
//! GTID.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::common::adoption::Adoption;
use trine_engine_core::common::files::{give_tree, remove_file, sync_all};
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::common::{safe_fs, startup};
use trine_store::LogReader;

use super::relay_writer::{RelayWriter, describe, file_name};
use crate::dialect::Dialect;
use crate::dialect::mariadb::last_in_list;
use crate::paths::own;
use crate::session::{MysqlSession, USER, column};
use crate::settings::Purpose;
use crate::state::Mysql;

const ACTION: &str = "replay the binlog";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long an applier may have nothing to do before the target counts as missed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// No node has this `server_id`, so the applier skips no event as its own.
pub(super) const SERVER_ID: &str = "--server-id=4294967294";

/// See [`LENIENT_APPLIER`](crate::replication::LENIENT_APPLIER).
pub(super) const LENIENT: &str = "--innodb-strict-mode=0";

/// The arguments for the replay. The clean stop at the end makes all commits durable.
const ARGUMENTS: [&str; 4] =
    [SERVER_ID, LENIENT, "--relay-log=received", "--innodb-flush-log-at-trx-commit=0"];

/// How many threads of the applier have work.
const BUSY_APPLIERS: &str = "select count(*) from information_schema.processlist where user = 'system user' \
    and coalesce(state, '') not like '%has read all relay log%' \
    and coalesce(state, '') <> 'Waiting for an event from Coordinator'";

/// How a database replays a relay log of the channel `restore`.
pub(super) struct Applier {
    pub(super) arguments: &'static [&'static str],
    /// Forgets the primary of the node that the base backup is from.
    pub(super) reset: &'static str,
    /// Names the first file: the text before the name, and the text after it.
    pub(super) change: (&'static str, &'static str),
    pub(super) start: &'static str,
    pub(super) status: &'static str,
    pub(super) finish: [&'static str; 2],
}

const MARIADB: Applier = Applier {
    // Without links, `data directory` is ignored. The old cluster may still use that folder.
    arguments: &["--slave-parallel-threads=0", "--skip-symbolic-links"],
    reset: "do 0",
    change: (
        "change master 'restore' to master_host = 'none', master_use_gtid = no, relay_log_file = '",
        "', relay_log_pos = 4",
    ),
    start: "start slave 'restore' sql_thread",
    status: "show slave 'restore' status",
    finish: ["stop slave 'restore'", "reset slave 'restore' all"],
};

const MYSQL: Applier = Applier {
    // With workers, MySQL 8.0 expects logical timestamps to grow, but they begin anew in each file of each
    // node. Versions that always have a worker take 0 for 1.
    arguments: &["--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--replica-parallel-workers=0"],
    reset: "reset replica all",
    change: (
        "change replication source to source_host = 'none', relay_log_file = '",
        "', relay_log_pos = 4 for channel 'restore'",
    ),
    start: "start replica sql_thread for channel 'restore'",
    status: "show replica status for channel 'restore'",
    finish: ["stop replica", "reset replica all"],
};

impl Mysql {
    pub(super) async fn recover(
        &self,
        data: &Path,
        log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        let _one = self.private_run_lock.lock().await;
        self.make_startable(data).await?;
        // The base backup has the old cluster's password. The file sets this cluster's, without a GTID.
        self.account.write(&self.paths.init_file(), self.init_file_statements().as_bytes())?;
        let mut server = self.start_private_run(data, Purpose::UserData, &self.replay_arguments())?;
        let (socket, private_log) = (self.paths.private_socket(), self.private_log());
        let mut session =
            self.private_session_as(&mut server, USER, &self.credentials.get().superuser).await?;
        if let Err(error) = self.replay(&mut session, data, log, progress).await {
            // The caller removes the folder, so nothing may write to it any more.
            let _ = server.kill().await;
            return Err(error);
        }
        drop(session);
        startup::stop_private_run(&mut server, Signal::TERM, &private_log).await?;
        remove_file(&socket)?;
        remove_relay_logs(data)?;
        // Only the copy of a cluster is adopted with its database `trine`.
        self.account.write(&data.join(own::IDENTITY), format!("{}\n", self.config.identity).as_bytes())
    }

    /// Makes a data directory of a fetched base backup.
    ///
    /// MariaDB's backup lock does not wait for a parallel applier's transaction that is prepared and waits
    /// for its turn (MDEV-36025), and the database refuses to start with it. This transaction is after the
    /// backup's position, so it is rolled back and comes again with the log. Clients' XA transactions stay.
    pub(super) async fn make_startable(&self, data: &Path) -> Result<(), EngineError> {
        if let Some(owner) = self.account.owner() {
            give_tree(data, owner).map_err(EngineError::io("change the owner of", data))?;
        }
        if self.config.dialect == Dialect::MariaDb {
            let arguments = ["--tc-heuristic-recover=rollback", "--bootstrap"];
            let mut server = self.start_private_run(data, Purpose::UserData, &arguments)?;
            // Some versions report a failure after the rollback. A real one stops the next start, too.
            server.wait().await.map_err(EngineError::io("run", self.binaries.server()))?;
        }
        Ok(())
    }

    /// Makes the result of [`recover`](Self::recover) this node's copy. Like a copy from another node, it has
    /// its position and its epochs, and no binary log.
    pub(super) async fn install_recovered(&self, data: &Path) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        sync_all(data).await?;
        Adoption::resume(data, &self.paths.adopting, (self.copy_state(), &self.paths.data))?;
        let adoption = Adoption::begin(&self.account, data, &self.paths.adopting, &self.paths.fresh)?;
        self.forget_epochs()?;
        self.paths.identity.replace(self.config.identity, || adoption.complete(&self.paths.data))
    }

    pub(super) fn applier(&self) -> &'static Applier {
        match self.config.dialect {
            Dialect::MariaDb => &MARIADB,
            Dialect::MySql => &MYSQL,
        }
    }

    pub(super) fn replay_arguments(&self) -> Vec<String> {
        let mut all: Vec<String> =
            ARGUMENTS.iter().chain(self.applier().arguments).map(|&argument| argument.to_owned()).collect();
        all.push(format!("--tmpdir={}", self.paths.tools.display()));
        all.push(format!("--init-file={}", self.paths.init_file().display()));
        all
    }

    async fn replay(
        &self,
        session: &mut MysqlSession,
        data: &Path,
        mut log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        let (applier, base) = (self.applier(), self.base_end(session, data).await?);
        if !(log.from..=log.to).contains(&base) {
            return Err(EngineError::RestoreFailed(format!(
                "the base backup ends with the transaction {}, which is not in its binlog from {} to {}: use \
                 another base backup",
                describe(base),
                describe(log.from),
                describe(log.to)
            )));
        }
        session.run(ACTION, applier.reset).await?;
        self.make_placeholders(session).await?;
        let mut writer =
            RelayWriter::new(data, self.account.owner(), self.config.dialect, log.history.clone(), base);
        let mut counted = log.from;
        while let Some(batch) = log.next_transactions().await? {
            writer.add(&batch)?;
            progress(batch.transactions.iter().filter(|t| t.number > counted).count() as u64);
            counted = batch.transactions.last().map_or(counted, |last| last.number);
        }
        if writer.finish(log.to)? {
            session.run(ACTION, &[applier.change.0, &file_name(1), applier.change.1].concat()).await?;
            session.run(ACTION, applier.start).await?;
            let ended = self.wait_for_target(session, base, log.to).await?;
            ended.map_err(|(reached, why)| missed(reached, log.to, &why))?;
            for statement in applier.finish {
                session.run(ACTION, statement).await?;
            }
            let reached = self.log_end(session).await?.number;
            if reached != log.to {
                return Err(missed(reached, log.to, "the base backup and the binlog do not match"));
            }
        }
        // The first primary of the new cluster may have the `server_id` that has created an event. It would
        // then leave the event disabled.
        self.enable_events(session).await
    }

    /// The last transaction in the base backup.
    pub(super) async fn base_end(&self, session: &mut MysqlSession, data: &Path) -> Result<u64, EngineError> {
        if self.config.dialect == Dialect::MySql {
            return Ok(self.log_end(session).await?.number);
        }
        let path = data.join(own::COPIED_TO);
        let text = safe_fs::read_to_string(&path).map_err(EngineError::io("read", path))?;
        last_in_list(&text).map(|end| end.number).map_err(EngineError::RestoreFailed)
    }

    /// Waits until the applier has applied at least `target`. If it stops before, returns where and why.
    pub(super) async fn wait_for_target(
        &self,
        session: &mut MysqlSession,
        base: u64,
        target: u64,
    ) -> Result<Result<(), (u64, String)>, EngineError> {
        let [_, is_running, ..] = self.info().replication_status_columns;
        let mut busy_at = self.clock.now();
        loop {
            let status = session.row(ACTION, self.applier().status).await?;
            let text = |name: &str| status.as_ref().and_then(|row| column::<String>(row, name));
            let reached = self.log_end(session).await?.number.max(base);
            if reached >= target {
                return Ok(Ok(()));
            }
            if text(is_running).as_deref() != Some("Yes") {
                // With a worker, MySQL has the reason only in its log.
                let log = safe_fs::read_to_string(&self.private_log()).unwrap_or_default();
                let logged = log.lines().rfind(|line| line.contains("[ERROR]") && line.contains("Worker "));
                let why = logged.map(str::to_owned).or(text("Last_SQL_Error")).unwrap_or_default();
                return Ok(Err((reached, without_values(&why))));
            }
            if session.value::<u64>(ACTION, BUSY_APPLIERS).await? > 0 {
                busy_at = self.clock.now();
            } else if self.clock.now().since(busy_at) > IDLE_TIMEOUT {
                return Ok(Err((reached, "the database has skipped transactions".into())));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn missed(reached: u64, target: u64, why: &str) -> EngineError {
    EngineError::RestoreFailed(format!(
        "the replay has ended at {}, not at the target {}: {why}. Check [engine.parameters], or restore to \
         an earlier position, or to a time after a later base backup",
        describe(reached),
        describe(target)
    ))
}

/// Removes the empty relay log that MySQL creates for its default channel.
fn remove_relay_logs(data: &Path) -> Result<(), EngineError> {
    for entry in fs::read_dir(data).map_err(EngineError::io("read", data))?.flatten() {
        if entry.file_name().to_string_lossy().starts_with("received.") {
            remove_file(&entry.path())?;
        }
    }
    Ok(())
}
