//! Runs the rollout on a copy of the state, so that a dry run shows the steps that will be taken.

use std::collections::BTreeMap;

use super::{NextStep, PendingRestart, RolloutReport, RolloutStep, plan};
use crate::{
    Change, ClusterState, Command, EpochState, NodeName, Readiness, Restraints, SpecificationEdit, rule_for,
};

/// Nine members need fewer than fifty steps.
const MAX_STEPS: usize = 100;

/// The restarts that the nodes will ask for.
#[derive(Clone, Debug, Default)]
pub struct DueRestarts {
    /// Those that a node asks for as soon as it has the revision.
    pub at_once: BTreeMap<NodeName, PendingRestart>,
    /// Whether the standbys ask for one when a new epoch has begun with the new values.
    pub behind_primary: bool,
}

impl FromIterator<(NodeName, PendingRestart)> for DueRestarts {
    fn from_iter<T: IntoIterator<Item = (NodeName, PendingRestart)>>(all: T) -> Self {
        Self { at_once: all.into_iter().collect(), behind_primary: false }
    }
}

/// Returns the steps of the rollout after `edit`, if the nodes ask for the restarts in `due` and
/// nothing fails. A last [`NextStep::Wait`] says where it would stop.
///
/// `now` are the nodes as they are. `None`: all members work, and nothing else holds the rollout up.
#[must_use]
pub fn forecast(
    state: &ClusterState,
    now: Option<&Readiness>,
    edit: &SpecificationEdit,
    due: DueRestarts,
) -> Vec<NextStep> {
    let DueRestarts { at_once: mut restarts, mut behind_primary } = due;
    let (mut state, mut steps) = (state.clone(), Vec::new());
    let Some(by) = state.primary().cloned() else { return steps };
    if now.is_none() {
        (state.paused, state.request, state.specification.turn) = (None, None, None);
        (state.restraints, state.replacements.current) = (Restraints::default(), None);
        state.troubles.clear();
    }
    let edit = SpecificationEdit { after: state.specification.revision, ..edit.clone() };
    state.apply(&Command::new(by.clone(), 0, Change::Revise(edit)));
    let everyone = Readiness { working: state.members.keys().cloned().collect(), ..Readiness::default() };
    let (nodes, mut primary) = (now.unwrap_or(&everyone), by.clone());
    while steps.len() < MAX_STEPS && !matches!(steps.last(), Some(NextStep::Wait(_))) {
        open_epoch(&mut state, nodes, &primary);
        let reports: Vec<_> = nodes.working.iter().map(|node| report(&state, node, &restarts)).collect();
        let next = plan(&state, nodes, &nodes.working.iter().zip(&reports).collect());
        match &next {
            NextStep::Done => break,
            NextStep::Wait(_) => {}
            NextStep::SwitchOver(_) | NextStep::Take(RolloutStep::RenewEpoch { .. }) => {
                let renews = matches!(next, NextStep::Take(_));
                if matches!(restarts.get(&primary), Some(PendingRestart::Database(_))) {
                    restarts.remove(&primary);
                }
                let may_lead = |n: &&NodeName| state.members.get(*n).is_some_and(|m| m.priority > 0);
                let fit = |n: &&NodeName| **n != primary && nodes.works(n) && !state.is_leaving(n);
                let successor = state.next_voters().filter(may_lead).find(fit).filter(|_| !renews);
                primary = successor.unwrap_or(&primary).clone();
                if std::mem::take(&mut behind_primary) {
                    for standby in nodes.working.iter().filter(|node| **node != primary) {
                        restarts.entry(standby.clone()).or_insert(PendingRestart::Database(String::new()));
                    }
                }
                state.electorate = state.next_voters().cloned().collect();
                state.adopt_timing();
            }
            NextStep::Take(step) => {
                if let RolloutStep::Restart { node, .. } = step {
                    restarts.remove(node);
                }
                state.apply(&Command::new(by.clone(), 0, state.new_step(step.clone())));
            }
        }
        steps.push(next);
    }
    steps
}

/// Does the controller's part.
fn open_epoch(state: &mut ClusterState, nodes: &Readiness, primary: &NodeName) {
    let standbys = state.next_voters().filter(|node| *node != primary && nodes.works(node));
    let rule = rule_for(state, primary.clone(), standbys.cloned().collect());
    if let EpochState::Led(led) = &mut state.epoch_state {
        (led.primary, led.rule, led.pending) = (primary.clone(), rule, Vec::new());
        (led.opened, led.successor) = (true, None);
    }
}

/// Does a node's part.
fn report(state: &ClusterState, node: &NodeName, due: &BTreeMap<NodeName, PendingRestart>) -> RolloutReport {
    let wanted = &state.specification;
    let revision = wanted.revision_for(node);
    let restart = due.get(node).filter(|_| revision == wanted.revision).cloned();
    let turn = wanted.turn.as_ref().map_or(0, |turn| turn.number);
    RolloutReport { revision, epoch: state.epoch, restart, turn, ..RolloutReport::default() }
}
