//! What a node has to do, derived from the replicated state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::command::{Durability, OperatorRequest};
use crate::problem::NOT_OPEN;
use crate::report::{CopyState, Repair};
use crate::state::ClusterState;
use crate::{Epoch, Moment, NodeName, Position, SyncRule};

/// What a node should do now. The goal depends only on the state and the node's condition, not on earlier
/// steps. So the first run, the retry after a crash and the repair use the same code path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Do nothing. The node is not a member of a cluster yet. Contains the reason, for people.
    Idle(&'static str),
    /// Make the first copy of the data.
    Bootstrap,
    /// Promise the epoch, cut replication, and report the position of the data.
    Seal {
        /// The epoch to promise.
        epoch: Epoch,
    },
    /// Be the epoch's primary.
    Lead {
        /// The epoch.
        epoch: Epoch,
        /// The setting for the engine: what a commit waits for.
        sync: SyncSetting,
        /// The sync rule that `sync` implements.
        rule: SyncRule,
        /// Whether a barrier has to pass, because the epoch is not open yet or because the rule changes. The
        /// barrier must begin after the engine has applied `sync`. A barrier that began earlier does not show
        /// that `sync` works.
        barrier: bool,
        /// Whether to drain and stop, because a switchover has begun.
        hand_over: bool,
        /// The position that the node reported when it was elected. A node that has restarted since the
        /// election and now has less data must not be promoted: the missing part may have been acknowledged.
        required: Position,
    },
    /// Follow the epoch's primary. The node promises the epoch first, as in a seal. Without the promise, a
    /// node that restarts with an older view of the state could follow an older primary, or repair its copy
    /// to match that primary.
    Follow {
        /// The epoch.
        epoch: Epoch,
        /// The primary to follow.
        primary: NodeName,
        /// The repair that the node may do in order to follow. During a rebuild the old copy receives nothing
        /// more. Otherwise the old copy could acknowledge a commit after the new copy was read, and the
        /// commit would be lost when the new copy replaces the old one.
        repair: Option<Repair>,
    },
}

/// What a commit waits for in the engine. The engine's part of a sync rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncSetting {
    /// A commit waits for ever, because no standby can acknowledge it. Every database starts with this
    /// setting.
    Wait,
    /// A commit waits only for the primary's own disk.
    Alone,
    /// A commit waits until `acks` of `standbys` have it on disk.
    Any {
        /// The number of standbys that must acknowledge, at least 1.
        acks: usize,
        /// The standbys that may acknowledge.
        standbys: BTreeSet<NodeName>,
    },
}

/// The part of a node's own condition that its goal depends on.
#[derive(Clone, Copy, Debug)]
pub struct Condition {
    /// The newest epoch that the node has promised.
    pub promised: Epoch,
    /// The state of the node's copy of the data.
    pub data: CopyState,
    /// The repair that the copy needs before it can follow.
    pub needs: Option<Repair>,
    /// Whether a rewind of this copy is atomic: the rewind only truncates the log, and the copy is complete
    /// at every moment, also after a crash.
    pub atomic_rewind: bool,
}

/// Returns what the node `me` should do now.
#[must_use]
pub fn goal(state: &ClusterState, me: &NodeName, condition: Condition) -> Goal {
    if !state.members.contains_key(me) {
        return Goal::Idle("this node is not a member of a cluster yet");
    }
    if condition.promised > state.epoch {
        // The node has promised an epoch, and does not know yet how that epoch's election ended.
        return Goal::Seal { epoch: condition.promised };
    }
    let Some(led) = state.leadership() else {
        if state.is_uninitialized() && state.seed.as_ref() == Some(me) && condition.data == CopyState::Missing
        {
            return Goal::Bootstrap;
        }
        return Goal::Seal { epoch: state.epoch };
    };
    if led.primary == *me {
        let rule = led.target().clone();
        return Goal::Lead {
            epoch: state.epoch,
            sync: sync_setting(state, &rule),
            barrier: !led.opened || !led.pending.is_empty(),
            rule,
            hand_over: led.successor.is_some(),
            required: led.elected_at,
        };
    }
    Goal::Follow { epoch: state.epoch, primary: led.primary.clone(), repair: repair(state, me, condition) }
}

