//! What a running agent knows about disks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use trine_platform::KnownDisk;
use trine_protocol::{AlarmKind, Moment, NodeName, Problem};

/// A node without its state disk says so about once a second.
const MAX_NOTICE_AGE: Duration = Duration::from_secs(5);

/// The node's notes of the disks in [`DURABLE`](crate::disks::DURABLE).
pub(crate) type KnownDisks = [Option<KnownDisk>; 3];

#[derive(Debug, Default)]
pub(crate) struct DiskState {
    /// The disks that the engine's paths lead to. `None`: the machine is simulated.
    pub(crate) started_with: Option<KnownDisks>,
    /// What the nodes have said that can't report because they lack their state, and when.
    pub(crate) notices: watch::Sender<BTreeMap<NodeName, (String, Moment)>>,
    /// Set while the node waits for its data disk or its log disk.
    pub(crate) missing: watch::Sender<Option<Arc<crate::disks::DiskProblem>>>,
    /// Set while there is too little room on the disk: a text for people.
    pub(crate) low_space: watch::Sender<Option<String>>,
    /// What takes the space of the fullest disk, as a sentence. Empty: this is unknown.
    pub(crate) consumers: parking_lot::Mutex<String>,
    /// Starts a check of the free space.
    pub(crate) check_now: tokio::sync::Notify,
}

impl DiskState {
    /// The problems that this node reports for other nodes.
    pub(crate) fn waiting_nodes(&self, now: Moment) -> Vec<Problem> {
        let notices = self.notices.borrow().clone();
        let recent = notices.into_iter().filter(|(_, (_, at))| now.since(*at) < MAX_NOTICE_AGE);
        recent.map(|(node, (text, _))| Problem::with(&node, AlarmKind::DiskMissing, text)).collect()
    }
}
