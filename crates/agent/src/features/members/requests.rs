//! Changes the members of the cluster for people.

use std::collections::BTreeMap;

use trine_api::{ApiError, MemberChange, MembersAnswer, MembersRequest, Preview};
use trine_engine_core::{Finding, Severity};
use trine_platform::{HostAddress, error_chain};
use trine_protocol::{Actor, Change, ClusterState, Member, NodeName, SpecificationEdit, votes_for};

use super::preview::preview;
use crate::features::alarms;
use crate::shared::{
    Core, check_change, check_member, check_replaceable, read_state, revise, rollout_status,
};

/// Each standby needs two of PostgreSQL's 16 senders while it makes a copy.
const MAX_MEMBERS: usize = 9;

type Members = BTreeMap<NodeName, Member>;

/// A finding of `trine doctor`, on a primary whose standbys must not lead.
pub(crate) fn successor_finding(me: &NodeName, state: &ClusterState) -> Option<Finding> {
    let is_alone = state.primary() == Some(me) && !state.has_successor() && state.next_voters().count() > 1;
    is_alone.then(|| Finding {
        severity: Severity::Warning,
        what: "no standby may lead".to_owned(),
        places: Vec::new(),
        more: 0,
        is_urgent: false,
        why: "All have priority 0. If the primary is lost, writes stop until it is back.".to_owned(),
        remedy: "run `trine set members.NODE.priority=50`.".to_owned(),
    })
}

/// The members on which an edit builds. Until the first such edit, only the files know the addresses, and
/// who has lost its vote only by a reform.
pub(crate) fn wanted_members(node: &Core, state: &ClusterState) -> BTreeMap<NodeName, Member> {
    state.specification.members.clone().unwrap_or_else(|| {
        let mut members = state.members.clone();
        for in_file in &node.config().members {
            if let Some(member) = members.get_mut(&in_file.name) {
                member.address = in_file.address.to_string();
                member.voter |= in_file.voter;
            }
        }
        members
    })
}

pub(crate) async fn change(
    node: &Core,
    actor: Actor,
    request: MembersRequest,
) -> Result<MembersAnswer, ApiError> {
    if node.claim.is_some() {
        return Err(ApiError::wrong_use("a group of one has no members: restore its store into a cluster"));
    }
    let state = read_state(node).await?;
    let before = wanted_members(node, &state);
    let (mut wanted, mut replaces, mut command) = (before.clone(), None, None);
    let summary = match &request.change {
        MemberChange::Invite { node: name } => return invite(node, &state, name),
        MemberChange::Add { node: name, zone, address, priority, voter } => {
            let (priority, voter) = (priority.unwrap_or(100), voter.unwrap_or(true));
            let address = free_address(&state, &before, name, address)?;
            let flags = if voter { "" } else { " --no-vote" };
            command =
                Some(format!("add {name} --zone {zone} --address {address} --priority {priority}{flags}"));
            let summary = format!("add {name} at {address} in zone {zone}");
            let member = Member { zone: zone.clone(), address, voter, priority };
            check_addition(node, &state, name, &member)?;
            wanted.insert(name.clone(), member);
            summary
        }
        MemberChange::Remove { nodes } => {
            for name in nodes {
                check_member(&state, Some(name.clone()))?;
                wanted.remove(name);
            }
            if nodes.is_empty() || wanted.is_empty() {
                return Err(ApiError::wrong_use("name at least one node, and not all of them"));
            }
            format!("remove {}", nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", "))
        }
        MemberChange::Move { node: name, address } => {
            // The cluster does without the node already, so a wrong address can be corrected.
            check_replaceable(node, &state, name)?;
            let address = free_address(&state, &before, name, address)?;
            wanted.entry(name.clone()).and_modify(|member| member.address.clone_from(&address));
            format!("move {name} to {address}")
        }
        MemberChange::Replace { node: name, address, zone } => {
            check_member(&state, Some(name.clone()))?;
            if state.primary() == Some(name) && !state.has_successor() {
                let why = format!("no voter could take over from {name}: add a node, and then remove {name}");
                return Err(ApiError::not_safe(why));
            }
            let member = wanted.get_mut(name);
            let member = member.ok_or_else(|| ApiError::wrong_use(format!("{name} is being removed")))?;
            member.address = free_address(&state, &before, name, address)?;
            member.zone = zone.as_ref().unwrap_or(&member.zone).clone();
            command = Some(format!("replace {name} --address {}", member.address));
            replaces = Some(name.clone());
            format!("replace the machine of {name} by one at {}", member.address)
        }
    };
    let mut planned = state.specification_for(node.me());
    planned.members = Some(state.members.clone().into_iter().chain(wanted.clone()).collect());
    let (after, title) = (state.specification.revision, summary.clone());
    let members = Some(wanted.clone());
    let edit = SpecificationEdit { after, summary, members, replaces, ..SpecificationEdit::default() };
    check_change(node, &state, Change::Revise(edit.clone())).map_err(ApiError::not_safe)?;
    if !matches!(request.change, MemberChange::Remove { .. }) {
        wanted.values().try_for_each(|member| check_values(member, &node.config().me.address))?;
        node.config().with_specification(&planned).map_err(|e| ApiError::wrong_use(error_chain(&e)))?;
    }
    let steps = trine_protocol::forecast(&state, None, &edit, trine_protocol::DueRestarts::default());
    let mut preview = preview(&state, &request.change, &wanted, &rollout_status(node, &state).away, &steps);
    preview.warnings.extend(alarms::warning(node, &state, &actor, Change::Revise(edit.clone())));
    Ok(MembersAnswer {
        preview: Preview { title, ..preview },
        revision: if request.dry_run { None } else { Some(revise(node, Some(actor), &state, edit).await?) },
        voters: votes_for(wanted.values().filter(|member| member.voter).count()),
        command: command.map(|words| format!("trine node {words} --ca-dir CA --out FILE")),
        specification: None,
    })
}

