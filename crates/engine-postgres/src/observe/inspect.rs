//! Inspections that are never held up by a database that hangs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tokio_postgres::Statement;
use tokio_postgres::error::SqlState;
use trine_engine_core::common::login_check::is_server_fault;
use trine_engine_core::common::replay_monitor::{ReplayProblem, ReplayProgress};
use trine_engine_core::common::threads::Threads;
use trine_engine_core::guard::blocking;
use trine_engine_core::{CopyId, EngineError, Inspection, Role};
use trine_protocol::{Epoch, Moment, Position};

use super::senders::{self, SENDERS};
use crate::Postgres;
use crate::session::PgSession;

/// After this time without progress the replay counts as stalled. As a rule, no single step takes that long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// After this time, the check of logins tries the agent's own database.
const APP_LOGIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection with prepared statements.
#[derive(Debug)]
pub(crate) struct PreparedSession {
    session: PgSession,
    state: Statement,
    standbys: Statement,
}

const STATE: &str = "select pg_is_in_recovery(), \
    case when pg_is_in_recovery() then null else (pg_current_wal_flush_lsn() - '0/0'::pg_lsn)::bigint end, \
    case when pg_is_in_recovery() then (pg_last_wal_receive_lsn() - '0/0'::pg_lsn)::bigint end, \
    case when pg_is_in_recovery() then (pg_last_wal_replay_lsn() - '0/0'::pg_lsn)::bigint end, \
    case when pg_is_in_recovery() then null else pg_walfile_name(pg_current_wal_insert_lsn()) end, \
    (select timeline_id from pg_control_checkpoint()), (select system_identifier from pg_control_system()), \
    coalesce(r.status = 'streaming' and (r.last_msg_send_time is distinct from r.last_msg_receipt_time \
        or (select wait_event from pg_stat_activity a where a.pid = r.pid) = 'WalReceiverMain'), false), \
    r.received_tli, \
    case when pg_is_in_recovery() then \
        extract(epoch from clock_timestamp() - pg_last_xact_replay_timestamp())::float8 end, \
    s.pid, case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end, \
    coalesce(s.wait_event_type = 'Lock' or s.wait_event in ('BufferPin', 'BufferCleanup') \
        or s.wait_event like 'RecoveryConflict%', false), \
    exists (select from pg_subscription where subsynccommit = 'off'), \
    case when pg_is_in_recovery() then 0 else pg_snapshot_xmax(pg_current_snapshot())::text::bigint end \
    from (select 1) x left join pg_stat_wal_receiver r on true \
    left join pg_stat_activity s on s.backend_type = 'startup'";

/// Has a row if a page has failed its check since the start. Earlier failures may be those of another copy.
const WRONG_CHECKSUMS: &str = "select from (select oid from pg_database union all select 0) d \
    where pg_stat_get_db_checksum_last_failure(oid) > pg_postmaster_start_time()";

impl Postgres {
    /// Starts an inspection, unless another inspection is under way.
    pub(crate) fn start_inspection(
        self: &Arc<Self>,
        threads: &Threads,
    ) -> watch::Receiver<Option<Inspection>> {
        let this = Arc::clone(self);
        self.inspections.start(&*self.clock, threads, |tell| async move {
            let seen = this.inspect_now().await;
            this.inspections.finish(seen, &tell);
        })
    }

    /// What is known while the database does not answer.
    pub(crate) fn last_known(&self) -> Inspection {
        let known = self.inspections.last_known(*self.guard.state().borrow());
        self.add_process_state(known, self.inspections.last_answer())
    }

    /// Adds the fields that need no answer of the database. A database that runs and has not answered counts
    /// as hung.
    fn add_process_state(&self, mut seen: Inspection, answered: Option<Moment>) -> Inspection {
        seen.add_process_state(self.guard.pids(), answered, self.clock.now());
        seen.notices = self.notices.lock().list(self.clock.now());
        seen.flow_delay = Duration::from_micros(self.live().commit_delay_us);
        seen.following =
            self.live().link.map(|l| l.upstream.node).filter(|_| seen.role == Some(Role::Standby));
        seen
    }

