//! Tests of the standbys in the sync rule, and of the copies that are rebuilt.

use std::collections::BTreeMap;

use trine_protocol::{
    ApplyOutcome, Change, ClusterSettings, ClusterState, Condition, Controller, CopyState, DatabaseState,
    Durability, Goal, OperatorRequest, Position, Repair, SyncSetting, goal, rule_for, sync_setting,
};

use super::common::{
    apply, apply_ok, at, begin_epoch, change_rule, elect_primary, name, names, open_cluster, reports, rule,
    step,
};

#[test]
fn too_few_standbys() {
    let mut state = open_cluster();
    assert_eq!(rule_for(&state, name(1), names(&[2])), rule(1, &[2]));
    assert_eq!(rule_for(&state, name(1), names(&[])), rule(1, &[]));
    assert_eq!(sync_setting(&state, &rule(1, &[])), SyncSetting::Wait);
    state.settings.durability = Durability::Available;
    assert_eq!(sync_setting(&state, &rule(1, &[])), SyncSetting::Alone);
    state.settings = ClusterSettings { acks: 2, durability: Durability::Strict, ..state.settings };
    assert_eq!(rule_for(&state, name(1), names(&[2])), rule(1, &[]));
    state.settings.acks = 0;
    assert_eq!(rule_for(&state, name(1), names(&[2, 3])), rule(1, &[]));
    assert_eq!(sync_setting(&state, &rule(1, &[])), SyncSetting::Alone);
}

#[test]
fn no_rule_changes_for_a_primary_that_is_not_there() {
    let state = open_cluster();
    let mut all = reports(&state);
    all.get_mut(&name(3)).unwrap().needs = Some(Repair::Rewind);
    let changes_rule = |all: &BTreeMap<_, _>| {
        let changes = step(&mut Controller::default(), &state, all, at(1000));
        changes.iter().any(|c| matches!(c, Change::ChangeRule { .. }))
    };
    assert!(changes_rule(&all));
    all.remove(&name(1));
    assert!(!changes_rule(&all));
}

#[test]
fn a_standbys_grace_begins_anew_with_each_primary() {
    let mut state = open_cluster();
    state.settings.durability = Durability::Available;
    let mut controller = Controller::default();
    let healthy = reports(&state);
    assert_eq!(step(&mut controller, &state, &healthy, at(1000)), Vec::new());
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let change = elect_primary(&state, rule(1, &[2, 3]));
    apply_ok(&mut state, change);
    let mut all = reports(&state);
    for standby in [2, 3] {
        all.get_mut(&name(standby)).unwrap().database =
            DatabaseState::Following { epoch: state.epoch, streaming: false };
    }
    let grace = state.settings.grace_ms;
    assert_eq!(step(&mut controller, &state, &all, at(60_000)), Vec::new());
    assert_eq!(step(&mut controller, &state, &all, at(60_000 + grace - 1)), Vec::new());
    let changes = step(&mut controller, &state, &all, at(60_000 + grace));
    assert!(
        matches!(&changes[..], [Change::ChangeRule { rule: r, .. }] if *r == rule(1, &[])),
        "{changes:?}"
    );
}

#[test]
fn a_copy_is_rebuilt_when_only_it_could_let_the_epoch_open() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let change = elect_primary(&state, rule(2, &[3]));
    apply_ok(&mut state, change);
    let needs = Some(Repair::Rewind);
    let condition =
        Condition { promised: state.epoch, data: CopyState::Complete, needs, atomic_rewind: false };
    let repair = |state: &ClusterState| match goal(state, &name(1), condition) {
        Goal::Follow { repair, .. } => repair,
        other => panic!("{other:?}"),
    };
    // The last open epoch was that of n1. So the copy of n1 is evidence until the present epoch is open.
    assert_eq!(repair(&state), None);
    let mut all = reports(&state);
    all.get_mut(&name(1)).unwrap().needs = needs;
    all.remove(&name(3));
    let mut controller = Controller::default();
    let raised = |changes: Vec<Change>| {
        changes.into_iter().find(|c| matches!(c, Change::RaiseAlarm { alarm, .. } if alarm == "not-open"))
    };
    assert_eq!(raised(step(&mut controller, &state, &all, at(1000))), None);
    let alarm = raised(step(&mut controller, &state, &all, at(31_001))).unwrap();
    apply_ok(&mut state, alarm);
    assert_eq!(repair(&state), Some(Repair::Rebuild));
    state.paused = Some("a test".to_owned());
    assert_eq!(repair(&state), None);
    state.paused = None;
    let epoch = state.epoch;
    apply_ok(&mut state, Change::BarrierPassed { epoch });
    assert_eq!(repair(&state), Some(Repair::Rewind));
    let cleared = step(&mut controller, &state, &reports(&state), at(32_000));
    assert!(cleared.iter().any(|c| matches!(c, Change::ClearAlarm { alarm } if alarm == "not-open")));
}

