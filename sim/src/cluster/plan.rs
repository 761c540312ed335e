//! Plans of faults. A plan is drawn from a seed before the run begins, so it can be printed, shortened and
//! repeated.

use std::fmt;

use derive_more::Display;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::product::Product;

/// The node that a fault affects. `Primary` and `Standby` are resolved when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetNode {
    /// This node.
    Node(usize),
    /// The node whose database is the newest primary.
    Primary,
    /// A node other than the newest primary.
    Standby(usize),
}

/// A fault, or a request of a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The node loses its power for a while.
    PowerOff(TargetNode),
    /// All nodes lose their power at once. This node comes back later than the others, by this many
    /// milliseconds.
    AllOff(TargetNode, u64),
    /// The node loses its power and comes back with new disks.
    Wiped(TargetNode),
    /// The node's disk lies. No seed draws this, because only one such fault at a time is survived.
    DiskLies(TargetNode, DiskLie),
    /// The agent is killed with SIGKILL and started again.
    AgentKilled(TargetNode),
    /// The agent is frozen. Its guard and its database go on.
    AgentFrozen(TargetNode),
    /// The whole machine is frozen.
    MachineFrozen(TargetNode),
    /// The database is killed with SIGKILL.
    DatabaseKilled(TargetNode),
    /// The database hangs.
    DatabaseHangs(TargetNode),
    /// Each call to the disk takes up to this many milliseconds.
    DiskSlow(TargetNode, u64),
    /// Calls to the disk hang.
    DiskHangs(TargetNode),
    /// The disk is full.
    DiskFull(TargetNode),
    /// The standby replays the log slowly.
    SlowReplay(TargetNode),
    /// A reader on the standby has a transaction open that blocks the replay of the log. The reader does not
    /// come back after its session has ended.
    ReaderBlocks(TargetNode),
    /// A client that is not a member of the cluster receives the primary's log and acknowledges commits. The
    /// client does not come back after its connection has ended.
    ForeignReceiver(TargetNode),
    /// An administrator resets the primary's binary log, as soon as the primary is open. (PostgreSQL can't do
    /// this.)
    LogReset(TargetNode),
    /// The database fails to start this many times.
    RefusesStart(TargetNode, u32),
    /// Somebody cancels the waits of all waiting commits.
    WaitsCancelled,
    /// The wall clock is changed by this many milliseconds.
    WallClock(TargetNode, i64),
    /// The node can neither receive nor send.
    Isolated(TargetNode),
    /// The node can't receive.
    Deaf(TargetNode),
    /// The node can't send.
    Mute(TargetNode),
    /// The agent can't reach any other agent, and no other agent can reach it. Clients and the replication
    /// streams still work.
    AgentsCut(TargetNode),
    /// The database can't reach any other database, and no other database can reach it. Agents and clients
    /// still work.
    ReplicationCut(TargetNode),
    /// The link between these two nodes is cut. All other links work.
    Pair(usize, usize),
    /// Nothing gets from the first node to the second.
    OneWay(usize, usize),
    /// Packets take up to this many milliseconds.
    SlowNetwork(u64),
    /// Packets between this node and the others take up to this many milliseconds.
    SlowLinks(TargetNode, u64),
    /// Of 1,000 packets this many break a link for a while.
    Lossy(u32),
    /// A person requests a switchover, to any node or to this one.
    Switchover(Option<usize>),
    /// A person requests a failover.
    Failover,
    /// A person accepts the loss of what this node lacks. No seed draws this request, because the checkers
    /// allow no loss.
    AcceptLoss(usize),
    /// A person requests a rebuild of this node's copy.
    Rebuild(usize),
    /// A person pauses automatic repair, and later resumes it.
    Paused,
    /// A person changes the cluster.
    Alter(Alteration),
}

/// What a disk does without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskLie {
    /// The node loses its power, and comes back with wrong data and its whole log.
    Data,
    /// The node loses its power, and comes back with half of its log.
    Log,
    /// The data becomes wrong while the database runs.
    LostWrite,
}

/// A change of the cluster's specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Alteration {
    /// A parameter that needs a reload gets this value.
    Reload(u32),
    /// A parameter that needs a restart gets this value.
    Restart(u32),
    /// That parameter gets a value with which no database starts.
    Fatal,
    /// The lease gets this length, in milliseconds.
    Lease(u32),
    /// Commits wait for this many standbys.
    Acks(u32),
    /// This machine becomes a member. It is not one of the founders.
    Add(usize),
    /// This member is removed.
    Remove(usize),
}

