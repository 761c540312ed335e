//! A MEMORY table that lacks its rows is changed to the engine BLACKHOLE, on this node only. The applier can
//! change any row of such a table, and logs the change as usual. All other tables stay strict.
//!
//! The marks of a placeholder are in its definition. So they survive a crash, a backup, `rename table` and
//! `create table … like`.

use derive_more::Display;
use serde::{Deserialize, Serialize};
use trine_engine_core::EngineError;

use super::ACTION;
use crate::diagnose::SYSTEM_DATABASES;
use crate::dialect::Dialect;
use crate::session::{MysqlSession, column, literal, quoted};
use crate::state::Mysql;

/// What a placeholder's comment begins with. This mark stays if the log changes the table's engine.
const COMMENT: &str = "[trine: MEMORY table without its rows] ";
/// This mark stays if the log changes the comment. Neither engine uses the option.
const OPTION: &str = "avg_row_length=874630";

/// Waits only briefly for a long transaction. An applier that stops later is started again by the agent.
const STOP_APPLIER: &str = "set global rpl_stop_replica_timeout = 2; stop replica sql_thread; \
    set global rpl_stop_replica_timeout = default";

/// Makes a session accept each table and each value that a client can have made.
pub(super) const SESSION: &str = "set names utf8mb4, session time_zone = '+00:00', foreign_key_checks = 0, \
    sql_mode = 'NO_ENGINE_SUBSTITUTION,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', sql_safe_updates = 0, \
    sql_select_limit = 18446744073709551615, sql_big_selects = 1 \
    /*!80013 , sql_require_primary_key = 0, information_schema_stats_expiry = 0 */ \
    /*M! , check_constraint_checks = 0, system_versioning_alter_history = keep, \
    enforce_storage_engine = null */";

#[derive(Debug, Serialize, Deserialize, Display)]
#[display("{schema}.{name}")]
pub(super) struct Table {
    pub(super) schema: String,
    pub(super) name: String,
}

pub(super) struct Definition {
    pub(super) engine: String,
    /// The user's part of the comment.
    comment: String,
    pub(super) lacks_rows: bool,
}

impl Definition {
    /// The options of `alter table` that set the marks.
    fn marked(&self) -> String {
        format!("{OPTION}, comment = {}", literal(&format!("{COMMENT}{}", self.comment)))
    }

    /// The options that remove them.
    pub(super) fn unmarked(&self) -> String {
        format!("avg_row_length = 0, comment = {}", literal(&self.comment))
    }
}

impl Table {
    pub(super) fn quoted(&self) -> String {
        format!("{}.{}", quoted(&self.schema), quoted(&self.name))
    }

    /// The condition for this table in `information_schema`.
    pub(super) fn condition(&self) -> String {
        format!("table_schema = {} and table_name = {}", literal(&self.schema), literal(&self.name))
    }

    pub(super) async fn is_durable(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        let durable = format!("{} and engine not in ('MEMORY', 'BLACKHOLE')", self.condition());
        Ok(!tables(session, &durable).await?.is_empty())
    }

    /// `None`: there is no such table. Does not open a MEMORY table.
    pub(super) async fn definition(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<Definition>, EngineError> {
        let from = format!("from information_schema.tables where {}", self.condition());
        let row = session.row(ACTION, &format!("select engine, table_comment {from}")).await?;
        let Some((engine, comment)) = row.and_then(|r| column::<String>(&r, 0).zip(column::<String>(&r, 1)))
        else {
            return Ok(None);
        };
        let own = comment.strip_prefix(COMMENT);
        let mut lacks_rows = own.is_some();
        if !lacks_rows && engine == "BLACKHOLE" {
            // The table can't be replaced by a view meanwhile, which must not be opened (`contents/mod.rs`).
            let lock = format!("select 1 from {} use index () limit 1", self.quoted());
            let asked = format!("select create_options {from} and not exists ({lock})");
            lacks_rows = session.value::<String>(ACTION, &asked).await?.contains(OPTION);
        }
        Ok(Some(Definition { engine, comment: own.unwrap_or(&comment).to_owned(), lacks_rows }))
    }
}

async fn tables(session: &mut MysqlSession, condition: &str) -> Result<Vec<Table>, EngineError> {
    let asked = format!(
        "select table_schema, table_name from information_schema.tables where ({condition}) \
         and table_schema not in {SYSTEM_DATABASES} and table_name not like '#sql%' order by 1, 2"
    );
    let rows = session.rows(ACTION, &asked).await?;
    Ok(rows.iter().filter_map(|row| Some(Table { schema: column(row, 0)?, name: column(row, 1)? })).collect())
}

/// Tables whose rows a base backup lacks. If one gets a durable engine, the log does not have them either.
#[derive(Debug)]
pub(crate) struct VolatileTables(Vec<Table>);

impl VolatileTables {
    pub(crate) async fn find(session: &mut MysqlSession) -> Result<Self, EngineError> {
        tables(session, "engine in ('MEMORY', 'BLACKHOLE')").await.map(Self)
    }

