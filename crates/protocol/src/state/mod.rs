//! The replicated state that consensus keeps. `apply.rs` defines how each command changes the state, and
//! `events.rs` has the texts of events.
//!
//! The aliases are the names that release 7c52d83 stored. Its logs and snapshots are read as they are.

mod apply;
mod caution;
mod events;
mod held_troubles;
mod members;
mod replacements;
mod requests;
mod restraint;
mod site;
mod slowness;
mod specification;
mod trouble_record;
mod troubles;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::command::{Change, ClusterSettings, Event, Member, OperatorRequest};
use crate::{Epoch, FeatureLevel, NodeName, Position, Restraints, Specification, SyncRule};

pub(crate) use self::caution::STOPPED;
pub use self::troubles::differing_copies;
pub use apply::ApplyOutcome;
pub use slowness::SlowMove;
pub use trouble_record::Trouble;
pub(crate) use troubles::cut_text;

/// The state of the cluster. Every voter has a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterState {
    /// The cluster's name; empty before [`Change::Create`].
    pub cluster: String,
    /// The cluster's identity. The certificates contain the same identity.
    pub cluster_id: String,
    /// The kind of database: `postgres`, …
    pub engine: String,
    /// How often a person has reformed the cluster's consensus group. Of two groups, the group with the
    /// smaller number is over.
    pub generation: u64,
    /// The time at which the consensus group began, in milliseconds since the Unix epoch, by the clock of the
    /// node that founded or reformed the group. The time distinguishes two groups of one cluster. 0: an
    /// earlier version of trine founded the group.
    #[serde(default)]
    pub group: u64,
    /// The feature level that all members understand. A cluster that was created by a version without feature
    /// levels has the lowest level.
    #[serde(default)]
    pub level: FeatureLevel,
    /// The cluster's settings.
    pub settings: ClusterSettings,
    /// What people want the cluster to be.
    #[serde(default, skip_serializing_if = "Specification::is_unused")]
    pub specification: Specification,
    /// The replacements of volumes and machines. Empty below [`FeatureLevel::SPECIFICATION`].
    #[serde(default, skip_serializing_if = "crate::Replacements::is_unused")]
    pub replacements: crate::Replacements,
    /// The cluster's nodes.
    pub members: BTreeMap<NodeName, Member>,
    /// The nodes that were voters when the present epoch got its primary. These nodes grant the lease of the
    /// epoch, and their promises end the epoch. So a change of the voters takes effect in the next epoch.
    /// (Otherwise a primary could count a majority of the old voters, and an election a majority of the new
    /// voters, with no node in both.) Empty: the present voters.
    #[serde(default)]
    pub electorate: BTreeSet<NodeName>,
    /// The node that has the first copy of the data, or makes it.
    pub seed: Option<NodeName>,
    /// The present epoch.
    pub epoch: Epoch,
    /// Whether the present epoch has a primary, and which.
    #[serde(alias = "reign")]
    pub epoch_state: EpochState,
    /// Whether any epoch has had a primary.
    pub begun: bool,
    /// The sync rules of earlier epochs that still apply. Commits may have been acknowledged under these
    /// rules, and no barrier of the present epoch has passed yet.
    pub guarding: Vec<SyncRule>,
    /// A position that reaches everything that was acknowledged under `guarding`: the least position with
    /// which a primary was elected since the last open epoch. A copy that reaches this position proves by
    /// itself that it has all of this data. `None`: no primary was elected since then, or a person accepted
    /// data loss for the last one.
    #[serde(default)]
    pub guarded_until: Option<Position>,
    /// The latest epoch whose primary was elected without the proof that it has every acknowledged commit.
    /// `None` below [`FeatureLevel::SPECIFICATION`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_loss: Option<Epoch>,
    /// The reason why automatic repair is paused. `None`: automatic repair is not paused.
    pub paused: Option<String>,
    /// Caution, avoided zones and holds. Empty below [`FeatureLevel::SPECIFICATION`].
    #[serde(default, skip_serializing_if = "Restraints::is_unused")]
    pub restraints: Restraints,
    /// The number and content of the request that has not ended yet.
    #[serde(alias = "wish")]
    pub request: Option<(u64, OperatorRequest)>,
    /// The number of the latest request.
    #[serde(alias = "wishes")]
    pub requests: u64,
    /// The number of the latest request for a forced switchover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forced_request: Option<u64>,
    /// The latest requests and their outcomes, oldest first.
    #[serde(alias = "asked")]
    pub request_log: VecDeque<RequestRecord>,
    /// The ids and texts of the [held troubles](Self::held_troubles), as released versions keep them. Empty
    /// from [`FeatureLevel::SPECIFICATION`] on.
    pub alarms: BTreeMap<String, String>,
    /// What is wrong now, by the stable id of each trouble. Empty below [`FeatureLevel::TROUBLES`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub troubles: BTreeMap<String, Trouble>,
    /// The primaries that were left within the last hour because they were slow.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub slow_moves: BTreeMap<NodeName, SlowMove>,
    /// For each target of notifications: the number of the last event about which the target knows
    /// everything. Empty below [`FeatureLevel::TROUBLES`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub delivered: BTreeMap<String, u64>,
    /// The latest events, oldest first.
    pub events: VecDeque<Event>,
    /// The number of the latest event.
    pub last_event: u64,
}

