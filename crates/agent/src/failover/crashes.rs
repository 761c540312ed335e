//! Says why a database has crashed. A failover does not wait for this, because the log may be on a disk that
//! hangs.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use trine_engine_core::ProcessState;
use trine_engine_core::guard::{blocking, tail};
use trine_platform::shorten;
use trine_protocol::{EventKind, Evidence};

use super::Failover;
use crate::shared::ProblemSource;

/// How much of the end of the database's log is searched, in bytes.
const LOG_TAIL_BYTES: u64 = 64 << 10;

/// How long a database may take to stop after one of its processes was killed.
const KILL_WINDOW: Duration = Duration::from_secs(30);

/// How long a kill for lack of memory stays a problem. The kill has freed the memory, so no figure shows it.
const KILL_SHOWN: Duration = Duration::from_mins(15);

/// Records an event for each end of the database that a signal or a lack of memory explains. Never returns.
pub(crate) async fn run_crash_reports(node: Arc<Failover>) {
    let (mut process, log) = (node.engine.process(), node.config().dir.join("log/database.log"));
    let mut expiry = JoinSet::new();
    loop {
        if process.wait_for(|state| *state == ProcessState::Running).await.is_err() {
            return std::future::pending().await;
        }
        let length = async || tokio::fs::metadata(&log).await.map_or(0, |file| file.len());
        let (mut kills, start) = ([blocking(memory_kills).await; 2], length().await);
        // The counter is the machine's. Only the kills just before the end can explain it.
        while timeout(KILL_WINDOW, process.wait_for(|state| *state == ProcessState::Stopped)).await.is_err() {
            kills = [kills[1], blocking(memory_kills).await];
        }
        let signal = node.engine.exit_signal();
        let of_run = trine_platform::bytes_added(length().await, start).min(LOG_TAIL_BYTES);
        let of_first = signal.map(|signal| format!("its first process was terminated by signal {signal}"));
        let Some(mut cause) = postgres_crash(&tail(&log, of_run).await).or(of_first) else { continue };
        let is_killed = signal == Some(9) || cause.contains("by signal 9:");
        if is_killed && blocking(memory_kills).await > kills[0] {
            cause += ". The kernel has killed a process for lack of memory: raise the limit, or let the \
                      database use less";
            node.problems.set(ProblemSource::MemoryKill, Some(format!("the database has crashed: {cause}")));
            expiry.shutdown().await;
            let node = Arc::clone(&node);
            expiry.spawn(async move {
                sleep(KILL_SHOWN).await;
                node.problems.set(ProblemSource::MemoryKill, None);
            });
        } else if is_killed {
            cause += ". The kernel has counted no kill for lack of memory, but systemd-oomd and earlyoom \
                      send this signal too";
        }
        let text = format!("the database of {} has crashed: {cause}", node.me());
        node.spawn_record_event(EventKind::Failure, text, Evidence::new());
    }
}

/// How many processes the kernel has killed for lack of memory, in any control group.
fn memory_kills() -> Option<u64> {
    let counters = fs::read_to_string("/proc/vmstat").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}

/// The process whose end has made PostgreSQL stop, and its statement up to the first value: viewers read
/// events.
fn postgres_crash(log: &str) -> Option<String> {
    // A further line of a client's text begins with a tab.
    let of_postmaster = |line: &'_ str| {
        let (time, rest) = line.split_once("] ")?;
        let is_own = time.starts_with(|c: char| c.is_ascii_digit());
        rest.strip_prefix("postmaster ").filter(|_| is_own).map(str::to_owned)
    };
    let mut lines = log.lines().filter_map(of_postmaster);
    let crash = lines.find(|line| line.contains(") was terminated by signal "))?;
    let crash = crash.strip_prefix("LOG:  ")?;
    let statement = lines.next().and_then(|line| {
        let statement = line.strip_prefix("DETAIL:  Failed process was running: ")?;
        let plain = statement.split(|c: char| matches!(c, '\'' | '$') || c.is_ascii_digit()).next()?;
        Some(format!(", in `{}{}`", shorten(plain, 200), if plain == statement { "" } else { "…" }))
    });
    Some(format!("{crash}{}", statement.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_names_its_statement_without_the_values() {
        let log = "2026-01-01 00:00:00.000 UTC [7] postmaster LOG:  server process (PID 9) was terminated by \
                   signal 9: Killed\n2026-01-01 00:00:00.000 UTC [7] postmaster DETAIL:  Failed process was \
                   running: select string_agg(x, 'secret')\n";
        let said = "server process (PID 9) was terminated by signal 9: Killed, in `select string_agg(x, …`";
        assert_eq!(postgres_crash(log).unwrap(), said);
        assert_eq!(postgres_crash(&format!("\t{log}")), None);
    }
}
