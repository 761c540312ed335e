//! The types of the simulated world.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use proptest::prelude::*;
use trine_protocol::{
    Change, Controller, CopyState, Durability, Epoch, Grant, Lease, Moment, NodeName, NodeReport, Position,
    ReceivedReport, Repair, SyncRule, SyncSetting, Voter,
};

pub(crate) const LEASE_MS: u64 = 400;
pub(crate) const SUSPECT_MS: u64 = 240;
pub(crate) const GRACE_MS: u64 = 300;
/// The duration of a round, in milliseconds.
pub(crate) const ROUND_MS: u64 = 50;

/// One entry of a database's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) epoch: Epoch,
    pub(crate) id: u32,
    /// Whether the entry is a barrier, which names the epoch.
    pub(crate) barrier: bool,
}

/// The epoch number that a log has before any epoch begins (PostgreSQL: a new copy is on timeline 1).
pub(crate) const BEFORE: Epoch = Epoch(1);

/// Returns the position of a log. The epoch comes from the log itself and from no other source.
pub(crate) fn position_of(log: &[Entry]) -> Position {
    let epoch = log.iter().rev().find(|e| e.barrier).map_or(Epoch::ZERO, |e| e.epoch);
    Position { epoch, offset: log.len() as u64 }
}

/// A clock with its own offset and rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) offset_ms: u64,
    /// The difference to the rate of true time, in parts per million. Positive: the clock is fast.
    pub(crate) ppm: i64,
}

impl Clock {
    /// Returns what the clock shows at the true time `t`, in nanoseconds.
    pub(crate) fn at(self, t: u64) -> Moment {
        let drift = i128::from(t) * i128::from(self.ppm) / 1_000_000;
        let shown = i128::from(self.offset_ms) * 1_000_000 + i128::from(t) + drift;
        Moment::from_nanos(u64::try_from(shown).unwrap())
    }
}

/// One machine.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: NodeName,
    pub(crate) clock: Clock,
    /// The newest promise. This field and the next three are on disk. `flushed` is the number of entries that
    /// are flushed.
    pub(crate) promise: Epoch,
    pub(crate) log: Vec<Entry>,
    pub(crate) flushed: usize,
    pub(crate) copy: CopyState,
    /// The index of the oldest state that the node may see: the state at which it joined. `None`: the node
    /// was wiped and has not rejoined consensus yet.
    pub(crate) joined: Option<usize>,
    /// The index of the state that the node saw when its agent stopped.
    pub(crate) seen: usize,
    pub(crate) db: Db,
    pub(crate) agent: Option<Agent>,
}

/// The state of a database.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Db {
    Stopped,
    Sealed,
    Following { epoch: Epoch, primary: usize },
    Primary(PrimaryDb),
}

/// A database that is a primary.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PrimaryDb {
    pub(crate) epoch: Epoch,
    /// The length of the log after the first barrier. All these entries are visible as soon as the epoch
    /// opens.
    pub(crate) base: usize,
    /// The settings that commits may be waiting for. While the engine changes its setting, the list contains
    /// the old and the new one.
    pub(crate) settings: Vec<SyncSetting>,
    /// For each node, the number of entries that the node has confirmed as flushed.
    pub(crate) acks: Vec<usize>,
    /// The latest barrier: its sync rule and its place in the log.
    pub(crate) barrier: Option<(SyncRule, usize)>,
    /// When the guard kills the database.
    pub(crate) deadline: Moment,
}

/// The memory of an agent.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) voter: Voter,
    pub(crate) view: usize,
    pub(crate) lease: Option<Lease>,
    pub(crate) sealed: Option<(Epoch, Option<Position>)>,
    pub(crate) leading_epoch: Option<Epoch>,
    pub(crate) failed: Option<(Epoch, String)>,
    pub(crate) stepped_down: Option<Epoch>,
    pub(crate) needs: Option<Repair>,
    pub(crate) repair_task: Option<RepairTask>,
    pub(crate) controller: Controller,
    pub(crate) reports: BTreeMap<NodeName, ReceivedReport>,
}

/// A repair that has begun. `upto` is the length of the primary's log when it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RepairTask {
    pub(crate) repair: Repair,
    pub(crate) epoch: Epoch,
    pub(crate) upto: usize,
}

/// A message on its way.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    Renew { from: usize, to: usize, epoch: Epoch, sent: Moment },
    Granted { from: usize, to: usize, epoch: Epoch, sent: Moment, grant: Grant },
    Release { from: usize, to: usize, epoch: Epoch },
    Report { from: usize, to: usize, report: Box<NodeReport> },
    Ack { from: usize, to: usize, epoch: Epoch, length: usize },
    Propose { by: usize, change: Box<Change> },
}

