//! Prepared statements.
//!
//! A client remembers the columns of a statement, and the server refuses to run it once they have changed. A
//! statement that is prepared anew would run. So both servers describe each statement, and must agree.

use std::collections::BTreeMap;

use super::exchange::Exchange;
use super::lexer::{Lexer, is_one_of};
use super::recorder::{MAX_STATEMENT_NAME, Recorder};
use super::wire::{
    Answer, CANCELED, LOCK_TIMEOUT, NO_PRIVILEGE, NO_STATEMENT, NO_TABLE, Request, Row, columns, refusal,
};
use crate::session_state::{MoveError, Unmovable};

const ROLES: &str = "SELECT rolname::text FROM pg_roles \
    WHERE pg_has_role(session_user, oid, 'MEMBER') ORDER BY rolname = session_user, oid DESC LIMIT 16";
/// Search paths that begin with a schema whose tables the statement `$1` seems to name. Runs under the
/// session's own search path.
const PATHS: &str = "SELECT pg_catalog.concat(pg_catalog.quote_ident(nspname), ',', \
    pg_catalog.current_setting('search_path')) FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n \
    ON pg_catalog.oideq(n.oid, relnamespace) WHERE pg_catalog.oidge(c.oid, '16384') \
    AND pg_catalog.charne(relpersistence, 't') AND pg_catalog.has_schema_privilege(n.oid, 'USAGE') AND \
    pg_catalog.int4gt(pg_catalog.strpos(pg_catalog.lower($1), \
    pg_catalog.lower(relname::pg_catalog.text)), 0) \
    GROUP BY nspname ORDER BY pg_catalog.count(*) DESC LIMIT 3";
const PARAMETER_TYPES: &str = "SELECT pg_catalog.unnest(parameter_types)::pg_catalog.oid \
    FROM pg_catalog.pg_prepared_statement() WHERE pg_catalog.texteq(name, $1)";
/// Takes the place of a statement that is no longer valid. It fails when it runs.
const INVALID: &str = "SELECT pg_catalog.current_setting('(trine) this prepared statement was no longer \
    valid when the session moved: prepare it again')";
/// The maximum number of round trips in the search for the statements' roles and search paths.
const MAX_ROUNDS: usize = 1024;

/// Settings for the rest of a transaction.
type LocalSettings = BTreeMap<&'static str, Vec<u8>>;

#[derive(Default)]
pub(super) struct Statement {
    pub(super) name: Vec<u8>,
    pub(super) text: Vec<u8>,
    /// The text is a `PREPARE` command.
    pub(super) is_sql: bool,
    /// A role and a search path with which the statement is valid, if it is not with the session's.
    pub(super) settings: LocalSettings,
    /// See [`Request::describe`].
    pub(super) description: Row,
}

impl Statement {
    pub(super) fn is_invalid(&self) -> bool {
        self.text == INVALID.as_bytes()
    }

    /// Adds the steps that prepare the statement. Returns the step that describes it.
    pub(super) fn prepare(&self, request: &mut Request) -> usize {
        if self.is_sql {
            request.run(&self.text, &[]);
        } else {
            let [types] = columns(&self.description);
            request.parse(&self.name, &self.text, types);
        }
        request.describe(&self.name)
    }
}

/// Finds the command that has prepared `name`. The server keeps the whole text in which the command came.
pub(super) fn prepare_command<'a>(text: &'a [u8], name: &[u8], backslash_escapes: bool) -> Option<&'a [u8]> {
    let (mut lexer, mut found) = (Lexer { rest: text, backslash_escapes }, None);
    while lexer.first_byte().is_some() {
        let start = lexer.rest;
        let _ = lexer.find(|token| *token == b";");
        let command = start.get(..start.len() - lexer.rest.len())?;
        let mut head = Lexer::new(command);
        let is_wanted = head.next().is_some_and(|word| is_one_of(word, &["prepare"]))
            && head.name().is_some_and(|own| own.iter().take(MAX_STATEMENT_NAME).eq(name))
            && head.next().is_some_and(|word| is_one_of(word, &["as", "("]));
        // Of two such commands, either may be the one that has succeeded.
        if is_wanted && found.replace(command).is_some() {
            return None;
        }
    }
    found
}

