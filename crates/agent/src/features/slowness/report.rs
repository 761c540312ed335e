//! What `trine doctor` says about a slow node.

use trine_engine_core::Finding;
use trine_protocol::SlowPart;

use crate::shared::Core;

/// A finding of `trine doctor` about this node, if it is slow.
pub(crate) fn slow_finding(node: &Core) -> Option<Finding> {
    let state = node.state();
    let remedy = match state.slow_part(node.me())? {
        SlowPart::Network => "check the machine's network interface, its cable and its switch.",
        SlowPart::Processor => {
            "look for a CPU quota, for other processes on the machine, and for steal time."
        }
        SlowPart::Commits => "look for a limit on the database's processes, such as that of a cgroup.",
        _ => "check the disk's health, its limits and credits, and what else uses it.",
    };
    let what = "the node is much slower than the others";
    let why = "A slow primary slows every commit. A slow standby does so when another node fails.";
    Finding::warning(what, vec![state.slow_trouble(node.me())?.text.clone()], why, remedy)
}
