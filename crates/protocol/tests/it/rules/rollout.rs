//! The rollout of values: single decisions, and a search through all orders of its steps.

use std::collections::HashSet;

use trine_protocol::{
    ApplyOutcome, Change, ClusterSettings, ClusterState, DatabaseState, FeatureLevel, NextStep,
    PendingRestart, RolloutReport, RolloutStep, SpecificationEdit, next_step,
};

use super::common::{apply, apply_ok, begin_epoch, elect_primary, name, open_cluster, report, rule};

/// No database starts with this value.
const BAD: &str = "bad";

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    /// The revision that the agent has loaded.
    loaded: u64,
    /// The value with which the database runs. `None`: it is stopped.
    running: Option<String>,
    /// The last turn in which it has stopped.
    stopped_in: u64,
    has_crashed: bool,
    /// What the leader has last heard: whether the database runs, and the rest.
    heard: (bool, RolloutReport),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    state: ClusterState,
    nodes: [Node; 3],
    edits: Vec<&'static str>,
    crashes: u8,
}

impl World {
    fn new(edits: &[&'static str], crashes: u8) -> Self {
        let state = ClusterState { level: FeatureLevel::SPECIFICATION, ..open_cluster() };
        let node =
            Node { running: Some(String::new()), heard: (true, RolloutReport::default()), ..Node::default() };
        Self { state, nodes: [node.clone(), node.clone(), node], edits: edits.to_vec(), crashes }
    }

    fn value(&self, revision: u64) -> String {
        self.state.specification.values_at(revision).remove("key").unwrap_or_default()
    }

    fn leads(&self, i: usize) -> bool {
        self.state.primary() == Some(&name(i + 1))
    }

    fn edit(&mut self, value: &str, settings: Option<ClusterSettings>) {
        let (after, values) =
            (self.state.specification.revision, [("key".into(), Some(value.into()))].into());
        apply_ok(
            &mut self.state,
            Change::Revise(SpecificationEdit { after, values, settings, ..Default::default() }),
        );
    }

    /// The agent loads its revision, and either uses its turn or reports.
    fn look(&mut self, i: usize) {
        let revision = self.state.specification.revision_for(&name(i + 1));
        let (value, leads) = (self.value(revision), self.leads(i));
        let turn =
            self.state.specification.turn.as_ref().filter(|t| t.node == name(i + 1)).map_or(0, |t| t.number);
        let node = &mut self.nodes[i];
        node.loaded = revision;
        let restart =
            node.running.as_ref().filter(|v| **v != value).map(|_| PendingRestart::Database("key".into()));
        if restart.is_some() && turn > node.stopped_in && !leads {
            (node.running, node.stopped_in) = (None, turn);
            return;
        }
        let rejected = (node.running.is_none() && value == BAD).then(|| "it does not start".to_owned());
        node.heard = (
            node.running.is_some(),
            RolloutReport { revision, epoch: self.state.epoch, restart, awaits: None, rejected, turn },
        );
    }

    fn start(&mut self, i: usize) {
        let value = self.value(self.nodes[i].loaded);
        if self.nodes[i].running.is_none() && value != BAD {
            (self.nodes[i].running, self.nodes[i].has_crashed) = (Some(value), false);
        }
    }

    fn next(&self) -> NextStep {
        let epoch = self.state.epoch;
        let reports = [0, 1, 2].map(|i| {
            let database = match (self.nodes[i].heard.0, self.leads(i)) {
                (false, _) => DatabaseState::Stopped,
                (true, true) => DatabaseState::Primary { epoch },
                (true, false) => DatabaseState::Following { epoch, streaming: true },
            };
            (name(i + 1), report(&self.state, database))
        });
        next_step(
            &self.state,
            &reports.iter().zip(&self.nodes).map(|((n, r), node)| (n, (r, &node.heard.1))).collect(),
        )
    }

    fn lead(&mut self) {
        match self.next() {
            NextStep::Take(step) => {
                let change = self.state.new_step(step);
                apply_ok(&mut self.state, change.clone());
                assert!(
                    matches!(apply(&mut self.state, change), ApplyOutcome::Refused(_)),
                    "a repeated step"
                );
            }
            NextStep::SwitchOver(_) => self.change_primary(false),
            NextStep::Done | NextStep::Wait(_) => {}
        }
    }

    fn change_primary(&mut self, has_crashed: bool) {
        let old = (0..3).find(|i| self.leads(*i)).unwrap();
        let Some(new) = (0..3).find(|i| *i != old && self.nodes[*i].running.is_some()) else { return };
        let node = &mut self.nodes[old];
        (node.running, node.heard.0, node.has_crashed) = (None, false, has_crashed);
        let change = begin_epoch(&self.state);
        apply_ok(&mut self.state, change);
        let change = elect_primary(&self.state, rule(new + 1, &[(new + 1) % 3 + 1, (new + 2) % 3 + 1]));
        apply_ok(&mut self.state, change);
        let epoch = self.state.epoch;
        apply_ok(&mut self.state, Change::BarrierPassed { epoch });
    }

    fn act(&mut self, action: usize) {
        let i = action % 3;
        match action {
            0..3 => self.look(i),
            3..6 => self.start(i),
            6 => self.lead(),
            7 if !self.edits.is_empty() => {
                let value = self.edits.remove(0);
                self.edit(value, None);
            }
            8.. if self.crashes > 0 => {
                self.crashes -= 1;
                if self.leads(i) {
                    self.change_primary(true);
                } else {
                    (self.nodes[i].running, self.nodes[i].has_crashed) = (None, true);
                }
            }
            _ => {}
        }
        self.state.events.clear();
        self.state.last_event = 0;
    }

    /// Repeats these actions until nothing changes.
    fn repeat(&mut self, actions: &[usize]) {
        (0..30).for_each(|_| actions.iter().for_each(|action| self.act(*action)));
    }
}

/// Visits every reachable world, and returns those in which nothing more happens. A step never restores an
/// earlier world, so the search ends only if each rollout does.
fn search(first: World, check: impl Fn(&World)) -> Vec<World> {
    let (mut seen, mut open, mut ends) = (HashSet::new(), vec![first], Vec::new());
    while let Some(world) = open.pop() {
        check(&world);
        let taken = world.nodes.iter().filter(|node| node.running.is_none() && !node.has_crashed).count();
        assert!(taken <= 1, "the rollout has taken two nodes: {world:?}");
        assert_ne!(world.value(world.state.specification.settled), BAD);
        assert!(seen.len() < 500_000, "a rollout does not end: {world:?}");
        let mut is_end = true;
        for action in 0..11 {
            let mut next = world.clone();
            next.act(action);
            is_end &= next == world;
            if next != world && seen.insert(next.clone()) {
                open.push(next);
            }
        }
        if is_end {
            let wanted = Some(world.value(world.state.specification.revision));
            assert!(
                world.next() == NextStep::Done && world.nodes.iter().all(|n| n.running == wanted),
                "{world:?}"
            );
            ends.push(world);
        }
    }
    assert!(!ends.is_empty());
    ends
}

#[test]
fn caution_holds_a_restart_but_no_rollback() {
    let mut world = World::new(&[], 0);
    let run = |world: &mut World| {
        for i in (0..3).cycle().take(90) {
            world.look(i);
            world.start(i);
            world.lead();
        }
    };
    world.state.restraints.caution = Some("a test".to_owned());
    world.edit("new", None);
    run(&mut world);
    assert!(world.next().to_string().contains("cautious (a test)"));
    world.nodes[1].running = Some("new".to_owned());
    let back =
        world.state.new_step(trine_protocol::RolloutStep::RollBack { node: name(3), because: String::new() });
    apply_ok(&mut world.state, back);
    run(&mut world);
    assert_eq!((world.next(), world.nodes[1].running.as_deref()), (NextStep::Done, Some("")));
}

#[test]
fn a_restart_costs_one_switchover_in_any_order() {
    for end in search(World::new(&["new"], 0), |_| {}) {
        assert_eq!((end.state.epoch.0, end.nodes[0].running.as_deref()), (2, Some("new")));
    }
}

#[test]
fn a_bad_value_reaches_only_the_first_standby() {
    let check = |w: &World| assert!(w.value(w.nodes[0].loaded) != BAD && w.value(w.nodes[2].loaded) != BAD);
    for end in search(World::new(&[BAD], 0), check) {
        assert_eq!((end.state.epoch.0, end.state.specification.rollback_of(1).unwrap().number), (1, 2));
    }
}

#[test]
fn edits_and_a_crash_end_in_the_wanted_state_in_any_order() {
    for (edits, crashes) in
        [(&["new"][..], 1), (&[BAD], 1), (&["new", BAD], 0), (&[BAD, "new"], 0), (&["a", "b"], 0)]
    {
        search(World::new(edits, crashes), |_| {});
    }
}

#[test]
fn the_last_standby_is_not_taken() {
    let mut world = World::new(&["new"], 0);
    world.nodes[2].running = None;
    world.repeat(&[7, 0, 1, 2, 6]);
    assert_eq!(world.next().to_string(), "n2 can't be spared: n3 has to stream first");
    world.repeat(&[5, 2]);
    assert!(matches!(world.next(), NextStep::Take(RolloutStep::Restart { .. })));
    world.state.paused = Some(String::new());
    assert!(world.next().to_string().contains("paused"));
}

#[test]
fn a_node_gets_no_turn_while_a_client_works_through_it() {
    let mut world = World::new(&["new"], 0);
    world.repeat(&[7, 6]);
    world.look(1);
    world.nodes[1].heard.1.awaits = Some("a statement".to_owned());
    assert_eq!(world.next().to_string(), "n2 restarts after a statement");
    world.look(1);
    assert!(matches!(world.next(), NextStep::Take(RolloutStep::Restart { .. })));
}

#[test]
fn it_stops_at_a_node_that_does_not_come_back() {
    let mut world = World::new(&["new"], 0);
    world.repeat(&[7, 0, 1, 2, 6]);
    assert_eq!(world.next().to_string(), "n2 restarts, and is not back yet");
    assert_eq!(world.nodes.map(|node| node.loaded), [0, 1, 0]);
}

#[test]
fn the_lease_changes_only_with_an_epoch() {
    let mut world = World::new(&[], 0);
    world.edit("", Some(ClusterSettings { lease_ms: 3000, grace_ms: 1, ..ClusterSettings::default() }));
    for action in [0, 1, 2, 6].repeat(20) {
        world.act(action);
        assert_eq!(world.state.settings.lease_ms == 3000, world.state.epoch.0 == 2);
    }
    assert_eq!((world.state.epoch.0, world.state.settings.grace_ms), (2, 1));
}
