//! Compares who votes in consensus with the cluster's members and with `trine.toml`, and removes the votes of
//! strangers. Release 33c4ff34 gave a vote to each node that somebody had added to `[[members]]`.

use std::time::Duration;

use trine_engine_core::{Finding, Severity};
use trine_protocol::{EventKind, Evidence, NodeName};

use crate::failover::Failover;
use crate::shared::Core;

/// How long the removal of a vote may take.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// What is wrong with the votes: the node that it is about, and a text with the cure.
pub(crate) fn vote_problems(node: &Failover) -> Vec<(NodeName, String)> {
    let mut all: Vec<_> = node.investigation.group_problems.lock().clone().into_iter().collect();
    let state = node.state();
    if state.members.is_empty() {
        return all;
    }
    let is_stranger = |name: &&NodeName| !state.members.contains_key(*name);
    for name in node.consensus.status().voters.iter().filter(is_stranger) {
        let text = format!(
            "{name} votes in consensus, but is not a member: bring the members back, and the primary removes \
             this vote"
        );
        all.push((name.clone(), text));
    }
    if state.specifies_members() {
        all.retain(|(name, _)| state.members.contains_key(name));
        return all;
    }
    for name in node.config().members.iter().map(|m| &m.name).filter(is_stranger) {
        let text = format!("{name} is not a member: remove it from [[members]], or use `trine node add`");
        all.push((name.clone(), text));
    }
    for name in state.next_voters().filter(|name| !node.config().member(name).is_some_and(|m| m.voter)) {
        let text =
            format!("{name} is a voter, but not in trine.toml: put it back into [[members]] as a voter");
        all.push((name.clone(), text));
    }
    all
}

/// Whether the voters of consensus are exactly the members that have a vote.
pub(crate) fn are_votes_settled(node: &Core) -> bool {
    let consensus = node.consensus.status();
    !consensus.changing && consensus.voters.iter().eq(node.state().next_voters())
}

/// Removes one stranger from consensus, if this node is the primary.
///
/// The voters that remain must have a running majority. They do: the primary's lease shows that a majority of
/// the members runs, and strangers that run are removed last.
pub(super) async fn remove_stranger(node: &Failover) {
    if node.serving.epoch().is_none() {
        return;
    }
    let (state, consensus) = (node.state(), node.consensus.status());
    let strangers = consensus.voters.union(&consensus.learners).filter(|n| !state.members.contains_key(*n));
    let runs = |name: &&NodeName| node.cluster_view.borrow().recent_report(&*node.clock, name).is_some();
    let Some(name) = strangers.min_by_key(runs) else { return };
    if let Err(error) = node.consensus.remove_voter(name, REMOVE_TIMEOUT).await {
        tracing::warn!(node = %name, %error, "can't remove a node that is not a member from consensus");
    } else if consensus.voters.contains(name) {
        let text = format!("{name} has lost its vote in consensus, because it is not a member");
        node.record_event(EventKind::ConfigurationChange, text, Evidence::new()).await;
    }
}

/// The same, as a finding of `trine doctor`.
pub(crate) fn vote_finding(node: &Failover) -> Option<Finding> {
    let places: Vec<String> = vote_problems(node).into_iter().map(|(_, text)| text).collect();
    (!places.is_empty()).then(|| Finding {
        severity: Severity::Warning,
        what: "the voters are not those of trine.toml".to_owned(),
        places,
        more: 0,
        is_urgent: false,
        why: "The loss of one more node may leave the cluster without a majority.".to_owned(),
        remedy: "do what is said for each node. A change of trine.toml needs a restart of the agent."
            .to_owned(),
    })
}
