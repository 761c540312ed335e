//! Says what a change of the members would do.

use std::collections::BTreeMap;

use trine_api::{MemberChange, Preview};
use trine_protocol::{ClusterState, Member, MemberStep, NextStep, NodeName, RolloutStep, votes_for};

/// `wanted` are the members after the change, and `away` those that do not report.
pub(super) fn preview(
    state: &ClusterState,
    change: &MemberChange,
    wanted: &BTreeMap<NodeName, Member>,
    away: &[NodeName],
    forecast: &[NextStep],
) -> Preview {
    let candidates: Vec<&Member> = wanted.values().filter(|member| member.voter).collect();
    let votes = votes_for(candidates.len());
    let (mut steps, mut warnings) = (Vec::new(), Vec::new());
    let leaving = match change {
        MemberChange::Add { node, .. } | MemberChange::Invite { node } => {
            steps.push(format!("{node} joins without a vote, copies the data, and serves readers."));
            &[]
        }
        MemberChange::Move { node, .. } => {
            steps.push(format!("The other nodes call {node} there. It keeps its data and its vote."));
            &[]
        }
        MemberChange::Remove { nodes } => nodes.as_slice(),
        MemberChange::Replace { node, .. } => std::slice::from_ref(node),
    };
    let ends_epoch = forecast.iter().find_map(|next| match next {
        NextStep::SwitchOver(_) => Some("switchover"),
        NextStep::Take(RolloutStep::RenewEpoch { .. }) => Some("restart of the primary"),
        _ => None,
    });
    let sets_voters =
        |next: &NextStep| matches!(next, NextStep::Take(RolloutStep::Members(MemberStep::SetVoters(_))));
    steps.extend(ends_epoch.zip(state.primary()).map(
        |(how, primary)| match forecast.iter().any(sets_voters) {
            true => {
                format!("The voters change, and {votes} of the nodes will vote. Writes pause for one {how}.")
            }
            false => format!("A standby takes over from {primary}. Writes pause for one {how}."),
        },
    ));
    for name in leaving {
        steps.push(format!(
            "The certificates of {name} are revoked. Its agent and its clients' sessions end."
        ));
    }
    if let MemberChange::Replace { node, .. } = change {
        steps.push(format!("The new machine joins as {node}, and copies the data."));
    }
    match (votes, state.settings.acks) {
        (1, 1..) => warnings.push(
            "One voter is left: commits no longer wait for a standby, and there is no failover. To keep \
             both, add a node first, or use `trine node replace --address`."
                .to_owned(),
        ),
        (2.., 0) => steps.push("sync.acks becomes 1: each commit waits for a standby.".to_owned()),
        _ => {}
    }
    if votes < candidates.len() {
        steps.push(format!("Only {votes} of {} nodes vote: a cluster has 1, 3 or 5 voters.", wanted.len()));
    }
    // With a node to spare, the present voters keep their votes.
    let kept: Vec<&Member> = state.next_voters().filter_map(|name| wanted.get(name)).collect();
    if let Some(zone) =
        crowded_zone(if kept.len() == votes { &kept } else { &candidates }).filter(|_| votes > 1)
    {
        warnings.push(format!("Zone {zone} has a majority of the voters: its loss would stop the cluster."));
    }
    for name in away.iter().filter(|name| !leaving.is_empty() && !leaving.contains(name)) {
        warnings.push(format!("{name} does not report. The change waits if the cluster needs it."));
    }
    let present: Vec<_> = wanted.keys().filter(|name| !away.contains(name)).collect();
    if let ([only], MemberChange::Remove { .. }, 2..) = (present.as_slice(), change, wanted.len()) {
        warnings
            .push(format!("Of the nodes that stay, only {only} runs: new commits will have no second copy."));
    }
    let confirm = (!leaving.is_empty()).then(|| state.cluster.clone());
    Preview { steps, warnings, allowed: true, confirm, ..Preview::default() }
}

/// The zone that has a majority of several voters.
pub(crate) fn crowded_zone<'a>(voters: &[&'a Member]) -> Option<&'a str> {
    let is_crowded = |zone: &&str| 2 * voters.iter().filter(|m| m.zone == *zone).count() > voters.len();
    voters.iter().map(|member| member.zone.as_str()).find(is_crowded).filter(|_| voters.len() > 1)
}
