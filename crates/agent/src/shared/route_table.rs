//! The routes that the tasks set and the endpoints read.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use trine_config::READER_CONSISTENCY;
use trine_endpoint::{BusySessions, MoveCounts, Route};
use trine_protocol::{Epoch, Moment, NodeName, Position, Values};

use super::core::Core;

/// The end of an epoch that its primary has announced.
#[derive(Clone, Debug)]
pub(crate) struct HandOverNotice {
    pub(crate) epoch: Epoch,
    /// The primary and its successor. Readers leave both.
    pub(crate) nodes: Vec<NodeName>,
    /// Set if the primary's agent stops. A switchover lasts as long as the cluster's state says.
    pub(crate) until: Option<Moment>,
    /// Until then, readers may still use the primary.
    pub(crate) is_near: bool,
    pub(crate) is_paused: bool,
}

/// What other nodes have announced.
#[derive(Clone, Debug, Default)]
pub(crate) struct RouteNotices {
    pub(crate) hand_over: Option<HandOverNotice>,
    /// The standbys that are about to stop, and how long readers stay away at most.
    pub(crate) stopping: BTreeMap<NodeName, Moment>,
}

/// The sessions that one other node has forwarded to this primary.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerSessions {
    /// This node pauses them, because the other one does not.
    pub(crate) drain: watch::Sender<bool>,
    pub(crate) busy: BusySessions,
}

/// What the strong readers of this node's endpoint share.
#[derive(Debug, Default)]
pub(crate) struct StrongReads {
    /// `endpoint.reader_wait_ms`, or 0 for eventual reads. Each request reads it.
    pub(crate) wait_ms: AtomicU64,
    /// The queues for each node's database, as the primary (`true`) or as a standby.
    pub(crate) queues: Mutex<BTreeMap<(NodeName, bool), mpsc::UnboundedSender<Waiter>>>,
    /// The last position of each standby, and when it was asked for.
    pub(crate) shown: Mutex<BTreeMap<NodeName, (Instant, Position)>>,
    /// The standbys that have made a reader wait in vain, and since when, until they have caught up.
    pub(crate) behind: watch::Sender<BTreeMap<NodeName, Instant>>,
}

/// The position that a request waits for, and where it wants to hear of the database's.
pub(crate) type Waiter = (Position, oneshot::Sender<Position>);

/// The routes of the endpoints.
#[derive(Debug)]
pub(crate) struct RouteTable {
    pub(crate) writer: watch::Sender<Route>,
    pub(crate) reader: watch::Sender<Route>,
    pub(crate) instance: watch::Sender<Route>,
    pub(crate) strong: StrongReads,
    pub(crate) notices: watch::Sender<RouteNotices>,
    pub(crate) forwarded: watch::Sender<BTreeMap<NodeName, PeerSessions>>,
    /// The number of listeners that come before all other sessions of this epoch.
    pub(crate) awaited_listeners: watch::Sender<Option<(Epoch, usize)>>,
    /// The last epoch in which a hand-over began, and the counts at that time.
    pub(crate) moves_before: watch::Sender<Option<(Epoch, MoveCounts)>>,
}

impl RouteTable {
    pub(crate) fn sessions_of(&self, peer: &NodeName) -> PeerSessions {
        let mut found = PeerSessions::default();
        self.forwarded.send_modify(|all| found = all.entry(peer.clone()).or_default().clone());
        found
    }
}

impl Default for RouteTable {
    fn default() -> Self {
        let hold = |what| watch::channel(Route::hold(Epoch::ZERO, what)).0;
        Self {
            writer: hold("the cluster has no primary yet"),
            reader: hold("the cluster has no standby yet"),
            instance: hold("this node's database has no role yet"),
            notices: watch::Sender::default(),
            strong: StrongReads::default(),
            forwarded: watch::Sender::default(),
            awaited_listeners: watch::Sender::default(),
            moves_before: watch::Sender::default(),
        }
    }
}

/// Whether these values ask for strong reads.
pub(crate) fn is_strong(values: &Values) -> bool {
    values.get(READER_CONSISTENCY).is_some_and(|mode| mode.contains("strong"))
}

impl Core {
    /// Whether the reader endpoint waits for all acknowledged commits. Unless somebody has chosen, it does
    /// wherever it can.
    pub(crate) fn reads_strongly(&self) -> bool {
        let config = self.config();
        let is_possible = || self.admits_writers() && config.obstacle_to_strong_reads().is_none();
        // The node loads a specification only later, and by then a promoted site may have acknowledged
        // commits.
        is_strong(&self.state().specification.values)
            || config.chosen_strong_reads().unwrap_or_else(is_possible)
    }
}
