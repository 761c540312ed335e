//! Asks a server what a session holds, and gives the same to another session.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use super::exchange::Exchange;
use super::intercept::LAST_VALUE_SEQUENCE;
use super::recorder::Recorder;
use super::settings::{Change, Settings};
use super::statements::{self, Statement, prepare_command};
use super::wire::{OWN_STATEMENT, Request, Row, columns, refusal};
use crate::session_state::{MoveError, Unmovable};

/// Rows of a kind, a name and a text. The query uses no operator and no table, so the search path has no
/// effect, and a new server process has little to load.
const HOLDINGS: &str = "SELECT CASE WHEN from_sql THEN 'sql' ELSE 'parsed' END, name, \
    pg_catalog.left(statement, 4194305) FROM pg_catalog.pg_prepared_statement() \
    UNION ALL SELECT 'channel', c, '' FROM pg_catalog.pg_listening_channels() c \
    UNION ALL SELECT 'cursor', '', '' FROM pg_catalog.pg_cursor() WHERE is_holdable \
    UNION ALL SELECT 'temporary schema', '', '' WHERE pg_catalog.oidne(pg_catalog.pg_my_temp_schema(), '0') \
    UNION ALL SELECT 'position', '', CASE WHEN pg_catalog.pg_is_in_recovery() \
    THEN pg_catalog.pg_last_wal_replay_lsn() ELSE pg_catalog.pg_current_wal_lsn() END::pg_catalog.text";
const TEMPORARY_OBJECTS: &str = "SELECT FROM pg_depend \
    WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()";
const HAS_APPLIED: &str = "SELECT NOT pg_catalog.pg_is_in_recovery() \
    OR pg_catalog.pg_lsn_ge(pg_catalog.pg_last_wal_replay_lsn(), $1)";

/// The maximum size of a session's texts, in bytes. [`HOLDINGS`] cuts only statements that are longer.
const MAX_SIZE: usize = 4 << 20;
/// A reader waits for a standby this many times for this long.
const CATCH_UP: (usize, Duration) = (50, Duration::from_millis(20));
/// The settings that [`Exchange::shield`] overrides. To set one ends the override.
const SHIELDED: &[&str] = &["client_encoding", "lock_timeout", "transaction_timeout", "statement_timeout"];

/// The processes that hold advisory locks. The server visits a slot for each possible connection, so one
/// reading for each session would take the square of their number.
pub(super) async fn read_lock_holders(server: &mut Exchange<'_>) -> Result<Vec<String>, MoveError> {
    let sql = "SELECT DISTINCT pid::text FROM pg_lock_status() WHERE locktype = 'advisory'";
    let (answer, step) = server.ask_catalog(sql).await?;
    Ok(answer.rows(step)?.iter().map(columns).map(|[pid]| pid.escape_ascii().to_string()).collect())
}

#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) settings: Settings,
    pub(super) channels: Vec<Vec<u8>>,
    statements: Vec<Statement>,
    unnamed: Option<Statement>,
    has_temporary_schema: bool,
    /// The session has seen nothing after this position in the log.
    position: Vec<u8>,
}

impl Snapshot {
    /// `names` are the settings to ask for besides those that the server lists.
    pub(super) async fn capture(
        server: &mut Exchange<'_>,
        recorder: &Recorder,
        names: &BTreeSet<String>,
    ) -> Result<Self, MoveError> {
        let (settings, rows) = Settings::read(server, names, Some(HOLDINGS)).await?;
        let backslash_escapes = server.parameter("standard_conforming_strings") == b"off";
        let mut snapshot = Self::parse(settings, &rows, recorder, backslash_escapes)?;
        if snapshot.has_temporary_schema {
            let sql = format!(
                "{TEMPORARY_OBJECTS} AND objid IS DISTINCT FROM to_regclass('{LAST_VALUE_SEQUENCE}') LIMIT 1"
            );
            let (answer, step) = server.ask_catalog(&sql).await?;
            if !answer.rows(step)?.is_empty() {
                return Err(Unmovable::Temporary.into());
            }
        }
        statements::describe(server, &mut snapshot.statements).await?;
        snapshot.unnamed = statements::capture_unnamed(server, recorder).await?;
        Ok(snapshot)
    }

