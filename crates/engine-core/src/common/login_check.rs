//! Finds a database that runs, and takes no new session.
//!
//! The agent logs in with its own account. What load, a connection limit or a password can cause does not
//! count, so no client can make a sound database look broken.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tokio_postgres::error::SqlState;
use trine_platform::{BootClock, Clock as _};

use super::work_watch::{Work, is_frozen};
use crate::guard::{GuardClient, blocking};
use crate::{EngineError, Inspection, ProcessState, Role};

/// The pause between two logins that succeed. Each costs PostgreSQL a process.
const INTERVAL: Duration = Duration::from_secs(2);
/// A login without an answer after this time has failed.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(4);
/// The number of failures in a row from which the database counts as hung.
const MAX_FAILURES: u32 = 2;
/// A standby is restarted after this time without a login. The agent fences a primary.
const RESTART_AFTER: Duration = Duration::from_secs(3);
/// The longest time for which the alarm about a restart stands. The next login ends it sooner.
const RESTART_ALARM: Duration = Duration::from_secs(10);
/// A longer pause between two answered inspections shows that open sessions are slow, too.
const MAX_INSPECTION_GAP: Duration = Duration::from_millis(1500);
/// With more tasks than this for each processor, the machine's load explains a slow login.
const MAX_TASKS: usize = 16;
/// How long a database on which the agent has no session may do no work.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// The logins of one node's agent.
#[derive(Clone, Debug, Default)]
pub struct LoginCheck(Arc<Mutex<Logins>>);

#[derive(Debug, Default)]
struct Logins {
    socket: Option<PathBuf>,
    database: u32,
    is_running: bool,
    began: Option<Instant>,
    inspected: Option<Instant>,
    /// Whether load was seen since `began`.
    is_loaded: bool,
    /// Whether the last login has met a frozen database.
    was_frozen: bool,
    /// The failures in a row: their number, the beginning of the first, and the last reason.
    failures: Option<(u32, Instant, String)>,
    /// When which process was ended, and the alarm about it. It outlasts the process, because the result of
    /// one inspection may come too late for the agent.
    restart: Option<(Instant, u32, String)>,
    shut_out: ShutOut,
    /// Whether no database has answered since the last restart. Another one would not mend a refusal either.
    is_restart_futile: bool,
}

/// What is known of a database on which the agent has no session. It may start or stop, for any time. It may
/// also have been up for long: under an earlier agent, or until the agent's session broke.
#[derive(Debug, Default)]
struct ShutOut {
    /// The failures in a row that neither a start nor a stop explains.
    faults: u32,
    work: Work,
    idle: Duration,
    /// Why the database must be restarted.
    verdict: Option<String>,
}

impl Logins {
    fn turn_to(&mut self, database: u32) {
        if self.database != database {
            let Self { socket, restart, is_restart_futile, .. } = std::mem::take(self);
            let began = Some(Instant::now());
            *self = Self { socket, database, began, restart, is_restart_futile, ..Self::default() };
        }
    }

    /// Returns the alarm.
    fn note_restart(&mut self, why: &str) -> String {
        let alarm = format!("its database is restarted, because {why}");
        (self.restart, self.is_restart_futile) = (Some((Instant::now(), self.database, alarm.clone())), true);
        alarm
    }

