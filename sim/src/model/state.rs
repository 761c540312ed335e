//! The state of the model.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use trine_protocol::{
    ClusterState, CopyState, Epoch, Lease, Moment, Position, Repair, SyncRule, SyncSetting, Voter,
};

use super::log::Log;
use super::scope::Budget;
use super::{Message, ModelCluster};

/// The state of the whole cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The replicated state after each command that some node may not have seen yet, oldest first.
    pub(super) history: Vec<Arc<HashedState>>,
    pub(super) nodes: Vec<Node>,
    /// The proposals on their way to consensus. Each arrives at any time, or never.
    pub(super) proposals: BTreeSet<Proposal>,
    /// The last report of each node about its seal of the present epoch. The report may be out of date.
    pub(super) seal_reports: [Option<SealReport>; NODES],
    /// The messages between agents about leases.
    pub(super) messages: BTreeSet<Message>,
    /// True time, in nanoseconds.
    pub(super) time: u64,
    /// The events that may still happen.
    pub(super) remaining: Budget,
    /// The longest log whose end a client was told about or has seen.
    pub(super) committed: Log,
    /// The log of each primary at its promotion.
    pub(super) promotion_logs: Arc<BTreeMap<u8, Log>>,
    /// The epochs that have opened. Only in these epochs has a client been told or shown anything.
    pub(super) opened: EpochSet,
    /// The epochs for which a person has accepted data loss.
    pub(super) lossy: EpochSet,
    /// The invariant that was violated, if any.
    pub(super) violation: Option<InvariantViolation>,
}

/// The most nodes in any search.
pub(super) const NODES: usize = 5;

/// A set of epochs, stored as bits. A search never reaches epoch 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EpochSet(u64);

/// An invariant of the protocol that was violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InvariantViolation {
    /// A primary begins without an acknowledged entry, or an entry is acknowledged that a later primary does
    /// not have.
    LostCommit,
    /// Two logs were acknowledged, and neither is a prefix of the other.
    DivergedLogs,
    /// An epoch has had two primaries.
    TwoPrimaries,
    /// Two nodes serve at the same time.
    TwoServing,
    /// A node serves without some acknowledged entries.
    StaleRead,
    /// A copy with wrong data is elected although a sound one could be, or replaces a sound one.
    DamageSpreads,
    /// The floor holds up an election although no disk has lied.
    FloorTooHigh,
}

/// A replicated state with its hash. Many states of the model share the replicated state, so its hash is
/// computed only once.
#[derive(Clone, Debug)]
pub(super) struct HashedState {
    pub(super) state: ClusterState,
    digest: u64,
}

/// One machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    /// The newest promise. This field and the next four are on disk. `flushed` is the number of entries that
    /// are flushed.
    pub(super) promise: u8,
    pub(super) log: Log,
    pub(super) flushed: u8,
    /// Whether somebody has reset the log. Then `log` is what the data has, and the position says less.
    pub(super) log_reset: bool,
    pub(super) copy: CopyState,
    pub(super) trust: Trust,
    /// Whether the node is a member of the consensus group. A wiped node is not a member until it has read
    /// the state from consensus.
    pub(super) joined: bool,
    /// The index in `history` of the state that the node sees.
    pub(super) view: usize,
    pub(super) db: Db,
    pub(super) agent: Option<Agent>,
}

/// What a node knows against lying disks, and the truth about its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Trust {
    pub(super) floor: Position,
    pub(super) has_crashed: bool,
    pub(super) is_clone: bool,
    /// Whether the data is wrong. No agent knows this.
    pub(super) is_rotten: bool,
}

/// The state of a database.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Db {
    Stopped,
    Sealed,
    Following { epoch: u8, primary: usize },
    Primary(PrimaryDb),
}

/// A database that is a primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PrimaryDb {
    pub(super) epoch: u8,
    /// The length of the log after the first barrier. All these entries are visible as soon as the epoch
    /// opens.
    pub(super) base: u8,
    /// The setting that commits wait for.
    pub(super) setting: Setting,
    /// The previous setting, while the engine is still changing. Some commits may wait for this one.
    pub(super) previous_setting: Option<Setting>,
    /// For each node, the number of entries that the node has confirmed as flushed.
    pub(super) acks: [u8; NODES],
    /// The place of the latest barrier in the log.
    pub(super) barrier: Option<u8>,
    /// When the guard kills the database.
    pub(super) deadline: Moment,
}

/// What a commit waits for. A compact form of [`SyncSetting`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Setting {
    Wait,
    Alone,
    Any { acks: u8, standbys: u8 },
}

/// A sync rule. A compact form of [`SyncRule`]. The standbys are bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    pub(super) primary: usize,
    pub(super) standbys: u8,
    pub(super) acks: u8,
}

/// The memory of an agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Agent {
    pub(super) voter: Voter,
    pub(super) lease: Option<Lease>,
    pub(super) sealed: Option<(u8, Option<Position>)>,
    pub(super) leading_epoch: Option<u8>,
    /// The epoch that the node can't lead, or can't go on leading.
    pub(super) failed: Option<u8>,
    pub(super) stepped_down: Option<u8>,
    pub(super) needs: Option<Repair>,
    pub(super) repair_task: Option<RepairTask>,
}

