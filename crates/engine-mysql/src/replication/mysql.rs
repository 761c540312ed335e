//! How MySQL starts and stops following a primary, and applies what it had received before a start.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::EngineError;

use crate::session::{MysqlSession, NO_SUCH_THREAD, REPLICATION, column, literal};
use crate::state::Mysql;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The error code of a database that is not set up to follow anybody (`ER_REPLICA_NOT_CONFIGURED`).
const REPLICA_NOT_CONFIGURED: u16 = 1200;

impl Mysql {
    /// Applies what the database had received before it was started again. MySQL keeps its relay log.
    pub(crate) async fn mysql_apply_relay_log(&self) -> Result<(), EngineError> {
        self.close_fetched_channel().await?;
        self.prepare_memory_tables().await?;
        let mut session = self.session().await?;
        if let Some(status) = self.replication_status(&mut session).await?
            && status.receiver == "No"
            && !status.applies
            && self.log_end(&mut session).await?.number < status.received.number
        {
            tracing::warn!(
                received = %status.received.text,
                "applying transactions that were received, but not applied, before the start"
            );
            self.start_applier(&mut session, "apply the relay log", self.info().start_applier).await?;
            self.apply_all(&mut session).await.map_err(|e| EngineError::StartFailed {
                why: "the relay log can't be applied".into(),
                log: e.chain(),
            })?;
        }
        self.return_session(session);
        Ok(())
    }

    /// Makes the database take the log from `address` from now on. Before the call, the receiver must be
    /// stopped, and everything received must be applied.
    ///
    /// An applier that runs is not stopped. To stop it takes a minute if the relay log ends within a
    /// transaction, as after the loss of a primary. The applier rolls this incomplete transaction back when
    /// the complete one comes from the new primary.
    pub(crate) async fn mysql_start_following(
        &self,
        session: &mut MysqlSession,
        address: SocketAddr,
    ) -> Result<(), EngineError> {
        const ACTION: &str = "follow the new primary";
        let (host, port) = (literal(&address.ip().to_string()), address.port());
        let place = format!(
            "change replication source to source_host = {host}, source_port = {port}, source_password = {}",
            literal(&self.credentials.get().superuser)
        );
        if self.replication_status(session).await?.is_some_and(|s| s.applies) {
            session.run(ACTION, &place).await?;
            return session.run(ACTION, self.info().start_receiver).await;
        }
        self.mysql_stop_following(session).await?;
        let change = format!(
            "{place}, source_user = '{REPLICATION}', source_connect_retry = 1, \
             source_retry_count = 4294967295, source_heartbeat_period = 1, source_ssl = 0, \
             get_source_public_key = 1, source_auto_position = 1"
        );
        session.run(ACTION, &change).await?;
        self.start_applier(session, ACTION, "start replica").await
    }

    /// Makes the database follow nobody, and deletes its relay log, which must be applied.
    pub(crate) async fn mysql_stop_following(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        self.mysql_stop_replication(session).await?;
        session.run("forget its former primary", "reset replica all").await
    }

    /// Stops the receiver and the applier, wherever the relay log ends. The relay log stays.
    pub(crate) async fn mysql_stop_replication(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        const ACTION: &str = "stop replication";
        // An applier that waits for the rest of a transaction takes a minute to stop. Without its worker
        // threads it stops at once.
        let asked = "select id from information_schema.processlist \
                     where user = 'system user' and state = 'Waiting for an event from Coordinator'";
        for row in session.rows(ACTION, asked).await? {
            if let Some(id) = column::<u64>(&row, 0) {
                session.run_ignoring(ACTION, &format!("kill connection {id}"), NO_SUCH_THREAD).await?;
            }
        }
        session.run_ignoring(ACTION, "stop replica", REPLICA_NOT_CONFIGURED).await?;
        while self.replication_status(session).await?.is_some_and(|s| s.applies) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
