//! Shows whether the threads for heartbeats run. If they hang, only a restart of the agent helps.

use std::sync::Arc;
use std::time::Duration;

use crate::failover::Failover;

/// The pause between two beats.
const PULSE_INTERVAL: Duration = Duration::from_secs(1);

/// After this time without a beat, the threads count as hung. It is much longer than the pauses of a busy
/// machine.
const MAX_PULSE_AGE: Duration = Duration::from_secs(10);

/// Records again and again that this task runs.
pub(crate) async fn run_pulse(node: Arc<Failover>) {
    loop {
        node.pulse.send_replace(node.clock.now());
        node.ticks.wait(PULSE_INTERVAL).await;
    }
}

/// Whether the threads for heartbeats run.
pub(crate) fn has_pulse(node: &Failover) -> bool {
    node.clock.now().since(*node.pulse.borrow()) < node.clock.patient(MAX_PULSE_AGE)
}
