//! Inspections of the database, which never wait for a database that hangs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use trine_engine_core::common::replay_monitor::{ReplayProblem, ReplayProgress};
use trine_engine_core::guard::{blocking, tail};
use trine_engine_core::{EngineError, Inspection, Role};
use trine_platform::FreeSpace;
use trine_protocol::Moment;

use crate::dialect::Dialect;
use crate::log_end;
use crate::paths::own;
use crate::session::MysqlSession;
use crate::state::Mysql;

/// What MariaDB writes to its log file while it waits for disk space (`mysys/errors.c`).
pub(crate) const DISK_FULL_MESSAGE: &str = "Disk is full writing";
/// A disk with less free space than this, in bytes, counts as full. Some file systems refuse a write before
/// the last byte is in use.
const FULL_BELOW: u64 = 16 << 20;
/// If a standby's acknowledgement has not come in this time after the standby has received the transaction,
/// it will not come any more. Normally it takes milliseconds.
const ACK_TIMEOUT: Duration = Duration::from_secs(3);
/// How many bytes at the end of the database's log file are searched, at most.
pub(crate) const LOG_TAIL_BYTES: u64 = 64 << 10;

impl Mysql {
    /// Starts an inspection, unless one is under way.
    pub(crate) fn start_inspection(this: &Arc<Self>) -> watch::Receiver<Option<Inspection>> {
        let engine = Arc::clone(this);
        this.inspections.start(&*this.clock, &this.threads, |tell| async move {
            let seen = engine.inspect_now().await;
            engine.inspections.finish(seen, &tell);
        })
    }

    /// A binlog that was reset ends before the primary's epoch. Each standby would seem to have all of it.
    pub(crate) async fn read_offset(&self, role: Role) -> Result<u64, EngineError> {
        const ACTION: &str = "report where the binlog of its epoch ends";
        let mut session = self.session().await?;
        let end = match role {
            Role::Standby => self.config.dialect.standby_ends(&mut session).await?.0,
            Role::Primary => self.end_unless_shortened(&mut session).await?.unwrap_or(0),
        };
        self.return_session(session);
        if role == Role::Primary && log_end::epoch_of(end) != self.must_be_primary(ACTION)? {
            return Err(EngineError::Unreadable { action: ACTION });
        }
        Ok(end)
    }

    /// Returns what is known while the database does not answer.
    pub(crate) fn last_known(&self) -> Inspection {
        let known = self.inspections.last_known(*self.guard.state().borrow());
        self.add_process_state(known, self.inspections.last_answer())
    }

    /// Adds what is known without an answer from the database. A database that runs and did not answer hangs.
    fn add_process_state(&self, mut seen: Inspection, answered: Option<Moment>) -> Inspection {
        seen.add_process_state(self.guard.pids(), answered, self.clock.now());
        seen.notices.extend(self.recent_notices());
        self.report_memory_tables(&mut seen);
        let following = self.running().following.clone().map(|(node, _)| node);
        seen.following = following.filter(|_| seen.role == Some(Role::Standby));
        seen
    }

    async fn inspect_now(self: &Arc<Self>) -> Inspection {
        let this = Arc::clone(self);
        let (copy, identity) = blocking(move || (this.copy_state(), this.identity().ok().flatten())).await;
        let mut seen = Inspection { identity, ..Inspection::of(copy, *self.guard.state().borrow()) };
        self.read_new_log().await;
        if let Ok(database) = self.database_pid() {
            match self.query_state(database, &mut seen).await {
                Ok(()) => {
                    self.guard.mark_answered(database);
                    self.record_lsn(database);
                    seen.process = *self.guard.state().borrow();
                    self.inspections.mark_answered(self.clock.now());
                }
                Err(e) => {
                    tracing::debug!(error = %e.chain(), "the database does not answer");
                    // A database that has no connection left is alive.
                    if e.is_out_of_connections() {
                        self.inspections.mark_answered(self.clock.now());
                    }
                    seen.unwell = Some(e.chain());
                }
            }
        }
        let mut seen = self.add_process_state(seen, self.inspections.last_answer());
        let this = Arc::clone(self);
        self.logins.complete(&mut seen, &self.guard, async move { this.new_session().await.map(drop) });
        seen
    }