    async fn inspect_now(self: &Arc<Self>) -> Inspection {
        let this = Arc::clone(self);
        let copy = blocking(move || this.copy_state()).await;
        let mut seen = Inspection::of(copy, *self.guard.state().borrow());
        let mut is_closed = false;
        if let Ok(database) = self.database_pid() {
            match self.query_state(database, &mut seen).await {
                Ok(()) => {
                    self.guard.mark_answered(database);
                    seen.process = *self.guard.state().borrow();
                    self.inspections.mark_answered(self.clock.now());
                }
                Err(e) if self.is_closed(&e) => {
                    is_closed = true;
                    self.inspect_closed(&mut seen).await;
                    self.inspections.mark_answered(self.clock.now());
                }
                Err(e) => {
                    tracing::debug!(error = %e.chain(), "the database does not answer");
                    // A database whose connections or locks are all in use is alive.
                    if e.is_out_of_connections() || is_out_of_locks(&e) {
                        self.inspections.mark_answered(self.clock.now());
                    }
                    if e.refused_login().is_some() {
                        self.start_role_check();
                    }
                    seen.unwell = Some(e.chain());
                }
            }
        }
        let mut seen = self.add_process_state(seen, self.inspections.last_answer());
        let this = Arc::clone(self);
        if !is_closed {
            self.logins.complete(&mut seen, &self.guard, async move { this.log_in().await });
        }
        if seen.role == Some(Role::Primary) {
            self.start_role_check();
        }
        if seen.following.is_some() && !seen.streaming {
            seen.receiver_error = self.receiver_error().await;
        }
        seen
    }

    /// Logs in where the clients do. The owner of that database can lock, close and drop it, so there only
    /// damage counts.
    async fn log_in(self: &Arc<Self>) -> Result<(), EngineError> {
        let database = self.database_pid();
        tokio::spawn(Arc::clone(self).check_errors());
        let session = match timeout(APP_LOGIN_TIMEOUT, self.new_session_in("app")).await {
            Ok(Ok(session)) => session,
            Ok(Err(error)) if is_server_fault(&error) => return Err(error),
            _ => self.new_session().await?,
        };
        // The login has succeeded, whatever becomes of this.
        let asked = timeout(APP_LOGIN_TIMEOUT, session.client.query_typed(WRONG_CHECKSUMS, &[])).await;
        if let Ok(database) = database
            && asked.is_ok_and(|rows| rows.is_ok_and(|rows| !rows.is_empty()))
        {
            let what = "PostgreSQL has read a page with a wrong checksum: its server log names the file";
            self.mark_damaged(database, what.to_owned());
        }
        Ok(())
    }

    fn update_replay(&self, replay: ReplayProgress) -> (Option<Duration>, Option<String>) {
        let mut monitor = self.replay_monitor.lock();
        let (lag, problem) = monitor.update(replay, self.clock.now());
        (Some(lag), problem.map(|problem| replay_alarm(problem).to_owned()))
    }

