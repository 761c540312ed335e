//! What the starts of PostgreSQL, MariaDB and MySQL have in common: the wait until the database accepts a
//! session, the description of a failed start, and the start and the end of a private run.

use std::path::Path;
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use tokio::process::Child;
use tokio::time::{Instant, sleep};

use super::log_excerpt::deciding_lines;
use super::work_watch::{stalled, while_working};
use crate::guard::process_tree::pid;
use crate::guard::{DatabaseExit, GuardClient, tail};
use crate::{EngineError, ProcessState, common::safe_fs};

/// How often a starting database is asked whether it is up. The pause grows with the wait, or the refused
/// logins would look like the work of a start that gets on.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the start or the stop of a private run may make no progress.
const START_STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of the log of a failed start is read, in bytes.
const MAX_LOG_BYTES: u64 = 16 << 10;

/// Waits until the guard's database accepts a session, and returns the session. `None`: the database has
/// stopped. Ends with the error of `open` if `is_refusal` says that waiting does not help. The
/// [`LoginCheck`](super::login_check::LoginCheck) ends a database that does not get there.
pub async fn first_session<S, F>(
    guard: &GuardClient,
    open: impl Fn() -> F,
    is_refusal: fn(&EngineError) -> bool,
) -> Result<Option<S>, EngineError>
where
    F: Future<Output = Result<S, EngineError>>,
{
    let (mut state, began) = (guard.state(), Instant::now());
    loop {
        if *state.borrow_and_update() == ProcessState::Stopped {
            return Ok(None);
        }
        let database = guard.pids().map(|(_, database)| database);
        match open().await {
            Ok(session) => {
                guard.mark_answered(database.ok_or(EngineError::NotRunning)?);
                return Ok(Some(session));
            }
            Err(e) if is_refusal(&e) => return Err(e),
            Err(e) => tracing::trace!(error = %e.chain(), "not up yet"),
        }
        tokio::select! {
            _ = state.changed() => {}
            () = sleep((began.elapsed() / 100).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)) => {}
        }
    }
}

/// What is known of a start that has failed.
pub struct FailedStart {
    /// What the database has written to its log since the start, or the end of this text.
    pub text: String,
    /// The same, for the error. Its message shows only the [`deciding_lines`].
    pub log: String,
    /// How the database ended. `None`: its guard ended.
    pub exit: Option<DatabaseExit>,
    /// The same for people.
    pub why: String,
}

impl FailedStart {
    /// Reads the last `new` bytes of the database's log, which are from this start.
    pub async fn read(guard: &GuardClient, log: &Path, new: u64) -> Self {
        let text = tail(log, new.clamp(1, MAX_LOG_BYTES)).await;
        let exit = guard.last_exit();
        let why = match exit {
            Some(e) if e.deadline => "the guard killed it".to_owned(),
            Some(DatabaseExit { code: Some(code), .. }) => format!("it ended with exit code {code}"),
            Some(DatabaseExit { signal: Some(signal), .. }) => format!("signal {signal} ended it"),
            _ => "its guard ended".to_owned(),
        };
        Self { log: text.clone(), text, exit, why }
    }
}

/// Waits until a private run accepts a session, and returns the session. `log` is the log of the run.
pub async fn private_session<S, F>(
    server: &mut Child,
    log: &Path,
    poll_interval: Duration,
    open: impl Fn() -> F,
) -> Result<S, EngineError>
where
    F: Future<Output = Result<S, EngineError>>,
{
    let connected = async {
        loop {
            match open().await {
                Ok(session) => return session,
                Err(e) => tracing::trace!(error = %e.chain(), "the private run is not up yet"),
            }
            sleep(poll_interval).await;
        }
    };
    let process = server.id();
    let failed = |why: String| EngineError::StartFailed { why, log: log_end(log) };
    tokio::select! {
        session = connected => Ok(session),
        ended = server.wait() => Err(failed(format!("it ended: {ended:?}"))),
        () = stalled(|| process, START_STOP_TIMEOUT) => Err(failed("it does not answer".into())),
    }
}

/// Ends a private run with the signal for a clean stop. `log` is the log of the run.
pub async fn stop_private_run(server: &mut Child, signal: Signal, log: &Path) -> Result<(), EngineError> {
    let process = server.id();
    if let Some(pid) = process.and_then(pid) {
        let _ = kill_process(pid, signal);
    }
    match while_working(|| process, START_STOP_TIMEOUT, server.wait()).await {
        Some(Ok(status)) if status.success() => Ok(()),
        other => Err(EngineError::StopFailed(format!(
            "its private run did not end cleanly ({other:?}): {}",
            deciding_lines(&log_end(log))
        ))),
    }
}

/// The end of the log of a private run. The database's user owns its folder, so no link is followed.
fn log_end(log: &Path) -> String {
    let text = safe_fs::read_to_string(log).unwrap_or_default();
    let from = text.len().saturating_sub(MAX_LOG_BYTES as usize);
    String::from_utf8_lossy(text.as_bytes().get(from..).unwrap_or_default()).into_owned()
}
