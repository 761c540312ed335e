//! The effect of changes of the members.
//!
//! # Invariants
//! - The electorate changes only in an election, and each of its nodes is a member.
//! - Each node that a sync rule in force names is a member.
//! - Some voter may lead.
//! - With more than one voter, a commit needs a standby.

use std::collections::{BTreeMap, BTreeSet};

use super::ClusterState;
use super::apply::ChangeResult;
use super::events::NewEvent;
use crate::{Command, EventKind, Member, MemberStep, NodeName, Specification, votes_for};

impl ClusterState {
    /// Returns `true` if the specification names the members. Until then, the nodes' files have a say.
    #[must_use]
    pub fn specifies_members(&self) -> bool {
        self.specification.members.is_some()
    }

    /// Returns `true` if the node is to be removed, or its machine replaced.
    #[must_use]
    pub fn is_leaving(&self, node: &NodeName) -> bool {
        self.is_unwanted(node) || self.specification.machines.replacing.contains(node)
    }

    pub(crate) fn is_unwanted(&self, node: &NodeName) -> bool {
        self.specification.members.as_ref().is_some_and(|wanted| !wanted.contains_key(node))
    }

    /// Returns `sync.acks` as it is with so many voters.
    pub(crate) fn acks_with(&self, voters: usize) -> usize {
        if voters == 1 { 0 } else { self.settings.acks.max(1) }
    }

    /// Returns the members with that part of `new` which is safe at any time: new nodes without a vote,
    /// priorities, zones and addresses.
    pub(super) fn members_with(&self, new: &mut Specification) -> Result<BTreeMap<NodeName, Member>, String> {
        let mut members = self.members.clone();
        let Some(wanted) = &new.members else { return Ok(members) };
        new.machines.replacing.retain(|name| wanted.contains_key(name));
        for (name, to) in wanted {
            let member = members.entry(name.clone()).or_insert_with(|| Member { voter: false, ..to.clone() });
            member.priority = to.priority;
            if !new.machines.replacing.contains(name) {
                *member = Member { voter: member.voter, ..to.clone() };
            }
        }
        if ![wanted, &members].iter().all(|all| all.values().any(|m| m.voter && m.priority > 0)) {
            return Err("no voter could be the primary: one with a priority above 0 must stay".to_owned());
        }
        let votes = votes_for(wanted.values().filter(|m| m.voter).count());
        let acks = new.settings.as_ref().unwrap_or(&self.settings).acks;
        if acks >= votes.max(2) {
            return Err(format!("too few voters would stay for sync.acks = {acks}: lower it first"));
        }
        Ok(members)
    }

    /// Says what still needs a node.
    pub(crate) fn check_unneeded(&self, node: &NodeName) -> Result<(), String> {
        if self.voters().chain(self.next_voters()).any(|voter| voter == node) {
            return Err(format!("{node} still has a vote"));
        }
        if self.rules_in_force().iter().flat_map(|rule| rule.nodes()).any(|named| named == node) {
            return Err(format!("a sync rule still names {node}"));
        }
        Ok(())
    }

    /// Takes a step, unless it is unsafe. No step is taken while an election counts on the members.
    pub(super) fn change_members(&mut self, command: &Command, step: &MemberStep) -> ChangeResult {
        let led = self.leadership().filter(|led| led.successor.is_none());
        let primary = led.ok_or("the primary changes")?.primary.clone();
        let about = match step {
            MemberStep::SetVoters(voters) => {
                self.set_voters(voters)?;
                None
            }
            MemberStep::Drop(node) => {
                self.check_unneeded(node)?;
                if !self.is_unwanted(node) || self.members.remove(node).is_none() {
                    return Err(format!("{node} is not to be removed"));
                }
                self.specification.machines.vacant.remove(node);
                self.revoke(node, command.at_ms);
                Some(node)
            }
            MemberStep::Retire(node) => {
                let wanted = &mut self.specification;
                if *node == primary || !wanted.machines.replacing.remove(node) {
                    return Err(format!("{node} is the primary, or is not to be replaced"));
                }
                let to = wanted.members.as_ref().and_then(|members| members.get(node));
                if let Some((member, to)) = self.members.get_mut(node).zip(to) {
                    *member = Member { voter: member.voter, ..to.clone() };
                }
                wanted.machines.vacant.insert(node.clone());
                self.revoke(node, command.at_ms);
                Some(node)
            }
            MemberStep::Admit(node) => {
                if command.by != primary || !self.specification.machines.vacant.remove(node) {
                    return Err(format!("{node} does not wait for the word of {}", command.by));
                }
                Some(node)
            }
        };
        NewEvent::new(EventKind::ConfigurationChange, step.to_string()).about(about).recorded()
    }

    fn set_voters(&mut self, voters: &BTreeSet<NodeName>) -> Result<(), String> {
        let priorities: Option<Vec<u32>> =
            voters.iter().map(|n| Some(self.members.get(n)?.priority)).collect();
        if priorities.is_none_or(|all| all.iter().all(|priority| *priority == 0)) {
            return Err("the voters must be members, and one of them must be allowed to lead".to_owned());
        }
        let wanted = self.specification.members.iter().flatten().filter(|(_, m)| m.voter).count();
        if voters.len() == 1 && self.settings.acks > 0 && votes_for(wanted) != 1 {
            return Err("nobody has asked for commits without a standby".to_owned());
        }
        // An epoch that release 7c52d83 has begun has no electorate of its own.
        self.electorate = self.voters().cloned().collect();
        self.settings.acks = self.acks_with(voters.len());
        for (name, member) in &mut self.members {
            member.voter = voters.contains(name);
        }
        Ok(())
    }

    /// The rollout does not wait for a machine that can't come back.
    fn revoke(&mut self, node: &NodeName, at_ms: u64) {
        let wanted = &mut self.specification;
        wanted.turn.take_if(|turn| turn.node == *node);
        wanted.ahead.remove(node);
        let revoked = wanted.machines.revoked.entry(node.clone()).or_default();
        *revoked = at_ms.max(*revoked).saturating_add(1);
    }
}