/// Returns the engine's setting for a sync rule.
#[must_use]
pub fn sync_setting(state: &ClusterState, rule: &SyncRule) -> SyncSetting {
    if !rule.standbys.is_empty() {
        return SyncSetting::Any { acks: rule.acks, standbys: rule.standbys.clone() };
    }
    match state.durability() {
        Durability::Available => SyncSetting::Alone,
        Durability::Strict if state.settings.acks == 0 => SyncSetting::Alone,
        Durability::Strict => SyncSetting::Wait,
    }
}

/// Returns the repair that the node may do now.
///
/// A rewind works in place. Unless the rewind is atomic, the copy does not count as evidence until the rewind
/// is complete. So such a rewind is allowed only while no rule in force names this node. A rebuild writes
/// into a new directory beside the old copy, and the old copy counts until the new one is complete.
///
/// The rules of the last open epoch name their nodes until the present epoch opens, and the present epoch may
/// need one of these nodes to open. An atomic rewind does not wait for this. The copy counts at every moment,
/// and it loses only entries that the primary lacks.
///
/// # Invariants
/// No acknowledged entry is among these entries, except those that a person has given up in an earlier
/// election. `guarded_until` is set only until the epoch opens, and only after a safe election.
fn repair(state: &ClusterState, me: &NodeName, condition: Condition) -> Option<Repair> {
    let asked = matches!(&state.request, Some((_, OperatorRequest::Rebuild { node })) if node == me);
    if asked || condition.data == CopyState::Missing {
        // A person asked for the rebuild, or there is no data to lose. In both cases a pause does not prevent
        // the rebuild.
        return Some(Repair::Rebuild);
    }
    let named = state.rules_in_force().iter().any(|r| r.nodes().any(|n| n == me));
    if condition.data == CopyState::Incomplete && condition.needs == Some(Repair::Rewind) && !named {
        // The rewind under way has made the copy incomplete, and any other goal would end it. A node whose
        // rewind was interrupted says that it needs a rebuild.
        return Some(Repair::Rewind);
    }
    if state.paused.is_some() {
        return None;
    }
    if condition.data == CopyState::Incomplete {
        return Some(Repair::Rebuild);
    }
    match condition.needs? {
        Repair::Rewind if condition.atomic_rewind && state.guarded_until.is_some() => Some(Repair::Rewind),
        Repair::Rewind if named => {
            // The rules name this node until a barrier passes. The barrier waits for this copy, because no
            // other standby is left to acknowledge it. Only a rebuild ends this.
            let stuck = state.leadership().is_some_and(|h| !h.opened) && state.holds(NOT_OPEN);
            stuck.then_some(Repair::Rebuild)
        }
        needed => Some(needed),
    }
}

/// Returns the reason why the database must stop at once, or `None` if the database may go on. The database
/// runs as the primary of the epoch `serving`.
#[must_use]
pub fn must_fence(
    state: &ClusterState,
    me: &NodeName,
    promised: Epoch,
    serving: Epoch,
    lease_until: Option<Moment>,
    now: Moment,
) -> Option<String> {
    if promised > serving {
        return Some(format!(
            "this node has promised epoch {promised}, but its database is the primary of epoch {serving}"
        ));
    }
    if state.epoch > serving {
        return Some(format!(
            "epoch {} has begun, but this node's database is the primary of epoch {serving}",
            state.epoch
        ));
    }
    if state.epoch == serving && state.leadership().is_some_and(|h| h.primary != *me) {
        return Some(format!("another node is the primary of epoch {serving}"));
    }
    match lease_until {
        Some(until) if now < until => None,
        Some(_) => Some("this node's lease has run out".to_owned()),
        None => Some("this node has no lease".to_owned()),
    }
}
