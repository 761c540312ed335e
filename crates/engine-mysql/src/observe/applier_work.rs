//! Describes what the applier of a standby is busy with, while a seal or a new primary waits for it.

use trine_engine_core::EngineError;

use crate::dialect::Dialect;
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

const ACTION: &str = "report what its applier does";
const MAX_NAMED: usize = 3;

/// The tables of a statement that takes long, or of a log that the agent applies with a client.
const OPEN_TABLES: &str = "show open tables where in_use > 0 \
    and `Database` not in ('mysql', 'trine', 'performance_schema')";

impl Mysql {
    /// Names the tables and the progress. `left` is the number of transactions to apply, or 0 if unknown.
    /// `None`: nothing is known.
    pub(super) async fn applier_work(
        &self,
        session: &mut MysqlSession,
        left: u64,
    ) -> Result<Option<String>, EngineError> {
        // These leave out the tables of readers.
        let written = match self.config.dialect {
            Dialect::MariaDb => {
                "select distinct db, trim(both '`' from substring_index(state, ' on table ', -1)) \
                 from information_schema.processlist where state like '%rows_log_event% on table `%`'"
            }
            Dialect::MySql => {
                "select distinct object_schema, object_name from performance_schema.metadata_locks \
                 where object_type = 'TABLE' and lock_type in ('SHARED_WRITE', 'SHARED_UPGRADABLE') \
                 and object_schema <> 'mysql'"
            }
        };
        let mut tables = session.rows(ACTION, written).await?;
        if tables.is_empty() {
            tables = session.rows(ACTION, OPEN_TABLES).await?;
        }
        let name = |row| {
            let parts: Vec<String> = (0..2).filter_map(|index: usize| column(row, index)).collect();
            format!("table {}", parts.join("."))
        };
        let mut parts: Vec<String> = tables.iter().take(MAX_NAMED).map(name).collect();
        let changed = "select coalesce(sum(trx_rows_modified), 0) from information_schema.innodb_trx";
        let rows: u64 = session.value(ACTION, changed).await?;
        parts.extend((rows > 0).then(|| format!("rows changed so far: {rows}")));
        parts.extend((left > 0).then(|| format!("transactions left: {left}")));
        Ok((!parts.is_empty()).then(|| parts.join(", ")))
    }
}
