//! Finds a database that answers its open sessions, and takes no new one.
//!
//! The agent logs in with its own account. What load, a connection limit or a password can cause does not
//! count, so no client can make a sound database look broken.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use trine_platform::{BootClock, Clock as _};

use crate::guard::GuardClient;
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

/// The logins of one node's agent.
#[derive(Clone, Debug, Default)]
pub struct LoginCheck(Arc<Mutex<Logins>>);

#[derive(Debug, Default)]
struct Logins {
    database: u32,
    is_running: bool,
    began: Option<Instant>,
    inspected: Option<Instant>,
    /// Whether load was seen since `began`.
    is_loaded: bool,
    /// The failures in a row: their number, the beginning of the first, and the last reason.
    failures: Option<(u32, Instant, String)>,
    /// When which process was ended, and the alarm about it. It outlasts the process, because the result of
    /// one inspection may come too late for the agent.
    restart: Option<(Instant, u32, String)>,
}

impl LoginCheck {
    fn logins(&self) -> MutexGuard<'_, Logins> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Completes an inspection that the database has answered: it counts as hung if logins keep failing.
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
        let restart = self.logins().restart.clone().filter(|(at, ..)| at.elapsed() < RESTART_ALARM);
        if seen.alarm.is_none() && seen.role != Some(Role::Primary) {
            seen.alarm = restart.map(|(.., alarm)| alarm);
        }
        let Some(database) = seen.database_pid.filter(|_| seen.role.is_some()) else { return false };
        let Some((lasted, why)) = self.poll(database, is_machine_loaded, login) else { return false };
        let why = format!("it takes no new session: {why}");
        let restarts = seen.role == Some(Role::Standby) && lasted >= RESTART_AFTER;
        if restarts {
            let alarm = format!("its database is restarted, because {why}");
            self.logins().restart = Some((Instant::now(), database, alarm.clone()));
            seen.alarm = Some(alarm);
        }
        (seen.process, seen.silent, seen.unwell) = (ProcessState::Hung, lasted, Some(why));
        restarts
    }

    /// Returns for how long logins have kept failing, and why.
    fn poll(
        &self,
        database: u32,
        is_loaded: fn() -> bool,
        login: impl Future<Output = Result<(), EngineError>> + Send + 'static,
    ) -> Option<(Duration, String)> {
        let (mut logins, now) = (self.logins(), Instant::now());
        if logins.database != database {
            *logins =
                Logins { database, began: Some(now), restart: logins.restart.take(), ..Logins::default() };
        }
        let is_late = logins.inspected.replace(now).is_some_and(|at| now - at > MAX_INSPECTION_GAP);
        if logins.is_running {
            logins.is_loaded |= is_late || is_loaded();
        } else if logins.failures.is_some() || logins.began.is_none_or(|at| now - at >= INTERVAL) {
            (logins.is_running, logins.began, logins.is_loaded) = (true, Some(now), false);
            let this = self.clone();
            tokio::spawn(async move {
                let late = Err(EngineError::Timeout("accept the agent's connection"));
                let outcome = timeout(BootClock.patient(LOGIN_TIMEOUT), login).await.unwrap_or(late);
                this.record(database, now, outcome.err());
            });
        }
        let (count, since, why) = logins.failures.clone()?;
        (count >= MAX_FAILURES).then(|| (now - since, why))
    }

    fn record(&self, database: u32, began: Instant, error: Option<EngineError>) {
        let mut logins = self.logins();
        if logins.database != database {
            return;
        }
        logins.restart.take_if(|(_, ended, _)| *ended != database);
        let before = logins.failures.take();
        let counts = |error: &EngineError| match (error, io_kind(error)) {
            (EngineError::Timeout(_), _) => !logins.is_loaded,
            // A flood fills the socket's queue. So do the clients of a database that has stopped accepting.
            (_, Some(ErrorKind::WouldBlock)) => before.is_some(),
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
    use super::*;

    /// After how many seconds the database counts as hung. Logins fail with `error`, or get no answer.
    async fn hung_after(error: Option<ErrorKind>, is_loaded: fn() -> bool, gap_ms: u64) -> Option<u64> {
        let (check, began) = (LoginCheck::default(), Instant::now());
        while began.elapsed().as_secs() < 60 {
            let login = async move {
                let Some(kind) = error else { return std::future::pending().await };
                Err(EngineError::io("connect to", "socket")(kind.into()))
            };
            if check.poll(7, is_loaded, login).is_some() {
                return Some(began.elapsed().as_secs());
            }
            tokio::time::sleep(Duration::from_millis(gap_ms)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn only_failures_that_load_does_not_explain_count() {
        assert_eq!(hung_after(Some(ErrorKind::NotFound), || true, 501).await, Some(3));
        assert_eq!(hung_after(None, || false, 501).await, Some(10));
        assert_eq!(hung_after(None, || true, 501).await, None);
        assert_eq!(hung_after(None, || false, 1900).await, None);
        assert_eq!(hung_after(Some(ErrorKind::WouldBlock), || false, 501).await, None);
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
