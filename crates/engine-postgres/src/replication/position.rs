//! Finds the end of a standby's log, and the timeline of that end.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use tokio::time::sleep;
use trine_engine_core::guard::{blocking, process_tree};
use trine_engine_core::{CopyId, EngineError, EpochHistory, Role, Sealed};
use trine_protocol::{Epoch, Moment, Position, SMALLEST_PAGE};

use super::early_receiver::MIN_BACKLOG;
use crate::Postgres;
use crate::control_data::lsn;
use crate::session::PgSession;
use crate::timeline::{self, TimelineHistory};

/// How often the startup process, which replays the log, is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The startup process is woken again after this many checks without a reaction.
const WAKE_INTERVAL: u32 = 50;
/// How long readers may hold up the replay. (A startup process that already waits for a reader does not read
/// its settings again, so it may have begun to wait with any limit.)
const READER_GRACE_TIME: Duration = Duration::from_millis(50);
/// How long readers may take to end after they were told to. After this time the whole database is killed.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a standby's replay, read in one statement.
pub(crate) struct ReplayState {
    /// Whether the startup process waits for more log: it has read everything that this node has.
    pub(crate) waiting: bool,
    pid: Option<u32>,
    received: Option<u64>,
    pub(crate) replayed: u64,
    paused: bool,
    /// Whether the startup process waits for a reader.
    blocked: bool,
}

/// A time during which readers hold up the replay.
struct BlockedReplay {
    /// The offset at which the replay waits.
    at: u64,
    since: Moment,
    /// When the readers were last told to end.
    terminated: Option<Moment>,
}

const REPLAY_STATE: &str = "select pg_is_in_recovery(), s.pid, coalesce(s.wait_event, ''), case when \
    pg_is_in_recovery() then (pg_last_wal_receive_lsn() - '0/0'::pg_lsn)::bigint end, case when \
    pg_is_in_recovery() then coalesce((pg_last_wal_replay_lsn() - '0/0'::pg_lsn)::bigint, 0) else 0 end, \
    case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end, coalesce(s.wait_event_type \
    = 'Lock' or s.wait_event in ('BufferPin', 'BufferCleanup') or s.wait_event like 'RecoveryConflict%', \
    false) from (select 1) x left join pg_stat_activity s on s.backend_type = 'startup'";

/// Terminates the clients that had a transaction open when the replay began to wait, and returns who they
/// are. (`materialized`: the conditions are evaluated before any client is terminated.)
const TERMINATE_READERS: &str = "with readers as materialized (select pid, usename, datname, \
    application_name, client_addr, xact_start from pg_stat_activity where backend_type = 'client backend' \
    and pid <> pg_backend_pid() and xact_start < clock_timestamp() - $1::float8 * interval '1 second') \
    select coalesce(usename::text, ''), coalesce(datname::text, ''), application_name, \
    coalesce(client_addr::text, 'this machine'), extract(epoch from clock_timestamp() - xact_start)::float8 \
    from readers where pg_terminate_backend(pid)";

impl Postgres {
    pub(crate) async fn replay_state(&self, session: &PgSession) -> Result<ReplayState, EngineError> {
        let asked = session.client.query_one(REPLAY_STATE, &[]).await;
        let row = asked.map_err(EngineError::sql("report how far it has replayed"))?;
        if !row.get::<_, bool>(0) {
            return Err(EngineError::WrongRole {
                operation: "seal the copy",
                found: Role::Primary,
                needed: Role::Standby,
            });
        }
        Ok(ReplayState {
            waiting: row.get::<_, String>(2) == "RecoveryRetrieveRetryInterval",
            pid: row.get::<_, Option<i32>>(1).and_then(|p| u32::try_from(p).ok()),
            received: row.get::<_, Option<i64>>(3).map(i64::cast_unsigned).filter(|_| !self.has_early_log()),
            replayed: row.get::<_, i64>(4).cast_unsigned(),
            paused: row.get(5),
            blocked: row.get(6),
        })
    }

