//! The lease of a primary: how a node gets it, how voters grant it, and how a node is fenced when it is over.

use super::Failover;

mod authorization;
mod disk_probe;
mod fence;
mod flush_timer;
mod holder;
mod pulse;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use trine_platform::{BoxFuture, Disk};

use disk_probe::run_disk_probe;
use pulse::run_pulse;

pub(crate) use authorization::{check_renewal, may_release};
pub(crate) use fence::{
    ReleaseRequest, fence, fence_when_lost, release, release_when_stopped, run_fencing, stop_or_kill,
    wait_stopped,
};
pub(crate) use holder::{RenewRequest, run_lease_renewal};
pub(crate) use pulse::has_pulse;

/// Starts the tasks that renew this node's lease, fence this node, probe its disk, and show that these tasks
/// can run. They run on `heartbeat`, apart from all other tasks. A task that ends returns its name to
/// `tasks`.
pub(crate) fn start_lease_tasks(
    node: &Arc<Failover>,
    disk: &Arc<dyn Disk>,
    is_real: bool,
    heartbeat: &Handle,
    tasks: &mut JoinSet<&'static str>,
) {
    let duties: [(&'static str, BoxFuture<'static, ()>); 4] = [
        ("lease", Box::pin(run_lease_renewal(node.clone()))),
        ("fence", Box::pin(run_fencing(node.clone()))),
        ("probe", Box::pin(run_disk_probe(node.clone(), disk.clone(), is_real))),
        ("pulse", Box::pin(run_pulse(node.clone()))),
    ];
    for (name, duty) in duties {
        let task = async move {
            duty.await;
            name
        };
        tasks.spawn_on(task, heartbeat);
    }
}