#[test]
fn an_atomic_rewind_does_not_wait_for_the_epoch_to_open() {
    let elected = |accept_loss| {
        let mut state = open_cluster();
        let mut begun = begin_epoch(&state);
        if let Change::BeginEpoch { accept_loss: accepted, .. } = &mut begun {
            *accepted = accept_loss;
        }
        let position = Position { epoch: state.epoch, offset: 100 };
        apply_ok(&mut state, begun);
        let mut change = elect_primary(&state, rule(2, &[1, 3]));
        if let Change::Elect { position: elected_at, .. } = &mut change {
            *elected_at = position;
        }
        apply_ok(&mut state, change);
        state
    };
    let repair = |state: &ClusterState, atomic_rewind| {
        let (data, needs) = (CopyState::Complete, Some(Repair::Rewind));
        match goal(state, &name(1), Condition { promised: state.epoch, data, needs, atomic_rewind }) {
            Goal::Follow { repair, .. } => repair,
            other => panic!("{other:?}"),
        }
    };
    let mut state = elected(false);
    assert_eq!(repair(&state, true), Some(Repair::Rewind));
    assert_eq!(repair(&state, false), None);
    // This primary may lack acknowledged commits that n1 has.
    assert_eq!(repair(&elected(true), true), None);
    state.paused = Some("a test".to_owned());
    assert_eq!(repair(&state, true), None);
    state.paused = None;
    // In an open epoch, the controller first removes n1 from the rule.
    let epoch = state.epoch;
    apply_ok(&mut state, Change::BarrierPassed { epoch });
    assert_eq!(repair(&state, true), None);
}

/// n1 needs a rewind and is named in the first rule. The rule is to change to n3 alone, and then n3 is lost
/// for good.
#[test]
fn a_copy_that_must_be_rewound_is_let_go_of_by_every_rule_of_the_epoch() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let change = elect_primary(&state, rule(2, &[1, 3]));
    apply_ok(&mut state, change);
    let epoch = state.epoch;
    apply_ok(&mut state, Change::BarrierPassed { epoch });
    let mut all = reports(&state);
    let n1 = all.get_mut(&name(1)).unwrap();
    (n1.needs, n1.database) = (Some(Repair::Rewind), DatabaseState::Stopped);
    let mut controller = Controller::default();
    let changes = step(&mut controller, &state, &all, at(0));
    assert!(
        matches!(&changes[..], [Change::ChangeRule { rule: r, .. }] if *r == rule(2, &[3])),
        "{changes:?}"
    );
    apply_ok(&mut state, changes[0].clone());
    all.remove(&name(3));
    let changes = step(&mut controller, &state, &all, at(60_000));
    let alone = |c: &Change| matches!(c, Change::ChangeRule { rule: r, .. } if *r == rule(2, &[]));
    assert!(changes.iter().any(alone), "{changes:?}");
}

/// The primary no longer sends to the standby, while the standby still reports that it streams.
#[test]
fn a_standby_whose_receiver_hangs_leaves_the_rule_after_the_grace() {
    let state = open_cluster();
    let mut controller = Controller::default();
    let mut reports = reports(&state);
    assert_eq!(step(&mut controller, &state, &reports, at(0)), []);
    reports.get_mut(&name(1)).unwrap().standbys.remove(&name(3));
    assert_eq!(step(&mut controller, &state, &reports, at(1000)), []);
    let changes = step(&mut controller, &state, &reports, at(10_000));
    assert!(
        matches!(changes.as_slice(), [Change::ChangeRule { rule, .. }] if *rule == self::rule(1, &[2])),
        "{changes:?}"
    );
}

#[test]
fn a_rebuild_of_a_node_that_is_not_heard_ends_and_frees_the_way() {
    let mut state = open_cluster();
    let asked = state.new_request(OperatorRequest::Rebuild { node: name(3) });
    apply_ok(&mut state, asked);
    let switchover = |state: &mut ClusterState| {
        let asked = state.new_request(OperatorRequest::Switchover { to: None });
        apply(state, asked)
    };
    assert!(matches!(switchover(&mut state), ApplyOutcome::Refused(_)));
    let all = reports(&state);
    let mut without = all.clone();
    without.remove(&name(3));
    let mut controller = Controller::default();
    let ended = |changes: Vec<Change>| changes.into_iter().find(|c| matches!(c, Change::EndRequest { .. }));
    assert_eq!(ended(step(&mut controller, &state, &without, at(0))), None);
    assert_eq!(ended(step(&mut controller, &state, &without, at(29_999))), None);
    // n3 was only restarting, so the time begins anew.
    assert_eq!(ended(step(&mut controller, &state, &all, at(30_000))), None);
    assert_eq!(ended(step(&mut controller, &state, &without, at(31_000))), None);
    assert_eq!(ended(step(&mut controller, &state, &without, at(60_999))), None);
    let end = ended(step(&mut controller, &state, &without, at(61_000))).unwrap();
    apply_ok(&mut state, end);
    let told = state.request_log.back().unwrap().outcome.clone();
    assert!(told.unwrap().is_err_and(|why| why.contains("n3") && why.contains("reported")));
    assert!(matches!(switchover(&mut state), ApplyOutcome::Applied(2)));
}

#[test]
fn a_rewind_under_way_is_not_replaced_by_a_rebuild() {
    let mut state = open_cluster();
    let epoch = state.epoch;
    let repair = |state: &ClusterState, needs| {
        let condition =
            Condition { promised: epoch, data: CopyState::Incomplete, needs, atomic_rewind: false };
        let Goal::Follow { repair, .. } = goal(state, &name(3), condition) else { panic!("it must follow") };
        repair.unwrap()
    };
    assert_eq!(repair(&state, Some(Repair::Rewind)), Repair::Rebuild, "a rule names the node");
    let change = change_rule(&state, rule(1, &[2]));
    apply_ok(&mut state, change);
    apply_ok(&mut state, Change::RuleRuns { epoch, rule: rule(1, &[2]), number: 1 });
    assert_eq!(repair(&state, Some(Repair::Rewind)), Repair::Rewind);
    assert_eq!(repair(&state, None), Repair::Rebuild, "the agent has restarted");
}