    /// Records a login without an open session. `listens`: the kernel says that the socket is open.
    fn record_shut_out(&mut self, error: Option<EngineError>, listens: bool, work: Work, took: Duration) {
        let before = std::mem::take(&mut self.shut_out);
        self.is_running = false;
        let Some(error) = error else { return };
        let is_fault = match (&error, io_kind(&error)) {
            // The socket of that name may be in another container.
            (_, Some(ErrorKind::NotFound | ErrorKind::ConnectionRefused)) => {
                listens && !self.is_restart_futile
            }
            (EngineError::Timeout(_), _) | (_, Some(_)) => false,
            (EngineError::Sql { source, .. }, _) if source.code() == Some(&SqlState::CANNOT_CONNECT_NOW) => {
                false
            }
            _ if is_server_fault(&error) && !self.is_restart_futile => true,
            _ => return,
        };
        let faults = if is_fault { before.faults + 1 } else { 0 };
        let idle = if work.gets_on(&before.work) { Duration::ZERO } else { before.idle + took.max(INTERVAL) };
        let is_idle = idle >= BootClock.patient(MAX_IDLE);
        let verdict = (is_idle || faults > MAX_FAILURES).then(|| {
            let and = if is_idle { " and makes no progress" } else { "" };
            format!("it takes no new session{and}: {}", error.chain())
        });
        self.shut_out = ShutOut { faults, work, idle, verdict };
    }
}

impl LoginCheck {
    /// Creates the check of a database that listens on `socket`.
    #[must_use]
    pub fn of(socket: PathBuf) -> Self {
        Self(Arc::new(Mutex::new(Logins { socket: Some(socket), ..Logins::default() })))
    }

    /// Completes an inspection: the database counts as hung if logins keep failing.
    /// Starts `login` if one is due, and does not wait for it.
    pub fn complete(
        &self,
        seen: &mut Inspection,
        guard: &GuardClient,
        login: impl Future<Output = Result<(), EngineError>> + Send + 'static,
    ) {
        if self.judge(seen, login) {
            guard.kill();
        }
    }

    /// Returns whether the database must be restarted.
    fn judge(
        &self,
        seen: &mut Inspection,
        login: impl Future<Output = Result<(), EngineError>> + Send + 'static,
    ) -> bool {
        let restart = self.0.lock().restart.clone().filter(|(at, ..)| at.elapsed() < RESTART_ALARM);
        if seen.alarm.is_none() && seen.role != Some(Role::Primary) {
            seen.alarm = restart.map(|(.., alarm)| alarm);
        }
        let Some(database) = seen.database_pid else { return false };
        if seen.role.is_none() {
            let Some(why) = self.poll_shut_out(database, login) else { return false };
            seen.alarm = Some(self.0.lock().note_restart(&why));
            return true;
        }
        let Some((lasted, why)) = self.poll(database, is_machine_loaded, login) else { return false };
        let why = format!("it takes no new session: {why}");
        let restarts = seen.role == Some(Role::Standby) && lasted >= RESTART_AFTER;
        if restarts {
            seen.alarm = Some(self.0.lock().note_restart(&why));
        }
        (seen.process, seen.silent, seen.unwell) = (ProcessState::Hung, lasted, Some(why));
        restarts
    }

    /// Returns why a database that has not answered the inspection must be restarted.
    fn poll_shut_out(
        &self,
        database: u32,
        login: impl Future<Output = Result<(), EngineError>> + Send + 'static,
    ) -> Option<String> {
        let (mut logins, now) = (self.0.lock(), Instant::now());
        logins.turn_to(database);
        if !logins.is_running && logins.began.is_none_or(|at| now - at >= INTERVAL) {
            (logins.is_running, logins.began) = (true, Some(now));
            let (this, socket) = (self.clone(), logins.socket.clone());
            tokio::spawn(async move {
                let error = failure_of(login).await;
                // A pause of the whole machine is no time in which the database could have worked.
                let took = now.elapsed().min(BootClock.patient(LOGIN_TIMEOUT));
                let listens = blocking(move || socket.is_some_and(|socket| is_bound(&socket))).await;
                let work = Work::of(error.is_some().then_some(database)).await;
                let mut logins = this.0.lock();
                if logins.database == database {
                    logins.record_shut_out(error, listens, work, took);
                }
            });
        }
        logins.shut_out.verdict.take()
    }

