//! Measures the duration of a step of the controller. The controller is pure code, so it is called many times
//! in a loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use trine_protocol::{
    Change, ClusterSettings, ClusterState, Command, Controller, CopyState, DatabaseState, Epoch,
    FeatureLevel, Member, Moment, NodeName, NodeReport, ObservedCluster, Position, ReceivedReport, SyncRule,
};
use trine_tests::now_ns;

use crate::machine::seconds;
use crate::results::{Results, Section};

const NODES: usize = 7;
const STEPS: u32 = 100_000;

fn name(number: usize) -> NodeName {
    format!("n{number}").parse().unwrap()
}

/// The state of a cluster of seven nodes whose second epoch is open.
fn state() -> ClusterState {
    let members: BTreeMap<NodeName, Member> = (1..=NODES)
        .map(|n| {
            (
                name(n),
                Member {
                    zone: format!("z{n}"),
                    address: format!("10.0.0.{n}"),
                    voter: n <= 5,
                    priority: 100,
                },
            )
        })
        .collect();
    let rule = SyncRule { primary: name(1), standbys: (2..=5).map(name).collect::<BTreeSet<_>>(), acks: 2 };
    let mut state = ClusterState::default();
    let changes = [
        Change::Create {
            cluster: "bench".into(),
            cluster_id: "0".into(),
            engine: "postgres".into(),
            settings: ClusterSettings { acks: 2, ..ClusterSettings::default() },
            members,
            seed: name(1),
        },
        Change::BeginEpoch {
            from: Epoch(0),
            epoch: Epoch(2),
            because: "the first".into(),
            prefer: None,
            accept_loss: false,
            without: None,
            evidence: BTreeMap::new(),
        },
        Change::Elect {
            epoch: Epoch(2),
            primary: name(1),
            rule,
            caretaker: false,
            position: Position::default(),
            evidence: BTreeMap::new(),
        },
        Change::BarrierPassed { epoch: Epoch(2) },
    ];
    for change in changes {
        state.apply(&Command::new(name(1), 0, change));
    }
    state
}

fn reports(state: &ClusterState, now: Moment) -> BTreeMap<NodeName, ReceivedReport> {
    let position = Position { epoch: state.epoch, offset: 1 << 30 };
    let standbys: BTreeMap<NodeName, Position> = (2..=NODES).map(|n| (name(n), position)).collect();
    (1..=NODES)
        .map(|n| {
            let database = if n == 1 {
                DatabaseState::Primary { epoch: state.epoch }
            } else {
                DatabaseState::Following { epoch: state.epoch, streaming: true }
            };
            let report = NodeReport {
                promised: state.epoch,
                seen: state.epoch,
                silence: Duration::from_millis(50),
                seal: None,
                data: CopyState::Complete,
                database,
                floor: state.epoch,
                position: Some(position),
                replay_lag: 0,
                failed: None,
                stepped_down: None,
                needs: None,
                standbys: if n == 1 { standbys.clone() } else { BTreeMap::new() },
                reaches: BTreeSet::new(),
                short_of_room: false,
                acknowledged: Position::default(),
                proof: trine_protocol::Proof::Proved,
                is_clone: false,
                level: FeatureLevel::default(),
            };
            (name(n), ReceivedReport { report, at: now })
        })
        .collect()
}

pub(crate) fn run(results: &mut Results) -> Result<()> {
    let mut rows = Vec::new();
    let mut data = Vec::new();
    let quiet = state();
    let mut electing = state();
    electing.apply(&Command {
        by: name(2),
        at_ms: 0,
        actor: None,
        change: Change::BeginEpoch {
            from: Epoch(2),
            epoch: Epoch(3),
            because: "the primary is silent".into(),
            prefer: None,
            accept_loss: false,
            without: None,
            evidence: BTreeMap::new(),
        },
    });
    for (what, state) in [("all is well", &quiet), ("an election", &electing)] {
        let mut controller = Controller::default();
        let reports =
            ObservedCluster { reports: reports(state, Moment::from_nanos(1)), ..Default::default() };
        let start = now_ns();
        let mut proposed = 0;
        for n in 0..STEPS {
            // Each step is 1 ns after the last one, so the reports stay fresh. A report is fresh for half a
            // second.
            let now = Moment::from_nanos(2 + u64::from(n));
            proposed +=
                std::hint::black_box(controller.step(std::hint::black_box(state), &reports, now)).len();
        }
        let each_us = seconds(now_ns() - start) * 1e6 / f64::from(STEPS);
        rows.push(vec![what.to_owned(), format!("{each_us:.2}"), "50".to_owned()]);
        data.push(json!({"what": what, "us": each_us, "steps": STEPS, "proposed": proposed}));
    }
    results.save(
        "Controller",
        Section {
            how: format!(
                "{STEPS} steps of the controller over a view of {NODES} nodes, in the protocol's own code."
            ),
            head: ["what", "µs a step", "aim"].map(str::to_owned).to_vec(),
            rows,
            data: json!(data),
        },
    )
}
