//! Tests of the rule that replaces a primary through which the majority can't commit.

use std::collections::BTreeMap;

use trine_protocol::{
    Change, ClusterState, Controller, DatabaseState, ElectionResult, Evidence, FeatureLevel, NodeName,
    NodeReport, ObservedCluster, OperatorRequest, ServiceReport, TroubleSeverity,
};

use super::common::*;

/// A controller, and what the nodes of a healthy cluster under n1 report to it.
struct Scene {
    state: ClusterState,
    controller: Controller,
    reports: BTreeMap<NodeName, NodeReport>,
    services: BTreeMap<NodeName, ServiceReport>,
    ms: u64,
}

impl Scene {
    fn of(state: ClusterState) -> Self {
        let mut reports = reports(&state);
        reports
            .iter_mut()
            .for_each(|(own, r)| r.reaches = state.members.keys().filter(|n| *n != own).cloned().collect());
        let service = ServiceReport { shows_progress: true, ..ServiceReport::default() };
        let services = state.members.keys().map(|n| (n.clone(), service.clone())).collect();
        Self { state, controller: Controller::default(), reports, services, ms: 0 }
    }

    fn report(&mut self, i: usize) -> &mut NodeReport {
        self.reports.get_mut(&name(i)).unwrap()
    }

    fn service(&mut self, i: usize) -> &mut ServiceReport {
        self.services.get_mut(&name(i)).unwrap()
    }

    fn step(&mut self) -> Vec<Change> {
        self.ms += 100;
        let cluster =
            ObservedCluster { services: self.services.clone(), ..observed(&self.reports, at(self.ms)) };
        self.controller.step(&self.state, &cluster, at(self.ms))
    }

    /// Returns after how many milliseconds n1 is left out, and why. `each` is called before each step.
    fn failover(&mut self, mut each: impl FnMut(&mut Self)) -> Option<(u64, String)> {
        let began = self.ms + 100;
        (0..600).find_map(|_| {
            each(self);
            self.step().into_iter().find_map(|change| match change {
                Change::BeginEpoch { because, without, .. } => {
                    assert_eq!(without, Some(name(1)));
                    Some((self.ms - began, because))
                }
                _ => None,
            })
        })
    }

    /// The primary writes what no standby acknowledges.
    fn write(&mut self) {
        self.report(1).position.as_mut().unwrap().offset += 100;
    }
}

fn scene() -> Scene {
    Scene::of(open_cluster())
}

#[test]
fn a_primary_that_the_majority_cannot_lead_clients_to_is_left_even_if_it_does_not_report() {
    let mut scene = scene();
    scene.service(2).no_sessions = names(&[1]);
    assert_eq!(scene.failover(|_| ()), None, "the opinion of one node");
    scene.service(3).no_sessions = names(&[1, 2]);
    scene.service(2).no_sessions = names(&[1, 3]);
    assert_eq!(scene.failover(|_| ()), None, "nobody would do better");
    let mut scene = Scene::of(scene.state);
    scene.reports.remove(&name(1));
    [2, 3].into_iter().for_each(|i| scene.service(i).no_sessions = names(&[1]));
    let because = "n2, n3 could open no session on n1 for 2.0 s; n3 can reach n2".to_owned();
    assert_eq!(scene.failover(|_| ()), Some((2000, because)));
}

#[test]
fn a_long_lease_gives_a_stall_more_time() {
    let mut scene = scene();
    scene.state.settings.suspect_ms = 6000;
    [2, 3].into_iter().for_each(|i| scene.service(i).no_sessions = names(&[1]));
    assert_eq!(scene.failover(|_| ()).map(|(after, _)| after), Some(7000));
}

#[test]
fn a_primary_stays_while_commits_pass_however_slowly() {
    let mut scene = scene();
    [2, 3].into_iter().for_each(|i| scene.service(i).no_log = names(&[1]));
    assert_eq!(scene.failover(|_| ()), None, "the open streams go on");
    let busy = |scene: &mut Scene| {
        scene.write();
        if scene.ms.is_multiple_of(1500) {
            scene.report(1).standbys.get_mut(&name(2)).unwrap().offset += 1;
        }
    };
    assert_eq!(scene.failover(busy), None);
    let (after, because) = scene.failover(|_| ()).unwrap();
    assert!(after <= 2000 && because.ends_with("n3 can reach n2 but not n1"), "{after} ms: {because}");
}

