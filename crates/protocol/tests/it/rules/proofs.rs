//! The floor, and copies that are unproved or damaged.

use std::collections::BTreeMap;

use trine_protocol::Proof::{Damaged, Proved, Unproved};
use trine_protocol::{
    Change, ClusterState, Controller, DatabaseState, ElectionResult, Epoch, EpochState, FeatureLevel,
    NodeName, NodeReport, ObservedCluster, OperatorRequest, Position, Proof, ServiceReport, acknowledged,
    has_better_source, is_replay_outvoted,
};

use super::common::*;

type Reports = BTreeMap<NodeName, NodeReport>;

fn position(offset: u64) -> Position {
    Position { epoch: Epoch(1), offset }
}

fn electing() -> ClusterState {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    state
}

/// The reports of these nodes, each with the end of its log and its proof.
fn copies(state: &ClusterState, these: &[(usize, u64, Proof)]) -> Reports {
    let all = reports(state);
    let one = |&(i, offset, proof): &(usize, u64, Proof)| {
        let mut report = NodeReport { proof, position: Some(position(offset)), ..all[&name(i)].clone() };
        report.seal.iter_mut().for_each(|seal| seal.position = report.position);
        (name(i), report)
    };
    these.iter().map(one).collect()
}

fn borrowed(reports: &Reports) -> BTreeMap<NodeName, &NodeReport> {
    reports.iter().map(|(name, report)| (name.clone(), report)).collect()
}

fn outcome(state: &ClusterState, reports: &Reports) -> String {
    match run_election(state, reports) {
        ElectionResult::Elect { primary, rule, caretaker: false, .. } => format!("{primary}: {rule}"),
        ElectionResult::Elect { primary, .. } => format!("{primary} hands over"),
        ElectionResult::Wait(missing) => missing.join("; "),
    }
}

#[test]
fn the_floor_is_what_each_rule_in_force_has_acknowledged() {
    let floor = |state: &ClusterState, own, [n2, n3]: [u64; 2]| {
        let flushed = |node: &NodeName| Some(if *node == name(2) { n2 } else { n3 });
        acknowledged(state, position(own), flushed).map(|floor| floor.offset)
    };
    let mut state = open_cluster();
    assert_eq!(floor(&state, 50, [30, 40]), Some(40));
    assert_eq!(floor(&state, 35, [30, 40]), Some(35), "the primary alone would be a safe set");
    assert_eq!(floor(&state, 9000, [30, 8192]), None, "a record may go on in the next page");
    for (standbys, expected) in [(&[2][..], Some(30)), (&[], None)] {
        let change = change_rule(&state, rule(1, standbys));
        apply_ok(&mut state, change);
        assert_eq!(floor(&state, 50, [30, 40]), expected);
    }
    let mut state = new_cluster();
    let change = elect_primary(&state, rule(1, &[2, 3]));
    apply_ok(&mut state, change);
    assert_eq!(floor(&state, 50, [30, 40]), None, "an epoch that does not open may be undone");
}

#[test]
fn only_a_person_lets_an_election_end_below_the_floor() {
    let mut state = electing();
    let mut seen = copies(&state, &[(2, 10, Unproved), (3, 8, Unproved)]);
    seen.get_mut(&name(3)).unwrap().acknowledged = position(11);
    assert!(outcome(&state, &seen).contains("a disk has lost them"));
    let mut with_primary = seen.clone();
    with_primary.extend(copies(&state, &[(1, 11, Unproved)]));
    assert_eq!(outcome(&state, &with_primary), "n1: 1 of (n2, n3)");
    let EpochState::Electing { accept_loss, .. } = &mut state.epoch_state else { unreachable!() };
    *accept_loss = true;
    assert_eq!(outcome(&state, &seen), "n2: 1 of (n3)");
}