/// A repair that has begun. `upto` is the length of the primary's log when it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RepairTask {
    pub(super) repair: Repair,
    pub(super) epoch: u8,
    pub(super) upto: u8,
}

/// A node's report about its seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SealReport {
    pub(super) epoch: u8,
    pub(super) position: Option<Position>,
    pub(super) log_reset: bool,
    pub(super) copy: CopyState,
    pub(super) trust: Trust,
    /// Whether every lease that the node may have granted has run out.
    pub(super) leases_over: bool,
}

/// A command that a node has proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proposal {
    /// A barrier of this epoch has passed.
    BarrierPassed {
        /// The node that proposes it.
        by: usize,
        /// The epoch.
        epoch: u8,
    },
    /// The engine runs this sync rule.
    RuleRuns {
        /// The node that proposes it.
        by: usize,
        /// The epoch.
        epoch: u8,
        /// The rule.
        rule: Rule,
        /// The number of the rule change.
        number: u64,
    },
    /// A requested rebuild is complete.
    RebuildDone {
        /// The node that was rebuilt.
        by: usize,
        /// The number of the request.
        number: u64,
    },
}

impl Node {
    /// Returns the position that the database reports.
    pub(super) fn position(&self) -> Position {
        if self.log_reset { Position::default() } else { self.log.position() }
    }
}

impl EpochSet {
    pub(super) fn insert(&mut self, epoch: u8) {
        self.0 |= 1 << epoch;
    }

    pub(super) fn contains(self, epoch: u8) -> bool {
        self.0 & 1 << epoch != 0
    }

    /// Returns `true` if the set contains an epoch after `from` and up to `to`.
    pub(super) fn any_between(self, from: u8, to: u8) -> bool {
        (from + 1..=to).any(|epoch| self.contains(epoch))
    }
}

impl HashedState {
    pub(super) fn new(state: ClusterState) -> Arc<Self> {
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        Arc::new(Self { state, digest: hasher.finish() })
    }
}

impl PartialEq for HashedState {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest && self.state == other.state
    }
}

impl Eq for HashedState {}

impl Hash for HashedState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.digest);
    }
}

impl State {
    pub(super) fn latest(&self) -> &ClusterState {
        &self.history[self.history.len() - 1].state
    }

    /// Returns the replicated state as far as this node has applied it.
    pub(super) fn view(&self, i: usize) -> &ClusterState {
        &self.history[self.nodes[i].view].state
    }

    pub(super) fn agent(&mut self, i: usize) -> Option<&mut Agent> {
        self.nodes[i].agent.as_mut()
    }

    pub(super) fn epoch(&self) -> u8 {
        epoch_u8(self.latest().epoch)
    }
}

impl ModelCluster {
    /// Removes the part of the history that no node will read again, and the proposals that can only be
    /// refused. States that differ only in these parts then become equal.
    pub(super) fn normalize(&self, s: &mut State) {
        // A node that starts may see one state less than before.
        let oldest = s.nodes.iter().map(|n| n.view.saturating_sub(1)).min().unwrap_or(0);
        s.history.drain(..oldest);
        s.nodes.iter_mut().for_each(|n| n.view -= oldest);
        let latest = s.latest();
        let (now, changes, request) = (
            epoch_u8(latest.epoch),
            latest.leadership().map(|h| h.changes),
            latest.request.as_ref().map(|(n, _)| *n),
        );
        let opened = latest.leadership().is_some_and(|h| h.opened);
        s.proposals.retain(|p| match p {
            Proposal::BarrierPassed { epoch, .. } => *epoch == now && !opened,
            Proposal::RuleRuns { epoch, number, .. } => *epoch == now && changes == Some(*number),
            Proposal::RebuildDone { number, .. } => request == Some(*number),
        });
        for report in &mut s.seal_reports {
            *report = report.filter(|t| t.epoch == now);
        }
    }

    pub(super) fn setting(&self, setting: &SyncSetting) -> Setting {
        match setting {
            SyncSetting::Wait => Setting::Wait,
            SyncSetting::Alone => Setting::Alone,
            SyncSetting::Any { acks, standbys } => {
                Setting::Any { acks: *acks as u8, standbys: self.bits(standbys.iter()) }
            }
        }
    }

    pub(super) fn rule(&self, rule: &SyncRule) -> Rule {
        Rule {
            primary: self.index(&rule.primary),
            standbys: self.bits(rule.standbys.iter()),
            acks: rule.acks as u8,
        }
    }

    pub(super) fn to_sync_rule(&self, rule: Rule) -> SyncRule {
        let standbys = (0..self.names.len()).filter(|i| rule.standbys & (1 << i) != 0);
        SyncRule {
            primary: self.names[rule.primary].clone(),
            standbys: standbys.map(|i| self.names[i].clone()).collect(),
            acks: rule.acks.into(),
        }
    }

    fn bits<'a>(&self, names: impl Iterator<Item = &'a trine_protocol::NodeName>) -> u8 {
        names.fold(0, |bits, name| bits | 1 << self.index(name))
    }

    pub(super) fn index(&self, name: &trine_protocol::NodeName) -> usize {
        self.names.iter().position(|n| n == name).unwrap_or_default()
    }
}

/// Returns the epoch's number as a `u8`. A search does not get far beyond ten.
pub(super) fn epoch_u8(epoch: Epoch) -> u8 {
    u8::try_from(epoch.0).unwrap_or(u8::MAX)
}
