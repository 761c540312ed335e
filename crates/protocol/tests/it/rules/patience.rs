//! Tests of the rules that keep an overloaded cluster from failing over.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::{
    Change, ClusterSettings, Controller, LeaseChoice, NodeName, Patience, ServiceReport, longest_lease,
};

use super::common::*;

/// The reports of n1, n2 and n3, with their strain and their failovers under strain.
fn services(of_nodes: [(u32, u32); 3]) -> BTreeMap<NodeName, ServiceReport> {
    let service = |(strain, failovers)| {
        let mut service = ServiceReport::default();
        (service.strain, service.strained_failovers) = (strain, failovers);
        service
    };
    (1..).map(name).zip(of_nodes.map(service)).collect()
}

#[test]
fn patience_follows_the_load_the_failovers_the_timing_and_the_retries() {
    let mut state = open_cluster();
    let factors =
        |state: &_, of_nodes| [1, 2].map(|i| Patience::of(state, &name(i), &services(of_nodes)).factor());
    assert_eq!(factors(&state, [(1, 0); 3]), [1, 1]);
    assert_eq!(factors(&state, [(6, 0), (1, 0), (1, 0)]), [6, 6], "all wait for the primary");
    assert_eq!(factors(&state, [(1, 0), (1, 0), (9, 0)]), [1, 1], "one starved standby delays nothing");
    assert_eq!(factors(&state, [(1, 0), (4, 0), (9, 0)]), [4, 4]);
    assert_eq!(factors(&state, [(1, 0), (1, 1), (1, 1)]), [4, 4]);
    assert_eq!(factors(&state, [(900, 900); 3]), [16, 16]);
    state.settings.lease_ms = 3000;
    assert_eq!(factors(&state, [(1, 0); 3]), [3, 3]);
    assert_eq!([0, 2, 99].map(|failures| Patience::default().after_retries(failures).factor()), [1, 4, 16]);
}

#[test]
fn a_primary_without_a_better_successor_waits_much_longer() {
    let (state, usual) = (open_cluster(), Duration::from_secs(5));
    let reports = reports(&state);
    let gives_up_after = |slow_disks: &[usize]| {
        let mut services = services([(1, 0); 3]);
        slow_disks.iter().for_each(|i| services.get_mut(&name(*i)).unwrap().has_slow_disk = true);
        (0..99).find(|seconds| {
            let others = reports.iter().map(|(name, report)| (name, report, services.get(name)));
            Patience::default().gives_up(
                &state,
                &name(1),
                (Duration::from_secs(*seconds), usual),
                Some(others),
            )
        })
    };
    assert_eq!([gives_up_after(&[1, 2]), gives_up_after(&[1, 2, 3])], [Some(5), Some(40)]);
}

#[test]
fn the_lease_grows_while_renewals_are_late() {
    let (settings, mut choice) = (ClusterSettings::default(), LeaseChoice::default());
    let mut lease_after = |ms, late| {
        choice.record(at(ms), Duration::from_millis(late));
        choice.length(&settings, Patience::default()).as_millis()
    };
    assert_eq!([lease_after(0, 150), lease_after(1000, 400), lease_after(10_000, 5)], [1000, 4000, 4000]);
    assert_eq!(lease_after(11_000, 5), 1000);
    assert_eq!(lease_after(12_000, 600_000), longest_lease(&settings).as_millis());
    let after_a_failover = Patience::after_failovers(&services([(1, 1), (1, 0), (1, 0)]));
    assert_eq!(LeaseChoice::default().length(&settings, after_a_failover).as_millis(), 2000);
}

#[test]
fn strain_lengthens_only_a_lease_whose_renewals_it_delays() {
    let lengths = [(1, 75), (10, 75), (16, 3)].map(|(strain, late)| {
        let mut choice = LeaseChoice::default();
        choice.record(at(0), Duration::from_millis(late));
        choice.set_strain(strain);
        choice.length(&ClusterSettings::default(), Patience::default()).as_secs()
    });
    assert_eq!(lengths, [1, 8, 1]);
}

#[test]
fn a_cpu_limit_below_one_core_lengthens_the_lease_before_any_renewal_is_late() {
    let lengths = [None, Some(1000), Some(500), Some(250), Some(0)].map(|millicores| {
        let mut choice = LeaseChoice::default();
        choice.set_cpu_limit(millicores);
        choice.length(&ClusterSettings::default(), Patience::default()).as_secs()
    });
    assert_eq!(lengths, [1, 1, 2, 4, 8]);
}

/// n1 fails again and again, and so many disks are full.
fn failures(full: usize) -> (Controller, trine_protocol::ClusterState, Vec<Change>) {
    let (mut state, mut controller, mut begun) = (open_cluster(), Controller::default(), Vec::new());
    loop {
        let mut reports = reports(&state);
        reports.values_mut().take(full).for_each(|report| report.short_of_room = true);
        reports.get_mut(&name(1)).unwrap().failed = Some((state.epoch, "it has ended".to_owned()));
        let change = step(&mut controller, &state, &reports, at(0)).remove(0);
        if !matches!(change, Change::BeginEpoch { .. }) {
            return (controller, state, begun);
        }
        apply_ok(&mut state, change.clone());
        begun.push(change);
        let election = elect_primary(&state, rule(1, &[2, 3]));
        apply_ok(&mut state, election);
    }
}

#[test]
fn equally_full_nodes_do_not_take_turns_and_room_ends_the_pause() {
    let stays = |change: &Change| match change {
        Change::BeginEpoch { prefer, without: None, .. } => *prefer == Some(name(1)),
        _ => false,
    };
    assert!(!failures(2).2.iter().any(stays));
    let (mut controller, state, begun) = failures(3);
    assert!(begun.len() == 3 && begun.iter().all(stays), "{begun:?}");
    let mut reports = reports(&state);
    reports.get_mut(&name(1)).unwrap().failed = Some((state.epoch, "it has ended".to_owned()));
    assert!(matches!(step(&mut controller, &state, &reports, at(1))[..], [Change::BeginEpoch { .. }]));
}

#[test]
fn an_election_among_full_nodes_waits_a_while_for_the_former_primary() {
    let (mut state, mut controller) = (open_cluster(), Controller::default());
    apply_ok(&mut state, failures(3).2.remove(0));
    let mut reports = reports(&state);
    reports.values_mut().for_each(|report| report.short_of_room = true);
    let former = reports.get_mut(&name(1)).unwrap();
    (former.seal, former.database) = (None, trine_protocol::DatabaseState::Starting);
    let elects = |ms| !step(&mut controller, &state, &reports, at(ms)).is_empty();
    assert_eq!([0, 4900, 5000].map(elects), [false, false, true]);
}
