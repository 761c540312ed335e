//! Scheduled events. They run only on the primary, because every start has the event scheduler off.
//!
//! A standby stores each event that it receives as disabled, whatever its state on the primary, and the log
//! does not say that a one-time event has run. So the primary records the states in `trine.event`, and the
//! next primary puts them back. A row counts only if the event was not altered after it. An event in an
//! unknown state stays disabled.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use mysql_async::{Error, from_row_opt, prelude::FromRow};
use tokio::time::{sleep, timeout};
use trine_engine_core::EngineError;
use trine_protocol::Epoch;

use crate::epoch_table::{CREATE_COUNTER_TABLE, CREATE_EVENT_TABLE};
use crate::session::{MysqlSession, literal, quoted};
use crate::settings::value_of;
use crate::state::Mysql;

const ACTION: &str = "keep the state of the scheduled events";
const RECORD_INTERVAL: Duration = Duration::from_millis(500);
/// How long the last record may delay a switchover.
const LAST_RECORD_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const NO_SUCH_TABLE: u16 = 1146;

/// The rows of `trine.event`: by schema and name, when the event was altered, and its state.
type EventStates = BTreeMap<(String, String), (u64, String)>;

/// Returns `None` without the table, which versions before 0.4.0 did not have.
async fn records(session: &mut MysqlSession) -> Result<Option<EventStates>, EngineError> {
    match select(session, ACTION, "select db, name, altered, state from trine.event").await {
        Err(EngineError::MySql { source: Error::Server(e), .. }) if e.code == NO_SUCH_TABLE => Ok(None),
        rows => Ok(Some(rows?.into_iter().map(|(db, name, at, state)| ((db, name), (at, state))).collect())),
    }
}

pub(super) async fn select<T: FromRow>(
    session: &mut MysqlSession,
    action: &'static str,
    query: &str,
) -> Result<Vec<T>, EngineError> {
    let rows = session.rows(action, query).await?.into_iter();
    rows.map(|row| from_row_opt(row).map_err(|_| EngineError::Unreadable { action })).collect()
}

