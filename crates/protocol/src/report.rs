//! The report of a node about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Epoch, FeatureLevel, Moment, NodeName, Position, Proof};

/// A node's report and the time of its arrival.
#[derive(Clone, Debug)]
pub struct ReceivedReport {
    /// The report.
    pub report: NodeReport,
    /// The moment at which the report arrived at this node.
    pub at: Moment,
}

/// A node's report about itself. The controller asks every node for a report again and again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The newest epoch that this voter has promised. The promise is on the voter's disk.
    pub promised: Epoch,
    /// The present epoch, if the node knows that it has a primary. Otherwise 0. `silence` is about this
    /// epoch.
    pub seen: Epoch,
    /// The time since this voter last renewed the lease of the epoch `seen`, or learned that this epoch has a
    /// primary.
    pub silence: Duration,
    /// The seal that the node has completed or is working on. `None` while the node follows or leads.
    pub seal: Option<Seal>,
    /// The state of the node's copy of the data.
    pub data: CopyState,
    /// The state of the node's database.
    pub database: DatabaseState,
    /// The newest epoch number that the node's database log already uses. A new epoch must be greater.
    pub floor: Epoch,
    /// The present position of the node's data.
    pub position: Option<Position>,
    /// The amount of log that the node has received and not replayed, in bytes.
    pub replay_lag: u64,
    /// The epoch that the node can't lead, or can't go on leading, and the reason.
    pub failed: Option<(Epoch, String)>,
    /// The epoch in which the node was the primary and has drained and stopped for a switchover.
    pub stepped_down: Option<Epoch>,
    /// The repair that the copy needs before it can follow the primary.
    pub needs: Option<Repair>,
    /// On a primary: the position that each connected standby has on disk.
    pub standbys: BTreeMap<NodeName, Position>,
    /// The members whose databases accepted this node's latest connection. Earlier versions name them only on
    /// a standby that follows and does not stream.
    #[serde(default)]
    pub reaches: BTreeSet<NodeName>,
    /// Whether the node's disk is so full that its database can't go on writing for long. Another node should
    /// lead.
    #[serde(default)]
    pub short_of_room: bool,
    /// The newest feature level that the node's version knows.
    #[serde(default)]
    pub level: FeatureLevel,
    /// The floor: the furthest position that a primary has told this voter to be acknowledged.
    #[serde(default)]
    pub acknowledged: Position,
    /// How far the copy is trusted.
    #[serde(default)]
    pub proof: Proof,
    /// Whether the copy was made from another one, and no independent copy has confirmed it yet.
    #[serde(default)]
    pub is_clone: bool,
}

/// What keeps a node, or the nodes that it connects to, from serving. A node sends this with its
/// [`NodeReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    /// The members to whose agents this node has been unable to lead a client for a while.
    pub no_sessions: BTreeSet<NodeName>,
    /// Those of them whose machines accept no connection on the peer port. A kernel does that for the
    /// busiest agent, so load is no excuse.
    pub blocked: BTreeSet<NodeName>,
    /// The members to which this node has been unable to connect for their log for a while.
    pub no_log: BTreeSet<NodeName>,
    /// Why this node's own database can't serve, although it runs.
    pub fault: Option<String>,
    /// Whether the node has a problem that may keep it from taking a primary's log.
    pub is_unwell: bool,
    /// Whether the positions of the standbys move with each part of the log that arrives. Where they count
    /// transactions, they stand still during a large one.
    pub shows_progress: bool,
    /// By which factor load makes the node slower than the usual time limits allow. 0 or 1: it does not.
    pub strain: u32,
    /// How often the node has lately lost the primary's role under such load.
    pub strained_failovers: u32,
    /// Whether a small write to one of its disks has just taken seconds.
    pub has_slow_disk: bool,
    /// Whether a reader or a person holds up the replay of this standby.
    pub is_replay_blocked: bool,
    /// An epoch for which the node has cut replication, and a position beyond which it has acknowledged
    /// nothing. Its seal has no position yet, because it still replays.
    pub received: Option<(Epoch, Position)>,
    /// The members to which new connections have just worked. Only a primary that is short of room tries
    /// this. `None`: the node's version does not.
    pub successors: Option<BTreeSet<NodeName>>,
}

/// The state of a node's copy of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CopyState {
    /// The node has no copy.
    Missing,
    /// The copy is lost, incomplete or partly rewound. It does not count as evidence in an election.
    Incomplete,
    /// The copy has everything that it ever had.
    Complete,
}

/// The state of the database on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseState {
    /// The database does not run.
    Stopped,
    /// The database is starting, or a copy is being made.
    Starting,
    /// The database is a standby that receives from no primary.
    Sealed,
    /// The database is a standby of an epoch's primary.
    Following {
        /// The epoch.
        epoch: Epoch,
        /// Whether the standby is connected and receives the primary's log.
        streaming: bool,
    },
    /// The database is the primary of an epoch.
    Primary {
        /// The epoch.
        epoch: Epoch,
    },
}

/// Text for people.
impl fmt::Display for DatabaseState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => f.write_str("stopped"),
            Self::Starting => f.write_str("starting"),
            Self::Sealed => f.write_str("sealed"),
            Self::Following { epoch, streaming: true } => write!(f, "streams epoch {epoch}"),
            Self::Following { epoch, streaming: false } => write!(f, "follows epoch {epoch}, not connected"),
            Self::Primary { epoch } => write!(f, "primary of epoch {epoch}"),
        }
    }
}

/// The progress of a node's seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// The epoch that the node has promised.
    pub epoch: Epoch,
    /// The time until every lease that the node may have granted has run out.
    pub lease_left: Duration,
    /// The position, read after replication was cut. `None`: replication is not cut yet, or the node has no
    /// copy.
    pub position: Option<Position>,
    /// Whether the log of the copy was reset or is damaged. Then the copy has had more than `position` says.
    #[serde(default)]
    pub log_reset: bool,
}

/// The repair that a copy needs before it can follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Repair {
    /// A rewind: the last changes of the copy are undone and replaced by those of the primary.
    Rewind,
    /// A rebuild: a new copy is made beside the old one.
    Rebuild,
}

pub(crate) fn is_streaming(report: &NodeReport, epoch: Epoch) -> bool {
    report.data == CopyState::Complete
        && report.needs.is_none()
        && matches!(report.database, DatabaseState::Following { epoch: e, streaming: true } if e == epoch)
}
