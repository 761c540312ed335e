//! Starts a restored copy, and checks its tables.

use std::path::Path;

use trine_engine_core::EngineError;

use crate::session::{MysqlSession, USER};
use crate::settings::Purpose;
use crate::state::Mysql;

const ACTION: &str = "check the restored tables";

/// The tables with data in the copy. The check of another engine's table could reach another machine.
const TABLES: &str = "select concat('`', replace(table_schema, '`', '``'), '`.`', \
    replace(table_name, '`', '``'), '`') from information_schema.tables \
    where engine in ('InnoDB', 'MyISAM', 'Aria') and table_type in ('BASE TABLE', 'SYSTEM VERSIONED') \
    and table_schema not in ('information_schema', 'performance_schema')";

impl Mysql {
    /// Returns the names of the checks that have found nothing.
    pub(super) async fn check_restored(&self, data: &Path) -> Result<Vec<&'static str>, EngineError> {
        let mut server = self.start_private_run(data, Purpose::UserData, &self.replay_arguments())?;
        let mut session =
            self.private_session_as(&mut server, USER, &self.credentials.get().superuser).await?;
        let checked = check_tables(&mut session).await;
        // Nobody uses the copy afterwards, so it needs no clean stop.
        let _ = server.kill().await;
        checked.map(|()| vec!["check table"])
    }
}

async fn check_tables(session: &mut MysqlSession) -> Result<(), EngineError> {
    let text = |row: &mysql_async::Row, index: usize| {
        row.get_opt::<String, _>(index).and_then(Result::ok).ok_or(EngineError::Unreadable { action: ACTION })
    };
    for table in session.rows(ACTION, TABLES).await? {
        let table = text(&table, 0)?;
        for row in session.rows(ACTION, &format!("check table {table}")).await? {
            if text(&row, 2)?.eq_ignore_ascii_case("error") {
                let why = text(&row, 3)?;
                return Err(EngineError::RestoreFailed(format!("the table {table} is damaged: {why}")));
            }
        }
    }
    Ok(())
}
