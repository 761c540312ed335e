//! What begins and ends caution, pauses for a time, and avoided zones.

use std::time::Duration;

use trine_protocol::{
    Actor, ActorRole, ApplyOutcome, Change, ClusterState, Command, Controller, Evidence, FeatureLevel,
    OperatorRequest, RestraintChange, RestraintMonitor, RolloutStep, SpecificationEdit, TroubleSeverity,
};

use super::common::{
    apply, at, begin_epoch, elect_primary, name, names, observed, open_cluster, reports, rule,
};

struct World {
    state: ClusterState,
    monitor: RestraintMonitor,
    ms: u64,
}

impl World {
    fn new() -> Self {
        let state = ClusterState { level: FeatureLevel::SPECIFICATION, ..open_cluster() };
        let mut world = Self { state, monitor: RestraintMonitor::default(), ms: 0 };
        world.pass(1);
        assert_eq!(world.state.restraints.watched, names(&[1, 2, 3]));
        world
    }

    fn apply(&mut self, change: Change) {
        let outcome = self.state.apply(&Command::new(name(1), self.ms, change));
        assert!(matches!(outcome, ApplyOutcome::Applied(_)), "{outcome:?}");
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.ms += 1000;
            let (all, minute) = (reports(&self.state), Duration::from_secs(60));
            if let Some(change) = self.monitor.step(&self.state, all.iter(), minute, at(self.ms), self.ms) {
                self.apply(Change::Restrain(change));
            }
        }
    }

    fn begin(&mut self, kind: &str, node: usize) {
        self.apply(Change::BeginTrouble {
            id: format!("{kind}/n{node}"),
            about: Some(name(node)),
            severity: TroubleSeverity::Warning,
            text: String::new(),
            since_ms: 0,
            evidence: Evidence::new(),
        });
    }

    fn end(&mut self, id: &str) {
        self.apply(Change::EndTrouble { id: id.to_owned(), since_ms: 0, lasted_ms: 0 });
    }

    fn fail_over(&mut self) {
        // The first new epoch fails before it opens.
        for _ in 0..2 {
            self.apply(begin_epoch(&self.state));
            self.apply(elect_primary(&self.state, rule(1, &[2, 3])));
        }
        self.apply(Change::BarrierPassed { epoch: self.state.epoch });
    }

    fn waits(&self) -> bool {
        self.state.restraint().is_some()
    }
}

#[test]
fn two_nodes_count_within_five_minutes_from_the_end_of_a_trouble() {
    for (gap, kind, node, waits) in
        [(299, "slow", 3, true), (301, "slow", 3, false), (1, "slow", 2, false), (1, "lag", 3, false)]
    {
        let mut w = World::new();
        w.begin("agent-unreachable", 2);
        w.pass(1000);
        w.end("agent-unreachable/n2");
        w.pass(gap);
        w.begin(kind, node);
        assert_eq!(w.waits(), waits, "{gap} {kind} {node}");
    }
}

#[test]
fn three_failovers_count_within_ten_minutes_and_a_relapse_at_once() {
    let mut w = World::new();
    for gap in [301, 301, 100] {
        w.fail_over();
        assert!(!w.waits());
        w.pass(gap);
    }
    for _ in 0..2 {
        w.fail_over();
        w.pass(59);
        assert!(w.waits());
        w.pass(2);
        assert!(!w.waits());
    }
}

#[test]
fn planned_outages_do_not_count() {
    let mut w = World::new();
    let drill = |i| Change::Restrain(RestraintChange::Excuse { node: Some(name(i)), for_ms: 3000 });
    for _ in 0..3 {
        w.apply(Change::StartSwitchover { epoch: w.state.epoch, target: name(2) });
        w.fail_over();
        w.apply(drill(1));
        w.pass(1);
        w.fail_over();
        w.pass(5);
    }
    assert!(!w.waits());
    let state = World::new().state;
    for change in [
        drill(2),
        state.new_step(RolloutStep::Restart { node: name(2), because: String::new() }),
        state.new_request(OperatorRequest::Rebuild { node: name(2) }),
    ] {
        let mut w = World::new();
        w.apply(change);
        w.pass(1);
        w.begin("standby-lost", 2);
        w.pass(10);
        w.begin("slow", 3);
        assert!(!w.waits());
    }
}

#[test]
fn a_person_ends_caution_and_only_new_failures_begin_it_again() {
    let members = Some(open_cluster().members);
    let replace = SpecificationEdit { members, replaces: Some(name(2)), ..SpecificationEdit::default() };
    for change in [Change::Resume, Change::Revise(replace)] {
        let mut w = World::new();
        w.begin("slow", 2);
        w.pass(1000);
        w.begin("slow", 3);
        w.pass(1000);
        assert!(w.waits());
        let actor =
            Some(Actor { name: String::new(), role: ActorRole::Operator, from: [127, 0, 0, 1].into() });
        w.state.apply(&Command { actor, ..Command::new(name(1), w.ms, change) });
        w.pass(5);
        w.begin("agent-unreachable", 2);
        w.end("slow/n3");
        w.begin("slow", 1);
        w.pass(5);
        assert!(!w.waits());
        w.begin("slow", 3);
        assert!(w.waits());
    }
}

#[test]
fn a_pause_ends_in_time_unless_a_later_one_has_no_end() {
    let mut w = World::new();
    let pause = Change::Restrain(RestraintChange::Pause { reason: String::new(), for_ms: 10_000 });
    w.apply(pause.clone());
    w.pass(9);
    assert!(w.waits());
    w.pass(1);
    assert!(!w.waits());
    w.apply(pause);
    w.apply(Change::Pause { reason: String::new() });
    w.pass(20);
    assert!(w.waits());
}

#[test]
fn a_zone_is_avoided_for_a_time_if_another_can_lead() {
    let avoid = |zone: &str| Change::Restrain(RestraintChange::Avoid { zone: zone.to_owned(), for_ms: 5000 });
    let refusal = |state: &ClusterState, zone: &str| format!("{:?}", apply(&mut state.clone(), avoid(zone)));
    let mut w = World::new();
    assert!(refusal(&open_cluster(), "1").contains("upgrade every node first"));
    assert!(refusal(&w.state, "x").contains("the zones are 1, 2, 3"));
    w.apply(avoid("1"));
    w.state.members.get_mut(&name(3)).unwrap().priority = 0;
    assert!(refusal(&w.state, "2").contains("no node could lead"));
    w.apply(avoid("3"));
    assert!(refusal(&w.state, "2").contains("the only zone"));
    w.apply(Change::Restrain(RestraintChange::Allow("3".to_owned())));
    w.pass(4);
    assert_eq!([1, 2, 3].map(|i| w.state.avoids(&name(i))), [true, false, false]);
    w.pass(1);
    assert!(!w.state.avoids(&name(1)));
}

#[test]
fn a_stopped_primary_is_no_failover_whatever_the_reason_says() {
    for (has_words, has_evidence, failovers) in [(true, false, 0), (false, true, 0), (false, false, 1)] {
        let mut world = World::new();
        let mut all = reports(&world.state);
        all.get_mut(&name(1)).unwrap().stepped_down = Some(world.state.epoch);
        let mut change = Controller::default().step(&world.state, &observed(&all, at(0)), at(0)).remove(0);
        let Change::BeginEpoch { because, evidence, .. } = &mut change else { panic!("{change:?}") };
        assert!(because.ends_with("has stepped down"), "releases apply the command by these words");
        because.retain(|_| has_words);
        evidence.retain(|_, _| has_evidence);
        world.apply(change);
        assert_eq!(world.state.restraints.failovers.len(), failovers);
    }
}