/// Writes what has changed. Unless `at_once`, an event that was enabled in this second waits for the next
/// call: if it were disabled in the same second, its row would still count.
async fn record(session: &mut MysqlSession, at_once: bool) -> Result<(), EngineError> {
    // `PENDING`: a one-time event that may run at any moment once it is due.
    let asked = "select event_schema, event_name, floor(unix_timestamp(last_altered)), \
        if(status = 'ENABLED' and execute_at is not null and @@event_scheduler = 'ON', 'PENDING', status), \
        originator = @@server_id, status = 'ENABLED' and last_altered = now() from information_schema.events";
    let events: Vec<(String, String, u64, String, bool, bool)> = select(session, ACTION, asked).await?;
    let mut old = records(session).await?;
    if old.is_none() {
        // The same versions lack both tables.
        session.run(ACTION, CREATE_COUNTER_TABLE).await?;
        session.run(ACTION, CREATE_EVENT_TABLE).await?;
    }
    let (old, mut rows) = (old.get_or_insert_default(), Vec::new());
    for (db, name, altered, state, is_own, is_fresh) in events {
        let row = format!("({}, {}, {altered}, {})", literal(&db), literal(&name), literal(&state));
        if old.remove(&(db, name)) != Some((altered, state)) && is_own && (at_once || !is_fresh) {
            rows.push(row);
        }
    }
    for rows in rows.chunks(1000) {
        session.run(ACTION, &format!("replace into trine.event values {}", rows.join(", "))).await?;
    }
    for (db, name) in old.keys() {
        let which = format!("db = {} and name = {}", literal(db), literal(name));
        session.run(ACTION, &format!("delete from trine.event where {which}")).await?;
    }
    Ok(())
}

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
        record(session, true).await
    }

    /// Records the events for as long as the database is the primary of `epoch`.
    pub(super) async fn watch_events(engine: Weak<Self>, epoch: Epoch) {
        loop {
            sleep(RECORD_INTERVAL).await;
            let Some(engine) = engine.upgrade().filter(|e| e.leading() == Some(epoch)) else { return };
            let Ok(mut session) = engine.session().await else { continue };
            match record(&mut session, false).await {
                Ok(()) => engine.return_session(session),
                Err(error) => tracing::debug!(error = error.chain(), "can't record the scheduled events"),
            }
        }
    }

    /// Before a switchover: stops the scheduler, and records the final states.
    pub(super) async fn end_events(&self) {
        let end = async {
            let mut session = self.session().await?;
            session.run(ACTION, "set global event_scheduler = OFF").await?;
            record(&mut session, true).await.map(|()| self.return_session(session))
        };
        if let Err(e) = timeout(LAST_RECORD_TIMEOUT, end).await.unwrap_or(Err(EngineError::Timeout(ACTION))) {
            tracing::warn!(error = e.chain(), "events that were just changed may stay disabled");
        }
    }

    /// Gives the events of other servers the state that they had there, and makes them this server's.
    pub(crate) async fn enable_events(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let asked = "select event_schema, event_name, definer, floor(unix_timestamp(last_altered)), status, \
            coalesce(convert_tz(execute_at, time_zone, '+00:00') <= utc_timestamp(), \
            execute_at is not null), character_set_client, collation_connection \
            from information_schema.events where originator <> @@server_id";
        type Event = (String, String, String, u64, String, bool, String, String);
        let events: Vec<Event> = select(session, ACTION, asked).await?;
        let records = records(session).await?;
        for (schema, event, definer, altered, status, is_due, client, collation) in events {
            let row = records.as_ref().and_then(|all| all.get(&(schema.clone(), event.clone())));
            let recorded = row.filter(|(at, _)| *at == altered).map(|(_, state)| state.as_str());
            let state = match (status.as_str(), recorded) {
                ("DISABLED", _) | (_, Some("DISABLED")) => "disable",
                (_, Some("ENABLED")) => "enable",
                // A new copy has the primary's own state.
                (_, Some("PENDING")) | ("ENABLED", None) if !is_due => "enable",
                _ if records.is_none() && !is_due => "enable",
                _ => {
                    self.notice(format!(
                        "the event {schema}.{event} stays disabled, because it may have been disabled or \
                         have run on the former primary: `alter event … enable` starts it"
                    ));
                    "disable on slave"
                }
            };
            let statement = in_event_charset(&alter(&schema, &event, &definer, state), &client, &collation);
            let done = session.run(ACTION, &statement).await;
            session.run(ACTION, "set names utf8mb4").await?;
            match done {
                Err(e @ EngineError::MySql { source: Error::Server(_), .. }) => {
                    tracing::warn!(schema, event, error = e.chain(), "a scheduled event can't be taken over");
                }
                done => done?,
            }
        }
        Ok(())
    }
}

/// Returns the statement that gives an event a state. It names the definer: otherwise the user who alters an
/// event becomes its definer.
fn alter(schema: &str, event: &str, definer: &str, state: &str) -> String {
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
    format!(
        "alter definer = {}@{} event {}.{} {state}",
        literal(user),
        literal(host),
        quoted(schema),
        quoted(event)
    )
}

/// `ALTER EVENT` gives the event the session's character set and collation, in which its body is then read.
/// This sets those of the event first, unless that would garble a name in the `statement`.
#[must_use]
pub fn in_event_charset(statement: &str, client: &str, collation: &str) -> String {
    let client = literal(if statement.is_ascii() || client.starts_with("utf8") { client } else { "utf8mb4" });
    format!("set character_set_client = {client}, collation_connection = {}; {statement}", literal(collation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_keeps_its_definer() {
        assert_eq!(
            alter("app", "a`b", "o'x@y@%", "enable"),
            "alter definer = 'o''x@y'@'%' event `app`.`a``b` enable"
        );
    }
}