/// A safeguard that a test removes to check that the tests notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    None,
    PositionBeforeCut,
    LeaseNotWaitedOut,
    OldRuleDroppedAtOnce,
    GuardingForgotten,
    IncompleteCounts,
    OpenWithoutBarrier,
    DataEpochIgnored,
    NoMajorityOfPromises,
    StaleRuleRuns,
    FollowWhileRebuilding,
    PrimaryRestartedInPlace,
    ReleaseWhileServing,
    BarrierBeforeSetting,
    PromiseNotOnDisk,
    RestartForgetsLeases,
    LeaseFromTheAnswer,
    AcksBeforeFlush,
    NoRebuildWhenStuck,
    BootstrapFromOldView,
    WipedVoterDoesNotAsk,
    LeadsWithLess,
}

/// The initial conditions of a world.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) clocks: Vec<Clock>,
    pub(crate) priorities: Vec<u32>,
    pub(crate) acks: usize,
    pub(crate) durability: Durability,
    /// Whether a rewind only truncates the log, as on a volume.
    pub(crate) atomic_rewind: bool,
    pub(crate) mutant: Mutant,
    /// Whether the clock rates keep to the bound of the lease. Only then are leases checked.
    pub(crate) bounded: bool,
}

impl fmt::Debug for Setup {
    /// Writes a single line, also if a failed test asks for the long format.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clocks: Vec<(u64, i64)> = self.clocks.iter().map(|c| (c.offset_ms, c.ppm)).collect();
        let text = format!("clocks {clocks:?}, priorities {:?}, acks {}", self.priorities, self.acks);
        write!(f, "{text}, {:?}, atomic rewind {}, {:?}", self.durability, self.atomic_rewind, self.mutant)
    }
}

/// The actions of a test, in order.
#[derive(Clone)]
pub(crate) struct History(pub(crate) Vec<Action>);

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.iter().map(|a| format!("{a:?}")).collect::<Vec<_>>().join(", "))
    }
}

/// A point up to which the world runs, if nothing prevents it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Point {
    /// The epoch has no primary yet.
    Electing,
    /// The epoch has no primary yet, and the position of one node has been read.
    Sealed,
    /// The epoch has a primary and is not open.
    Elected,
    /// As in `Elected`, and the primary's database is promoted.
    Promoted,
    /// A change of the sync rule has begun.
    Changing,
    /// The engine is changing to another setting.
    Setting,
    /// A copy is being repaired.
    Repairing,
    /// Clients can write.
    Open,
}

/// An action. Nodes and messages are given as numbers, modulo the number of nodes or messages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Rounds(u8),
    Until(Point),
    Tick(u8),
    Apply(u8, u8),
    Renew(u8),
    Report(u8, u8),
    Control(u8),
    Deliver(u16),
    Drop(u16),
    Duplicate(u16),
    /// Holds a message back for any time.
    Hold(u16),
    /// Delivers a message that was held back. The same message may be delivered again later.
    DeliverHeld(u16),
    Advance(u16),
    Write(u8),
    Flush(u8),
    Replicate(u8, u8),
    KillDatabase(u8),
    KillAgent(u8),
    Crash(u8, u8),
    Start(u8, u8),
    StartAll,
    Cut(u8, u8),
    Isolate(u8),
    Heal,
    /// Cuts the primary's database off from the other nodes. All agents still reach each other.
    CutPrimaryDatabase,
    /// Cuts the database of this node off from the other nodes.
    CutDatabase(u8),
    LoseData(u8),
    /// The node loses half of its log.
    TearData(u8),
    Wipe(u8),
    Switchover(Option<u8>),
    Failover(Option<u8>, bool),
    Rebuild(u8),
    /// The machine of the present primary crashes.
    CrashPrimary,
    /// The primary is cut off from all other nodes.
    IsolatePrimary,
    /// The agent hangs. Its database goes on.
    Freeze(u8),
    FreezePrimary,
    Thaw,
    /// Cuts the link between this node and the primary, in one direction.
    CutPrimary(u8, bool),
    /// Requests the rebuild of a standby.
    RebuildStandby(u8),
    /// Holds the latest proposal back.
    HoldProposal,
    /// Changes the sync rule to this standby and the ones after it, as a controller could do that receives no
    /// other reports.
    ChooseStandby(u8),
    /// Rounds in which no time passes.
    Spin(u8),
    /// Delivers all messages, and the answers to them.
    DeliverAll,
}