/// Fills in the descriptions. A statement may stem from a transaction with another role, as all of
/// PostgREST's do, or with a tenant's search path. Any with which the server accepts it will do: at each run,
/// the server checks rights and policies, and looks the names up again if the search path has changed.
pub(super) async fn describe(
    server: &mut Exchange<'_>,
    statements: &mut [Statement],
) -> Result<(), MoveError> {
    // The settings of the last statement that was described, and the others to try for the next one.
    let (mut known, mut tries) = (LocalSettings::new(), None::<Vec<LocalSettings>>);
    let (mut settings, mut done) = (known.clone(), 0);
    for _ in 0..MAX_ROUNDS {
        let Some(open @ [_, ..]) = statements.get_mut(done..) else { return Ok(()) };
        let mut request = server.request();
        settings.iter().for_each(|(name, value)| request.set_local(name, value));
        let steps: Vec<usize> = open.iter().map(|statement| request.describe(&statement.name)).collect();
        let answer = server.ask(&request).await?;
        for (statement, step) in open.iter_mut().zip(steps) {
            let Some(description) = answer.row(step) else { break };
            (statement.description, statement.settings) = (description.clone(), settings.clone());
            (done, known, tries) = (done + 1, settings.clone(), None);
        }
        let Some((failed, error)) = statements.get_mut(done).zip(answer.error) else { continue };
        // The classes of a statement that does not fit the catalog any more.
        if !matches!(error.first_chunk::<2>(), Some(b"42" | b"0A" | b"3F")) {
            return Err(reason(&answer).into());
        }
        if tries.is_none() {
            tries = Some(alternatives(server, failed, error, &known).await?);
        }
        if let Some(next) = tries.as_mut().and_then(Vec::pop) {
            settings = next;
        } else {
            let mut request = server.request();
            let step = request.run(PARAMETER_TYPES, &[&failed.name]);
            let answer = server.ask(&request).await?;
            let types = answer.rows(step)?;
            let count = u16::try_from(types.len()).map_err(|_| Unmovable::Statement)?.to_be_bytes();
            let types =
                count.into_iter().chain(types.iter().flatten().flatten().flatten().copied()).collect();
            (failed.text, failed.is_sql, failed.description) = (INVALID.into(), false, vec![Some(types)]);
            failed.settings.clone_from(&known);
            (done, settings, tries) = (done + 1, known.clone(), None);
        }
    }
    Err(Unmovable::Statement.into())
}

/// The settings to try after `error`, the last one first. None of them lacks a setting that `known` has,
/// because nothing undoes a setting within the request of a restore.
async fn alternatives(
    server: &mut Exchange<'_>,
    statement: &Statement,
    error: [u8; 5],
    known: &LocalSettings,
) -> Result<Vec<LocalSettings>, MoveError> {
    let values = |answer: &Answer, step| -> Result<Vec<Vec<u8>>, Unmovable> {
        Ok(answer.rows(step)?.iter().rev().flatten().flatten().cloned().collect())
    };
    let (name, found) = if error == NO_PRIVILEGE {
        let (answer, step) = server.ask_catalog(ROLES).await?;
        ("role", values(&answer, step)?)
    } else {
        let mut request = server.request();
        let own = known.contains_key("search_path").then(|| request.run("SHOW search_path", &[]));
        let others = (error == NO_TABLE).then(|| request.run(PATHS, &[&statement.text]));
        let (answer, mut found) = (server.ask(&request).await?, Vec::new());
        for step in others.into_iter().chain(own) {
            found.extend(values(&answer, step)?);
        }
        ("search_path", found)
    };
    Ok(found.into_iter().map(|value| known.clone().into_iter().chain([(name, value)]).collect()).collect())
}

fn reason(answer: &Answer) -> Unmovable {
    match answer.error {
        Some(LOCK_TIMEOUT | CANCELED) => Unmovable::Inspection,
        _ => Unmovable::Statement,
    }
}

/// Begins a request in the encoding in which the client has sent the unnamed statement.
fn request_for_unnamed(server: &Exchange<'_>) -> Request {
    let mut request = server.request();
    if server.parameter("client_encoding") != server.parameter("server_encoding") {
        request.set_local("client_encoding", server.parameter("client_encoding"));
    }
    request
}

/// Most drivers leave an unnamed statement behind, and never run it again. So if it can't move, the session
/// ends only if there is a sign that it is needed. Otherwise, to run it again gives an error.
pub(super) async fn capture_unnamed(
    server: &mut Exchange<'_>,
    recorder: &Recorder,
) -> Result<Option<Statement>, MoveError> {
    if !recorder.unnamed.exists {
        return Ok(None);
    }
    let mut request = request_for_unnamed(server);
    let step = request.describe(b"");
    let answer = server.ask(&request).await?;
    match (recorder.unnamed_text(), answer.row(step)) {
        (Some(text), Some(row)) => {
            Ok(Some(Statement { text: text.to_vec(), description: row.clone(), ..Statement::default() }))
        }
        _ if answer.error == Some(NO_STATEMENT) || !recorder.unnamed.is_needed() => Ok(None),
        _ => Err(reason(&answer).into()),
    }
}

/// This is a request of its own, because an error would undo the settings of its transaction.
pub(super) async fn restore_unnamed(
    server: &mut Exchange<'_>,
    statement: &Statement,
    is_needed: bool,
) -> Result<(), MoveError> {
    let mut request = request_for_unnamed(server);
    let step = statement.prepare(&mut request);
    let answer = server.ask(&request).await?;
    if answer.row(step) == Some(&statement.description) {
        return Ok(());
    }
    if is_needed {
        return Err(refusal(&answer.error.unwrap_or_default(), Unmovable::Statement));
    }
    let mut request = Request::default();
    request.close(b"");
    server.ask(&request).await.map(drop)
}
