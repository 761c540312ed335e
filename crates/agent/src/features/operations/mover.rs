//! Ends the epoch for one operation at a time: away from a slow primary first, then out of an avoided zone,
//! then for the rollout.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use trine_protocol::{
    Change, ClusterState, Disruption, DisruptionPermit, Moment, NextStep, NodeName, OperatorRequest,
    RolloutStep, admit,
};

use super::Driver;
use crate::shared::ClusterView;

/// The pause after the first move for one cause. It doubles with each further one: if a new epoch does not
/// help, clients must not pay for one after the other.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// The pause after a refusal. An attempt costs a slow primary more.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const SLOW_RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Cause {
    /// With the successor.
    SlowPrimary(NodeName),
    AvoidedZone,
    /// With the revision.
    Rollout(u64),
}

#[derive(Default)]
pub(super) struct Mover {
    attempt: JoinSet<Result<(), String>>,
    /// The cause of the last attempt, and the pause after its success.
    last: Option<(Cause, Duration)>,
    refusal: Option<String>,
    not_before: Moment,
}

impl Mover {
    /// Begins the move that is due. Returns why that of the rollout was refused.
    pub(super) fn step(
        &mut self,
        driver: &Driver,
        state: &Arc<ClusterState>,
        view: &ClusterView,
        next: &NextStep,
    ) -> Option<String> {
        let now = driver.clock.now();
        if let Some((Ok(outcome), (cause, pause))) = self.attempt.try_join_next().zip(self.last.as_mut()) {
            let delay = match (&outcome, cause) {
                (Ok(()), _) => std::mem::replace(pause, MAX_PAUSE.min(*pause * 2)),
                (Err(_), Cause::SlowPrimary(_)) => SLOW_RETRY_DELAY,
                (Err(_), _) => RETRY_DELAY,
            };
            (self.refusal, self.not_before) = (outcome.err(), now + delay);
        }
        let slow = driver.slow_successor.borrow().clone().map(Cause::SlowPrimary);
        let mut causes =
            slow.into_iter().chain([Cause::AvoidedZone, Cause::Rollout(state.specification.revision)]);
        let due = causes.find(|cause| cause.permit(state, view, next).is_some());
        let is_placed = state.primary().is_some_and(|node| !state.avoids(node) && !state.is_slow(node));
        let is_other = due.as_ref().is_some_and(|due| self.last.as_ref().is_none_or(|(last, _)| last != due));
        if self.attempt.is_empty() && (is_other || (is_placed && state.is_open() && *next == NextStep::Done))
        {
            (self.last, self.not_before) = (due.clone().map(|due| (due, FIRST_PAUSE)), now);
            self.refusal = None;
        }
        if let Some(cause) = due.clone().filter(|_| self.attempt.is_empty() && now >= self.not_before) {
            self.attempt.spawn(attempt(driver.clone(), state.clone(), cause));
        }
        let is_slow = matches!(due, Some(Cause::SlowPrimary(_)));
        driver.progress.send_modify(|shown| shown.slow_refusal = self.refusal.clone().filter(|_| is_slow));
        self.refusal.clone().filter(|_| matches!(due, Some(Cause::Rollout(_))))
    }
}

impl Cause {
    /// `None`: the move is not due.
    fn permit(&self, state: &ClusterState, view: &ClusterView, next: &NextStep) -> Option<DisruptionPermit> {
        let step = match (self, next) {
            (Self::SlowPrimary(_), _) => Disruption::LeaveSlowPrimary,
            (Self::AvoidedZone, _) if state.should_leave_zone(&view.node_reports()) => Disruption::LeaveZone,
            // The rollout has asked for a restart or for new voters, and either is stricter.
            (Self::Rollout(_), NextStep::SwitchOver(_) | NextStep::Take(RolloutStep::RenewEpoch { .. })) => {
                Disruption::Switchover
            }
            _ => return None,
        };
        admit(state, &view.readiness(state), step).ok()
    }
}

/// Consensus refuses the change if the epoch of `state` has ended meanwhile.
async fn attempt(driver: Driver, state: Arc<ClusterState>, cause: Cause) -> Result<(), String> {
    let (effects, Some(primary)) = (&driver.effects, state.primary()) else { return Ok(()) };
    let (change, to) = match (&cause, effects.look().view.next_step(&state)) {
        (Cause::SlowPrimary(to), _) => {
            let because = state.slow_part(primary).map_or("it is slow", |part| part.headline());
            effects.ask_observer("switchover", primary, because).await?;
            tracing::warn!(%primary, %to, because, "a slow primary is to hand over");
            (Change::LeaveSlowPrimary { epoch: state.epoch, after: state.requests, to: to.clone() }, Some(to))
        }
        (Cause::Rollout(_), NextStep::Take(step @ RolloutStep::RenewEpoch { .. })) => {
            return end_epoch(&driver, &recheck(&driver, &cause)?, state.new_step(step)).await;
        }
        _ => (state.new_request(OperatorRequest::Switchover { to: None }), None),
    };
    let prepared = effects.prepare_switchover(&state, to).await;
    prepared.inspect_err(|why| tracing::info!(?cause, why, "the primary can't hand over yet"))?;
    end_epoch(&driver, &recheck(&driver, &cause)?, change).await
}

/// A standby may have gone during the checkpoint.
fn recheck(driver: &Driver, cause: &Cause) -> Result<DisruptionPermit, &'static str> {
    let now = driver.consensus.state().borrow().clone();
    let view = driver.effects.look().view;
    cause
        .permit(&now, &view, &view.next_step(&now))
        .ok_or("the cluster has changed while the primary got ready")
}

async fn end_epoch(driver: &Driver, _: &DisruptionPermit, change: Change) -> Result<(), String> {
    driver.effects.record(change).await
}
