//! Decides whether a slow primary is left, and for which node.

use std::collections::{BTreeMap, BTreeSet};

use super::{CERTAIN, SUSPECT, SlownessMonitor};
use crate::successor::switchover_target;
use crate::{ClusterState, Disruption, NodeName, NodeReport, Readiness, admit};

/// If the successor is slow within this time, the slowness has come along with the clients.
const TRIAL_MS: u64 = 120_000;

/// The pause after a switchover that has failed. Each attempt may hold the clients up.
const RETRY_MS: u64 = 60_000;

impl SlownessMonitor {
    /// Returns the node that should take over from a slow primary now. `None`: there is nothing to do.
    /// `fresh` has the reports of the nodes that are not silent.
    ///
    /// # Errors
    /// Why a slow primary stays.
    pub fn successor(
        &self,
        state: &ClusterState,
        fresh: &BTreeMap<NodeName, &NodeReport>,
        wall_ms: u64,
    ) -> Result<Option<NodeName>, String> {
        let Some(led) = state.leadership().filter(|_| state.is_open()) else { return Ok(None) };
        let Some(trouble) = state.slow_trouble(&led.primary) else { return Ok(None) };
        if state.request.as_ref().is_some_and(|(_, request)| request.changes_primary()) {
            return Ok(None);
        }
        for (left, earlier) in &state.slow_moves {
            if earlier.epoch == state.epoch && wall_ms.abs_diff(earlier.at_ms) < RETRY_MS {
                return Err("the switchover has failed, and is tried again after a minute".to_owned());
            }
            if *left != led.primary && trouble.since_ms.abs_diff(earlier.at_ms) < TRIAL_MS {
                return Err(format!("the move away from {left} did not help, so the load may be the cause"));
            }
        }
        let is_doubtful = |node: &NodeName| state.is_slow(node) || self.suspicion(node) >= SUSPECT;
        if let Some(other) = state.members.keys().find(|node| **node != led.primary && is_doubtful(node)) {
            return Err(format!("{other} is slow, too"));
        }
        let nodes = Readiness::of(state, fresh.iter().map(|(node, report)| (node, *report)));
        admit(state, &nodes, Disruption::LeaveSlowPrimary).map_err(|why| why.to_string())?;
        let (left, others): (BTreeSet<NodeName>, BTreeSet<NodeName>) =
            led.target().standbys.iter().cloned().partition(|node| state.was_left_as_slow(node));
        let to = switchover_target(state, None, &others, fresh).map_err(|why| match left.first() {
            Some(node) => format!("{node} was a slow primary within the last hour, and no other node is fit"),
            None => why,
        })?;
        Ok((self.suspicion(&led.primary) >= CERTAIN).then_some(to))
    }
}
