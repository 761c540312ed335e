//! Ends restraints when their time has come, and says which nodes count for caution.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::proposals::first_seen;
use crate::report::is_streaming;
use crate::{ClusterState, DatabaseState, Epoch, Moment, NodeName, NodeReport, RestraintChange};

/// Runs on the leader of consensus. A new leader only begins anew to measure how long the cluster is well.
#[derive(Debug, Default)]
pub struct RestraintMonitor {
    well_since: Option<(Epoch, Moment)>,
}

impl RestraintMonitor {
    /// Returns the change to propose next. `fresh` are the recent reports, and caution ends when the cluster
    /// has been well for `end_after`.
    pub fn step<'a>(
        &mut self,
        state: &ClusterState,
        fresh: impl Iterator<Item = (&'a NodeName, &'a NodeReport)>,
        end_after: Duration,
        now: Moment,
        wall_ms: u64,
    ) -> Option<RestraintChange> {
        let (restraints, epoch) = (&state.restraints, state.epoch);
        if restraints.caution.is_none() || !state.is_well() {
            self.well_since = None;
        } else if now.since(first_seen(&mut self.well_since, epoch, now)) >= end_after {
            return Some(RestraintChange::Recovered(epoch));
        }
        if restraints.has_expired(wall_ms) {
            return Some(RestraintChange::Expire);
        }
        if wall_ms < restraints.excused_until_ms {
            return None;
        }
        let new: BTreeSet<NodeName> = fresh
            .filter(|(_, r)| r.database == (DatabaseState::Primary { epoch }) || is_streaming(r, epoch))
            .filter(|(n, _)| {
                !(restraints.watched.contains(*n) || state.is_excused(n) || state.is_in_trouble(n))
            })
            .map(|(name, _)| name.clone())
            .collect();
        (!new.is_empty()).then_some(RestraintChange::Watch(new))
    }
}
