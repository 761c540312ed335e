//! DDL that a switchover would cut off.

use std::time::Duration;

use tokio_postgres::types::Type;
use trine_engine_core::EngineError;

use crate::Postgres;

/// The oldest session whose transaction contains DDL, in any database.
///
/// Its locks show DDL in a function or in an earlier statement. Its text shows DDL that keeps no lock, such
/// as `grant`. `create index concurrently` has several transactions, so the statement's age counts too. A
/// `notify` locks the object 0. An administrator's forgotten shell must not prevent a switchover.
const OLDEST_DDL: &str = r"
    select pid, coalesce(usename::text, ''), coalesce(datname::text, ''), state = 'active'
    from pg_stat_activity
    where backend_type = 'client backend' and application_name <> 'trine_agent'
    and (state = 'active' or state = 'idle in transaction' and usename <> 'trine_admin')
    and least(xact_start, query_start) <= clock_timestamp() - $1 * interval '1 second'
    and (query ~* ('(^|;)(\s|/\*.*\*/|--[^\n]*\n)*'
            || '(alter|cluster|comment|create|drop|grant|refresh|reindex|repack|revoke|truncate)\M')
        or pid in (select pid from pg_locks where locktype = 'object' and objid <> 0 or locktype = 'relation'
            and mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))
        or query !~* '\m(vacuum|analy[sz]e)\M'
            and pid in (select pid from pg_locks where mode = 'ShareUpdateExclusiveLock'))
    order by least(xact_start, query_start) limit 1";

impl Postgres {
    /// The text goes into events, so it leaves out the statement, which may contain a password.
    pub(crate) async fn running_ddl(&self, min_age: Duration) -> Result<Option<String>, EngineError> {
        const ACTION: &str = "look for DDL";
        let (session, seconds) = (self.session().await?, min_age.as_secs_f64());
        let rows = session.client.query_typed(OLDEST_DDL, &[(&seconds, Type::FLOAT8)]).await;
        let rows = rows.map_err(EngineError::sql(ACTION))?;
        self.return_session(session);
        rows.first().map(describe).transpose().map_err(EngineError::sql(ACTION))
    }
}

fn describe(row: &tokio_postgres::Row) -> Result<String, tokio_postgres::Error> {
    let (pid, role, database, is_active): (i32, &str, &str, bool) =
        (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?, row.try_get(3)?);
    let what = if is_active { "runs DDL" } else { "is idle in a transaction with DDL" };
    Ok(format!("process {pid} (role {role:?}, database {database:?}, see pg_stat_activity) {what}"))
}
