//! The problems between this node and the others.

use std::collections::BTreeMap;

use trine_protocol::{AlarmKind, Problem};

use super::Failover;
use super::controller::vote_problems;

pub(crate) fn link_problems(node: &Failover) -> Vec<Problem> {
    let (paths, mut links) = (node.paths.verdicts(), BTreeMap::new());
    links.extend(paths.no_log.into_iter().chain(paths.no_sessions));
    links.extend(node.investigation.broken_links.lock().clone());
    let state = node.state();
    links.retain(|other, _| state.members.contains_key(other));
    let links = links.iter().map(|(other, text)| Problem::with(other, AlarmKind::Link, text));
    let votes = vote_problems(node).into_iter().map(|(_, text)| Problem::new(AlarmKind::MemberLists, text));
    links.chain(votes).collect()
}