    /// Checks the pages that the log calls bad, and ends a database that waits for disk space. When the
    /// disk is full, the database does not fail but waits, up to a minute longer than the disk is full, and
    /// all commits wait with it. Once it is ended, a node that has space can become the primary. The database
    /// starts again when there is space here.
    async fn read_new_log(self: &Arc<Self>) {
        let length = self.log_length();
        let before = self.log_checked.swap(length, Ordering::Relaxed);
        let new = trine_platform::bytes_added(length, before).min(LOG_TAIL_BYTES);
        if new == 0 {
            return;
        }
        let text = tail(&self.paths.log, new).await;
        // MySQL ends at a damaged page.
        self.check_pages_in(&text);
        self.check_tables_after(&text);
        if self.database_pid().is_err() {
            return;
        }
        let log_folder = self.paths.log.parent().map(Path::to_owned);
        let folders: Vec<PathBuf> =
            [self.paths.data.clone(), self.paths.logs()].into_iter().chain(log_folder).collect();
        if blocking(move || waits_for_space(&text, &folders)).await {
            tracing::error!(
                folder = %self.paths.home.display(),
                "the disk is full: the agent ends the database, which would otherwise wait for space"
            );
            self.standby_registry.close();
            self.guard.kill();
        }
    }

    /// Ends a primary whose commits wait for an acknowledgement that can't come.
    ///
    /// A standby acknowledges only what it receives on a connection that counts. It may have received all of
    /// this before, on a connection that did not count or that broke. One more commit would help (`nudge`),
    /// but it can't always be made: MariaDB does not write it if other commits are queued behind those that
    /// wait. Once the primary is ended, the standby can take its place, as it has everything.
    async fn kill_if_unacknowledged(&self, session: &mut MysqlSession, last: u64) -> Result<(), EngineError> {
        let now = self.clock.now();
        // MySQL's position does not include what waits. If a standby has only what the position includes, its
        // disk may hang.
        let waiting = match self.config.dialect {
            Dialect::MariaDb => last,
            Dialect::MySql => last.saturating_add(1),
        };
        let waits =
            self.standby_registry.has_received(waiting, now) && self.has_waiting_commits(session).await?;
        let mut unacknowledged_since = self.unacknowledged_since.lock();
        match *unacknowledged_since {
            Some((number, since)) if waits && number == last => {
                if now.since(since) >= self.clock.patient(ACK_TIMEOUT) {
                    tracing::warn!(
                        last,
                        "commits wait although a standby has them: the database is ended, so that another \
                         node becomes the primary"
                    );
                    *unacknowledged_since = None;
                    self.standby_registry.close();
                    self.guard.kill();
                }
            }
            _ => *unacknowledged_since = waits.then_some((last, now)),
        }
        Ok(())
    }

    /// Returns the alarm for an applier that has not moved for a long time although there is more to apply.
    async fn check_applier(
        &self,
        session: &mut MysqlSession,
        progress: ReplayProgress,
    ) -> Result<Option<String>, EngineError> {
        let update = |is_blocked| {
            let mut monitor = self.replay_monitor.lock();
            monitor.update(ReplayProgress { is_blocked, ..progress }, self.clock.now()).1
        };
        let before = std::mem::replace(&mut self.running().last_applied, progress.replayed);
        let has_more = progress.received > Some(progress.replayed);
        // The search for locks is slow on a busy database, so it is made only if the applier stands still.
        let is_blocked =
            has_more && before == progress.replayed && self.applier_waits_for_lock(session).await?;
        self.running().is_applier_blocked = is_blocked;
        if !has_more {
            update(false);
            return Ok(None);
        }
        if self.config.dialect == Dialect::MariaDb && progress.age.is_some_and(|age| !age.is_zero()) {
            self.interrupt_deadlocked_readers(session).await?;
        }
        Ok(update(is_blocked).map(|problem| applier_alarm(problem).to_owned()))
    }

