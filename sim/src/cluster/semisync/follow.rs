//! Connecting a standby to its primary.

use tokio::time::sleep;
use trine_engine_core::{EngineError, EpochHistory, FollowOutcome, Role, Upstream};

use super::super::handle::POLL_INTERVAL;
use super::super::plan::InjectedBug;
use super::super::product::Product;
use super::super::semisync_receiver::SemiSyncReceiver;
use super::engine::SemiSyncEngine;
use super::log_end;

/// How often to check for the first bytes before the agent gets [`FollowOutcome::Connecting`].
const CONNECT_CHECKS: u32 = 300;
/// The number of missing transactions from which a standby counts as far behind. (The real engine uses 100,
/// for databases that write more.)
const FAR_BEHIND: u64 = 5;

impl SemiSyncEngine {
    pub(super) async fn follow_primary(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        self.handle.delay(0, 10).await;
        let run_id = self.handle.require_role(Role::Standby, "follow")?;
        let up = self.handle.with(|w, _| w.index(&upstream.node)).ok_or(EngineError::NotRunning)?;
        let epoch = history.epoch.0;
        if self.handle.with(|w, i| w.replay_fault(i)).is_some() {
            self.cut_replication();
            return Ok(FollowOutcome::Diverged("its replay has failed".to_owned()));
        }
        if self.handle.with(|w, i| w.machine(i).db.semi.upstream()) != Some((up, epoch)) {
            self.complete_log(run_id, Some(history)).await?;
            self.handle.with(|w, i| w.machine(i).db.semi.receiver = None);
            let fork = |end| history.end_of(log_end::position(end).epoch);
            let end = match self.unapplied_end(run_id, 50).await? {
                Some(end) if Some(end) <= fork(end) => end,
                _ => self.apply_all(run_id).await?,
            };
            let own = self.handle.with(|w, i| {
                let product = w.product;
                let db = &w.machine(i).db;
                log_end::epoch_history(product, &db.log, db.id, u64::MAX)
            });
            if own.identity != history.identity {
                let (found, expected) = (own.identity, history.identity);
                return Err(EngineError::OtherCluster { what: "data".to_owned(), found, expected });
            }
            if self.handle.with(|w, i| w.machine(i).db.semi.log_reset_at.is_some()) {
                return Ok(FollowOutcome::Diverged("somebody has reset this copy's log".to_owned()));
            }
            let unnoticed = self.handle.with(|w, _| w.bug == Some(InjectedBug::TailUnnoticed));
            if let Some(why) = log_end::divergence_from(&own, history).filter(|_| !unnoticed) {
                return Ok(FollowOutcome::Diverged(why));
            }
            // A standby that is behind first receives the existing transactions without acknowledging them.
            // This is not done if commits may wait for this standby, because it would never acknowledge what
            // it received in this way.
            let begins = history.forks.last().is_some_and(|fork| fork.end == history.end);
            let others =
                self.handle.with(|w, i| w.product == Product::MySql || w.has_other_acking_standby(up, i));
            let far = history.end.saturating_sub(end) > FAR_BEHIND;
            let behind = Some(history.end).filter(|there| (begins && end < *there) || (others && far));
            self.handle.delay(1, 5).await;
            self.handle.with(|w, i| {
                let now = w.now;
                let reached = w.can_open_stream(up, i);
                let primary = &w.machine(up).db;
                let counts = reached
                    && primary.is_primary()
                    && primary.epoch == epoch
                    && primary.semi.counted.contains(&i);
                let receiver =
                    SemiSyncReceiver::new(up, epoch, counts && behind.is_none(), behind.unwrap_or(0), now);
                let db = &mut w.machine(i).db;
                if db.run_id == run_id {
                    db.semi.receiver = Some(receiver);
                }
            });
        }
        for _ in 0..CONNECT_CHECKS {
            if self.handle.with(|w, i| w.machine(i).db.semi.is_streaming()) {
                return Ok(FollowOutcome::Streaming);
            }
            if self.handle.with(|w, i| w.machine(i).db.run_id != run_id) {
                return Err(EngineError::NotRunning);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(FollowOutcome::Connecting)
    }
}
