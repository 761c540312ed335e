//! The rule for slow nodes, under seeded distributions of latencies.

use std::collections::BTreeMap;

use trine_protocol::{
    AlarmKind, Change, ClusterState, Command, FeatureLevel, LinkSpeed, NodeSpeed, NodeWork, ObservedCluster,
    Problem, ReceivedReport, SlowPart, SlownessMonitor, TroubleMonitor, percentile,
};

use super::common::{apply_ok, at, begin_epoch, elect_primary, name, names, open_cluster, reports, rule};

/// What is true of a node in one second.
#[derive(Clone, Copy)]
struct Truth {
    /// How many times as long as normal the part takes.
    slowdown: f64,
    /// 1: an ordinary load.
    work: f64,
    loss: f64,
}

const fn truth(slowdown: f64, work: f64) -> Truth {
    Truth { slowdown, work, loss: 0.0 }
}

const WELL: Truth = truth(1.0, 1.0);
const IDLE: Truth = truth(1.0, 0.0);
const BROKEN: Truth = truth(10.0, 0.1);

struct Run {
    seed: u64,
    random: u64,
    part: SlowPart,
    state: ClusterState,
    monitors: (SlownessMonitor, TroubleMonitor),
    seen: ObservedCluster,
    second: u64,
    samples: [Vec<f64>; 3],
    primary: usize,
    /// The seconds of the moves.
    moves: Vec<u64>,
    stays: String,
    had_trouble: bool,
    /// Whether the troubles have their parts, and no texts. Otherwise they are as a release makes them.
    has_parts: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut state = open_cluster();
        apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
        Self {
            seed,
            random: seed,
            part: SlowPart::ALL[seed as usize % 6],
            state,
            monitors: Default::default(),
            seen: ObservedCluster { group: names(&[1, 2, 3]), ..ObservedCluster::default() },
            second: 0,
            samples: Default::default(),
            primary: 1,
            moves: Vec::new(),
            stays: String::new(),
            had_trouble: false,
            has_parts: seed % 7 > 2,
        }
    }

    fn of(part: SlowPart) -> Self {
        Self { part, ..Self::new(0) }
    }

    fn uniform(&mut self) -> f64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 40) as f64 / f64::from(1 << 24)
    }

    /// The median of ten samples, which scatter around the truth. One in fifty is a long stall.
    fn median(&mut self, node: usize, slowdown: f64) -> f64 {
        let stall = if self.uniform() < 0.02 { 100.0 } else { 1.0 };
        let sample = slowdown * stall * (0.7 * (self.uniform() - self.uniform())).exp();
        self.samples[node - 1].push(sample);
        percentile(self.samples[node - 1].iter().rev().take(10).copied(), 50).unwrap()
    }

    fn speeds(&mut self, truths: [Truth; 3]) -> [NodeSpeed; 3] {
        let medians = [1, 2, 3].map(|node| self.median(node, truths[node - 1].slowdown));
        let normal_ms = [1.0, 3.0, 8.0][self.seed as usize / 6 % 3];
        let ms = |part: SlowPart, i: usize| -> f64 {
            let normal = if part == SlowPart::Processor { 1.0 } else { normal_ms };
            if part == self.part { normal * medians[i] } else { normal }
        };
        [0, 1, 2].map(|i: usize| {
            let link = |j: usize| LinkSpeed {
                round_trip_ms: ms(SlowPart::Network, i).max(ms(SlowPart::Network, j)),
                loss: truths[i].loss.max(truths[j].loss),
            };
            let (parts, work) =
                (SlowPart::ALL.into_iter().filter(|p| *p != SlowPart::Network), truths[i].work);
            NodeSpeed {
                parts_ms: parts.map(|part| (part, ms(part, i))).collect(),
                links: (0..3).filter(|j| *j != i).map(|j| (name(j + 1), link(j))).collect(),
                work: NodeWork { cores: 2.0 * work, disk_bytes: 5e7 * work, writes: 9e3 * work },
            }
        })
    }

    /// `truth_of` gets a node, and whether it is the primary.
    fn pass(&mut self, seconds: u64, truth_of: impl Fn(usize, bool) -> Truth) {
        let all = names(&[1, 2, 3]);
        for _ in 0..seconds {
            self.second += 1;
            let (now, wall_ms) = (at(self.second * 1000), self.second * 1000);
            let truths = [1, 2, 3].map(|node| truth_of(node, node == self.primary));
            let (speeds, reports) = (self.speeds(truths), reports(&self.state));
            let (slowness, troubles) = &mut self.monitors;
            let mut slow = slowness.step(&self.state, &all.iter().zip(&speeds).collect());
            if self.has_parts {
                slow.nodes.values_mut().for_each(String::clear);
                self.seen.slow_parts = slowness.parts();
            }
            self.seen.slow = slow;
            self.seen.reports =
                reports.into_iter().map(|(n, report)| (n, ReceivedReport { report, at: now })).collect();
            let changes = troubles.step(&self.state, &self.seen, now, wall_ms);
            for change in changes.into_iter().chain(self.state.expired_slow_move(wall_ms)) {
                apply_ok(&mut self.state, change);
            }
            self.had_trouble |= !self.state.troubles.is_empty();
            let fresh: BTreeMap<_, _> =
                self.seen.reports.iter().map(|(n, r)| (n.clone(), &r.report)).collect();
            match slowness.successor(&self.state, &fresh, wall_ms) {
                Ok(Some(to)) => self.move_to((1..=3).find(|i| name(*i) == to).unwrap()),
                other => self.stays = other.err().unwrap_or_default(),
            }
        }
    }

    fn move_to(&mut self, to: usize) {
        let state = &mut self.state;
        let leave = Change::LeaveSlowPrimary { epoch: state.epoch, after: state.requests, to: name(to) };
        state.apply(&Command::new(name(1), self.second * 1000, leave));
        let ended = Change::EndRequest { number: state.requests, outcome: Ok(()) };
        for change in [ended, begin_epoch(state)] {
            apply_ok(state, change);
        }
        let elected = elect_primary(state, rule(to, &[to % 3 + 1, (to + 1) % 3 + 1]));
        for change in [elected, Change::BarrierPassed { epoch: state.epoch }] {
            apply_ok(state, change);
        }
        self.primary = to;
        self.moves.push(self.second);
    }

    fn troubles(&self) -> Vec<&str> {
        self.state.troubles.keys().map(String::as_str).collect()
    }
}

