//! Changes of the members, with the rollout and the controller together.

use std::time::Duration;

use trine_protocol::{
    ApplyOutcome, Change, ClusterState, Command, Controller, ElectionResult, FeatureLevel, Member,
    MemberStep, NextStep, OperatorRequest, RolloutReport, RolloutStep, SpecificationEdit, next_step,
};

use super::common::{apply, apply_ok, at, name, names, open_cluster, reports, run_election, step};

fn cluster() -> ClusterState {
    ClusterState { level: FeatureLevel::SPECIFICATION, ..open_cluster() }
}

fn edit(state: &ClusterState, nodes: &[usize]) -> SpecificationEdit {
    let member =
        |i: usize| Member { zone: i.to_string(), address: String::new(), voter: true, priority: 100 };
    let members = Some(nodes.iter().map(|i| (name(*i), member(*i))).collect());
    SpecificationEdit { after: state.specification.revision, members, ..SpecificationEdit::default() }
}

fn want(state: &mut ClusterState, nodes: &[usize]) {
    apply_ok(state, Change::Revise(edit(state, nodes)));
}

/// Lets all nodes but those that are `away` do what they are told, until nothing changes. Returns the number
/// of new epochs, and what the rollout says then.
fn settle(state: &mut ClusterState, away: &[usize]) -> (u64, String) {
    let (first, mut controller) = (state.epoch, Controller::default());
    for _ in 0..100 {
        let (epoch, mut all) = (state.epoch, reports(state));
        all.retain(|node, _| !names(away).contains(node));
        let mut changes = Vec::new();
        if let Some(led) = state.leadership() {
            all.get_mut(&led.primary).unwrap().stepped_down = led.successor.as_ref().map(|_| epoch);
            let number = led.changes;
            changes.extend(led.pending.last().cloned().map(|rule| Change::RuleRuns { epoch, rule, number }));
            changes.extend((!led.opened).then_some(Change::BarrierPassed { epoch }));
        }
        changes.splice(..0, step(&mut controller, state, &all, at(0)).into_iter().rev());
        let loaded = RolloutReport { revision: state.specification.revision, epoch, ..Default::default() };
        match next_step(state, &all.iter().map(|(node, report)| (node, (report, &loaded))).collect()) {
            NextStep::Take(step) => changes.push(state.new_step(step)),
            NextStep::SwitchOver(_) => {
                changes.push(state.new_request(OperatorRequest::Switchover { to: None }))
            }
            next if changes.is_empty() => return (epoch.0 - first.0, next.to_string()),
            _ => {}
        }
        // The rollout may be faster than the controller.
        let change = changes.pop().unwrap();
        match &change {
            Change::Roll { step: RolloutStep::Members(MemberStep::Retire(_)), .. } => {
                assert!(state.is_open())
            }
            Change::Request { .. } => assert!(state.leadership().unwrap().rule.acks >= state.settings.acks),
            _ => {}
        }
        apply_ok(state, change);
    }
    panic!("no end: {state:#?}");
}

fn is_refused(state: &mut ClusterState, step: MemberStep) -> bool {
    matches!(apply(state, state.new_step(RolloutStep::Members(step))), ApplyOutcome::Refused(_))
}

#[test]
fn a_cluster_grows_and_shrinks_with_one_epoch_for_each_change_of_its_voters() {
    let mut state = cluster();
    for (members, voters, epochs) in [
        (&[1, 2, 3, 4][..], &[1, 2, 3][..], 0),
        (&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], 1),
        (&[3, 4, 5], &[3, 4, 5], 1),
        (&[3, 4], &[3], 1),
        (&[4], &[4], 1),
        (&[1, 4], &[4], 0),
        (&[1, 2, 4], &[1, 2, 4], 1),
    ] {
        want(&mut state, members);
        assert_eq!(settle(&mut state, &[]), (epochs, "done".to_owned()), "{members:?}");
        assert!(state.members.keys().eq(&names(members)));
        assert_eq!(state.electorate, names(voters));
        let rule = &state.leadership().unwrap().rule;
        assert_eq!((rule.acks, rule.standbys.len()), (usize::from(voters.len() > 1), voters.len() - 1));
    }
}

#[test]
fn a_node_that_never_joins_holds_up_only_the_voter_that_it_replaces() {
    let mut state = cluster();
    want(&mut state, &[1, 2, 3, 4, 5]);
    assert_eq!(settle(&mut state, &[5]), (0, "done".to_owned()));
    want(&mut state, &[1, 2, 5]);
    assert_eq!(settle(&mut state, &[5]).1, "n5 has to stream before a voter can leave");
    want(&mut state, &[1, 2, 3]);
    assert_eq!(settle(&mut state, &[5]), (0, "done".to_owned()));
    assert!(state.specification.machines.revoked.keys().eq(&names(&[4, 5])));
}

