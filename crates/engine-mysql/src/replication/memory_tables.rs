//! Tables in memory (`ENGINE = MEMORY`).
//!
//! These tables are empty when a database has started. The first session that reads or writes such a table
//! makes the database log that the table was emptied. On a standby this would be an errant transaction, and
//! the standby would need a new copy. So the agent reads each table first, with logging switched off.
//! docs/mariadb.md says what happens if the primary still has rows in such a table and a standby has not.
//!
//! MySQL logs this in any case. So such tables can't be created on MySQL (`disabled_storage_engines`).

use trine_engine_core::EngineError;

use crate::session::{MysqlSession, column};
use crate::state::Mysql;

impl Mysql {
    /// Reads each table in memory, once after each start of the database. The database is not the primary.
    ///
    /// The search opens the definitions of all tables. So a seal, which clients wait for, must not repeat it.
    pub(crate) async fn read_memory_tables_once(&self) -> Result<(), EngineError> {
        let process = Some(self.database_pid()?);
        if self.running().memory_tables_read != process {
            self.read_memory_tables().await?;
            self.running().memory_tables_read = process;
        }
        Ok(())
    }

    async fn read_memory_tables(&self) -> Result<(), EngineError> {
        const ACTION: &str = "read the tables in memory";
        let mut session = self.new_session().await?;
        let asked = "select table_schema, table_name from information_schema.tables where engine = 'MEMORY' \
                     and table_schema not in ('information_schema', 'performance_schema', 'mysql', 'sys')";
        let rows = session.rows(ACTION, asked).await?;
        if rows.is_empty() {
            return Ok(());
        }
        // The connection is closed after this, so the setting does not stay.
        session.run(ACTION, "set session sql_log_bin = 0").await?;
        for row in rows {
            let (Some(schema), Some(table)) = (column::<String>(&row, 0), column::<String>(&row, 1)) else {
                continue;
            };
            read_row(&mut session, &schema, &table).await;
        }
        Ok(())
    }
}

/// Reads a row of a table. A table that is gone or damaged must not prevent the start.
async fn read_row(session: &mut MysqlSession, schema: &str, table: &str) {
    let quoted = |name: &str| format!("`{}`", name.replace('`', "``"));
    // With the index hint, the statement fails if a view has taken the place of the table.
    let asked = format!("select 1 from {}.{} use index () limit 1", quoted(schema), quoted(table));
    if let Err(e) = session.rows("read a table in memory", &asked).await {
        tracing::debug!(schema, table, error = %e.chain(), "can't read a table in memory");
    }
}
