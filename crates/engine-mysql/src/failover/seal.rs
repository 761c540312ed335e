//! Seals a standby: cuts it off from its primary, and then reads how far its log reaches.

use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::{CopyId, EngineError, EpochHistory, Fork, Sealed};
use trine_protocol::{Epoch, Position};

use super::applier_blockers::{BLOCKED_AFTER, STALLED_AFTER};
use crate::log_end::{self, LogEnd};
use crate::session::MysqlSession;
use crate::state::Mysql;

/// How often the receiver and the applier are looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A standby that applies its log within this time stays a candidate, so that priorities still decide.
const SHORT_REPLAY: Duration = Duration::from_millis(300);

impl Mysql {
    pub(crate) async fn seal(&self) -> Result<Sealed, EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.must_be_standby("seal the copy")?;
        self.complete_log().await?;
        let mut session = self.session().await?;
        self.cut_replication(&mut session).await?;
        let last = self.apply_all(&mut session).await?;
        if let Some(why) = self.errant_transactions(&mut session).await? {
            return Err(EngineError::NeedsRebuild(why));
        }
        let is_reset = self.is_log_reset(&mut session).await?;
        self.return_session(session);
        let position = log_end::position(last.number);
        Ok(if is_reset { Sealed::with_reset_log(position) } else { Sealed::at(position) })
    }

    pub(crate) async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.must_be_standby("seal the copy")?;
        self.complete_log().await?;
        let mut session = self.session().await?;
        let end = self.unapplied_end(&mut session, SHORT_REPLAY).await?;
        self.return_session(session);
        Ok(end.map(log_end::position))
    }

    /// Cuts replication, and returns the last transaction that was received if the applier needs longer than
    /// `wait` for it. Also `None` if the copy has a fault, because its numbers then prove nothing.
    pub(super) async fn unapplied_end(
        &self,
        session: &mut MysqlSession,
        wait: Duration,
    ) -> Result<Option<u64>, EngineError> {
        self.cut_replication(session).await?;
        let applied = match self.apply_for(session, wait).await {
            Err(EngineError::NeedsRebuild(_)) => return Ok(None),
            other => other?.number,
        };
        let received = self.replication_status(session).await?.unwrap_or_default().received.number;
        Ok((applied < received && self.divergence(session).await?.is_none()).then_some(received))
    }

    /// Cuts replication into this copy. It can't begin again by itself: the receiver connects to a port of
    /// this engine, which is closed.
    pub(crate) async fn cut_replication(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        self.close_receiver_proxy().await;
        self.running().following = None;
        let status = self.replication_status(session).await?;
        if let Some(status) = &status
            && !status.applies
            && status.applier_error.is_none()
            && status.receiver != "No"
        {
            // If both are stopped, the next start of either would delete the relay log.
            self.start_applier(session, "continue to apply the relay log", self.info().start_applier).await?;
        }
        if status.is_some_and(|status| status.receiver != "No") {
            session.run("stop its receiver", self.info().stop_receiver).await?;
            while self.replication_status(session).await?.is_some_and(|s| s.receiver != "No") {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until everything that was received is applied. Returns the end of the log. Replication must be
    /// cut.
    pub(crate) async fn apply_all(&self, session: &mut MysqlSession) -> Result<LogEnd, EngineError> {
        self.apply_for(session, Duration::MAX).await
    }

    /// Like [`Self::apply_all`], but returns what is applied once `limit` has passed.
    async fn apply_for(&self, session: &mut MysqlSession, limit: Duration) -> Result<LogEnd, EngineError> {
        let began = self.clock.now();
        let (mut last, mut moved, mut looked) = (0, began, began);
        let mut ended_all = false;
        loop {
            let status = self.replication_status(session).await?.unwrap_or_default();
            let reached = self.log_end(session).await?;
            if reached.number >= status.received.number {
                return Ok(reached);
            }
            if !status.applies {
                self.note_applier_error(session, &status).await?;
                return Err(EngineError::NeedsRebuild(match status.applier_error {
                    Some(why) => format!("it can't apply the relay log: {why}"),
                    None => "somebody has stopped its applier".into(),
                }));
            }
            let now = self.clock.now();
            if now.since(began) >= limit {
                return Ok(reached);
            }
            if reached.number > last {
                (last, moved, looked) = (reached.number, now, now);
            } else if now.since(looked) >= BLOCKED_AFTER {
                looked = now;
                // Only once: a single large transaction takes long, too.
                let all = !ended_all && now.since(moved) >= STALLED_AFTER;
                ended_all |= all;
                self.kill_applier_blockers(session, all).await?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the epochs of a log that ends at `last`. With `before`, only those before this epoch.
    pub(crate) async fn epoch_history(
        &self,
        session: &mut MysqlSession,
        last: u64,
        before: Option<Epoch>,
    ) -> Result<EpochHistory, EngineError> {
        let before = before.map_or(u64::MAX, |e| e.0);
        let epochs = self.epochs(session).await?;
        let ends = epochs.iter().filter(|e| e.epoch < before).map(|e| e.previous);
        let forks = ends.map(|end| Fork { epoch: log_end::epoch_of(end), end }).collect();
        let identity = self.identity()?.unwrap_or(CopyId(0));
        Ok(EpochHistory {
            identity,
            forks,
            epoch: log_end::epoch_of(last),
            end: last,
            rewind_ready: true,
            standby_names: None,
            machine: None,
            log_start: None,
        })
    }
}