#[test]
fn a_dead_node_leaves_with_its_turn_to_restart() {
    let mut state = cluster();
    want(&mut state, &[1, 2, 4]);
    let restart = state.new_step(RolloutStep::Restart { node: name(3), because: String::new() });
    apply_ok(&mut state, restart);
    assert_eq!(settle(&mut state, &[3]), (1, "done".to_owned()));
    assert_eq!(state.electorate, names(&[1, 2, 4]));
}

#[test]
fn a_new_machine_waits_for_the_word_of_the_primary() {
    for (node, away, epochs) in [(3, &[3][..], 0), (3, &[], 0), (1, &[], 1)] {
        let mut state = cluster();
        let edit = SpecificationEdit { replaces: Some(name(node)), ..edit(&state, &[1, 2, 3]) };
        apply_ok(&mut state, Change::Revise(edit));
        assert!(is_refused(&mut state, MemberStep::Retire(name(1))));
        settle(&mut state, &[2, 3]);
        assert!(state.specification.machines.revoked.is_empty());
        assert_eq!(settle(&mut state, away).0, epochs);
        let admit = state.new_step(RolloutStep::Members(MemberStep::Admit(name(node))));
        state.apply(&Command::new(name(node), 0, admit.clone()));
        assert_eq!(state.specification.machines.vacant, names(&[node]));
        state.apply(&Command::new(state.primary().unwrap().clone(), 0, admit));
        assert_eq!(settle(&mut state, &[]), (0, "done".to_owned()));
    }
}

#[test]
fn a_primary_with_priority_0_hands_over() {
    let mut state = cluster();
    let mut edit = edit(&state, &[1, 2, 3]);
    edit.members.as_mut().unwrap().get_mut(&name(1)).unwrap().priority = 0;
    apply_ok(&mut state, Change::Revise(edit));
    assert_eq!(settle(&mut state, &[]), (1, "done".to_owned()));
    assert_eq!(state.primary(), Some(&name(2)));
}

#[test]
fn the_state_refuses_unsafe_steps() {
    let mut state = cluster();
    want(&mut state, &[1, 2, 4]);
    for voters in [&[][..], &[1], &[1, 2, 5]] {
        assert!(is_refused(&mut state, MemberStep::SetVoters(names(voters))), "{voters:?}");
    }
    assert!(is_refused(&mut state, MemberStep::Drop(name(4))), "it is wanted");
    state.paused = Some(String::new());
    settle(&mut state, &[]);
    assert_eq!(state.leadership().unwrap().rule.standbys, names(&[2, 4]));
    assert!(is_refused(&mut state, MemberStep::Drop(name(3))), "it still grants the lease");
}

#[test]
fn after_a_reform_the_first_node_that_is_back_gets_its_vote() {
    let (mut old, mut state) = (cluster(), ClusterState::default());
    want(&mut old, &[1, 2, 3]);
    apply_ok(&mut state, Change::Reform { state: Box::new(old) });
    for (away, voters) in [(&[2, 3][..], &[1][..]), (&[3], &[1, 2]), (&[], &[1, 2, 3])] {
        settle(&mut state, away);
        assert_eq!((&state.electorate, state.settings.acks), (&names(voters), 1));
    }
}

#[test]
fn only_a_person_gives_up_an_electorate_that_is_lost() {
    let mut state = ClusterState::default();
    apply_ok(&mut state, Change::Reform { state: Box::new(cluster()) });
    for node in [2, 3] {
        apply_ok(&mut state, Change::Readmit { node: name(node) });
    }
    let mut others = reports(&state);
    others.remove(&name(1));
    assert!(matches!(run_election(&state, &others), ElectionResult::Wait(_)), "the person has chosen n1");
    let mut elects = |accept_loss, present: &[usize], lease_left| {
        let asked = state.new_request(OperatorRequest::Failover { to: None, accept_loss });
        apply_ok(&mut state, asked);
        let begun = step(&mut Controller::default(), &state, &reports(&state), at(0)).remove(0);
        apply_ok(&mut state, begun);
        let mut all = reports(&state);
        all.get_mut(&name(1)).unwrap().seal.as_mut().unwrap().lease_left = Duration::from_secs(lease_left);
        all.retain(|node, _| names(present).contains(node));
        assert_eq!(state.electorate, names(&[1]));
        matches!(run_election(&state, &all), ElectionResult::Elect { .. })
    };
    assert!(elects(true, &[2, 3], 0));
    assert!(!elects(false, &[2, 3], 0) && !elects(true, &[2], 0));
    assert!(!elects(true, &[1, 2, 3], 1), "n1 is there, and its lease runs");
}