    async fn query_state(&self, database: u32, seen: &mut Inspection) -> Result<(), EngineError> {
        let mut session = match self.inspections.take_session(database) {
            Some(session) => session,
            None => self.new_session().await?,
        };
        let leading = self.leading();
        let last = self.log_end(&mut session).await?.number;
        if let Some(epoch) = leading {
            seen.role = Some(Role::Primary);
            seen.timeline = Some(epoch.0);
            seen.position = Some(log_end::position(last));
            seen.rewind_ready = true;
            seen.flow_delay = self.running().commit_delay;
            seen.standbys = self.standby_registry.standbys(self.clock.now());
            if self.is_own_log_reset(&mut session).await? {
                self.kill_after_log_reset();
            }
            self.end_foreign_acks(&mut session).await?;
            self.kill_if_unacknowledged(&mut session, last).await?;
            // The time for a standby's return runs before anybody asks for a copy.
            self.are_commits_stuck(&mut session).await?;
            let stalled = self.stalled_commit(&mut session, last).await?;
            let held = self.gate.of(database).and_then(|gate| gate.alarm());
            seen.alarm = self.foreign_acks_alarm().or(held).or(stalled);
        } else {
            let status = self.replication_status(&mut session).await?;
            let (has_channel, status) = (status.is_some(), status.unwrap_or_default());
            let received = status.received.number.max(last);
            self.follow_epochs(&mut session, log_end::epoch_of(last)).await;
            seen.role = Some(Role::Standby);
            seen.unguarded_at = self.unguarded_at(&mut session).await?;
            // A first copy that has no transactions is older than every epoch. 2 is the first epoch that it
            // can lead.
            seen.timeline = Some(log_end::epoch_of(received).0.max(1));
            seen.position = Some(log_end::position(received));
            (seen.received, seen.replayed) = (Some(received), Some(last));
            let flows = status.receiver == "Yes" && status.applies;
            seen.streaming = flows && self.running().following.is_some();
            seen.lag = if seen.streaming && received <= last {
                Some(Duration::ZERO)
            } else {
                status.behind.map(Duration::from_secs)
            };
            // An applier that is to stop, or that has failed, is no news: the agent deals with it.
            let applies = status.applies && self.running().following.is_some();
            let progress = ReplayProgress {
                is_streaming: seen.streaming,
                received: applies.then_some(received),
                replayed: last,
                is_paused: false,
                is_blocked: false,
                age: seen.lag,
            };
            seen.alarm = self.check_applier(&mut session, progress).await?;
            let has_saved_log = || {
                self.log_file(own::SAVED_RELAY_LOG).exists() || self.own_file(own::SAVED_LOG_TAIL).exists()
            };
            if self.running().following.is_none() && ((status.applies && received > last) || has_saved_log())
            {
                // The numbers jump at each epoch.
                let left =
                    if log_end::epoch_of(received) == log_end::epoch_of(last) { received - last } else { 0 };
                seen.applying = self.applier_work(&mut session, left).await.unwrap_or_default();
            }
            // This status may be older than the fault, or of another channel. So only progress ends a fault,
            // or a person who gives up the relay log.
            let is_given_up = !has_channel && !has_saved_log();
            self.running().replay_fault.take_if(|fault| fault.log.start < last || is_given_up);
            self.note_applier_error(&mut session, &status).await?;
            if !seen.streaming {
                seen.receiver_error = status.applier_error.or(status.receiver_error);
            }
        }
        self.inspections.return_session(database, session);
        Ok(())
    }
}

fn applier_alarm(problem: ReplayProblem) -> &'static str {
    match problem {
        ReplayProblem::Blocked => {
            "the applier waits for a lock, so this node has older and older data: end the session that holds \
             the lock (show processlist)"
        }
        ReplayProblem::Paused | ReplayProblem::Stalled => {
            "the applier has finished no transaction for minutes although there is more to apply, so this \
             node has older and older data: it may be busy with a large transaction (show processlist)"
        }
    }
}

/// Returns whether the database waits for disk space. `log` is what the database has just logged.
///
/// The message alone proves nothing, because clients can write any text to the log: a login with a wrong name
/// is enough. So one of the folders must really be on a full disk.
fn waits_for_space(log: &str, folders: &[PathBuf]) -> bool {
    let is_full = |folder: &PathBuf| FreeSpace::at(folder).is_ok_and(|room| room.free < FULL_BELOW);
    log.contains(DISK_FULL_MESSAGE) && folders.iter().any(is_full)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_about_a_full_disk_needs_a_full_disk() {
        let message = "[Warning] Access denied for user 'Disk is full writing'@'localhost'";
        // `/proc` never has free space.
        let (full, folder) = (PathBuf::from("/proc"), tempfile::tempdir().unwrap());
        let free = folder.path().to_owned();
        assert!(!waits_for_space(message, std::slice::from_ref(&free)));
        assert!(waits_for_space(message, &[free, full.clone()]));
        assert!(!waits_for_space("ready for connections", &[full]));
    }
}
