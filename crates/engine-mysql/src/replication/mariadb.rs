//! How MariaDB follows a primary, and how it gets back the parts of its log that a start leaves out.

use std::net::SocketAddr;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, sync_dir};
use trine_engine_core::common::safe_fs;
use trine_engine_core::history::EpochHistory;
use trine_platform::if_found;

use crate::dialect::mariadb::{first_of_each_domain, last_in_list, log_ends};
use crate::paths::own;
use crate::session::{MysqlSession, REPLICATION, literal};
use crate::state::Mysql;

/// The end of MariaDB's message when it refuses to cut off the end of its log (`Recovery_context`,
/// `sql/log.cc`).
const INTACT: &str = "all transactions in doubt are left intact";

impl Mysql {
    /// Makes the database take the log from `address` from now on. Before the call, the receiver must be
    /// stopped, and everything received must be applied.
    pub(crate) async fn mariadb_start_following(
        &self,
        session: &mut MysqlSession,
        address: SocketAddr,
    ) -> Result<(), EngineError> {
        session.run("stop following", "stop all slaves").await?;
        self.set_position_to_log_end(session).await?;
        let change = format!(
            "change master to master_host = {}, master_port = {}, master_user = '{REPLICATION}', \
             master_password = {}, master_connect_retry = 1, master_heartbeat_period = 1, master_ssl = 0, \
             master_use_gtid = slave_pos",
            literal(&address.ip().to_string()),
            address.port(),
            literal(&self.credentials.get().superuser)
        );
        // This statement takes no hash, and unlike MySQL, MariaDB would log it with the password.
        session.run("follow the new primary", "set session sql_log_off = 1, slow_query_log = 0").await?;
        session.run("follow the new primary", &change).await?;
        self.start_applier(session, "follow the new primary", "start slave").await
    }

    /// Makes the database follow nobody.
    pub(crate) async fn mariadb_stop_following(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        session.run("stop replication", "stop all slaves").await?;
        session.run("forget its former primary", "reset slave all").await
    }

    /// Makes the database continue from the end of its own binary log, if this log reaches further than what
    /// it has applied from other primaries.
    async fn set_position_to_log_end(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let (applied, written) = log_ends(session).await?;
        if applied.number < written.number {
            const ACTION: &str = "continue from the end of its own binlog";
            // The primary would send a missing domain again from its beginning. A clone's binlog lacks some.
            let both = "select concat(@@global.gtid_binlog_pos, ',', @@global.gtid_slave_pos)";
            let position = first_of_each_domain(&session.value::<String>(ACTION, both).await?);
            session.run(ACTION, &format!("set global gtid_slave_pos = {}", literal(&position))).await?;
        }
        Ok(())
    }

    /// Before a start: sets the relay log aside, and the end of the binary log if the database was a primary.
    /// Also makes the database follow nobody when it starts. Returns arguments for the start.
    pub(crate) fn mariadb_prepare_start(&self) -> Result<Vec<String>, EngineError> {
        self.begin_xa_recovery()?;
        let cut_off = self.save_tail()?;
        self.save_relay_log()?;
        for name in ["master.info", "relay-log.info", "multi-master.info"] {
            remove_file(&self.paths.data.join(name))?;
        }
        sync_dir(&self.paths.data)?;
        Ok(if cut_off { vec!["--init-rpl-role=SLAVE".into()] } else { Vec::new() })
    }

    /// After a failed start that should have cut off the end of the log: returns whether the database has
    /// refused to cut it off, and has left it as it was. `said` is the database's log. The database refuses
    /// this if a DDL statement is in that part. In this case it may commit all of the log at its next start.
    pub(crate) fn mariadb_kept_log_end(&self, said: &str) -> Result<bool, EngineError> {
        let intact = said.contains(INTACT);
        if intact {
            self.remove_saved_tail()?;
        }
        Ok(intact)
    }

    /// Completes the database's log with everything that this copy had before the start.
    pub(crate) async fn mariadb_complete_log(&self) -> Result<(), EngineError> {
        self.mariadb_apply_relay_log().await?;
        self.apply_saved_tail().await
    }

    /// Like [`mariadb_complete_log`](Self::mariadb_complete_log), but only as far as a primary with
    /// this history has the same log.
    pub(crate) async fn mariadb_complete_log_for(&self, history: &EpochHistory) -> Result<(), EngineError> {
        self.mariadb_apply_relay_log().await?;
        self.apply_common_tail(history).await
    }

    /// Tells the database how far its copy reaches, if the copy is new. Then applies what an earlier run had
    /// received.
    pub(crate) async fn mariadb_apply_relay_log(&self) -> Result<(), EngineError> {
        self.close_fetched_channel().await?;
        self.prepare_memory_tables().await?;
        self.recover_xa().await?;
        let path = self.own_file(own::COPIED_TO);
        if let Some(text) =
            if_found(safe_fs::read_to_string(&path)).map_err(EngineError::io("read", &path))?
        {
            let mut session = self.session().await?;
            let copied = last_in_list(text.trim())
                .map_err(|why| EngineError::NeedsRebuild(format!("can't read its position: {why}")))?;
            let (applied, _) = log_ends(&mut session).await?;
            if applied.number < copied.number {
                let set = format!("set global gtid_slave_pos = {}", literal(text.trim()));
                session.run("set the position of the copy", &set).await?;
            }
            self.return_session(session);
            remove_file(&path)?;
            sync_dir(&self.paths.data)?;
        }
        self.apply_saved_relay_log().await
    }
}