#[test]
fn a_copy_leads_only_if_no_better_one_can_without_a_loss() {
    let state = electing();
    for (these, expected) in [
        (&[(1, 10, Unproved), (2, 10, Proved)][..], "n2: 1 of (n1)"),
        (&[(1, 12, Unproved), (2, 10, Proved), (3, 9, Proved)], "n2: 1 of (n3)"),
        // n3 may have acknowledged the end of n1's log, and then may have lost it in its crash.
        (&[(1, 12, Unproved), (2, 10, Proved)], "n1: 1 of (n2)"),
        (&[(1, 12, Unproved), (2, 10, Proved), (3, 9, Unproved)], "n1: 1 of (n2, n3)"),
        (&[(2, 10, Proved), (3, 11, Unproved)], "n3: 1 of (n2)"),
        (&[(1, 12, Unproved), (2, 10, Unproved), (3, 9, Unproved)], "n1: 1 of (n2, n3)"),
        (&[(1, 12, Damaged), (2, 10, Unproved), (3, 9, Unproved)], "n2: 1 of (n3)"),
        (&[(2, 10, Proved), (3, 11, Damaged)], "n3 hands over"),
        (&[(2, 10, Damaged), (3, 11, Damaged)], "n3: 1 of (n2)"),
    ] {
        assert_eq!(outcome(&state, &copies(&state, these)), expected, "{these:?}");
    }
}

#[test]
fn a_failover_to_an_unproved_copy_ends_at_a_proved_one() {
    let mut state = electing();
    let EpochState::Electing { prefer, .. } = &mut state.epoch_state else { unreachable!() };
    *prefer = Some(name(2));
    let seen = copies(&state, &[(2, 10, Unproved), (3, 10, Proved)]);
    assert_eq!(outcome(&state, &seen), "n3: 1 of (n2)");
}

#[test]
fn a_crashed_primary_waits_for_the_seals_of_proved_standbys_that_get_on() {
    let state = electing();
    let mut seen = copies(&state, &[(1, 12, Unproved), (2, 10, Proved), (3, 11, Proved)]);
    seen.get_mut(&name(3)).unwrap().seal.as_mut().unwrap().position = None;
    let elected_at = |state: &ClusterState, applying: &[usize]| {
        let mut controller = Controller::default();
        let service =
            ServiceReport { received: Some((state.epoch, position(11))), ..ServiceReport::default() };
        let cluster = |ms| ObservedCluster {
            services: [(name(3), service.clone())].into(),
            applying: names(applying),
            ..observed(&seen, at(ms))
        };
        (0..600).map(|i| i * 100).find_map(|ms| match controller.step(state, &cluster(ms), at(ms)).pop()? {
            Change::Elect { primary, .. } => Some((primary, ms)),
            _ => None,
        })
    };
    assert_eq!(elected_at(&state, &[3]), None);
    assert_eq!(elected_at(&state, &[]), Some((name(1), 5000)));
    let mut chosen = state.clone();
    let EpochState::Electing { prefer, accept_loss, .. } = &mut chosen.epoch_state else { unreachable!() };
    (*prefer, *accept_loss) = (Some(name(1)), true);
    assert_eq!(elected_at(&chosen, &[3]).map(|(primary, _)| primary), Some(name(1)));
}