/// What the administrator does. The numbers are those of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Chore {
    /// Changes settings or members.
    Alter(Alteration),
    /// Installs a new version of trine on all machines, and upgrades.
    Upgrade,
    /// Rehearses a major upgrade, and starts it.
    MajorUpgrade,
    /// Gives the application this password.
    Rotate(u64),
    /// Avoids the zone of this node for some seconds.
    AvoidZone(usize),
    /// Asks once for the end of this node's database.
    Drill(usize),
    /// Breaks the data volume of this node, and leaves its replacement to the cluster.
    BreakVolume(usize),
    /// Asks once for a rebuild that may take the last standby. No seed draws it, because the check objects.
    ForceRebuild(usize),
}

/// A fault in a plan, with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("at {at:>6} ms for {lasts:>5} ms: {fault:?}")]
pub struct Step {
    /// When the fault begins, in milliseconds since the cluster first opened.
    pub at: u64,
    /// How long the fault lasts, in milliseconds.
    pub lasts: u64,
    /// The fault.
    pub fault: Fault,
}

/// A wrong behaviour of a database. The checkers must notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InjectedBug {
    /// Commits wait only for the primary's own disk.
    CommitsAlone,
    /// Answers are not held after a cancelled wait.
    AnswersAtOnce,
    /// A standby confirms records that it has received but not flushed.
    ConfirmsUnsynced,
    /// The last node continues to receive the log while it is a sealed standby.
    StreamsOn,
    /// A seal does not end a reader that blocks the replay.
    WaitsForReaders,
    /// An inspection does not end the connection of a foreign receiver.
    OverlooksForeigners,
    /// The acknowledgement of every standby counts, whichever standbys the rule names. (This one and those
    /// below are for MariaDB and MySQL.)
    AnybodyAcknowledges,
    /// The open barrier is written even if no standby is connected that can acknowledge it.
    BarrierAtOnce,
    /// A standby drops what it has received and not applied when it is promoted.
    DropsReceived,
    /// A standby drops what it has received and not applied when it starts.
    ForgetsReceived,
    /// The part of the log that a lost primary had not committed is deleted instead of set aside (MariaDB).
    DropsTail,
    /// Nothing checks whether the log of a lost primary differs from that of the new primary.
    TailUnnoticed,
    /// Nothing notices that a primary's log was reset.
    OverlooksLogReset,
    /// An error of a replay does not say that the rows differ.
    PrimaryAlwaysRight,
    /// The reports have no floor. (This one and the next are for all products.)
    NoFloor,
    /// The reports call every copy proved that is not known to be damaged.
    CrashForgotten,
}

/// A cluster and its faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The seed for everything that is not in the plan: latencies, durations, order.
    pub seed: u64,
    /// The database product whose behaviour is simulated.
    #[serde(default)]
    pub product: Product,
    /// Whether a rewind only truncates the log, as on a volume. Only for [`Product::Postgres`], whose log
    /// behaves like that of a volume otherwise.
    #[serde(default)]
    pub atomic_rewind: bool,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of standbys that must have a commit.
    pub acks: usize,
    /// Whether the primary goes on alone if there are too few standbys after the grace period.
    pub available: bool,
    /// The priority of each node.
    pub priorities: Vec<u32>,
    /// The clock of each node: what it shows at the beginning, in seconds, and its rate error, in parts per
    /// million.
    pub clocks: Vec<(u64, i64)>,
    /// The longest duration of a sync of a database's disk, in milliseconds.
    pub sync: u64,
    /// The faults, in order.
    pub steps: Vec<Step>,
    /// The wrong behaviour of the databases, to check that it is noticed.
    pub cheat: Option<InjectedBug>,
}

/// How long a plan continues after its last fault has ended, in milliseconds.
const COOLDOWN_MS: u64 = 300;

