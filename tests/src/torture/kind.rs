//! The kinds of faults in a torture test.

use serde::{Deserialize, Serialize};

/// The role of the node that a fault affects, at the moment when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultTarget {
    /// The primary.
    Primary,
    /// One of the standbys.
    Standby,
    /// All nodes, or no node in particular.
    Cluster,
    /// The node that ships the log to the store.
    Shipper,
}

impl FaultTarget {
    /// The role in one word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::Cluster => "all",
            Self::Shipper => "shipper",
        }
    }
}

/// A kind of fault, or a command that an operator might run at a bad moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// SIGKILL to the database's first process: PostgreSQL's postmaster.
    DatabaseKilled,
    /// SIGKILL to the agent. The agent is started again when the fault is over.
    AgentKilled,
    /// SIGKILL to the guard.
    GuardKilled,
    /// SIGKILL to one of the database's other processes.
    ProcessKilled,
    /// SIGSTOP to the database's first process.
    DatabaseFrozen,
    /// SIGSTOP to the agent.
    AgentFrozen,
    /// SIGSTOP to the guard.
    GuardFrozen,
    /// SIGSTOP to one of the database's other processes.
    ProcessFrozen,
    /// SIGSTOP to every process of the node.
    NodeFrozen,
    /// SIGKILL to every process of the node. The node is started again when the fault is over.
    NodeLost,
    /// No packet reaches the node, and no packet leaves it.
    Isolated,
    /// The other nodes can't reach the node, and the node can't reach them. Clients still reach the node.
    CutFromNodes,
    /// No packet reaches the node. The node can still send.
    Deaf,
    /// No packet from the node arrives. The node can still receive.
    Mute,
    /// The node and one other node can't reach each other.
    PairCut,
    /// One other node receives nothing from the node.
    HalfPairCut,
    /// The calls between the agents don't reach the node. Replication still does.
    PeersCut,
    /// Replication does not reach the node. The calls between the agents still do.
    ReplicationCut,
    /// Some packets to and from the node are lost.
    PacketLoss,
    /// The node's disk hangs.
    DiskHangs,
    /// The node's disk hangs again and again for a moment.
    DiskSlow,
    /// The node's disk is full.
    DiskFull,
    /// The mount under the node's database breaks (only on a replicated volume).
    MountLost,
    /// The node's database is killed, and can't start again.
    CantStart,
    /// A reader on the standby blocks a change that the standby has to apply.
    ReaderInTheWay,
    /// A backup tool reads the primary's log under the name of a standby. MariaDB and MySQL know no such
    /// names: there, a foreign replica acknowledges the log.
    FalseStandby,
    /// A superuser deletes the binary log: `RESET MASTER`.
    LogReset,
    /// Each commit that waits for the standbys is cancelled, and its client tries again.
    WaitsCancelled,
    /// The database keeps its sessions, and takes no new one.
    LoginsRefused,
    /// `trine switchover`.
    Switchover,
    /// `trine failover`.
    Failover,
    /// `trine node rebuild` of a standby.
    Rebuild,
    /// Every agent is stopped cleanly and started again. The primary's agent comes last, after a switchover.
    RollingRestart,
    /// No node reaches any other.
    AllCut,
    /// Two nodes are lost, so there is no majority.
    TwoLost,
    /// Every process of every node is killed at once.
    PowerOff,
    /// The node is lost, and comes back without its copy of the data and of the log.
    CopyWiped,
    /// Each request to the store fails.
    StoreAway,
    /// `trine backup`.
    BaseBackup,
    /// `trine set` or `trine rotate`. The other faults of the step meet its rollout.
    Change,
    /// The disk of the data or the log answers with I/O errors, until the node boots.
    DiskFails,
    /// The node, or only its database, gets few writes a second.
    DiskThrottled,
    /// The node boots without the disk of its data or its log.
    DiskMissing,
    /// Packets to and from the node are late, and some are lost.
    LinksBad,
    /// The disk of the data or the log turns read-only, until the node boots.
    DiskReadOnly,
    /// The node gets little processor time.
    Starved,
    /// The node's database gets almost no more memory, so the kernel kills its processes.
    MemoryShort,
    /// The node's packets are dropped, and then its processes are killed. So no reset tells anybody.
    NodeSilent,
    /// Some packets of the agents' port, the database's port or both don't pass, in one direction.
    LinkHalfWorks,
    /// The node falls silent, and its disks lose all that was not flushed.
    PowerCut,
    /// All nodes end at once, and their disks lose all that was not flushed.
    PowerCutOfAll,
    /// The node crashes, and one of its files is damaged: a case of [`crate::lying_disk`].
    DiskLies,
}

/// Kinds that affect one node, which can be the primary or a standby.
pub const NODE_FAULTS: [FaultKind; 23] = [
    FaultKind::DatabaseKilled,
    FaultKind::AgentKilled,
    FaultKind::GuardKilled,
    FaultKind::ProcessKilled,
    FaultKind::DatabaseFrozen,
    FaultKind::AgentFrozen,
    FaultKind::GuardFrozen,
    FaultKind::ProcessFrozen,
    FaultKind::NodeFrozen,
    FaultKind::NodeLost,
    FaultKind::Isolated,
    FaultKind::CutFromNodes,
    FaultKind::Deaf,
    FaultKind::Mute,
    FaultKind::PairCut,
    FaultKind::HalfPairCut,
    FaultKind::PeersCut,
    FaultKind::ReplicationCut,
    FaultKind::PacketLoss,
    FaultKind::DiskHangs,
    FaultKind::DiskSlow,
    FaultKind::DiskFull,
    FaultKind::MountLost,
];