#[test]
fn commits_that_wait_without_a_known_cause_move_the_primary_unless_the_standbys_are_to_blame() {
    let stalled = || {
        let mut scene = scene();
        scene.write();
        scene
    };
    let (after, because) = stalled().failover(|_| ()).unwrap();
    assert_eq!(
        (after, &*because),
        (7000, "no standby has taken more of the log of n1 for 7.0 s; n3 can reach n2")
    );
    type Excuse = (&'static str, fn(&mut Scene));
    let excuses: [Excuse; 4] = [
        ("a large transaction", |s| s.service(1).shows_progress = false),
        ("a standby is unwell", |s| s.service(3).is_unwell = true),
        ("the receivers hang", |s| s.report(1).standbys.clear()),
        ("the standbys replay their own log", |s| {
            [2, 3].into_iter().for_each(|i| s.report(i).position.as_mut().unwrap().offset += 1);
        }),
    ];
    for (excuse, each) in excuses {
        assert_eq!(stalled().failover(each), None, "{excuse}");
    }
}

#[test]
fn the_streams_get_time_to_return_after_a_cut_of_all_links() {
    let mut scene = scene();
    scene.write();
    for i in [2, 3] {
        (scene.service(i).no_log, scene.report(i).reaches) = (names(&[1, 5 - i]), names(&[]));
    }
    assert_eq!(scene.failover(|_| ()), None, "nobody would do better");
    for i in [2, 3] {
        (scene.service(i).no_log, scene.report(i).reaches) = (names(&[]), names(&[1, 5 - i]));
    }
    assert_eq!(scene.failover(|_| ()).map(|(after, _)| after), Some(7000));
}

#[test]
fn a_primary_with_a_fault_is_left_only_for_nodes_without_one() {
    let mut scene = scene();
    (1..=3).for_each(|i| scene.service(i).fault = Some("its disk fails".to_owned()));
    assert_eq!(scene.failover(|_| ()), None);
    (2..=3).for_each(|i| scene.service(i).fault = None);
    assert_eq!(scene.failover(|_| ()), Some((0, "n1 reports: its disk fails; n3 can reach n2".to_owned())));
}

#[test]
fn an_epoch_that_cannot_open_is_left_too() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let elected = elect_primary(&state, rule(1, &[2, 3]));
    apply_ok(&mut state, elected);
    let mut scene = Scene::of(state);
    for (i, other) in [(2, 3), (3, 2)] {
        (scene.report(i).database, scene.report(i).reaches) = (DatabaseState::Sealed, names(&[other]));
    }
    assert_eq!(scene.failover(|_| ()), None, "a slow promotion");
    [2, 3].into_iter().for_each(|i| scene.service(i).no_log = names(&[1]));
    assert!(scene.failover(|_| ()).is_some());
}

#[test]
fn no_switchover_goes_to_a_node_that_cannot_be_reached() {
    for (to, expected) in [(None, Ok(name(3))), (Some(name(2)), Err("n3 can't reach n2: see `trine status`"))]
    {
        let mut scene = scene();
        scene.service(3).no_log = names(&[2]);
        let request = scene.state.new_request(OperatorRequest::Switchover { to });
        apply_ok(&mut scene.state, request);
        let outcome = scene.step().into_iter().find_map(|change| match change {
            Change::StartSwitchover { target, .. } => Some(Ok(target)),
            Change::EndRequest { outcome: Err(why), .. } => Some(Err(why)),
            _ => None,
        });
        assert_eq!(outcome, Some(expected.map_err(str::to_owned)));
    }
}

#[test]
fn an_election_passes_over_a_node_whose_fault_lasts() {
    for kind in ["link", "disk-fails"] {
        let mut state = open_cluster();
        let trouble = Change::BeginTrouble {
            id: format!("{kind}/n1"),
            about: Some(name(1)),
            severity: TroubleSeverity::Warning,
            text: String::new(),
            since_ms: 0,
            evidence: Evidence::new(),
        };
        for change in [Change::RaiseLevel { level: FeatureLevel::NEWEST }, trouble, begin_epoch(&state)] {
            apply_ok(&mut state, change);
        }
        let ElectionResult::Elect { primary, .. } = run_election(&state, &reports(&state)) else {
            panic!("all have sealed")
        };
        assert_eq!(primary, name(2), "{kind}");
        assert!(state.handicap(&name(1)).is_some());
    }
}