impl Plan {
    /// Returns the plan for a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let nodes = if rng.random_bool(0.15) { 5 } else { 3 };
        let acks = if rng.random_bool(0.2) { 2 } else { 1 };
        let priority = |rng: &mut StdRng| match rng.random_range(0..10) {
            0 => 0,
            1 => 50,
            _ => 100,
        };
        let mut priorities: Vec<u32> = (0..nodes).map(|_| priority(rng)).collect();
        if priorities.iter().all(|p| *p == 0) {
            priorities = vec![100; nodes];
        }
        // The errors are within the limit of the leases: 1 %.
        let clocks =
            (0..nodes).map(|_| (rng.random_range(0..1_000_000), rng.random_range(-9_900..=9_900))).collect();
        let sync = if rng.random_bool(0.2) { rng.random_range(10..80) } else { 3 };
        let mut at = 0;
        let available = rng.random_bool(0.15);
        // A primary that goes on alone can lose acknowledged data with its disk. The setting `available`
        // accepts this, so such a plan wipes no node.
        let mut wiped = available;
        let mut steps: Vec<Step> = (0..rng.random_range(2..=9))
            .map(|_| {
                at += if rng.random_bool(0.3) { rng.random_range(0..100) } else { rng.random_range(0..3000) };
                let lasts = match rng.random_range(0..3) {
                    0 => rng.random_range(10..400),
                    1 => rng.random_range(400..2500),
                    _ => rng.random_range(1000..7000),
                };
                let fault = loop {
                    let fault = random_fault(nodes, rng);
                    // One copy may be lost. No rule can compensate for the loss of two.
                    if !matches!(fault, Fault::Wiped(_)) || !std::mem::replace(&mut wiped, true) {
                        break fault;
                    }
                };
                Step { at, lasts, fault }
            })
            .collect();
        steps.extend(replication_cut(seed, nodes));
        steps.extend(blocking_reader(seed, nodes));
        steps.extend(foreign_receiver(seed));
        steps.sort_by_key(|s| s.at);
        let product = Product::Postgres;
        let atomic_rewind = seed.is_multiple_of(4);
        Self {
            seed,
            product,
            atomic_rewind,
            nodes,
            acks,
            available,
            priorities,
            clocks,
            sync,
            steps,
            cheat: None,
        }
    }

    /// Returns the plan of the same seed with databases of this product. MariaDB and MySQL wait for only one
    /// acknowledgement, and their logs can be reset.
    #[must_use]
    pub fn with_product(mut self, product: Product) -> Self {
        if product.is_semisync() {
            self.acks = 1;
            self.atomic_rewind = false;
            self.steps.extend(log_reset(self.seed));
            self.steps.sort_by_key(|s| s.at);
        }
        Self { product, ..self }
    }

    /// Returns the plan with changes of settings and members among its faults.
    #[must_use]
    pub fn with_changes(mut self) -> Self {
        let rng = &mut StdRng::seed_from_u64(self.seed ^ 0x6368_616e);
        let lives: [&[usize]; 7] = [&[3], &[3], &[3, 5], &[5, 3], &[3, 5, 3], &[1, 3, 5, 3], &[3, 1, 3]];
        let sizes = lives.choose(rng).copied().unwrap_or_default();
        let (mut members, mut alterations) = (Vec::new(), Vec::new());
        self.nodes = 0;
        for (phase, size) in sizes.iter().enumerate() {
            while members.len() < *size {
                alterations.extend((phase > 0).then_some(Alteration::Add(self.nodes)));
                members.push(self.nodes);
                self.nodes += 1;
            }
            while members.len() > *size {
                alterations.push(Alteration::Remove(members.swap_remove(rng.random_range(0..members.len()))));
            }
            for _ in 0..rng.random_range(1..=3) {
                alterations.extend(match rng.random_range(0..7) {
                    0 => vec![Alteration::Reload(rng.random_range(1..9))],
                    1 => vec![Alteration::Fatal],
                    2 => vec![Alteration::Lease(rng.random_range(400..3000))],
                    3 if !sizes.contains(&1) && !self.product.is_semisync() => {
                        [2, 1].map(Alteration::Acks).into()
                    }
                    _ => vec![Alteration::Restart(rng.random_range(1..4))],
                });
            }
        }
        // The faults were drawn for other machines. And a cluster of one has no copy to spare.
        let nodes = self.nodes;
        self.steps.retain(|step| match step.fault {
            Fault::Wiped(_) => sizes.is_sorted() && !sizes.contains(&1),
            Fault::LogReset(_) | Fault::ForeignReceiver(_) => !sizes.contains(&1),
            Fault::Pair(a, b) | Fault::OneWay(a, b) => a.max(b) < nodes,
            _ => true,
        });
        let end = self.duration_ms();
        let mut times: Vec<u64> = alterations.iter().map(|_| rng.random_range(0..end)).collect();
        times.sort_unstable();
        self.steps.extend(times.into_iter().zip(alterations).map(|(at, a)| Step {
            at,
            lasts: 0,
            fault: Fault::Alter(a),
        }));
        self.steps.sort_by_key(|s| s.at);
        Self { acks: 1, priorities: vec![100; nodes], ..self }
    }

    /// Returns the number of machines that are members from the beginning.
    pub(super) fn founders(&self) -> usize {
        self.nodes - self.steps.iter().filter(|s| matches!(s.fault, Fault::Alter(Alteration::Add(_)))).count()
    }

    /// Returns the time at which the last fault has ended, in milliseconds.
    #[must_use]
    pub fn duration_ms(&self) -> u64 {
        let end = |s: &Step| match s.fault {
            Fault::AllOff(_, later) => s.at + s.lasts + later,
            _ => s.at + s.lasts,
        };
        self.steps.iter().map(end).max().unwrap_or(0) + COOLDOWN_MS
    }
}

