//! Three autoscalers with simulated machines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use trine_protocol::{Moment, NodeName};

use crate::*;

const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

const POLICY: ScalingPolicy = ScalingPolicy {
    metric: ScalingMetric::Connections,
    target: 100,
    min: 0,
    max: 5,
    window: seconds(10),
    scale_out_cooldown: seconds(30),
    scale_in_cooldown: seconds(30),
    scale_in: true,
    start_timeout: seconds(90),
    drain_timeout: seconds(20),
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Hooks {
    Work,
    /// `up` succeeds, but the machine never reports.
    Silent,
    /// Both hooks fail, `up` after it has made the machine.
    Fail,
}

struct World {
    policy: ScalingPolicy,
    now: Moment,
    nodes: Vec<Autoscaler>,
    leader: usize,
    records: Vec<(NodeName, ScalingRecord)>,
    /// `None`: the machine does not report.
    machines: BTreeMap<NodeName, Option<ObservedPhase>>,
    hooks: Hooks,
    load: f64,
    standbys: usize,
    /// The sessions of each replica.
    connections: u32,
    actions: Vec<(Moment, ScalingAction)>,
}

impl World {
    fn new(policy: ScalingPolicy) -> Self {
        Self {
            policy,
            now: Moment::ZERO,
            nodes: (0..3).map(|_| Autoscaler::new(policy)).collect(),
            leader: 0,
            records: Vec::new(),
            machines: BTreeMap::new(),
            hooks: Hooks::Work,
            load: 0.0,
            standbys: 2,
            connections: 0,
            actions: Vec::new(),
        }
    }

    fn record(&mut self, name: &NodeName, record: ScalingRecord) {
        self.records.push((name.clone(), record));
        self.nodes.iter_mut().for_each(|node| node.apply(self.now, name, record));
    }

    fn restart(&mut self, node: usize) {
        self.nodes[node] = Autoscaler::new(self.policy);
        self.records.iter().for_each(|(name, record)| self.nodes[node].apply(self.now, name, *record));
    }

    fn run(&mut self, time_s: u64) {
        for _ in 0..time_s {
            self.now = self.now + seconds(1);
            let mut replicas = Vec::new();
            for (name, phase) in &mut self.machines {
                let Some(phase) = phase else { continue };
                if self.nodes.iter().any(|node| node.must_drain(name)) {
                    *phase = ObservedPhase::Draining;
                }
                replicas.push(ObservedReplica {
                    name: name.clone(),
                    phase: *phase,
                    connections: self.connections,
                });
            }
            let (total, standbys) = (self.load, self.standbys);
            let load = ReaderLoad { total, standbys, replicas: replicas.len(), has_sessions: total > 0.0 };
            self.nodes.iter_mut().for_each(|node| node.observe(self.now, &replicas, Some(load)));
            if let Some(action) = self.nodes[self.leader].decide(self.now, true) {
                self.act(&action);
                self.actions.push((self.now, action));
            }
        }
    }

    fn act(&mut self, action: &ScalingAction) {
        match action {
            ScalingAction::Add(count) => {
                for _ in 0..*count {
                    let name: NodeName = format!("auto-{}", self.records.len()).parse().unwrap();
                    self.record(&name, ScalingRecord::Requested);
                    let phase = (self.hooks == Hooks::Work).then_some(ObservedPhase::Serving);
                    self.machines.insert(name.clone(), phase);
                    if self.hooks == Hooks::Fail {
                        self.nodes[self.leader].start_failed(self.now, &name, "up fails".to_owned());
                    }
                }
            }
            ScalingAction::Confirm(name) => self.record(name, ScalingRecord::Started),
            ScalingAction::Drain(name) => self.nodes[self.leader].drain(self.now, name),
            ScalingAction::Remove(name, _) if self.hooks == Hooks::Fail => {
                self.nodes[self.leader].removal_failed(self.now, name, "down fails".to_owned());
            }
            ScalingAction::Remove(name, _) => {
                self.machines.remove(name);
                self.record(name, ScalingRecord::Removed);
            }
        }
    }

    fn additions(&self) -> Vec<usize> {
        let count = |(_, action): &(Moment, ScalingAction)| match action {
            ScalingAction::Add(count) => Some(*count),
            _ => None,
        };
        self.actions.iter().filter_map(count).collect()
    }

    fn removals(&self) -> Vec<(Moment, RemovalReason)> {
        let reason = |(at, action): &(Moment, ScalingAction)| match action {
            ScalingAction::Remove(_, reason) => Some((*at, *reason)),
            _ => None,
        };
        self.actions.iter().filter_map(reason).collect()
    }
}

#[test]
fn out_in_one_step_and_in_one_by_one() {
    let mut world = World { load: 450.0, ..World::new(POLICY) };
    world.run(100);
    assert_eq!((world.additions(), world.nodes[0].value()), (vec![3], Some(90.0)));
    // Two replicas would be just enough.
    world.load = 390.0;
    world.run(200);
    assert_eq!(world.machines.len(), 3);
    world.load = 0.0;
    world.run(200);
    let removals = world.removals();
    assert!(world.machines.is_empty() && removals.iter().all(|(_, why)| *why == RemovalReason::Drained));
    assert!(removals.windows(2).all(|pair| pair[1].0.since(pair[0].0) >= POLICY.scale_in_cooldown));
}

#[test]
fn the_first_reader_of_a_volume_gets_a_replica() {
    let mut world = World { standbys: 0, ..World::new(POLICY) };
    world.run(50);
    assert!(world.machines.is_empty());
    world.load = 1.0;
    world.run(50);
    assert_eq!(world.additions(), [1]);
}

#[test]
fn long_sessions_delay_a_removal_until_the_timeout_and_scale_in_can_be_disabled() {
    for scale_in in [true, false] {
        let policy = ScalingPolicy { scale_in, ..POLICY };
        let mut world = World { load: 300.0, connections: 1, ..World::new(policy) };
        world.run(50);
        world.load = 1.0;
        world.run(200);
        let reasons: Vec<RemovalReason> = world.removals().into_iter().map(|(_, why)| why).collect();
        assert_eq!(reasons, Vec::from_iter(scale_in.then_some(RemovalReason::DrainTimeout)));
    }
}

#[test]
fn the_next_leader_waits_for_a_requested_replica_and_then_gives_it_up() {
    let mut world = World { hooks: Hooks::Silent, ..World::new(ScalingPolicy { min: 1, ..POLICY }) };
    world.run(5);
    world.restart(1);
    (world.leader, world.hooks) = (1, Hooks::Work);
    world.run(80);
    assert_eq!(world.additions(), [1]);
    world.run(20);
    assert_eq!((world.additions(), world.removals()[0].1), (vec![1, 1], RemovalReason::NeverReported));

    world.machines.values_mut().for_each(|phase| *phase = None);
    world.run(10);
    assert!(world.nodes[1].problem().is_some());
    world.run(60);
    assert_eq!((world.removals()[1].1, world.nodes[1].problem()), (RemovalReason::Lost, None));
}

#[test]
fn failing_hooks_are_a_problem_until_they_work() {
    let mut world = World { hooks: Hooks::Fail, ..World::new(ScalingPolicy { min: 1, ..POLICY }) };
    world.run(69);
    assert_eq!((world.additions().len(), world.nodes[0].problem().unwrap().as_str()), (3, "up fails"));
    world.hooks = Hooks::Work;
    world.run(100);
    assert_eq!((world.machines.len(), world.nodes[0].problem()), (1, None));
}

#[test]
fn replicas_that_end_after_their_first_report_come_ever_more_slowly() {
    let mut world = World::new(ScalingPolicy { min: 2, ..POLICY });
    // A machine that ends before its first report would be a failed start, not a loss.
    let end_all = |world: &mut World| {
        for (name, phase) in &mut world.machines {
            if world.records.contains(&(name.clone(), ScalingRecord::Started)) {
                *phase = None;
            }
        }
    };
    for round in 0..720 {
        world.leader = round / 100 % 3;
        world.run(5);
        end_all(&mut world);
    }
    let machines: usize = world.additions().into_iter().sum();
    assert!(machines <= 22, "{machines} machines in an hour");
    assert!(world.nodes[world.leader].problem().unwrap().contains("times in a row"));

    // Replicas that have worked for long are replaced at once.
    world.run(1500);
    assert_eq!((world.machines.len(), world.nodes[world.leader].problem()), (2, None));
    end_all(&mut world);
    world.run(70);
    assert!(world.machines.values().filter(|phase| phase.is_some()).count() == 2);
}

proptest! {
    #[test]
    fn no_history_leaves_too_many_machines_or_removes_those_of_people(
        (min, more, own) in (0..3_usize, 0..4_usize, 0..3_usize),
        history in prop::collection::vec((0..8_u8, 0..900_u32, 1..40_u64), 0..30),
    ) {
        let max = min + more;
        let mut world = World::new(ScalingPolicy { min, max, ..POLICY });
        let of_people: BTreeSet<NodeName> = (0..own).map(|n| format!("r{n}").parse().unwrap()).collect();
        world.machines.extend(of_people.iter().map(|name| (name.clone(), Some(ObservedPhase::Serving))));
        for (change, number, time_s) in history {
            let node = number as usize % 3;
            match change {
                0 => world.leader = node,
                1 => world.restart(node),
                2 => world.hooks = [Hooks::Work, Hooks::Silent, Hooks::Fail][node],
                3 => {
                    let managed = world.machines.iter_mut().filter(|(name, _)| is_managed(name));
                    managed.take(1).for_each(|(_, phase)| *phase = None);
                }
                _ => world.load = f64::from(number),
            }
            for _ in 0..time_s {
                world.run(1);
                prop_assert!(world.machines.len() <= max.max(own), "{:?}", world.actions);
            }
        }
        (world.hooks, world.load) = (Hooks::Work, 0.0);
        world.run(1000);
        prop_assert!(of_people.iter().all(|name| world.machines.contains_key(name)));
        prop_assert!(world.machines.values().all(|phase| *phase == Some(ObservedPhase::Serving)));
        prop_assert_eq!(world.machines.len(), min.max(own));
    }
}