    /// Waits until this standby has replayed everything that it has, and returns the offset of the end. No
    /// log may arrive meanwhile.
    ///
    /// After a restart, PostgreSQL counts only the start of a segment as received. The end of the log is then
    /// the place where the startup process finds no more: it goes through its files, and then waits. This
    /// method wakes the startup process with a signal, and watches it until it waits again at the same place.
    /// All its files were then read in between.
    pub(crate) async fn replay_all(&self, session: &PgSession) -> Result<u64, EngineError> {
        let mut seen: Option<(u64, u64)> = None;
        let mut rounds = 0;
        let mut polls = 0;
        let mut hold: Option<BlockedReplay> = None;
        loop {
            let now = self.replay_state(session).await?;
            if now.blocked {
                let here = hold.take().filter(|h| h.at == now.replayed);
                let here = here.unwrap_or_else(|| BlockedReplay {
                    at: now.replayed,
                    since: self.clock.now(),
                    terminated: None,
                });
                hold = Some(self.terminate_readers(session, now.pid, here).await?);
            }
            if now.paused {
                session.run("resume its replay", "select pg_wal_replay_resume()").await?;
            }
            if now.received.is_some_and(|received| now.replayed >= received) {
                return Ok(now.replayed);
            }
            if let Some(pid) = now.pid
                && now.waiting
            {
                let sleeps = process_tree::context_switches(pid).unwrap_or(0);
                match seen {
                    // The startup process has not been awake since the last check.
                    Some((_, before)) if before == sleeps && polls < WAKE_INTERVAL => {}
                    Some((at, _)) if at == now.replayed && rounds >= 2 => {
                        self.forget_early_log()?;
                        return Ok(now.replayed.max(now.received.unwrap_or(0)));
                    }
                    other => {
                        let same = other.is_some_and(|(at, before)| at == now.replayed && before != sleeps);
                        rounds = if same { rounds + 1 } else { 0 };
                        seen = Some((now.replayed, sleeps));
                        polls = 0;
                        if let Some(pid) = process_tree::pid(pid) {
                            let _ = kill_process(pid, Signal::HUP);
                        }
                    }
                }
            }
            polls += 1;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Terminates the readers that hold up the replay, once the replay has waited long enough.
    async fn terminate_readers(
        &self,
        session: &PgSession,
        startup: Option<u32>,
        mut hold: BlockedReplay,
    ) -> Result<BlockedReplay, EngineError> {
        let now = self.clock.now();
        let waits = now.since(hold.since);
        if now.since(hold.terminated.unwrap_or(hold.since)) < READER_GRACE_TIME {
            return Ok(hold);
        }
        if waits > self.clock.patient(TERMINATE_TIMEOUT) {
            tracing::error!("readers that block the replay do not end: the database is killed");
            self.guard.kill();
            return Err(EngineError::Timeout("end the readers that block its replay"));
        }
        hold.terminated = Some(now);
        let ended = session.client.query(TERMINATE_READERS, &[&waits.as_secs_f64()]).await;
        for row in ended.map_err(EngineError::sql("end the readers that block its replay"))? {
            let text = |i: usize| row.get::<_, String>(i);
            let (role, database, application, from) = (text(0), text(1), text(2), text(3));
            let seconds: f64 = row.get(4);
            tracing::warn!(
                %role, %database, %application, %from, seconds,
                "ended a reader: its transaction blocked the replay, and an election waits for the replay"
            );
        }
        // The startup process may sleep for up to a second before it checks whether the readers are gone.
        if let Some(pid) = startup.and_then(process_tree::pid) {
            let _ = kill_process(pid, Signal::HUP);
        }
        Ok(hold)
    }

    /// The offset of the end of this standby's log. More log may arrive meanwhile.
    pub(crate) async fn log_end(&self, session: &PgSession) -> Result<u64, EngineError> {
        let now = self.replay_state(session).await?;
        Ok(now.replayed.max(now.received.unwrap_or(0)))
    }

    /// How far a standby that receives no log has received, if its replay is far behind that. The receiver
    /// starts only when all older log is replayed, so the copy has acknowledged nothing further.
    pub(crate) async fn unreplayed_end(&self, session: &PgSession) -> Result<Option<Position>, EngineError> {
        let now = self.replay_state(session).await?;
        let Some(offset) = now.received.filter(|received| *received > now.replayed + MIN_BACKLOG) else {
            return Ok(None);
        };
        // The receiver may be on a newer timeline than the file that is replayed.
        Ok(Some(Position { epoch: Epoch(self.timeline_history(None).await?.timeline_at(offset)), offset }))
    }

    /// The position of a standby that receives no log. Only what it can replay counts.
    pub(crate) async fn sealed_position(&self, session: &PgSession) -> Result<Sealed, EngineError> {
        let end = self.replay_all(session).await?;
        let now = self.replay_state(session).await?;
        let history = self.timeline_history(now.pid).await?;
        let at = |offset| Position { epoch: Epoch(history.timeline_at(offset)), offset };
        if end <= now.replayed {
            return Ok(Sealed::at(at(now.replayed)));
        }
        // A primary sends its WAL up to the end of a record, or of a page.
        if end.is_multiple_of(SMALLEST_PAGE) {
            return Ok(Sealed::at(at(now.replayed)).with_unfinished_record(at(end)));
        }
        let what = format!("the WAL can't be replayed from {} to {}", lsn(now.replayed), lsn(end));
        self.mark_damaged(self.database_pid()?, what);
        Ok(Sealed::with_reset_log(at(now.replayed)))
    }

    /// Looks for damage if the replay waits for WAL that it has received. PostgreSQL would read the same bad
    /// record for ever, and not ask its primary for it again.
    pub(crate) async fn check_received_log(&self, session: &PgSession) -> Result<(), EngineError> {
        let now = self.replay_state(session).await?;
        let has_record = |end: u64| end > now.replayed && !end.is_multiple_of(SMALLEST_PAGE);
        if now.waiting && now.received.is_some_and(has_record) {
            self.cut_replication().await?;
            let _ = self.sealed_position(session).await?;
        }
        Ok(())
    }

    /// The end of a sealed standby's log, and its history up to the last whole record. Two copies diverge
    /// where their histories diverge. Without a session, the standby is closed.
    pub(crate) async fn own_history(
        &self,
        session: Option<&PgSession>,
    ) -> Result<(u64, EpochHistory), EngineError> {
        let Some(session) = session else { return self.closed_log().await.map(|log| (log.end, log)) };
        let end = self.replay_all(session).await?;
        let now = self.replay_state(session).await?;
        let asked = session.client.query_one("select system_identifier from pg_control_system()", &[]).await;
        let identity: i64 = asked.map_err(EngineError::sql("report its system identifier"))?.get(0);
        let line = self.timeline_history(now.pid).await?;
        Ok((end, history_up_to(&line, now.replayed, CopyId(identity.cast_unsigned()))))
    }

    /// The timeline that a standby is on, with the timelines before it. This is the timeline of the file that
    /// the startup process reads, or else the newest timeline that fits the data.
    pub(crate) async fn timeline_history(
        &self,
        startup: Option<u32>,
    ) -> Result<TimelineHistory, EngineError> {
        let wal = self.paths.wal();
        let reading = startup.and_then(process_tree::title).and_then(|t| timeline_in_title(&t));
        let folder = wal.clone();
        let found = blocking(move || newest_history(&folder, reading, 0)).await;
        match found.map_err(EngineError::io("read the timelines in", &wal))? {
            TimelineHistory { timeline: 0, forks } => {
                Ok(TimelineHistory { timeline: self.control().await?.timeline, forks })
            }
            line => Ok(line),
        }
    }
}

/// The history of the timeline `reading`, or else the newest one. Without any history file, this is the
/// timeline `otherwise`, without known ancestors.
pub(super) fn newest_history(
    wal: &Path,
    reading: Option<u64>,
    otherwise: u64,
) -> io::Result<TimelineHistory> {
    if let Some(line) = reading.map(|timeline| timeline::read(wal, timeline)).transpose()?.flatten() {
        return Ok(line);
    }
    for timeline in timeline::list(wal)? {
        if let Some(line) = timeline::read(wal, timeline)? {
            return Ok(line);
        }
    }
    Ok(TimelineHistory { timeline: otherwise, forks: Vec::new() })
}

/// The timeline in the title of the startup process: `postgres: startup recovering 000000050000000000000003`
/// is on timeline 5.
fn timeline_in_title(title: &str) -> Option<u64> {
    let file = title.split_once("startup recovering ")?.1.trim();
    (file.len() == 24).then(|| u64::from_str_radix(file.get(..8)?, 16).ok()).flatten()
}

/// The history of a line up to an offset.
pub(super) fn history_up_to(line: &TimelineHistory, offset: u64, identity: CopyId) -> EpochHistory {
    let timeline = line.timeline_at(offset);
    let forks = line.forks.iter().take_while(|f| f.epoch.0 != timeline).copied().collect();
    EpochHistory {
        identity,
        forks,
        epoch: Epoch(timeline),
        end: offset,
        rewind_ready: false,
        standby_names: None,
        machine: None,
        log_start: None,
    }
}

/// The WAL receivers of a database.
pub(crate) fn wal_receivers(postmaster: u32) -> BTreeSet<u32> {
    let children = process_tree::children(postmaster).into_iter();
    children.filter(|&p| process_tree::title(p).is_some_and(|t| is_wal_receiver(&t))).collect()
}

/// Whether this is the title of a WAL receiver: `postgres: walreceiver streaming 0/3000148`, with the
/// cluster's name before it if there is one. The title of a client's process contains the names of its role
/// and database at this place. These names may be any text, but after them the title continues with the
/// client's address.
fn is_wal_receiver(title: &str) -> bool {
    let Some((before, state)) = title.rsplit_once("walreceiver") else { return false };
    let is_place = |t: &str| crate::control_data::parse_lsn(t).is_some();
    let known = match state.strip_prefix(' ') {
        None => state.is_empty(),
        Some("idle" | "restarting") => true,
        Some(doing) => {
            ["streaming ", "restarting at "].iter().any(|d| doing.strip_prefix(d).is_some_and(is_place))
        }
    };
    known && before.starts_with("postgres: ") && before.ends_with(": ")
}

#[cfg(test)]
mod tests {
    use trine_engine_core::Fork;

    use super::*;

    #[test]
    fn titles() {
        assert_eq!(timeline_in_title("postgres: startup recovering 0000000A0000000000000003"), Some(10));
        assert_eq!(
            timeline_in_title("postgres: demo: startup recovering 000000050000000000000003 "),
            Some(5)
        );
        assert_eq!(timeline_in_title("postgres: startup waiting for 000000050000000000000003"), None);
        assert_eq!(timeline_in_title("postgres: startup recovering \u{e9}0000050000000000000003"), None);
    }

    #[test]
    fn a_receiver_is_distinguished_from_clients_with_its_name() {
        for title in [
            "postgres: walreceiver",
            "postgres: walreceiver streaming 0/3000148",
            "postgres: walreceiver idle",
            "postgres: demo: walreceiver restarting at 16/B374D848",
        ] {
            assert!(is_wal_receiver(title), "{title}");
        }
        for title in [
            "postgres: app  walreceiver [local] idle",
            "postgres: walreceiver app [local] idle",
            "postgres: x: walreceiver streaming [local] idle",
            "postgres: app : walreceiver 10.0.0.1(4000) SELECT",
            "postgres: walsender trine_replication 127.0.0.1(4000) streaming 0/3000148",
            "/usr/lib/postgresql/15/bin/postgres -D /walreceiver",
        ] {
            assert!(!is_wal_receiver(title), "{title}");
        }
    }

    #[test]
    fn a_line_up_to_a_place() {
        let forks = vec![Fork { epoch: Epoch(1), end: 100 }, Fork { epoch: Epoch(4), end: 200 }];
        let line = TimelineHistory { timeline: 6, forks };
        assert_eq!(history_up_to(&line, 50, CopyId(1)).epoch, Epoch(1));
        let four = history_up_to(&line, 150, CopyId(1));
        assert_eq!((four.epoch, four.forks.len(), four.end), (Epoch(4), 1, 150));
        assert_eq!(history_up_to(&line, 201, CopyId(1)).epoch, Epoch(6));
    }
}
