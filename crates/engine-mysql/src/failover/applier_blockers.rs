//! Clients' sessions that keep a standby from applying what it has received.
//!
//! A session that has read a table in an open transaction, or has locked a table, blocks every DDL statement
//! on that table, and everything behind this statement in the log. While there is a primary, nobody waits for
//! that. A failover does, so it ends such sessions.

use std::time::Duration;

use trine_engine_core::EngineError;

use crate::dialect::Dialect;
use crate::session::{MysqlSession, NO_SUCH_THREAD, column};
use crate::state::Mysql;

/// If nothing was applied for this time and the applier waits for a lock, a client's session holds the lock.
pub(crate) const BLOCKED_AFTER: Duration = Duration::from_millis(100);

/// If nothing was applied for this time, clients' sessions are ended whatever the applier waits for.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(1);

/// How many sessions the log names, at most.
const MAX_NAMED: usize = 5;

/// What the database was to do, for error messages.
const ACTION: &str = "look for sessions that block its applier";

impl Mysql {
    /// Returns whether a standby's applier waits for a lock.
    pub(crate) async fn applier_waits_for_lock(
        &self,
        session: &mut MysqlSession,
    ) -> Result<bool, EngineError> {
        let processes = self.info().process_list;
        let waits = format!(
            "select exists (select 1 from {processes} where user = 'system user' and state like 'Waiting \
             for%lock%') or exists (select 1 from information_schema.innodb_trx t join {processes} p on \
             p.id = t.trx_mysql_thread_id where p.user = 'system user' and t.trx_state = 'LOCK WAIT')"
        );
        Ok(session.value::<u64>(ACTION, &waits).await? != 0)
    }

    /// On a standby of MariaDB: interrupts clients' statements that are in a deadlock with the applier.
    ///
    /// A statement such as `repair table` asks for an exclusive lock, even on a standby that then refuses the
    /// statement. The statement waits for a worker of the applier. This worker waits for an earlier
    /// transaction, whose worker waits behind the statement. MariaDB does not find this cycle. MySQL does.
    pub(crate) async fn interrupt_deadlocked_readers(
        &self,
        session: &mut MysqlSession,
    ) -> Result<(), EngineError> {
        let processes = self.info().process_list;
        let worker = format!("exists (select 1 from {processes} where user = 'system user' and state like");
        // Other statements wait behind the applier, and never before it.
        let deadlocked = format!(
            "select id from {processes} where user <> 'system user' and time >= 1 \
             and state = 'Waiting for table metadata lock' and info rlike '(?i)(repair|optimize|analyze) ' \
             and {worker} 'Waiting for table metadata lock') and {worker} 'Waiting for prior transaction%')"
        );
        for id in session.rows(ACTION, &deadlocked).await?.iter().filter_map(|row| column::<u32>(row, 0)) {
            session.run_ignoring("unblock its applier", &format!("kill query {id}"), NO_SUCH_THREAD).await?;
            tracing::warn!(
                session = id,
                "interrupted a client's statement that was in a deadlock with the applier"
            );
        }
        Ok(())
    }

    /// On a standby that is cut off from its primary: ends the sessions of all clients if the applier waits
    /// for a lock. With `unconditionally`, ends them whatever the applier waits for.
    pub(crate) async fn kill_applier_blockers(
        &self,
        session: &mut MysqlSession,
        unconditionally: bool,
    ) -> Result<(), EngineError> {
        let process = self.database_pid()?;
        let processes = self.info().process_list;
        if !unconditionally && !self.applier_waits_for_lock(session).await? {
            return Ok(());
        }
        // In a stored function, MySQL shows its applier under the name of the function's definer.
        let no_applier = match self.config.dialect {
            Dialect::MariaDb => "command not like 'Slave%'",
            Dialect::MySql => {
                "id not in (select processlist_id from performance_schema.threads \
                 where name like 'thread/sql/replica%' and processlist_id is not null)"
            }
        };
        // MariaDB does not say which session holds the lock, so all of them are ended.
        let clients = format!(
            "select id, user, time from {processes} where user not in ('system user', 'event_scheduler') \
             and command not in ('Daemon', 'Killed') and {no_applier} order by time desc"
        );
        let rows = session.rows(ACTION, &clients).await?;
        let clients: Vec<(u32, String, i64)> = rows
            .iter()
            .filter_map(|r| Some((column(r, 0)?, column(r, 1)?, column(r, 2).unwrap_or(0))))
            .collect();
        let clients: Vec<_> =
            clients.into_iter().filter(|(id, ..)| !self.agent_sessions.contains(process, *id)).collect();
        if clients.is_empty() {
            return Ok(());
        }
        for (id, ..) in &clients {
            session
                .run_ignoring("unblock its applier", &format!("kill connection {id}"), NO_SUCH_THREAD)
                .await?;
        }
        let named: Vec<String> = clients
            .iter()
            .take(MAX_NAMED)
            .map(|(id, user, time)| {
                format!("{id} of {} (busy or idle for {time} s)", trine_platform::strip_os_error_codes(user))
            })
            .collect();
        tracing::warn!(
            count = clients.len(),
            sessions = named.join(", "),
            "ended client sessions: they blocked this standby's applier"
        );
        Ok(())
    }
}
