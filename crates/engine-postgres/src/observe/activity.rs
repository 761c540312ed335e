//! The sessions and the costliest statements, for `trine top`.

use tokio_postgres::Row;
use trine_engine_core::EngineError;
use trine_protocol::{DatabaseActivity, DatabaseSession, StatementCost};

use crate::Postgres;
use crate::session::PgSession;

const ACTION: &str = "list its sessions";

/// The sessions that are not the cluster's own. A vacuum has no user.
const LISTED: &str = "pg_stat_activity where state is not null and backend_type <> 'parallel worker' \
    and coalesce(usename, '') not in ('trine', 'trine_replication') and application_name <> 'trine_probe'";

/// The statement with which the nodes check their endpoints, as `app`.
const PROBE: &str = "select pg_logical_emit_message(%) where not exists%";

/// Whether the library is loaded, and the schema of its view.
const STATISTICS: &str = "select current_setting('shared_preload_libraries') ~ 'pg_stat_statements', \
    (select extnamespace::regnamespace::text from pg_extension where extname = 'pg_stat_statements'), \
    pg_is_in_recovery()";

/// Before PostgreSQL 15, any role can put objects into the schema `public`.
const INSTALL: &str = "create schema if not exists trine_statistics; \
    create extension if not exists pg_stat_statements schema trine_statistics";

/// A text may be in the encoding of another database, so it is read as bytes.
fn bytes(column: &str) -> String {
    format!(r"substr(replace({column}, E'\\', E'\\\\')::bytea, 1, {})", DatabaseActivity::MAX_TEXT)
}

fn text(row: &Row, at: usize) -> Option<String> {
    row.get::<_, Option<&[u8]>>(at).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

impl Postgres {
    pub(crate) async fn activity(&self, with_statements: bool) -> Result<DatabaseActivity, EngineError> {
        let [user, database, statement] = ["coalesce(usename, backend_type)", "datname", "query"].map(bytes);
        let query = format!(
            "select pid, {user}, {database}, application_name, \
             case when state like 'idle in%' then 'idle in transaction' when state = 'idle' then state \
             else 'active' end, extract(epoch from clock_timestamp() - state_change)::float8, \
             extract(epoch from clock_timestamp() - xact_start)::float8, \
             case when state = 'active' then wait_event_type || ': ' || wait_event end, \
             case when wait_event_type = 'Lock' then pg_blocking_pids(pid) else '{{}}' end, \
             case when state <> 'idle' then {statement} end from {LISTED}"
        );
        let session = self.session().await?;
        let rows = session.client.query(&query, &[]).await.map_err(EngineError::sql(ACTION))?;
        let id = |pid: i32| u64::from(pid.unsigned_abs());
        let sessions = rows.iter().map(|row| DatabaseSession {
            id: id(row.get(0)),
            user: text(row, 1).unwrap_or_default(),
            database: text(row, 2).unwrap_or_default(),
            application: row.try_get(3).unwrap_or_default(),
            state: row.get(4),
            seconds: row.try_get(5).unwrap_or_default(),
            transaction_seconds: row.get(6),
            wait: row.get(7),
            blocked_by: row.get::<_, Vec<i32>>(8).into_iter().map(id).collect(),
            statement: text(row, 9),
            client: None,
        });
        let statements = if with_statements { self.statement_costs(&session).await } else { Ok(Vec::new()) };
        self.return_session(session);
        Ok(DatabaseActivity::new(sessions.collect(), statements.map_err(|error| error.chain())))
    }

    async fn statement_costs(&self, session: &PgSession) -> Result<Vec<StatementCost>, EngineError> {
        let failed = || EngineError::sql("list its statements");
        let row = session.client.query_one(STATISTICS, &[]).await.map_err(failed())?;
        let schema: String = match (row.get(0), row.get(1), row.get(2)) {
            (false, ..) => {
                let why = "statements are not counted: run `trine set engine.statistics=true`, and install \
                           PostgreSQL's pg_stat_statements if it is missing";
                return Err(EngineError::config(why));
            }
            (_, Some(schema), _) => schema,
            // A standby gets the view from its primary.
            (_, None, true) => return Ok(Vec::new()),
            (_, None, false) => {
                self.change_roles(session, INSTALL).await.map(|()| "trine_statistics".into())?
            }
        };
        let [database, statement] = ["datname", "query"].map(bytes);
        let query = format!(
            "select {database}, {statement}, sum(calls)::int8, sum(total_exec_time) / 1000, sum(rows)::int8 \
             from {schema}.pg_stat_statements join pg_database d on d.oid = dbid \
             where pg_get_userbyid(userid) not in ('trine', 'trine_replication') and query not like \
             '{PROBE}' \
             group by 1, 2 order by 4 desc limit {}",
            DatabaseActivity::MAX_STATEMENTS
        );
        let rows = session.client.query(&query, &[]).await.map_err(failed())?;
        let costs = rows.iter().map(|row| {
            StatementCost::new(
                text(row, 0).unwrap_or_default(),
                text(row, 1).unwrap_or_default(),
                row.get::<_, i64>(2).unsigned_abs(),
                row.get(3),
                row.get::<_, i64>(4).unsigned_abs(),
            )
        });
        Ok(costs.collect())
    }

    pub(crate) async fn end_session(&self, id: u64, only_statement: bool) -> Result<bool, EngineError> {
        let (function, only) = match only_statement {
            true => ("pg_cancel_backend", "state = 'active'"),
            false => ("pg_terminate_backend", "true"),
        };
        let session = self.session().await?;
        let rows = session
            .client
            .query(&format!("select {function}(pid) from {LISTED} and pid = {id} and {only}"), &[])
            .await;
        self.return_session(session);
        Ok(!rows.map_err(EngineError::sql("end a session"))?.is_empty())
    }
}