#[test]
fn a_starved_primary_has_more_time_and_a_slow_disk_is_no_better_successor() {
    let after = |strain, has_slow_disk| {
        let mut scene = scene();
        scene.service(1).strain = strain;
        for i in [2, 3] {
            (scene.service(i).no_sessions, scene.service(i).has_slow_disk) = (names(&[1]), has_slow_disk);
        }
        scene.failover(|_| {}).map(|(ms, _)| ms)
    };
    assert_eq!([after(1, false), after(8, false), after(1, true)], [Some(2000), Some(16_000), None]);
}

#[test]
fn an_election_waits_only_for_the_replay_of_a_standby_that_has_more_or_is_sounder() {
    let winner = |received: Option<u64>, differing: &[usize]| {
        let mut state = open_cluster();
        apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
        for node in differing.iter().copied().map(name) {
            let differs = Change::BeginTrouble {
                id: format!("copies-differ/{node}"),
                about: Some(node),
                severity: TroubleSeverity::Critical,
                text: "a test".to_owned(),
                since_ms: 0,
                evidence: BTreeMap::new(),
            };
            apply_ok(&mut state, differs);
        }
        let change = begin_epoch(&state);
        apply_ok(&mut state, change);
        let mut scene = Scene::of(state);
        scene.reports.remove(&name(1));
        let seal = scene.report(2).seal.as_mut().unwrap();
        let (epoch, sealed) = (seal.epoch, seal.position.take().unwrap());
        scene.service(2).received =
            received.map(|offset| (epoch, trine_protocol::Position { offset, ..sealed }));
        scene.step().into_iter().find_map(|change| match change {
            Change::Elect { rule, position, .. } if position == sealed => Some(rule),
            _ => None,
        })
    };
    let elected = Some(rule(3, &[2]));
    assert_eq!([None, Some(10), Some(11)].map(|at| winner(at, &[])), [None, elected.clone(), None]);
    assert_eq!(winner(Some(10), &[3]), None, "a sound copy with the same log is worth the wait");
    assert_eq!([winner(Some(9), &[3]), winner(Some(10), &[2, 3])], [elected.clone(), elected]);
}

#[test]
fn a_new_fault_does_not_wait_if_the_last_one_is_over() {
    let second_failover = |heals: bool| {
        let shut_out =
            |s: &mut Scene| [2, 3].into_iter().for_each(|i| s.service(i).no_sessions = names(&[1]));
        let mut first = scene();
        first.failover(shut_out).unwrap();
        first.state.epoch = first.state.epoch.next();
        let mut second = Scene { controller: first.controller, ms: first.ms, ..Scene::of(first.state) };
        if heals {
            second.step();
        }
        second.failover(shut_out).unwrap().0
    };
    assert_eq!([true, false].map(second_failover), [2000, 29_900]);
}

#[test]
fn strain_excuses_a_slow_agent_and_no_blocked_port() {
    let after = [&[][..], &[2], &[2, 3]].map(|blocked| {
        let mut scene = scene();
        scene.service(1).strain = 16;
        [2, 3].into_iter().for_each(|i| scene.service(i).no_sessions = names(&[1]));
        blocked.iter().for_each(|i| scene.service(*i).blocked = names(&[1]));
        scene.failover(|_| ()).unwrap().0
    });
    assert_eq!(after, [32_000, 32_000, 2000]);
}

#[test]
fn a_primary_without_room_hands_over_only_to_a_node_that_it_has_just_reached() {
    let targets = [None, Some(names(&[])), Some(names(&[3]))].map(|tried| {
        let mut scene = scene();
        (scene.report(1).short_of_room, scene.service(1).successors) = (true, tried);
        scene.step().into_iter().find_map(|change| match change {
            Change::StartSwitchover { target, .. } => Some(target),
            _ => None,
        })
    });
    assert_eq!(targets, [Some(name(2)), None, Some(name(3))]);
}