/// Faults that users, their tools and their machines cause in one node's database. They come in addition to
/// the other faults, see [`TorturePlan`](super::TorturePlan).
pub const USER_FAULTS: [FaultKind; 4] =
    [FaultKind::CantStart, FaultKind::ReaderInTheWay, FaultKind::FalseStandby, FaultKind::LogReset];

/// Commands of an operator.
pub const OPERATOR_COMMANDS: [FaultKind; 4] =
    [FaultKind::Switchover, FaultKind::Failover, FaultKind::Rebuild, FaultKind::RollingRestart];

/// Kinds that leave no majority. Writes can't go on during the fault, and must go on after it.
pub const MAJORITY_FAULTS: [FaultKind; 3] = [FaultKind::AllCut, FaultKind::TwoLost, FaultKind::PowerOff];

/// Faults of the shipper. Each has a step of its own.
pub const SHIPPER_FAULTS: [FaultKind; 3] = [FaultKind::CopyWiped, FaultKind::NodeFrozen, FaultKind::NodeLost];

/// Faults of hardware, in the order in which they come. Each has a step of its own.
pub const HARDWARE_FAULTS: [FaultKind; 7] = [
    FaultKind::DiskFails,
    FaultKind::DiskThrottled,
    FaultKind::DiskMissing,
    FaultKind::LinksBad,
    FaultKind::DiskReadOnly,
    FaultKind::Starved,
    FaultKind::MemoryShort,
];

/// Outages as real machines and networks have them, in the order in which they come. Each has a step of its
/// own.
pub const OUTAGES: [(FaultKind, FaultTarget); 8] = [
    (FaultKind::NodeSilent, FaultTarget::Primary),
    (FaultKind::LinkHalfWorks, FaultTarget::Primary),
    (FaultKind::PowerCutOfAll, FaultTarget::Cluster),
    (FaultKind::PowerCut, FaultTarget::Primary),
    (FaultKind::LinkHalfWorks, FaultTarget::Standby),
    (FaultKind::NodeSilent, FaultTarget::Standby),
    (FaultKind::LinkHalfWorks, FaultTarget::Primary),
    (FaultKind::PowerCut, FaultTarget::Standby),
];

impl FaultKind {
    /// Whether this is a command of an operator.
    #[must_use]
    pub fn is_operator_command(self) -> bool {
        OPERATOR_COMMANDS.contains(&self) || matches!(self, Self::BaseBackup | Self::Change)
    }

    /// Whether a majority of the nodes survives the fault.
    #[must_use]
    pub fn leaves_a_majority(self) -> bool {
        !MAJORITY_FAULTS.contains(&self) && self != Self::PowerCutOfAll
    }

    /// A short description.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::DatabaseKilled => "database killed",
            Self::AgentKilled => "agent killed",
            Self::GuardKilled => "guard killed",
            Self::ProcessKilled => "database's process killed",
            Self::DatabaseFrozen => "database frozen",
            Self::AgentFrozen => "agent frozen",
            Self::GuardFrozen => "guard frozen",
            Self::ProcessFrozen => "database's process frozen",
            Self::NodeFrozen => "node frozen",
            Self::NodeLost => "node lost",
            Self::Isolated => "isolated",
            Self::CutFromNodes => "cut from the nodes only",
            Self::Deaf => "hears nothing",
            Self::Mute => "is not heard",
            Self::PairCut => "cut from one node",
            Self::HalfPairCut => "not heard by one node",
            Self::PeersCut => "agents cut, replication not",
            Self::ReplicationCut => "replication cut, agents not",
            Self::PacketLoss => "packets lost",
            Self::DiskHangs => "disk hangs",
            Self::DiskSlow => "disk slow",
            Self::DiskFull => "disk full",
            Self::MountLost => "mount lost",
            Self::CantStart => "database can't start",
            Self::ReaderInTheWay => "reader in the way",
            Self::FalseStandby => "tool with a standby's name",
            Self::LogReset => "log reset",
            Self::WaitsCancelled => "waits cancelled",
            Self::LoginsRefused => "logins refused",
            Self::Switchover => "switchover",
            Self::Failover => "failover asked for",
            Self::Rebuild => "rebuild of a standby",
            Self::RollingRestart => "rolling restart",
            Self::AllCut => "all cut from each other",
            Self::TwoLost => "two nodes lost",
            Self::PowerOff => "power-off of all",
            Self::CopyWiped => "copy wiped",
            Self::StoreAway => "store away",
            Self::BaseBackup => "base backup",
            Self::Change => "change",
            Self::DiskFails => "I/O errors",
            Self::DiskThrottled => "disk throttled",
            Self::DiskMissing => "disk not mounted",
            Self::LinksBad => "links slow and lossy",
            Self::DiskReadOnly => "disk read-only",
            Self::Starved => "processor starved",
            Self::MemoryShort => "memory short",
            Self::NodeSilent => "node silent",
            Self::LinkHalfWorks => "link half works",
            Self::PowerCut => "power cut",
            Self::PowerCutOfAll => "power cut of all",
            Self::DiskLies => "disk lies",
        }
    }
}
