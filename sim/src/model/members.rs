//! Changes of the members. A step may come at any time: only the state's own checks hold it back.

use std::collections::{BTreeMap, BTreeSet};

use trine_protocol::{Change, Member, MemberStep, NodeName, RolloutStep, SpecificationEdit};

use super::{ModelCluster, State};

impl ModelCluster {
    fn named(&self, nodes: &[usize]) -> BTreeSet<NodeName> {
        nodes.iter().map(|i| self.names[*i].clone()).collect()
    }

    pub(super) fn first_members(&self) -> BTreeMap<NodeName, Member> {
        let votes = |i| self.scope.voters.is_none_or(|(first, _)| first.contains(&i));
        self.node_ids().map(|i| (self.names[i].clone(), member(votes(i)))).collect()
    }

    /// Returns the change that asks for the wanted members.
    pub(super) fn revision(&self) -> Option<Change> {
        let (_, wanted) = self.scope.voters?;
        let members = Some(self.named(wanted).into_iter().map(|name| (name, member(true))).collect());
        Some(Change::Revise(SpecificationEdit { members, ..SpecificationEdit::default() }))
    }

    pub(super) fn set_voters(&self, s: &mut State) -> bool {
        let Some((_, wanted)) = self.scope.voters else { return false };
        let voters = self.named(wanted);
        !s.latest().next_voters().eq(&voters) && self.take_step(s, MemberStep::SetVoters(voters))
    }

    pub(super) fn drop_member(&self, s: &mut State, i: usize) -> bool {
        self.take_step(s, MemberStep::Drop(self.names[i].clone()))
    }

    fn take_step(&self, s: &mut State, step: MemberStep) -> bool {
        s.remaining.members -= 1;
        let change = s.latest().new_step(RolloutStep::Members(step));
        self.commit_change(s, change)
    }
}

fn member(voter: bool) -> Member {
    Member { zone: String::new(), address: String::new(), voter, priority: 100 }
}