    async fn query_state(self: &Arc<Self>, database: u32, seen: &mut Inspection) -> Result<(), EngineError> {
        let failed = || EngineError::sql("report its state");
        let prepared = match self.inspections.take_session(database) {
            Some(prepared) if !prepared.session.client.is_closed() => prepared,
            _ => {
                let session = self.new_session().await?;
                let state = session.client.prepare(STATE).await.map_err(failed())?;
                let standbys = session.client.prepare(SENDERS).await.map_err(failed())?;
                PreparedSession { session, state, standbys }
            }
        };
        let client = &prepared.session.client;
        let (state, standbys) =
            tokio::join!(client.query_one(&prepared.state, &[]), client.query(&prepared.standbys, &[]));
        let (state, standbys) = (state.map_err(failed())?, standbys.map_err(failed())?);
        let offset = |i: usize| state.get::<_, Option<i64>>(i).map(i64::cast_unsigned);
        let timeline = |t: i32| u64::try_from(t).ok();
        seen.identity = Some(CopyId(state.get::<_, i64>(6).cast_unsigned()));
        if state.get(0) {
            self.finish_start(&prepared.session).await;
            // A promotion then need not ask.
            self.decoding(&prepared.session).await?;
            seen.role = Some(Role::Standby);
            let is_early = self.receives_early();
            seen.streaming = state.get(7) || is_early;
            (seen.received, seen.replayed) = (offset(2), offset(3));
            let age =
                state.get::<_, Option<f64>>(9).and_then(|s| Duration::try_from_secs_f64(s.max(0.0)).ok());
            let is_paused = state.get::<_, bool>(11) && !self.stop_if_below_floor(&prepared.session).await;
            let replay = ReplayProgress {
                is_streaming: seen.streaming,
                received: if is_early { Some(u64::MAX) } else { seen.received },
                replayed: seen.replayed.unwrap_or(0),
                is_paused,
                is_blocked: state.get(12),
                age,
            };
            self.is_replay_blocked.store(replay.is_paused || replay.is_blocked, Ordering::Relaxed);
            (seen.lag, seen.alarm) = self.update_replay(replay);
            let end = seen.received.max(seen.replayed);
            let mut epoch = None;
            if let Some(received) = state.get::<_, Option<i32>>(8).filter(|_| seen.streaming) {
                seen.timeline = timeline(received);
                epoch = seen.timeline;
            } else {
                let startup = state.get::<_, Option<i32>>(10).and_then(|p| u32::try_from(p).ok());
                if let Ok(line) = self.timeline_history(startup).await {
                    seen.timeline = Some(line.timeline_at(seen.replayed.unwrap_or(0)));
                    epoch = end.map(|end| line.timeline_at(end));
                }
            }
            seen.position = end.zip(epoch).map(|(offset, epoch)| Position { epoch: Epoch(epoch), offset });
        } else {
            seen.role = Some(Role::Primary);
            self.next_transaction.store(offset(14).unwrap_or(0), Ordering::Relaxed);
            let file: Option<String> = state.get(4);
            seen.timeline = file.and_then(|f| u64::from_str_radix(f.get(..8)?, 16).ok());
            seen.position =
                offset(1).zip(seen.timeline).map(|(offset, epoch)| Position { epoch: Epoch(epoch), offset });
            seen.rewind_ready = timeline(state.get(5)) == seen.timeline;
            seen.standbys = self.standbys(client, &standbys).await;
            let stalled = self.stalled_commit(client, offset(1).unwrap_or(0), &seen.standbys).await;
            let held = self.gate.of(database).and_then(|gate| gate.alarm());
            let held = held.or_else(|| self.commit_watch(database)?.gate.alarm());
            seen.alarm = senders::alarm(&self.unauthorized_receivers()).or(held).or(stalled);
            if state.get(13) {
                tokio::spawn(Arc::clone(self).protect_subscriptions());
            }
            self.inspect_slots(&prepared.session, seen).await?;
        }
        self.inspect_collations(&prepared.session, seen).await?;
        if !prepared.session.is_stand_in {
            self.inspections.return_session(database, prepared);
        }
        Ok(())
    }
}

fn is_out_of_locks(error: &EngineError) -> bool {
    matches!(error, EngineError::Sql { source, .. } if source.code() == Some(&SqlState::OUT_OF_MEMORY))
}

fn replay_alarm(problem: ReplayProblem) -> &'static str {
    match problem {
        ReplayProblem::Paused => {
            "the replay is paused, so this node has older and older data: select pg_wal_replay_resume()"
        }
        ReplayProblem::Blocked => {
            "the replay waits for a reader's transaction, so this node has older and older data: \
             end the transaction, or lower max_standby_streaming_delay"
        }
        ReplayProblem::Stalled => {
            "WAL replay has stalled although there is more to apply, so this node has older and older data: \
             see log/database.log"
        }
    }
}