#[test]
fn a_switchover_to_an_unproved_copy_waits_and_then_needs_force() {
    let mut state = open_cluster();
    state.level = FeatureLevel::NEWEST;
    let seen = copies(&state, &[(1, 10, Proved), (2, 10, Unproved), (3, 10, Proved)]);
    let answer = |request: Change, seen: &Reports| {
        let (mut state, mut controller) = (state.clone(), Controller::default());
        apply_ok(&mut state, request);
        let (change, second) = (0..60)
            .find_map(|s| Some((step(&mut controller, &state, seen, at(s * 1000)).pop()?, s)))
            .unwrap();
        let Change::StartSwitchover { target, .. } = &change else { return format!("refused at {second}") };
        let prefer = Some(target.clone());
        apply_ok(&mut state, change);
        let begun = begin_epoch(&state);
        apply_ok(&mut state, begun);
        let EpochState::Electing { prefer: wanted, .. } = &mut state.epoch_state else { unreachable!() };
        *wanted = prefer;
        let these: Vec<_> = (1..=3).map(|i| (i, 10, seen[&name(i)].proof)).collect();
        outcome(&state, &copies(&state, &these))
    };
    let to = |to: Option<usize>| state.new_request(OperatorRequest::Switchover { to: to.map(name) });
    assert_eq!(answer(to(None), &seen), "n3: 1 of (n1, n2)");
    assert_eq!(answer(to(Some(2)), &seen), "refused at 20");
    let forced = Change::ForceSwitchover { epoch: state.epoch, after: 0, to: Some(name(2)) };
    assert_eq!(answer(forced, &seen), "n2: 1 of (n1, n3)");
    let all = copies(&state, &[(1, 10, Unproved), (2, 10, Unproved), (3, 10, Unproved)]);
    assert_eq!(answer(to(Some(2)), &all), "n2: 1 of (n1, n3)");
}

#[test]
fn a_damaged_primary_hands_over_to_its_only_standby() {
    let state = open_cluster();
    for (standby, hands_over) in [(Unproved, true), (Damaged, false)] {
        let seen = copies(&state, &[(1, 10, Damaged), (2, 10, standby)]);
        let changes = step(&mut Controller::default(), &state, &seen, at(1));
        assert_eq!(matches!(changes[..], [Change::StartSwitchover { .. }]), hands_over, "{changes:?}");
    }
}

#[test]
fn no_rebuild_waits_for_a_proof_while_commits_wait_for_it() {
    let state = open_cluster();
    let waits = |these: &[_]| has_better_source(&state, &name(3), &borrowed(&copies(&state, these)));
    assert!(waits(&[(1, 10, Unproved), (2, 10, Proved)]));
    assert!(!waits(&[(1, 10, Unproved), (2, 10, Unproved)]));
    assert!(!waits(&[(1, 10, Unproved), (3, 10, Proved)]));
    let mut with_clone = copies(&state, &[(1, 10, Unproved), (2, 10, Proved)]);
    with_clone.get_mut(&name(2)).unwrap().is_clone = true;
    assert!(!has_better_source(&state, &name(3), &borrowed(&with_clone)), "no proof would come");
}

#[test]
fn a_promotion_that_has_dropped_log_does_not_win_with_its_epoch() {
    let state = ClusterState { guarded_until: Some(position(100)), ..electing() };
    for (offset, winner) in [(50, "n1"), (100, "n2")] {
        let mut seen = copies(&state, &[(1, 100, Unproved), (2, 0, Unproved), (3, 90, Proved)]);
        let seal = seen.get_mut(&name(2)).unwrap().seal.as_mut().unwrap();
        seal.position = Some(Position { epoch: Epoch(2), offset });
        assert!(outcome(&state, &seen).starts_with(winner), "{}", outcome(&state, &seen));
    }
}

#[test]
fn a_standby_whose_replay_fails_needs_a_second_witness_against_itself() {
    let state = open_cluster();
    let is_outvoted = |primary, rows_differ, change: fn(&mut NodeReport)| {
        let mut seen = copies(&state, &[(1, 12, primary), (3, 12, Proved)]);
        change(seen.get_mut(&name(3)).unwrap());
        is_replay_outvoted(&state, &name(2), (10, rows_differ), &borrowed(&seen))
    };
    assert!(is_outvoted(Unproved, true, |_| ()));
    assert!(!is_outvoted(Proved, true, |n3| n3.replay_lag = 2), "n3 has stopped there, too");
    assert!(!is_outvoted(Proved, true, |n3| n3.is_clone = true));
    assert!(!is_outvoted(Proved, true, |n3| n3.database = DatabaseState::Stopped));
    assert!(!is_outvoted(Unproved, false, |n3| n3.replay_lag = 2));
    assert!(is_outvoted(Proved, false, |n3| n3.replay_lag = 2), "no standby can repeat the statement");
}
