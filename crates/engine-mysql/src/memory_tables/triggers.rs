//! No setting keeps a trigger from firing. So a table's triggers are dropped while it is filled. A file has
//! their definitions meanwhile, in case of a crash.

use std::io;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, sync_dir};
use trine_engine_core::common::safe_fs;

use super::ACTION;
use super::placeholder::Table;
use crate::paths::own;
use crate::session::{MysqlSession, column, literal, quoted};
use crate::state::Mysql;

/// The error codes for a trigger that exists, and for a database or table that the log has dropped since.
const NOT_NEEDED: [u16; 4] = [1359, 1046, 1049, 1146];

impl Mysql {
    pub(super) async fn remove_triggers(
        &self,
        session: &mut MysqlSession,
        table: &Table,
    ) -> Result<(), EngineError> {
        let unreadable = || EngineError::Unreadable { action: ACTION };
        let asked = format!(
            "select trigger_name from information_schema.triggers where event_object_schema = {} \
             and event_object_table = {} order by action_order",
            literal(&table.schema),
            literal(&table.name)
        );
        let (mut drops, mut creates) = (Vec::new(), vec![format!("use {}", quoted(&table.schema))]);
        for row in session.rows(ACTION, &asked).await? {
            let name: String = column(&row, 0).ok_or_else(unreadable)?;
            let name = format!("{}.{}", quoted(&table.schema), quoted(&name));
            let row = session.row(ACTION, &format!("show create trigger {name}")).await?;
            let text =
                |at: usize| row.as_ref().and_then(|row| column::<String>(row, at)).ok_or_else(unreadable);
            let (mode, collation) = (literal(&text(1)?), literal(&text(4)?));
            creates.extend([format!("set sql_mode = {mode}, collation_connection = {collation}"), text(2)?]);
            drops.push(format!("drop trigger {name}"));
        }
        if !drops.is_empty() {
            let text = serde_json::to_vec(&creates).map_err(|_| unreadable())?;
            self.account.write(&self.own_file(own::TRIGGERS), &text)?;
        }
        // The last one first, so that their order is restored from any point.
        for statement in drops.iter().rev() {
            session.run(ACTION, statement).await?;
        }
        Ok(())
    }

    /// Creates the triggers that were removed, if there are any. Changes the session's settings.
    pub(super) async fn restore_triggers(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let path = self.own_file(own::TRIGGERS);
        let statements: Vec<String> =
            match safe_fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
                read => read.map_err(EngineError::io("read", &path))?,
            };
        self.allow_local_writes(session, true).await?;
        for statement in statements {
            match session.run(ACTION, &statement).await {
                Err(e) if crate::contents::error_code(&e).is_some_and(|code| NOT_NEEDED.contains(&code)) => {}
                other => other?,
            }
        }
        remove_file(&path)?;
        sync_dir(&self.paths.data)
    }
}
