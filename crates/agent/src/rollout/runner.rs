//! Takes the steps of the rollout while this node leads consensus. A step can take seconds, so this is not a
//! part of the controller.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{NextStep, RolloutStep};

use crate::node::Node;
use crate::operator::switch_over;

/// The pause between two looks while a rollout is under way, and while none is.
const BUSY_INTERVAL: Duration = Duration::from_millis(40);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after the first end of an epoch for a revision. It doubles with each further one: if a new epoch
/// does not help, clients must not pay for one after the other.
const EPOCH_PAUSE: Duration = Duration::from_millis(500);

/// After this time with the same next step, people should know.
const MAX_STEP_TIME: Duration = Duration::from_secs(60);

/// Never returns.
pub(crate) async fn run_rollout(node: Arc<Node>) {
    let mut states = node.consensus.state();
    let _ = states.wait_for(|state| !state.specification.is_unused()).await;
    let (mut revision, mut pause, mut not_before) = (0, EPOCH_PAUSE, node.clock.now());
    let (mut last, mut since, mut refusal) = (NextStep::Done, node.clock.now(), String::new());
    loop {
        let state = states.borrow_and_update().clone();
        if revision != state.specification.revision {
            (revision, pause, not_before) = (state.specification.revision, EPOCH_PAUSE, node.clock.now());
        }
        let next =
            if node.consensus.is_leader() { node.reports.fresh().next_step(&state) } else { NextStep::Done };
        if next != last {
            (last, since, refusal) = (next.clone(), node.clock.now(), String::new());
        }
        let is_late = node.clock.now().since(since) > MAX_STEP_TIME;
        // Other troubles speak of a missing primary.
        let has_stopped = next != NextStep::Done && state.is_open() && (is_late || !refusal.is_empty());
        node.rollout_problem
            .send_replace(has_stopped.then(|| format!("revision {revision} waits: {next}{refusal}")));
        let interval = if next == NextStep::Done || is_late { IDLE_INTERVAL } else { BUSY_INTERVAL };
        let ends_epoch =
            matches!(next, NextStep::SwitchOver(_) | NextStep::Take(RolloutStep::RenewEpoch { .. }));
        let is_taken = match next {
            NextStep::Done | NextStep::Wait(_) => false,
            _ if ends_epoch && node.clock.now() < not_before => false,
            NextStep::Take(step) => {
                tracing::info!(%step, "the rollout takes a step");
                node.propose(state.new_step(step)).await.is_some()
            }
            NextStep::SwitchOver(because) => match switch_over(&node, &state).await {
                Ok(()) => true,
                Err(error) => {
                    tracing::info!(because, why = error.message, "the rollout can't switch over yet");
                    refusal = format!(" ({})", error.message);
                    not_before = node.clock.now() + IDLE_INTERVAL;
                    false
                }
            },
        };
        if is_taken && ends_epoch {
            (not_before, pause) = (node.clock.now() + pause, pause.saturating_mul(2));
        }
        tokio::select! {
            () = sleep(interval) => {}
            Ok(()) = states.changed() => {}
        }
    }
}
