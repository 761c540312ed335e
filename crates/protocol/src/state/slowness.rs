//! Which nodes are slow, and which primaries were left for that.

use serde::{Deserialize, Serialize};

use super::apply::ChangeResult;
use super::events::NewEvent;
use super::{ClusterState, Trouble};
use crate::problem::released;
use crate::{AlarmKind, Change, Disruption, Epoch, EventKind, NodeName, OperatorRequest, SlowPart};

/// How long a move is remembered.
const MEMORY_MS: u64 = 3_600_000;

/// A switchover away from a slow primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlowMove {
    /// The epoch that was to end.
    pub epoch: Epoch,
    /// The proposer's wall clock. A wrong clock changes only how long the next move waits.
    pub at_ms: u64,
}

impl ClusterState {
    /// Returns the trouble `slow/NODE`.
    #[must_use]
    pub fn slow_trouble(&self, node: &NodeName) -> Option<&Trouble> {
        self.trouble_of(AlarmKind::Slow, node)
    }

    /// Returns `true` if the node is much slower than its peers, and not just busy.
    #[must_use]
    pub fn is_slow(&self, node: &NodeName) -> bool {
        self.slow_trouble(node).is_some()
    }

    /// Returns what is slow on a slow node.
    #[must_use]
    pub fn slow_part(&self, node: &NodeName) -> Option<SlowPart> {
        let trouble = self.slow_trouble(node)?;
        match trouble.part() {
            Some(name) => SlowPart::ALL.into_iter().find(|part| part.as_str() == name),
            None => released::slow_part(&trouble.text),
        }
    }

    /// Returns `true` if the node was left as a slow primary within the last hour. A disk that is slow only
    /// under load looks well on a standby.
    #[must_use]
    pub fn was_left_as_slow(&self, node: &NodeName) -> bool {
        self.slow_moves.contains_key(node)
    }

    /// Returns the change that forgets a move, if one is old enough.
    #[must_use]
    pub fn expired_slow_move(&self, wall_ms: u64) -> Option<Change> {
        let old = self.slow_moves.values().find(|old| wall_ms.abs_diff(old.at_ms) >= MEMORY_MS)?;
        Some(Change::ForgetSlowMove { epoch: old.epoch })
    }

    /// Requests the switchover and remembers it in one step, so that no leader knows only one of the two.
    pub(super) fn leave_slow_primary(&mut self, new: SlowMove, after: u64, to: &NodeName) -> ChangeResult {
        let from = self.primary().filter(|node| self.is_slow(node)).ok_or("the primary is not slow")?.clone();
        if let Some(why) = self.restraint() {
            return Err(why);
        }
        let request = OperatorRequest::Switchover { to: Some(to.clone()) };
        if self.accept_request(&request, new.epoch, after, Some(Disruption::LeaveSlowPrimary))?.is_none() {
            return Ok(None);
        }
        self.slow_moves.insert(from.clone(), new);
        let text = format!("request {}: a switchover to {to}, because {from} is slow", self.requests);
        NewEvent::new(EventKind::Notification, text).about(Some(&from)).recorded()
    }

    pub(super) fn forget_slow_move(&mut self, epoch: Epoch) -> ChangeResult {
        self.slow_moves.retain(|_, old| old.epoch != epoch);
        Ok(None)
    }
}