/// Returns an additional fault for some plans. The fault has its own random numbers, so that all other faults
/// stay as they were before this one was added. Only a fault that lasts for some seconds has an effect.
fn replication_cut(seed: u64, nodes: usize) -> Option<Step> {
    let rng = &mut StdRng::seed_from_u64(seed ^ 0x7265_706c);
    let who =
        if rng.random_bool(0.8) { TargetNode::Primary } else { TargetNode::Node(rng.random_range(0..nodes)) };
    let step = Step {
        at: rng.random_range(0..8000),
        lasts: rng.random_range(500..14_000),
        fault: Fault::ReplicationCut(who),
    };
    rng.random_bool(0.25).then_some(step)
}

/// Returns another additional fault for some plans, with its own random numbers for the same reason.
fn blocking_reader(seed: u64, nodes: usize) -> Option<Step> {
    let rng = &mut StdRng::seed_from_u64(seed ^ 0x7265_6164);
    let step = Step {
        at: rng.random_range(0..8000),
        lasts: rng.random_range(500..14_000),
        fault: Fault::ReaderBlocks(TargetNode::Standby(rng.random_range(0..nodes))),
    };
    rng.random_bool(0.2).then_some(step)
}

/// Returns another additional fault for some plans, with its own random numbers for the same reason.
fn foreign_receiver(seed: u64) -> Option<Step> {
    let rng = &mut StdRng::seed_from_u64(seed ^ 0x666f_7265);
    let step = Step {
        at: rng.random_range(0..8000),
        lasts: rng.random_range(500..4000),
        fault: Fault::ForeignReceiver(TargetNode::Primary),
    };
    rng.random_bool(0.15).then_some(step)
}

/// Returns an additional fault for some plans of MariaDB and MySQL, with its own random numbers for the same
/// reason.
fn log_reset(seed: u64) -> Option<Step> {
    let rng = &mut StdRng::seed_from_u64(seed ^ 0x7265_7365);
    let step = Step {
        at: rng.random_range(0..8000),
        lasts: rng.random_range(500..4000),
        fault: Fault::LogReset(TargetNode::Primary),
    };
    rng.random_bool(0.2).then_some(step)
}

fn random_fault(nodes: usize, rng: &mut StdRng) -> Fault {
    let who = match rng.random_range(0..4) {
        0 => TargetNode::Node(rng.random_range(0..nodes)),
        1 => TargetNode::Standby(rng.random_range(0..nodes)),
        _ => TargetNode::Primary,
    };
    let node = rng.random_range(0..nodes);
    let other = (node + rng.random_range(1..nodes)) % nodes;
    match rng.random_range(0..33) {
        0 | 1 => Fault::PowerOff(who),
        2 => Fault::AllOff(who, rng.random_range(0..6000)),
        3 => Fault::Wiped(who),
        4 | 5 => Fault::AgentKilled(who),
        6 | 7 => Fault::AgentFrozen(who),
        8 | 9 => Fault::MachineFrozen(who),
        10 => Fault::DatabaseKilled(who),
        11 => Fault::DatabaseHangs(who),
        12 => Fault::DiskSlow(who, rng.random_range(5..300)),
        13 => Fault::DiskHangs(who),
        14 => Fault::DiskFull(who),
        15 => Fault::SlowReplay(who),
        16 => Fault::RefusesStart(who, rng.random_range(1..8)),
        17 => Fault::WaitsCancelled,
        18 => Fault::WallClock(who, rng.random_range(-100_000..100_000)),
        19 | 20 => Fault::Isolated(who),
        21 => Fault::Deaf(who),
        22 => Fault::Mute(who),
        23 => Fault::Pair(node, other),
        24 => Fault::OneWay(node, other),
        25 => match rng.random_bool(0.5) {
            true => Fault::SlowNetwork(rng.random_range(5..200)),
            false => Fault::Lossy(rng.random_range(1..20)),
        },
        26 | 27 => Fault::Switchover(rng.random_bool(0.5).then_some(node)),
        28 => Fault::Failover,
        29..=31 => Fault::AgentsCut(who),
        _ => match rng.random_bool(0.6) {
            true => Fault::Rebuild(node),
            false => Fault::Paused,
        },
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (n, acks) = (self.nodes, self.acks);
        let of = if self.product.is_semisync() { format!(" of {}", self.product) } else { String::new() };
        let durability = if self.available { "available" } else { "strict" };
        let rewinds = if self.atomic_rewind { ", atomic rewinds" } else { "" };
        writeln!(
            f,
            "seed {}{of}: {n} nodes, {acks} of the standbys, {durability}, priorities {:?}{rewinds}",
            self.seed, self.priorities
        )?;
        self.steps.iter().try_for_each(|s| writeln!(f, "  {s}"))
    }
}