    /// Returns for how long logins have kept failing, and why.
    fn poll(
        &self,
        database: u32,
        is_loaded: fn() -> bool,
        login: impl Future<Output = Result<(), EngineError>> + Send + 'static,
    ) -> Option<(Duration, String)> {
        let (mut logins, now) = (self.0.lock(), Instant::now());
        logins.turn_to(database);
        (logins.shut_out, logins.is_restart_futile) = (ShutOut::default(), false);
        let is_late = logins.inspected.replace(now).is_some_and(|at| now - at > MAX_INSPECTION_GAP);
        if logins.is_running {
            logins.is_loaded |= is_late || is_loaded();
        } else if logins.failures.is_some() || logins.began.is_none_or(|at| now - at >= INTERVAL) {
            (logins.is_running, logins.began, logins.is_loaded) = (true, Some(now), false);
            let this = self.clone();
            tokio::spawn(async move {
                let error = failure_of(login).await;
                let is_frozen = error.is_some() && is_frozen(database).await;
                this.record(database, now, error, is_frozen);
            });
        }
        let (count, since, why) = logins.failures.clone()?;
        (count >= MAX_FAILURES).then(|| (now - since, why))
    }

    fn record(&self, database: u32, began: Instant, error: Option<EngineError>, is_frozen: bool) {
        let mut logins = self.0.lock();
        if logins.database != database {
            return;
        }
        logins.restart.take_if(|(_, ended, _)| *ended != database);
        let has_thawed = std::mem::replace(&mut logins.was_frozen, is_frozen) && !is_frozen;
        let before = logins.failures.take().filter(|_| !has_thawed);
        let counts = |error: &EngineError| match (error, io_kind(error)) {
            // A machine may be busy for good, and no load stops a process.
            (EngineError::Timeout(_), _) => is_frozen || !logins.is_loaded,
            // A flood fills the socket's queue. So do the clients of a database that has stopped accepting.
            (_, Some(ErrorKind::WouldBlock)) => is_frozen || before.is_some(),
            (_, Some(ErrorKind::NotFound | ErrorKind::ConnectionRefused)) => true,
            _ => is_server_fault(error),
        };
        logins.failures = error.filter(counts).map(|error| {
            let (count, since, _) = before.unwrap_or((0, began, String::new()));
            (count + 1, since, error.chain())
        });
        logins.is_running = false;
    }
}

async fn failure_of(login: impl Future<Output = Result<(), EngineError>>) -> Option<EngineError> {
    let late = Err(EngineError::Timeout("accept the agent's connection"));
    timeout(BootClock.patient(LOGIN_TIMEOUT), login).await.unwrap_or(late).err()
}

/// Whether a process listens on `socket`. The kernel keeps the name when the file is deleted.
fn is_bound(socket: &Path) -> bool {
    const LISTENS: &str = "00010000";
    let (all, name) = (std::fs::read("/proc/net/unix").unwrap_or_default(), format!(" {}", socket.display()));
    let is_it = |line: &str| line.ends_with(&name) && line.split(' ').nth(3) == Some(LISTENS);
    String::from_utf8_lossy(&all).lines().any(is_it)
}

/// Whether PostgreSQL has refused a login for a reason that is not a client's: an error of the system, of the
/// configuration or of the server itself, missing files, or a shutdown that waits.
#[must_use]
pub fn is_server_fault(error: &EngineError) -> bool {
    let EngineError::Sql { source, .. } = error else { return false };
    // A login trigger can raise any code.
    source.as_db_error().filter(|error| error.where_().is_none()).is_some_and(|error| {
        ["58", "F0", "XX", "57P03"].iter().any(|class| error.code().code().starts_with(class))
            || error.routine() == Some("ValidatePgVersion")
    })
}

fn io_kind(error: &EngineError) -> Option<ErrorKind> {
    let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    causes.find_map(|cause| cause.downcast_ref().map(io::Error::kind))
}

fn is_machine_loaded() -> bool {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    // These are `procs_running` and `procs_blocked`.
    let count = |line: &str| line.strip_prefix("procs_")?.split_once(' ')?.1.parse::<usize>().ok();
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    stat.lines().filter_map(count).sum::<usize>() > MAX_TASKS * processors
}

