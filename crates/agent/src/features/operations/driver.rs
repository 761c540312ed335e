//! The one task that takes the steps of all operations. It waits only for consensus: programs and
//! switchovers run beside it.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use trine_protocol::{NextStep, RolloutStep};

use super::Driver;
use super::mover::Mover;
use super::replacer::Replacer;
use crate::shared::OperationProgress;

/// The pause between two looks while a rollout gets on.
const BUSY_INTERVAL: Duration = Duration::from_millis(40);

/// After this time with the same next step, people should know.
const MAX_STEP_TIME: Duration = Duration::from_secs(60);

impl Driver {
    /// Never returns. What runs ends with the leadership, and the next leader repeats it.
    pub(crate) async fn run(self) {
        let mut leader = self.consensus.leader();
        while leader.wait_for(|leader| leader.as_ref() == Some(&self.me)).await.is_ok() {
            tokio::select! {
                () = self.lead() => {}
                _ = leader.wait_for(|leader| leader.as_ref() != Some(&self.me)) => {}
            }
            self.progress.send_replace(OperationProgress::default());
        }
        // Consensus has ended, and so does the agent.
        std::future::pending().await
    }

    async fn lead(&self) {
        let (mut states, mut slow) = (self.consensus.state(), self.slow_successor.clone());
        let (mut replacer, mut mover) = (Replacer::default(), Mover::default());
        let (mut last, mut since) = (NextStep::Done, Instant::now());
        loop {
            // The borrow must end first: `look` reads the state too, and would wait behind its writer.
            let state = states.borrow_and_update().clone();
            let seen = self.effects.look();
            let next = seen.view.next_step(&state);
            if next != last {
                (last, since) = (next.clone(), Instant::now());
            }
            replacer.step(self, &state, &seen);
            let refusal = mover.step(self, &state, &seen.view, &next).map(|why| format!(" ({why})"));
            let is_late = since.elapsed() > MAX_STEP_TIME;
            // Other troubles speak of a missing primary.
            let has_stopped = next != NextStep::Done && state.is_open() && (is_late || refusal.is_some());
            let (revision, refusal) = (state.specification.revision, refusal.unwrap_or_default());
            let problem = has_stopped.then(|| format!("revision {revision} waits: {next}{refusal}"));
            self.progress.send_modify(|progress| progress.rollout_problem = problem);
            let is_idle = next == NextStep::Done || is_late;
            if let NextStep::Take(step) = next
                && !matches!(step, RolloutStep::RenewEpoch { .. })
            {
                tracing::info!(%step, "the rollout takes a step");
                let _ = self.effects.record(state.new_step(step)).await;
            }
            let next_look = if is_idle { seen.next_second } else { Instant::now() + BUSY_INTERVAL };
            tokio::select! {
                () = sleep_until(next_look) => {}
                Ok(()) = states.changed() => {}
                Ok(()) = slow.changed() => {}
            }
        }
    }
}
