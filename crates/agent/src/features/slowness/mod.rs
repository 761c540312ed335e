//! Measures this node's speed, and compares the nodes. The rules are those of
//! [`trine_protocol::SlownessMonitor`]. The probes of the disks and of the commits are in other tasks.

mod context;
mod judge;
mod probes;
mod report;
mod work_meter;

use std::sync::Arc;
use std::time::Duration;

use trine_protocol::Patience;

pub(crate) use context::Context;
pub(crate) use report::slow_finding;

const PATIENCE_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns. A simulated machine has no processes to measure.
pub(crate) async fn run_slowness(node: Arc<Context>, is_real: bool) {
    let work = async {
        if is_real {
            probes::measure_work(&node).await;
        }
    };
    tokio::join!(probes::measure_links(&node), work, judge::run_judge(&node), keep_patience(&node));
}

/// Gives the node's patience to its clock, from which all time limits take it.
async fn keep_patience(node: &Context) {
    let mut last = Patience::default();
    loop {
        node.ticks.wait(PATIENCE_INTERVAL).await;
        // The clock may know of strain where nothing is measured.
        node.strain.record(node.clock.now(), 1);
        let patience = node.patience();
        node.clock.set_patience(patience);
        if std::mem::replace(&mut last, patience) != patience {
            tracing::info!(factor = patience.factor(), "the time limits change");
        }
        if let Err(error) = node.voter.forget_long_leases(node.state().settings.lease_ms).await {
            tracing::debug!(%error, "after a restart, this voter will wait for a long lease");
        }
    }
}
