//! What other tasks have found out lately, for the checks that follow a trouble.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use trine_platform::Clock;
use trine_protocol::{Moment, NodeName, ProbedDisk, ReplacedPart};

use super::host::Host;

/// After this time without the end of a small write, the disk counts as hung. The agent begins such a write
/// every second.
const MAX_WRITE_AGE: Duration = Duration::from_secs(4);

/// What this node knows about its disk and its links to the other agents.
#[derive(Debug, Default)]
pub(crate) struct Investigation {
    last_write: Mutex<Option<DiskWrite>>,
    /// The disks that are probed.
    pub(crate) disks: Mutex<BTreeMap<ReplacedPart, ProbedDisk>>,
    /// The folders of the database that are on none of the node's own disks, and fail.
    pub(crate) outside_failures: Mutex<BTreeMap<PathBuf, String>>,
    /// The nodes whose agents did not answer the latest call, with the errors.
    pub(crate) broken_links: Mutex<BTreeMap<NodeName, String>>,
    /// The nodes that run outside the consensus group, with the reasons.
    pub(crate) group_problems: Mutex<BTreeMap<NodeName, String>>,
    /// Held while this node makes checks: they run one after the other, however many nodes ask for them.
    pub(crate) one_at_a_time: tokio::sync::Mutex<()>,
}

/// A small write to the disk that has ended.
#[derive(Debug)]
struct DiskWrite {
    ended: Moment,
    result: Result<(), String>,
}

impl Investigation {
    /// Whether the disk takes small writes, or why not. `None`: none has ended since the agent's start.
    pub(crate) fn check_disk(&self, clock: &dyn Clock) -> Option<Result<(), String>> {
        if let Some(failure) = self.disk_failure() {
            return Some(Err(failure));
        }
        let last = self.last_write.lock();
        let DiskWrite { ended, result } = last.as_ref()?;
        if clock.now().since(*ended) > clock.patient(MAX_WRITE_AGE) {
            let seconds = clock.patient(MAX_WRITE_AGE).as_secs();
            return Some(Err(format!("no small write has ended for more than {seconds} s")));
        }
        Some(result.clone().map_err(|why| format!("a small write has failed: {why}")))
    }

    /// The failure of any disk that the database uses.
    pub(crate) fn disk_failure(&self) -> Option<String> {
        let own = self.disks.lock().values().find_map(|disk| disk.failure.clone());
        own.or_else(|| self.outside_failures.lock().values().next().cloned())
    }

    /// The disks that this process uses, and what is wrong with them.
    pub(crate) fn volumes(&self, host: &dyn Host) -> BTreeMap<ReplacedPart, ProbedDisk> {
        host.volumes().unwrap_or_else(|| self.disks.lock().clone())
    }

    pub(crate) fn record_write(&self, ended: Moment, result: Result<(), String>) {
        *self.last_write.lock() = Some(DiskWrite { ended, result });
    }

    /// Records why `node` runs outside the consensus group. The log says each reason once.
    pub(crate) fn record_group_problem(&self, node: &NodeName, problem: Option<String>) {
        let before = match &problem {
            Some(text) => self.group_problems.lock().insert(node.clone(), text.clone()),
            None => self.group_problems.lock().remove(node),
        };
        if let Some(text) = problem.filter(|text| before.as_ref() != Some(text)) {
            tracing::warn!(text, "not all nodes are in one consensus group");
        }
    }

    /// Records the result of a call. `error`: the reason why `to` did not answer.
    pub(crate) fn record_call(&self, to: &NodeName, error: Option<String>) {
        let mut broken = self.broken_links.lock();
        match error {
            Some(error) => broken.insert(to.clone(), error),
            None => broken.remove(to),
        };
    }
}
