//! The sessions and the costliest statements, for `trine top`.

use mysql_async::Row;
use trine_engine_core::EngineError;
use trine_protocol::{DatabaseActivity, DatabaseSession, StatementCost};

use crate::dialect::Dialect;
use crate::session::{MysqlSession, NO_SUCH_THREAD, column};
use crate::state::Mysql;

const ACTION: &str = "list its sessions";

/// The sessions that are neither the cluster's nor the server's own.
pub(super) const LISTED: &str =
    "user not in ('trine', 'trine_replication', 'system user', 'event_scheduler')";

/// The state of a session that waits until older statements have closed a flushed table.
pub(super) const FLUSH_WAIT: &str = "Waiting for table flush";

/// Each session that waits for the definition of a table, with each session that uses this table.
const TABLE_WAITS: &str = "select distinct wt.processlist_id, gt.processlist_id \
    from performance_schema.metadata_locks w join performance_schema.metadata_locks g \
    on g.object_type = w.object_type and g.object_schema <=> w.object_schema and g.object_name <=> \
    w.object_name \
    and g.lock_status = 'GRANTED' and g.owner_thread_id <> w.owner_thread_id \
    and (w.lock_type = 'EXCLUSIVE' or w.lock_type like '%NO_%' or w.lock_type in ('SHARED', \
    'SHARED_READ_ONLY') \
    or g.lock_type not in ('SHARED_READ', 'SHARED_WRITE', 'INTENTION_EXCLUSIVE')) \
    join performance_schema.threads wt on wt.thread_id = w.owner_thread_id \
    join performance_schema.threads gt on gt.thread_id = g.owner_thread_id where w.lock_status = 'PENDING'";

fn text(row: &Row, at: usize) -> Option<String> {
    let bytes = column::<Vec<u8>>(row, at).filter(|bytes| !bytes.is_empty())?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

impl Mysql {
    pub(crate) async fn activity(&self, with_statements: bool) -> Result<DatabaseActivity, EngineError> {
        let query = format!(
            "select p.id, p.user, p.db, p.command = 'Sleep', p.time, timestampdiff(second, t.trx_started, \
             now()), \
             if(t.trx_state = 'LOCK WAIT', 'row lock', p.state), left(p.info, {}), a.attr_value from {} p \
             left join information_schema.innodb_trx t on t.trx_mysql_thread_id = p.id \
             left join performance_schema.session_connect_attrs a on a.processlist_id = p.id \
             and a.attr_name = 'program_name' where p.{LISTED}",
            DatabaseActivity::MAX_TEXT,
            self.info().process_list
        );
        // A new connection, because of its settings. InnoDB shows its times in the machine's zone.
        let mut session = self.new_session().await?;
        session.run(ACTION, "set names utf8mb4, session time_zone = 'SYSTEM'").await?;
        let rows = session.rows(ACTION, &query).await?;
        let waits = self.lock_waits(&mut session).await?;
        let sessions = rows.iter().filter_map(|row| {
            let (id, is_idle, transaction_seconds) = (column(row, 0)?, column(row, 3)?, column(row, 5));
            let state = match (is_idle, transaction_seconds) {
                (false, _) => "active",
                (true, Some(_)) => "idle in transaction",
                (true, None) => "idle",
            };
            Some(DatabaseSession {
                id,
                user: text(row, 1).unwrap_or_default(),
                database: text(row, 2).unwrap_or_default(),
                application: text(row, 8).unwrap_or_default(),
                state: state.to_owned(),
                seconds: column(row, 4).unwrap_or_default(),
                transaction_seconds,
                wait: text(row, 6),
                blocked_by: waits.iter().filter(|(waiter, _)| *waiter == id).map(|(_, by)| *by).collect(),
                statement: text(row, 7),
                client: None,
            })
        });
        let mut sessions: Vec<DatabaseSession> = sessions.collect();
        // No view says who has the table open. It is most likely the oldest statement.
        let waits_for_flush = |session: &DatabaseSession| session.wait.as_deref() == Some(FLUSH_WAIT);
        let running = sessions
            .iter()
            .filter(|s| s.statement.is_some() && !waits_for_flush(s) && s.blocked_by.is_empty());
        let running = running.filter(|session| session.wait.as_deref() != Some("User lock"));
        let oldest = running.max_by(|a, b| a.seconds.total_cmp(&b.seconds)).map(|s| (s.id, s.seconds));
        for waiter in sessions.iter_mut().filter(|session| waits_for_flush(session)) {
            waiter.blocked_by.extend(oldest.filter(|(_, age)| *age >= waiter.seconds).map(|(id, _)| id));
        }
        // The statistics name no user. The agent's own statements are in no database.
        let query = format!(
            "select schema_name, left(digest_text, {}), count_star, sum_timer_wait / 1e12, \
             sum_rows_sent + sum_rows_affected from performance_schema.events_statements_summary_by_digest \
             where schema_name is not null order by 4 desc limit {}",
            DatabaseActivity::MAX_TEXT,
            DatabaseActivity::MAX_STATEMENTS
        );
        let costs = if with_statements { session.rows(ACTION, &query).await? } else { Vec::new() };
        let statements = costs.iter().map(|row| {
            StatementCost::new(
                text(row, 0).unwrap_or_default(),
                text(row, 1).unwrap_or_default(),
                column(row, 2).unwrap_or_default(),
                column(row, 3).unwrap_or_default(),
                column(row, 4).unwrap_or_default(),
            )
        });
        let is_on: bool = session.value(ACTION, "select @@performance_schema").await?;
        let note = "statements are not counted, because performance_schema is off: run \
                    `trine set engine.statistics=true`";
        session.close().await;
        Ok(DatabaseActivity::new(sessions, is_on.then(|| statements.collect()).ok_or(note.to_owned())))
    }

    /// Each session that waits for a lock, with each session that has the lock.
    async fn lock_waits(&self, session: &mut MysqlSession) -> Result<Vec<(u64, u64)>, EngineError> {
        let (view, id) = match self.config.dialect {
            Dialect::MariaDb => ("information_schema.innodb_lock_waits", "trx_id"),
            Dialect::MySql => ("performance_schema.data_lock_waits", "engine_transaction_id"),
        };
        let row_waits = format!(
            "select distinct w.trx_mysql_thread_id, b.trx_mysql_thread_id from {view} \
             join information_schema.innodb_trx w on w.trx_id = requesting_{id} \
             join information_schema.innodb_trx b on b.trx_id = blocking_{id}"
        );
        let rows =
            [session.rows(ACTION, &row_waits).await?, session.rows(ACTION, TABLE_WAITS).await?].concat();
        Ok(rows.iter().filter_map(|row| column(row, 0).zip(column(row, 1))).collect())
    }

    pub(crate) async fn end_session(&self, id: u64, only_statement: bool) -> Result<bool, EngineError> {
        const ACTION: &str = "end a session";
        let mut session = self.session().await?;
        let only = if only_statement { "command <> 'Sleep'" } else { "true" };
        let query =
            format!("select id from {} where id = {id} and {only} and {LISTED}", self.info().process_list);
        let exists = session.row(ACTION, &query).await?.is_some();
        if exists {
            let what = if only_statement { "query" } else { "connection" };
            session.run_ignoring(ACTION, &format!("kill {what} {id}"), NO_SUCH_THREAD).await?;
        }
        self.return_session(session);
        Ok(exists)
    }
}