#[cfg(test)]
mod tests {
    use rustix::process::{WaitOptions, waitpid};

    use super::*;
    use crate::guard::process_tree;

    /// After how many seconds the database counts as hung. Logins fail with `error`, or get no answer.
    async fn hung_after(
        database: u32,
        error: Option<ErrorKind>,
        is_loaded: fn() -> bool,
        gap_ms: u64,
    ) -> Option<u64> {
        let (check, began) = (LoginCheck::default(), Instant::now());
        while began.elapsed().as_secs() < 60 {
            let login = async move {
                let Some(kind) = error else { return std::future::pending().await };
                Err(EngineError::io("connect to", "socket")(kind.into()))
            };
            if check.poll(database, is_loaded, login).is_some() {
                return Some(began.elapsed().as_secs());
            }
            tokio::time::sleep(Duration::from_millis(gap_ms)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn only_failures_that_load_does_not_explain_count() {
        assert_eq!(hung_after(std::process::id(), Some(ErrorKind::NotFound), || true, 501).await, Some(3));
        assert_eq!(hung_after(std::process::id(), None, || false, 501).await, Some(10));
        assert_eq!(hung_after(std::process::id(), None, || true, 501).await, None);
        assert_eq!(hung_after(std::process::id(), None, || false, 1900).await, None);
        assert_eq!(hung_after(std::process::id(), Some(ErrorKind::WouldBlock), || false, 501).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn no_load_excuses_a_frozen_database() {
        let child = tokio::process::Command::new("sh")
            .args(["-c", "kill -STOP $$"])
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let database = child.id().unwrap();
        waitpid(process_tree::pid(database), WaitOptions::UNTRACED).unwrap();
        assert_eq!(hung_after(database, None, || true, 501).await, Some(10));
        assert_eq!(hung_after(database, Some(ErrorKind::WouldBlock), || true, 501).await, Some(3));
    }

    #[test]
    fn a_flood_does_not_continue_the_failures_of_a_short_freeze() {
        let check = LoginCheck::default();
        let fails = |is_frozen| {
            let full = EngineError::io("connect to", "socket")(ErrorKind::WouldBlock.into());
            check.record(0, Instant::now(), Some(full), is_frozen);
            check.0.lock().failures.is_some()
        };
        assert_eq!([true, false].map(fails), [true, false]);
    }

    #[test]
    fn a_missing_socket_is_a_start_until_the_database_listens_or_idles() {
        let restarts_at = |listens| {
            let mut logins = Logins::default();
            (1..100).find(|_| {
                let error = EngineError::io("connect to", "socket")(ErrorKind::NotFound.into());
                logins.record_shut_out(Some(error), listens, Work::default(), Duration::ZERO);
                logins.shut_out.verdict.is_some()
            })
        };
        assert_eq!([true, false].map(restarts_at), [Some(3), Some(30)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_alarm_about_a_restart_stands_until_the_new_process_takes_a_session() {
        let check = LoginCheck::default();
        let inspect = async |database: Option<u32>| {
            tokio::time::sleep(Duration::from_millis(501)).await;
            let mut seen = Inspection::of(crate::CopyState::Complete, ProcessState::Running);
            (seen.database_pid, seen.role) = (database, database.map(|_| Role::Standby));
            let refused = EngineError::io("connect to", "socket")(ErrorKind::NotFound.into());
            let login = if database == Some(7) { Err(refused) } else { Ok(()) };
            (check.judge(&mut seen, std::future::ready(login)), seen.alarm)
        };
        let mut last = (false, None);
        while !last.0 {
            assert_eq!(last.1, None);
            last = inspect(Some(7)).await;
        }
        assert!(last.1.as_ref().is_some_and(|alarm| alarm.starts_with("its database is restarted")));
        for database in [None, Some(8), Some(8), Some(8), Some(8), Some(8)] {
            assert_eq!(inspect(database).await, (false, last.1.clone()));
        }
        assert_eq!(inspect(Some(8)).await, (false, None));
    }
}