fn point() -> impl Strategy<Value = Point> {
    prop_oneof![
        Just(Point::Electing),
        Just(Point::Sealed),
        Just(Point::Elected),
        Just(Point::Promoted),
        Just(Point::Changing),
        Just(Point::Setting),
        Just(Point::Repairing),
        Just(Point::Open),
    ]
}

pub(crate) fn action() -> impl Strategy<Value = Action> {
    let n = 0..5u8;
    prop_oneof![
        6 => (1..12u8).prop_map(Action::Rounds),
        14 => point().prop_map(Action::Until),
        4 => n.clone().prop_map(Action::Tick),
        3 => (n.clone(), 0..6u8).prop_map(|(n, k)| Action::Apply(n, k)),
        2 => n.clone().prop_map(Action::Renew),
        3 => (n.clone(), n.clone()).prop_map(|(n, k)| Action::Report(n, k)),
        3 => n.clone().prop_map(Action::Control),
        3 => any::<u16>().prop_map(Action::Deliver),
        2 => any::<u16>().prop_map(Action::Drop),
        2 => any::<u16>().prop_map(Action::Duplicate),
        4 => any::<u16>().prop_map(Action::Hold),
        4 => any::<u16>().prop_map(Action::DeliverHeld),
        3 => (1..600u16).prop_map(Action::Advance),
        5 => n.clone().prop_map(Action::Write),
        2 => n.clone().prop_map(Action::Flush),
        4 => (n.clone(), 1..4u8).prop_map(|(n, k)| Action::Replicate(n, k)),
        2 => n.clone().prop_map(Action::KillDatabase),
        2 => n.clone().prop_map(Action::KillAgent),
        2 => (n.clone(), 0..3u8).prop_map(|(n, k)| Action::Crash(n, k)),
        5 => (n.clone(), 0..12u8).prop_map(|(n, k)| Action::Start(n, k)),
        2 => Just(Action::StartAll),
        2 => (n.clone(), n.clone()).prop_map(|(n, k)| Action::Cut(n, k)),
        2 => n.clone().prop_map(Action::Isolate),
        4 => Just(Action::Heal),
        3 => Just(Action::CutPrimaryDatabase),
        1 => n.clone().prop_map(Action::CutDatabase),
        1 => n.clone().prop_map(Action::LoseData),
        1 => n.clone().prop_map(Action::TearData),
        1 => n.clone().prop_map(Action::Wipe),
        1 => proptest::option::of(n.clone()).prop_map(Action::Switchover),
        1 => (proptest::option::of(n.clone()), prop::bool::weighted(0.1)).prop_map(|(n,
        l)| Action::Failover(n, l)),
        1 => n.clone().prop_map(Action::Rebuild),
        3 => Just(Action::CrashPrimary),
        3 => Just(Action::IsolatePrimary),
        1 => n.clone().prop_map(Action::Freeze),
        3 => Just(Action::FreezePrimary),
        3 => Just(Action::Thaw),
        2 => (n.clone(), any::<bool>()).prop_map(|(n, d)| Action::CutPrimary(n, d)),
        2 => n.clone().prop_map(Action::RebuildStandby),
        2 => Just(Action::HoldProposal),
        3 => n.clone().prop_map(Action::ChooseStandby),
        2 => Just(Action::DeliverAll),
        3 => (1..6u8).prop_map(Action::Spin),
    ]
}

/// Returns any cluster of `nodes` nodes whose clock rates are off by at most `ppm` parts per million.
pub(crate) fn setup(nodes: usize, ppm: i64, mutant: Mutant) -> impl Strategy<Value = Setup> {
    let clock = (0..5_000u64, prop_oneof![Just(-ppm), Just(ppm), -ppm..=ppm])
        .prop_map(|(offset_ms, ppm)| Clock { offset_ms, ppm });
    let priority = prop_oneof![1 => Just(0u32), 5 => Just(100), 2 => 1..200u32];
    let durability = prop_oneof![3 => Just(Durability::Strict), 1 => Just(Durability::Available)];
    (proptest::collection::vec(clock, nodes), proptest::collection::vec(priority, nodes), durability)
        .prop_map(move |(clocks, mut priorities, durability)| {
            // More than half of the nodes may lead. So one of them is left whichever minority is away.
            let able: BTreeSet<usize> = (0..nodes).filter(|i| priorities[*i] > 0).collect();
            for (i, p) in priorities.iter_mut().enumerate() {
                if able.len() <= nodes / 2 && !able.contains(&i) {
                    *p = 50;
                }
            }
            Setup {
                clocks,
                priorities,
                acks: nodes / 2,
                durability,
                atomic_rewind: false,
                mutant,
                bounded: ppm < 10_000,
            }
        })
}
