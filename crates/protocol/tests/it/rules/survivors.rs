//! What a primary may do that has no standby after accepted data loss.

use trine_protocol::{Change, ClusterState, Controller, OperatorRequest, SyncSetting, sync_setting};

use super::common::{apply_ok, at, change_rule, name, open_cluster, reports, rule, step};

/// Runs the controller while only `survivor` has data.
fn control(state: &mut ClusterState, survivor: usize) {
    let mut all = reports(state);
    for (_, report) in all.iter_mut().filter(|(node, _)| **node != name(survivor)) {
        report.data = trine_protocol::CopyState::Missing;
        report.database = trine_protocol::DatabaseState::Stopped;
    }
    step(&mut Controller::default(), state, &all, at(0)).into_iter().for_each(|c| apply_ok(state, c));
}

fn after_failover(survivor: usize, accept_loss: bool) -> ClusterState {
    let mut state = open_cluster();
    let asked = state.new_request(OperatorRequest::Failover { to: Some(name(survivor)), accept_loss });
    apply_ok(&mut state, asked);
    (0..2).for_each(|_| control(&mut state, survivor));
    assert_eq!(state.primary(), Some(&name(survivor)));
    state
}

#[test]
fn only_a_person_makes_a_last_survivor() {
    let state = after_failover(1, false);
    assert!(!state.opens_alone() && state.write_alone().is_err());
}

#[test]
fn a_survivor_writes_alone_on_request_until_a_standby_has_everything() {
    let mut state = after_failover(3, true);
    let (epoch, setting) = (state.epoch, |state: &ClusterState| sync_setting(state, &rule(3, &[])));
    assert_eq!((state.opens_alone(), setting(&state)), (true, SyncSetting::Wait));
    for change in [Change::BarrierPassed { epoch }, state.write_alone().unwrap()] {
        apply_ok(&mut state, change);
    }
    let with_standbys = |state: &mut ClusterState| {
        for change in step(&mut Controller::default(), state, &reports(state), at(0)) {
            apply_ok(state, change);
        }
    };
    control(&mut state, 3);
    let change = change_rule(&state, rule(3, &[1, 2]));
    apply_ok(&mut state, change);
    with_standbys(&mut state);
    assert_eq!(setting(&state), SyncSetting::Alone, "no barrier has passed the new rule");
    apply_ok(&mut state, Change::RuleRuns { epoch, rule: rule(3, &[1, 2]), number: 1 });
    with_standbys(&mut state);
    assert_eq!((state.opens_alone(), setting(&state)), (false, SyncSetting::Wait));
}