/// The edit that gives a node another machine in the same zone.
pub(crate) fn machine_edit(
    node: &Core,
    state: &ClusterState,
    name: &NodeName,
    address: &str,
) -> Result<SpecificationEdit, ApiError> {
    let mut wanted = wanted_members(node, state);
    let address = free_address(state, &wanted, name, address)?;
    if let Some(member) = wanted.get_mut(name) {
        member.address = address;
        check_values(member, &node.config().me.address)?;
    }
    let (after, replaces) = (state.specification.revision, Some(name.clone()));
    Ok(SpecificationEdit { after, members: Some(wanted), replaces, ..SpecificationEdit::default() })
}

/// Refuses what `[[members]]` would refuse. `own` is this node's address.
fn check_values(member: &Member, own: &HostAddress) -> Result<(), ApiError> {
    let Member { zone, address, priority, .. } = member;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let fits = |address: HostAddress| {
        address.is_loopback() == own.is_loopback()
            && !address.ip().is_some_and(|ip| ip.is_unspecified() || ip.is_multicast())
    };
    Err(ApiError::wrong_use(if !(1..=63).contains(&zone.len()) || !zone.chars().all(is_plain) {
        format!("{zone:?} is not a zone: use 1 to 63 letters, digits, '-', '_' and '.'")
    } else if *priority > 1000 {
        format!("the priority {priority} is too high: use 0 to 1000")
    } else if !address.parse().is_ok_and(fits) {
        format!(
            "{address} does not fit {own}: use the address of one machine, and loopback for all or for none"
        )
    } else {
        return Ok(());
    }))
}

/// An addition may be repeated for a node that does not run, and it calls off a removal that is not done.
fn check_addition(node: &Core, state: &ClusterState, name: &NodeName, new: &Member) -> Result<(), ApiError> {
    let Some(present) = state.members.get(name) else {
        if state.members.len() < MAX_MEMBERS {
            return Ok(());
        }
        let why = format!("a cluster has at most {MAX_MEMBERS} nodes: use read replicas for more readers");
        return Err(ApiError::wrong_use(why));
    };
    let is_awaited = !present.voter && rollout_status(node, state).away.contains(name);
    if present.address == new.address && (is_awaited || state.is_leaving(name)) {
        return Ok(());
    }
    Err(ApiError::wrong_use(format!(
        "{name} is a member already, at {}. For another machine: trine node replace {name} --address ADDRESS",
        present.address
    )))
}

/// Returns an address in its usual spelling, unless a member has it, even one that is leaving.
fn free_address(
    state: &ClusterState,
    wanted: &Members,
    name: &NodeName,
    text: &str,
) -> Result<String, ApiError> {
    let address = text.parse::<HostAddress>().map(|address| address.to_string());
    let address = address.map_err(|why| ApiError::wrong_use(format!("{text:?} is not an address: {why}")))?;
    let leaving = state.members.iter().filter(|(other, _)| state.is_leaving(other));
    match wanted.iter().chain(leaving).find(|(other, member)| *other != name && member.address == address) {
        Some((other, _)) => Err(ApiError::wrong_use(format!("{address} is the address of {other}"))),
        None => Ok(address),
    }
}

fn invite(node: &Core, state: &ClusterState, name: &NodeName) -> Result<MembersAnswer, ApiError> {
    check_member(state, Some(name.clone()))?;
    if state.is_leaving(name) || state.specification.machines.vacant.contains(name) {
        return Err(ApiError::not_yet(rollout_status(node, state).step.unwrap_or_default()));
    }
    Ok(MembersAnswer { specification: Some(state.specification_for(name)), ..MembersAnswer::default() })
}
