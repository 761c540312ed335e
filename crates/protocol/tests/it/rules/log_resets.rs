//! Tests of elections after somebody has reset the log of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::{
    Change, ClusterState, CopyState, ElectionResult, Epoch, EpochState, NodeName, NodeReport, Position,
    SyncRule,
};

use super::common::{
    apply_ok, begin_epoch, change_rule, elect_primary, name, open_cluster, reports, rule, run_election,
};

/// Marks the logs of these nodes as reset. Their positions then say nothing.
fn reset_logs(all: &mut BTreeMap<NodeName, NodeReport>, nodes: &[usize]) {
    for node in nodes {
        let seal = all.get_mut(&name(*node)).unwrap().seal.as_mut().unwrap();
        (seal.position, seal.log_reset) = (Some(Position::default()), true);
    }
}

/// Marks the copies of these nodes as lost. The nodes still vote.
fn lose_copies(all: &mut BTreeMap<NodeName, NodeReport>, nodes: &[usize]) {
    for node in nodes {
        let report = all.get_mut(&name(*node)).unwrap();
        report.data = CopyState::Missing;
        report.seal.as_mut().unwrap().position = None;
    }
}

/// Returns who is elected, with the first rule and the position. `None`: nobody.
fn winner(
    state: &ClusterState,
    all: &BTreeMap<NodeName, NodeReport>,
) -> Option<(NodeName, SyncRule, Position)> {
    match run_election(state, all) {
        ElectionResult::Elect { primary, rule, position, .. } => Some((primary, rule, position)),
        ElectionResult::Wait(_) => None,
    }
}

/// n1 was the primary, and somebody has reset its log. Only n2 may have the last acknowledged commit.
#[test]
fn a_primary_whose_log_was_reset_does_not_make_another_node_safe() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let mut all = reports(&state);
    reset_logs(&mut all, &[1]);
    let position = Position { epoch: Epoch(1), offset: 10 };
    assert_eq!(winner(&state, &all), Some((name(2), rule(2, &[3]), position)));

    let mut without_n2 = all.clone();
    without_n2.remove(&name(2));
    let ElectionResult::Wait(missing) = run_election(&state, &without_n2) else { panic!("n3 may have less") };
    assert!(missing.iter().any(|m| m.contains("the log of n1 was reset")), "{missing:?}");

    // n2 can't report the commit any more. Now only n1 is sure to have it.
    lose_copies(&mut all, &[2]);
    assert_eq!(winner(&state, &all), Some((name(1), rule(1, &[]), Position::default())));
    // The lease that n2 may have granted still runs: n2 has just started, and may not know its copy yet.
    all.get_mut(&name(2)).unwrap().seal.as_mut().unwrap().lease_left = Duration::from_millis(1);
    assert_eq!(winner(&state, &all), None);
}

/// Only n1 has what it acknowledged alone. The other nodes have greater positions than a log that was reset.
#[test]
fn a_primary_without_standbys_leads_again_after_its_log_was_reset() {
    let mut state = open_cluster();
    let (change, epoch) = (change_rule(&state, rule(1, &[])), state.epoch);
    apply_ok(&mut state, change);
    apply_ok(&mut state, Change::RuleRuns { epoch, rule: rule(1, &[]), number: 1 });
    for _ in 0..2 {
        let begun = begin_epoch(&state);
        apply_ok(&mut state, begun);
        let mut all = reports(&state);
        reset_logs(&mut all, &[1]);
        let (primary, rule, position) = winner(&state, &all).unwrap();
        assert_eq!(primary, name(1));
        all.remove(&name(1));
        assert_eq!(winner(&state, &all), None, "n1 alone has everything");
        // The epoch does not open. Its election must not prove anything about the other nodes.
        let Change::Elect { epoch, caretaker, evidence, .. } = elect_primary(&state, rule.clone()) else {
            panic!("it elects")
        };
        apply_ok(&mut state, Change::Elect { epoch, primary, rule, caretaker, position, evidence });
    }
}

/// The log of n2, a standby, was reset. n2 has the only copy that is left.
#[test]
fn a_standby_whose_log_was_reset_leads_only_if_a_person_accepts_loss() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let mut all = reports(&state);
    reset_logs(&mut all, &[2]);
    lose_copies(&mut all, &[1, 3]);
    assert_eq!(winner(&state, &all), None);
    let EpochState::Electing { accept_loss, .. } = &mut state.epoch_state else {
        panic!("the epoch has a primary")
    };
    *accept_loss = true;
    assert_eq!(winner(&state, &all).map(|(primary, ..)| primary), Some(name(2)));
}
