//! The rules against a disk that lies: how far a copy is trusted, and how much log it must have.
//!
//! # Invariants
//! - With honest disks, the floor holds up no election: each safe set of copies reaches it.
//! - No copy is given up on the word of a single other one.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::report::is_streaming;
use crate::successor::may_lead;
use crate::{ClusterState, DatabaseState, NodeName, NodeReport, Position};

/// PostgreSQL flushes its WAL up to the end of a record, or up to the end of a page, which is a multiple of
/// this. A copy's position counts only whole records.
pub const SMALLEST_PAGE: u64 = 1024;

/// How far a copy is trusted.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    /// A checksum has failed, or two equal copies differ from this one.
    Damaged,
    /// The copy has crashed, and no comparison has found it equal since. Or nothing is known about it.
    #[default]
    Unproved,
    /// Nothing speaks against the copy.
    Proved,
}

/// Returns a position that the primary of every later epoch must reach. The primary has `own` on its disk,
/// and its standbys have `flushed`. `state` must be no older than these figures.
///
/// `None`: nothing new is known, or only the primary has the commits.
#[must_use]
pub fn acknowledged(
    state: &ClusterState,
    own: Position,
    flushed: impl Fn(&NodeName) -> Option<u64>,
) -> Option<Position> {
    state.leadership().filter(|led| led.opened && own.epoch == state.epoch)?;
    let mut offset = own.offset;
    for rule in state.rules_in_force() {
        let mut offsets: Vec<u64> = rule.standbys.iter().filter_map(&flushed).collect();
        offsets.sort_unstable();
        offset = offset.min(offsets.into_iter().nth_back(rule.acks.checked_sub(1)?)?);
    }
    (!offset.is_multiple_of(SMALLEST_PAGE)).then_some(Position { offset, ..own })
}

/// Returns the best proof of a copy that leads or streams.
#[must_use]
pub fn best_proof(state: &ClusterState, reports: &BTreeMap<NodeName, &NodeReport>) -> Option<Proof> {
    let works = |r: &&&NodeReport| {
        is_streaming(r, state.epoch) || r.database == DatabaseState::Primary { epoch: state.epoch }
    };
    reports.values().filter(works).map(|r| r.proof).max()
}

/// Returns `true` if `me` should not copy the primary yet: commits go on without `me`, and another standby is
/// trusted more. Soon a comparison proves the primary, or that standby takes over.
#[must_use]
pub fn has_better_source(
    state: &ClusterState,
    me: &NodeName,
    reports: &BTreeMap<NodeName, &NodeReport>,
) -> bool {
    let Some(primary) = state.primary().and_then(|name| reports.get(name)) else { return false };
    let others = || reports.iter().filter(|(name, r)| *name != me && is_streaming(r, state.epoch));
    let ends_wait = |name: &NodeName, r: &NodeReport| match primary.proof {
        Proof::Damaged => may_lead(state, name),
        // A copy and its clone do not prove each other.
        _ => !r.is_clone && !primary.is_clone,
    };
    others().count() >= state.settings.acks
        && others().any(|(n, r)| r.proof > primary.proof && ends_wait(n, r))
}

/// Returns `true` if the standby `me`, whose replay has failed after the offset `applied`, may give its copy
/// up. Otherwise the primary may be the one that is wrong.
///
/// `rows_differ`: the replay has met other rows than the primary had. Other errors come from statements that
/// no standby can repeat, and only a new copy gets past those.
#[must_use]
pub fn is_replay_outvoted(
    state: &ClusterState,
    me: &NodeName,
    (applied, rows_differ): (u64, bool),
    reports: &BTreeMap<NodeName, &NodeReport>,
) -> bool {
    // A fresh clone has not replayed the transaction, and has the primary's rows in any case.
    let is_witness = |r: &NodeReport| {
        let has_passed = r.position.is_some_and(|p| p.offset.saturating_sub(r.replay_lag) > applied);
        is_streaming(r, state.epoch) && !r.is_clone && has_passed
    };
    let primary = state.primary().and_then(|name| reports.get(name));
    reports.iter().any(|(name, r)| name != me && is_witness(r))
        || (!rows_differ && primary.is_some_and(|r| r.proof == Proof::Proved))
}