    pub(crate) async fn any_became_durable(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        for table in &self.0 {
            if table.is_durable(session).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the tables that lack their rows.
pub(super) async fn all(session: &mut MysqlSession) -> Result<Vec<Table>, EngineError> {
    let condition = format!("engine = 'BLACKHOLE' or table_comment like '{COMMENT}%'");
    loop {
        let renames = session.status(ACTION, "Com_rename_table").await?;
        let mut found = Vec::new();
        for table in tables(session, &condition).await? {
            if table.definition(session).await?.is_none_or(|definition| definition.lacks_rows) {
                found.push(table);
            }
        }
        // The search misses a table that the applier renames meanwhile.
        if !found.is_empty() || session.status(ACTION, "Com_rename_table").await? == renames {
            return Ok(found);
        }
    }
}

/// Makes a placeholder of a MEMORY table.
pub(super) async fn make(session: &mut MysqlSession, table: &Table) -> Result<(), EngineError> {
    let Some(definition) = table.definition(session).await?.filter(|d| d.engine == "MEMORY") else {
        return Ok(());
    };
    let name = table.quoted();
    // The first statement that opens the table logs that it is empty, which would be an errant transaction.
    // MySQL does so even without `sql_log_bin`. `truncate` creates the table anew without opening it.
    let emptied = session.run(ACTION, &format!("truncate table {name}")).await;
    // The marks come first: with them the table gets its rows back even if the engine is not available.
    session.run(ACTION, &format!("alter table {name} {}", definition.marked())).await?;
    session.run(ACTION, "/*M! install soname 'ha_blackhole' */").await?;
    session.run(ACTION, &format!("alter table {name} engine = BLACKHOLE")).await.and(emptied)
}

/// Makes a placeholder an empty MEMORY table. A table that the log has given another engine keeps its rows.
pub(super) async fn give_up(session: &mut MysqlSession, table: &Table) -> Result<(), EngineError> {
    /// MariaDB's error for `truncate` of a table with system versioning.
    const VERSIONED: u16 = 4137;
    let Some(definition) = table.definition(session).await? else { return Ok(()) };
    let mut change = format!("alter table {} {}", table.quoted(), definition.unmarked());
    if ["BLACKHOLE", "MEMORY"].contains(&definition.engine.as_str()) {
        session.run_ignoring(ACTION, &format!("truncate table {}", table.quoted()), VERSIONED).await?;
        change.push_str(", engine = MEMORY");
    }
    session.run(ACTION, &change).await
}

impl Mysql {
    /// Makes placeholders of all MEMORY tables of a database that has just started. The session is not logged
    /// afterwards.
    pub(crate) async fn make_placeholders(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let tables = tables(session, "engine = 'MEMORY'").await?;
        if tables.is_empty() {
            return Ok(());
        }
        session.run(ACTION, &format!("{SESSION}, sql_log_bin = 0")).await?;
        self.allow_local_writes(session, true).await?;
        for table in tables {
            // One table must not prevent the start.
            if let Err(error) = make(session, &table).await {
                tracing::warn!(%table, error = error.chain(), "can't make a placeholder of a MEMORY table");
            }
        }
        // This also shows that the connection has lasted.
        session.run(ACTION, self.info().session).await?;
        self.allow_local_writes(session, false).await
    }

    pub(super) async fn unlogged_session(&self) -> Result<MysqlSession, EngineError> {
        let mut session = self.new_session().await?;
        session.run(ACTION, &format!("{SESSION}, sql_log_bin = 0, lock_wait_timeout = 1")).await?;
        Ok(session)
    }

    /// Sets whether the agent can write to a standby. Clients never can.
    pub(crate) async fn allow_local_writes(
        &self,
        session: &mut MysqlSession,
        on: bool,
    ) -> Result<(), EngineError> {
        if self.config.dialect == Dialect::MariaDb || self.leading().is_some() {
            return Ok(());
        }
        if on {
            return session.run(ACTION, "set global super_read_only = OFF").await;
        }
        // The statement below can deadlock with workers that wait for their turn to commit. The worker loses,
        // and can't repeat a change of a table without transactions.
        let pauses = self.running().following.is_some()
            && session.value::<bool>(ACTION, "select @@super_read_only < @@read_only").await?
            && self.replication_status(session).await?.is_some_and(|status| status.applies)
            && !tables(session, "engine <> 'InnoDB'").await?.is_empty();
        if pauses {
            session.run(ACTION, STOP_APPLIER).await?;
        }
        // If somebody has switched `read_only` off, this must stay visible (`failover/errant.rs`).
        let forbidden = session.run(ACTION, "set global super_read_only = @@global.read_only").await;
        if pauses {
            self.start_applier(session, ACTION, self.info().start_applier).await?;
        }
        forbidden
    }
}