    fn parse(
        settings: Settings,
        rows: &[Row],
        recorder: &Recorder,
        backslash_escapes: bool,
    ) -> Result<Self, Unmovable> {
        if settings.size() + rows.iter().flatten().flatten().map(Vec::len).sum::<usize>() > MAX_SIZE {
            return Err(Unmovable::TooLarge);
        }
        let mut snapshot = Self { settings, ..Self::default() };
        for [kind, name, mut text] in rows.iter().map(columns) {
            match kind {
                b"cursor" => return Err(Unmovable::Cursor),
                b"temporary schema" => snapshot.has_temporary_schema = true,
                b"position" => snapshot.position = text.to_vec(),
                b"channel" => snapshot.channels.push(name.to_vec()),
                _ if name == OWN_STATEMENT => {}
                _ if recorder.literals.iter().any(|history| history.has_changed(text)) => {
                    return Err(Unmovable::Statement);
                }
                _ => {
                    let is_sql = kind == b"sql";
                    if is_sql {
                        text = prepare_command(text, name, backslash_escapes).ok_or(Unmovable::Statement)?;
                    }
                    let (name, text) = (name.to_vec(), text.to_vec());
                    snapshot.statements.push(Statement { name, text, is_sql, ..Statement::default() });
                }
            }
        }
        // A statement of the protocol can be an `EXECUTE` of one of the others.
        snapshot.statements.sort_by_key(|statement| !statement.is_sql);
        Ok(snapshot)
    }

    /// Waits until the server has all that the session may have read.
    pub(super) async fn wait_for_position(&self, server: &mut Exchange<'_>) -> Result<(), MoveError> {
        let mut request = server.request();
        let step = request.run(HAS_APPLIED, &[&self.position]);
        for _ in 0..CATCH_UP.0 {
            let answer = server.ask(&request).await?;
            match answer.value(step) {
                Some([1]) => return Ok(()),
                Some(_) => tokio::time::sleep(CATCH_UP.1).await,
                None => return Err(refusal(&answer.error.unwrap_or_default(), Unmovable::Replay)),
            }
        }
        Err(io::Error::other("the standby lacks changes that the session may have read").into())
    }

    /// Gives the state to a session that has just logged in, and has the settings `fresh`.
    pub(super) async fn restore(
        &self,
        server: &mut Exchange<'_>,
        recorder: &Recorder,
        fresh: &Settings,
    ) -> Result<(), MoveError> {
        let mut request = server.request();
        let checks = self.replay(&self.settings.changes(fresh)?, &mut request);
        if !checks.is_empty() {
            let answer = server.ask_once(&request).await?;
            let failed = checks.iter().find(|check| match &check.row {
                Some(row) => answer.row(check.step) != Some(row),
                None => answer.rows(check.step).is_err(),
            });
            if failed.is_some() || answer.error.is_some() {
                let why = failed.map_or(Unmovable::Replay, |check| check.otherwise);
                return Err(refusal(&answer.error.unwrap_or_default(), why));
            }
        }
        match &self.unnamed {
            Some(unnamed) => statements::restore_unnamed(server, unnamed, recorder.unnamed.is_needed()).await,
            None => Ok(()),
        }
    }

    fn replay(&self, changes: &[Change<'_>], request: &mut Request) -> Vec<Check> {
        let early = changes.iter().filter(|change| !SHIELDED.contains(&change.name));
        let mut checks: Vec<Check> = early.map(|change| set(change, request)).collect();
        for channel in &self.channels {
            let quoted = channel.split(|b| *b == b'"').collect::<Vec<_>>().join(b"\"\"".as_slice());
            let step = request.run([b"LISTEN \"".as_slice(), &quoted, b"\""].concat(), &[]);
            checks.push(Check { step, row: None, otherwise: Unmovable::Notification });
        }
        // The statements that need no other role or search path come first.
        for group in self.statements.chunk_by(|a, b| a.settings == b.settings) {
            for (name, value) in group.first().into_iter().flat_map(|statement| &statement.settings) {
                request.set_local(name, value);
            }
            for statement in group {
                let row = (!statement.is_invalid()).then(|| statement.description.clone());
                let step = statement.prepare(request);
                checks.push(Check { step, row, otherwise: Unmovable::Statement });
            }
        }
        let late = SHIELDED.iter().filter_map(|name| changes.iter().find(|change| change.name == *name));
        checks.extend(late.map(|change| set(change, request)));
        checks
    }
}

/// What a step of a restore must answer.
struct Check {
    step: usize,
    /// `None`: anything but an error.
    row: Option<Row>,
    otherwise: Unmovable,
}

fn set(change: &Change<'_>, request: &mut Request) -> Check {
    let name = change.name.as_bytes();
    let step = match change.value {
        Some(value) => request.run("SELECT pg_catalog.set_config($1, $2, false)", &[name, value]),
        None => request.run("SELECT pg_catalog.set_config($1, NULL, false)", &[name]),
    };
    let row = change.is_canonical.then(|| vec![Some(change.value.unwrap_or_default().to_vec())]);
    Check { step, row, otherwise: Unmovable::Setting }
}