/// A request and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RequestRecord {
    /// The request's number.
    pub number: u64,
    /// The content of the request.
    #[serde(alias = "wish")]
    pub request: OperatorRequest,
    /// The outcome: `Ok`, or the reason why the request failed. `None`: the request has not ended yet.
    pub outcome: Option<Result<(), String>>,
}

/// Whether an epoch has a primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EpochState {
    /// The epoch has no primary yet. All nodes seal.
    #[serde(alias = "Vacant")]
    Electing {
        /// The reason why the epoch began.
        because: String,
        /// The node to elect if several nodes have equally complete data. With `accept_loss`, an election
        /// that is not safe waits for this node.
        prefer: Option<NodeName>,
        /// Whether a person accepts that acknowledged data may be lost.
        accept_loss: bool,
        /// A node that must not be elected: see [`Change::BeginEpoch`].
        #[serde(default)]
        without: Option<NodeName>,
    },
    /// A primary leads the epoch.
    #[serde(alias = "Held")]
    Led(Leadership),
}

impl Default for EpochState {
    fn default() -> Self {
        Self::Electing {
            because: "the cluster is new".to_owned(),
            prefer: None,
            accept_loss: false,
            without: None,
        }
    }
}

/// The leadership of an epoch: its primary and its sync rules.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Leadership {
    /// The primary.
    pub primary: NodeName,
    /// The sync rule that the engine is known to run, or the first rule of the epoch.
    pub rule: SyncRule,
    /// Rules that the engine may already run, oldest first. The last one is the rule that the engine should
    /// run.
    pub pending: Vec<SyncRule>,
    /// The number of rule changes in this epoch, which is also the number of the latest change.
    #[serde(default)]
    pub changes: u64,
    /// Whether the epoch is open: one of its commits has passed the whole sync rule.
    pub opened: bool,
    /// Whether the primary is a caretaker: it only hands its data on.
    #[serde(alias = "interim")]
    pub caretaker: bool,
    /// The node to which the primary is handing over. `None`: no switchover has begun.
    #[serde(alias = "leaving")]
    pub successor: Option<NodeName>,
    /// The position of the primary's data at its election. The primary may have lost some of this data since
    /// then without knowing it.
    #[serde(default)]
    pub elected_at: Position,
}

impl RequestRecord {
    /// Returns the request in words.
    #[must_use]
    pub fn text(&self) -> String {
        events::describe(&self.request)
    }
}

impl Leadership {
    /// Returns the rule that the engine should run.
    #[must_use]
    pub fn target(&self) -> &SyncRule {
        self.pending.last().unwrap_or(&self.rule)
    }
}

impl ClusterState {
    /// Returns the epoch's primary.
    #[must_use]
    pub fn primary(&self) -> Option<&NodeName> {
        self.leadership().map(|h| &h.primary)
    }

    /// Returns the leadership of the present epoch. `None`: the epoch has no primary yet.
    #[must_use]
    pub fn leadership(&self) -> Option<&Leadership> {
        match &self.epoch_state {
            EpochState::Led(h) => Some(h),
            EpochState::Electing { .. } => None,
        }
    }

    /// Returns `true` if clients can read and write at the primary.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.leadership().is_some_and(|h| h.opened && !h.caretaker)
    }

    /// Returns the nodes whose votes count for the lease of this epoch and for the next election.
    pub fn voters(&self) -> impl Iterator<Item = &NodeName> {
        let votes = |(n, m): &(&NodeName, &Member)| {
            if self.electorate.is_empty() { m.voter } else { self.electorate.contains(*n) }
        };
        self.members.iter().filter(votes).map(|(n, _)| n)
    }

    /// Returns the nodes that vote from the next primary on.
    pub fn next_voters(&self) -> impl Iterator<Item = &NodeName> {
        self.members.iter().filter(|(_, m)| m.voter).map(|(n, _)| n)
    }

    /// Returns `true` if no epoch has ever had a primary. Then a missing copy on the seed means that the
    /// first copy was never made.
    #[must_use]
    pub fn is_uninitialized(&self) -> bool {
        !self.begun
    }

    /// Returns the number of voters that a decision needs.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// Returns every rule under which a commit may have been acknowledged. A safe election is safe under all
    /// of these rules.
    #[must_use]
    pub fn rules_in_force(&self) -> BTreeSet<&SyncRule> {
        let led = self.leadership().into_iter().flat_map(|h| std::iter::once(&h.rule).chain(&h.pending));
        self.guarding.iter().chain(led).collect()
    }

    /// Returns the change that makes `request`. The change is valid only in the present state and refused in
    /// every later one.
    #[must_use]
    pub fn new_request(&self, request: OperatorRequest) -> Change {
        Change::Request { request, epoch: self.epoch, after: self.requests }
    }
}