fn only(node: usize, truth: Truth) -> impl Fn(usize, bool) -> Truth {
    move |n, _| if n == node { truth } else { WELL }
}

#[test]
fn a_tenfold_slowdown_is_left_within_35_s_and_forgiven() {
    for seed in 0..1000 {
        let mut run = Run::new(seed);
        let work = if seed % 5 == 0 { 0.0 } else { 1.0 };
        run.pass(30, |_, _| truth(1.0, work));
        run.pass(35, |node, _| truth(if node == 1 { 10.0 } else { 1.0 }, work / 10.0));
        assert_eq!((run.moves.len(), run.state.slow_part(&name(1))), (1, Some(run.part)), "seed {seed}");
        assert_eq!(run.troubles(), ["slow/n1"], "seed {seed}");
        run.pass(45, |_, _| WELL);
        assert_eq!((run.moves.len(), run.troubles().len()), (1, 0), "seed {seed}");
    }
}

#[test]
fn the_slow_part_changes_within_one_trouble() {
    let mut run = Run { has_parts: true, ..Run::new(0) };
    run.pass(30, |_, _| WELL);
    let began = [SlowPart::DataDisk, SlowPart::LogDisk, SlowPart::DataDisk].map(|part| {
        run.part = part;
        run.pass(30, only(2, BROKEN));
        assert_eq!(run.state.slow_part(&name(2)), Some(part));
        run.state.slow_trouble(&name(2)).unwrap().since_ms
    });
    assert_eq!(began, [began[0]; 3]);
}

#[test]
fn nodes_that_are_slow_alike_are_no_trouble() {
    for seed in 0..1000 {
        let mut run = Run::new(seed);
        run.pass(20, |_, _| WELL);
        run.pass(60, |_, _| BROKEN);
        assert!(!run.had_trouble, "seed {seed}");
    }
}

