//! Scheduled events. They run only on the primary.
//!
//! Every start of the database has the event scheduler off. A standby receives events in a disabled state. A
//! new primary enables the events that were created on another node, and keeps their definers. Then it
//! switches the scheduler on, if the settings say so.

use trine_engine_core::EngineError;

use crate::session::{MysqlSession, column, literal};
use crate::settings::value_of;
use crate::state::Mysql;

impl Mysql {
    /// Returns whether the event scheduler is to run on the primary: as `engine.parameters.event_scheduler`
    /// says, or else by the database's own default.
    pub(crate) fn is_scheduler_enabled(&self) -> bool {
        value_of(&self.parameters(), "event_scheduler").map_or(self.info().event_scheduler_default, |v| {
            ["on", "1", "true"].contains(&v.trim().to_ascii_lowercase().as_str())
        })
    }

    /// On a primary whose epoch has begun: enables the events, and starts the scheduler.
    pub(crate) async fn start_events(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        self.enable_events(session).await?;
        if self.is_scheduler_enabled() {
            session.run("start the scheduled events", "set global event_scheduler = ON").await?;
        }
        Ok(())
    }

    /// Enables the events that have come from another server.
    pub(crate) async fn enable_events(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        const ACTION: &str = "start the scheduled events";
        // An event that somebody has disabled on this server stays disabled.
        let asked = "select event_schema, event_name, definer from information_schema.events \
                     where status like '%SIDE_DISABLED' and originator <> @@server_id";
        for row in session.rows(ACTION, asked).await? {
            let names = (column::<String>(&row, 0), column::<String>(&row, 1), column::<String>(&row, 2));
            let (Some(schema), Some(event), Some(definer)) = names else { continue };
            match session.run(ACTION, &enable(&schema, &event, &definer)).await {
                Err(e @ EngineError::MySql { source: mysql_async::Error::Server(_), .. }) => {
                    tracing::warn!(schema, event, error = e.chain(), "a scheduled event can't be enabled");
                }
                done => done?,
            }
        }
        Ok(())
    }
}

/// Returns the statement that enables an event. It names the definer: otherwise the user who alters an event
/// becomes its definer.
fn enable(schema: &str, event: &str, definer: &str) -> String {
    let quoted = |name: &str| format!("`{}`", name.replace('`', "``"));
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
    format!(
        "alter definer = {}@{} event {}.{} enable",
        literal(user),
        literal(host),
        quoted(schema),
        quoted(event)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_keeps_its_definer() {
        assert_eq!(enable("app", "a`b", "o'x@y@%"), "alter definer = 'o''x@y'@'%' event `app`.`a``b` enable");
    }
}