#[test]
fn a_busy_node_is_no_trouble_until_it_breaks() {
    for seed in 0..500 {
        let mut run = Run::new(seed);
        // A standby is busy with readers.
        let node = 1 + seed as usize % 7 % 2;
        run.pass(20, |_, _| IDLE);
        for _ in 0..8 {
            let load = truth(10.0 + 20.0 * run.uniform(), 3.0 + run.uniform());
            run.pass(15, only(node, load));
        }
        assert!(!run.had_trouble, "seed {seed}");
        run.pass(30, only(node, truth(300.0, 0.3)));
        assert!(run.state.is_slow(&name(node)), "seed {seed}");
        assert_eq!(run.moves.len(), usize::from(node == 1), "seed {seed}");
    }
}

#[test]
fn slowness_that_follows_the_primary_causes_one_move_whoever_leads_consensus() {
    for seed in 0..100 {
        let mut run = Run::new(seed);
        run.pass(20, |_, _| WELL);
        for _ in 0..4 {
            run.pass(150, |_, leads| if leads { truth(20.0, 0.01) } else { IDLE });
            run.monitors = Default::default();
        }
        assert_eq!(run.moves.len(), 1, "seed {seed}");
        assert!(run.stays.contains("did not help"), "seed {seed}: {}", run.stays);
    }
}

#[test]
fn a_node_that_was_left_does_not_lead_again_for_an_hour() {
    let mut run = Run::of(SlowPart::LogDisk);
    for _ in 0..3 {
        run.pass(200, |_, _| WELL);
        run.pass(40, only(run.primary, BROKEN));
    }
    assert!(run.moves.len() == 2 && run.stays.contains("within the last hour"), "{}", run.stays);
    run.pass(3200, only(run.primary, BROKEN));
    assert_eq!((run.primary, run.moves[2] - run.moves[0]), (1, 3600));
}

#[test]
fn a_slow_primary_says_why_it_stays() {
    let stays = |slow_nodes: usize, edit: fn(&mut ClusterState)| {
        let mut run = Run::of(SlowPart::DataDisk);
        edit(&mut run.state);
        run.pass(20, |_, _| WELL);
        run.pass(200, |node, _| if node <= slow_nodes { BROKEN } else { WELL });
        assert!(run.moves.is_empty());
        run.stays
    };
    assert_eq!(stays(2, |_| {}), "n2 is slow, too");
    assert!(stays(1, |state| state.paused = Some("a test".to_owned())).contains("paused"));
    assert!(stays(1, |state| state.members.values_mut().for_each(|m| m.priority = 0)).contains("no standby"));
    let is_away = |state: &mut ClusterState| _ = state.specification.machines.vacant.insert(name(2));
    assert_eq!(stays(1, is_away), "n1 can't be spared: n2 has to stream first");
}

#[test]
fn a_distant_node_one_fast_disk_and_short_stalls_are_no_trouble() {
    let mut runs = [SlowPart::Network, SlowPart::DataDisk, SlowPart::DataDisk].map(Run::of);
    runs[0].pass(200, only(3, truth(40.0, 1.0)));
    runs[1].pass(200, |node, _| if node == 3 { IDLE } else { truth(10.0, 0.0) });
    for _ in 0..20 {
        runs[2].pass(12, |_, _| WELL);
        runs[2].pass(8, only(1, BROKEN));
    }
    assert_eq!(runs.map(|run| run.had_trouble), [false; 3]);
}

#[test]
fn bad_links_that_share_a_node_are_one_trouble() {
    let mut run = Run::of(SlowPart::Network);
    for node in [1, 2] {
        let cut = Problem { kind: AlarmKind::Link, other: Some(name(3)), text: "no answer".to_owned() };
        run.seen.problems.insert(name(node), vec![cut]);
    }
    run.pass(20, |_, _| WELL);
    assert_eq!(run.troubles(), ["link/n3"]);
    run.pass(40, only(3, Truth { loss: 0.5, ..WELL }));
    assert_eq!(run.troubles(), ["slow/n3"]);
    assert!(run.state.troubles["slow/n3"].text.contains("packet loss holds up 50 %"));
}

#[test]
fn a_primary_that_its_clients_overrun_under_a_quota_is_not_slow() {
    let had_trouble = |slowdown| {
        let mut run = Run::of(SlowPart::Processor);
        run.pass(20, |_, _| truth(1.0, 0.4));
        run.pass(150, only(1, truth(slowdown, 0.125)));
        run.had_trouble
    };
    assert_eq!(
        [had_trouble(320.0), had_trouble(32.0)],
        [false, true],
        "80 and 8 threads on a quarter of a core"
    );
}
