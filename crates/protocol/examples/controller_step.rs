//! Measures how long one step of the controller takes with the reports of seven nodes. Prints nanoseconds for
//! each step.
//!
//! `cargo run --release -p trine-protocol --example controller_step`

use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::time::Duration;

use trine_protocol::{
    ApplyOutcome, Change, ClusterSettings, ClusterState, Command, Controller, CopyState, DatabaseState,
    Epoch, FeatureLevel, Member, Moment, NodeName, NodeReport, Position, ReceivedReport, Seal, SyncRule,
};

const NODES: usize = 7;
const STEPS: u32 = 200_000;
const EPOCH: Epoch = Epoch(7);
const NOW: Moment = Moment::from_nanos(90_000_000_000);

fn main() -> Result<(), String> {
    let names: Vec<NodeName> =
        (1..=NODES).map(|i| format!("n{i}").parse()).collect::<Result<_, _>>().map_err(|e| format!("{e}"))?;
    let electing = electing(&names)?;
    let led = led(electing.clone(), &names)?;
    let views = [
        ("healthy, nothing to do", led.clone(), false),
        ("the primary is silent", led, true),
        ("election", electing, false),
    ];
    println!("{NODES} nodes, {STEPS} steps each");
    for (what, state, down) in views {
        let reports = reports(&names, &state, down);
        let mut controller = Controller::default();
        let decided = controller.step(&state, &reports, NOW).len();
        let nanos = time(|| {
            black_box(controller.step(black_box(&state), black_box(&reports), NOW));
        });
        println!("{what:<24} {nanos:>7} ns/step   ({decided} changes proposed)");
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a measurement of this machine, not a rule")]
fn time(mut step: impl FnMut()) -> u128 {
    let start = std::time::Instant::now();
    for _ in 0..STEPS {
        step();
    }
    start.elapsed().as_nanos() / u128::from(STEPS)
}

fn apply(state: &mut ClusterState, by: &NodeName, change: Change) -> Result<(), String> {
    match state.apply(&Command::new(by.clone(), 0, change)) {
        ApplyOutcome::Applied(_) => Ok(()),
        ApplyOutcome::Refused(why) => Err(why),
    }
}

/// Returns the state of a cluster whose seventh epoch has no primary yet.
fn electing(names: &[NodeName]) -> Result<ClusterState, String> {
    let seed = names.first().ok_or("no nodes")?;
    let member = |(i, n): (usize, &NodeName)| {
        let member =
            Member { zone: format!("z{i}"), address: format!("127.0.0.{i}"), voter: i < 5, priority: 100 };
        (n.clone(), member)
    };
    let mut state = ClusterState::default();
    let create = Change::Create {
        cluster: "bench".to_owned(),
        cluster_id: "1".to_owned(),
        engine: "postgres".to_owned(),
        settings: ClusterSettings { acks: 2, ..ClusterSettings::default() },
        members: names.iter().enumerate().map(member).collect(),
        seed: seed.clone(),
    };
    apply(&mut state, seed, create)?;
    let begin = Change::BeginEpoch {
        from: Epoch::ZERO,
        epoch: EPOCH,
        because: "a measurement".to_owned(),
        prefer: None,
        accept_loss: false,
        without: None,
        evidence: BTreeMap::new(),
    };
    apply(&mut state, seed, begin)?;
    Ok(state)
}

/// Returns the same state after the epoch has got a primary and is open.
fn led(mut state: ClusterState, names: &[NodeName]) -> Result<ClusterState, String> {
    let seed = names.first().ok_or("no nodes")?;
    let standbys = names.iter().skip(1).take(4).cloned().collect();
    let rule = SyncRule { primary: seed.clone(), standbys, acks: 2 };
    let elect = Change::Elect {
        epoch: EPOCH,
        primary: seed.clone(),
        rule,
        caretaker: false,
        position: Position::default(),
        evidence: BTreeMap::new(),
    };
    apply(&mut state, seed, elect)?;
    apply(&mut state, seed, Change::BarrierPassed { epoch: EPOCH })?;
    Ok(state)
}

/// Returns the reports of the nodes. `down`: the primary is silent. Otherwise all nodes are healthy.
fn reports(names: &[NodeName], state: &ClusterState, down: bool) -> BTreeMap<NodeName, ReceivedReport> {
    let position = Position { epoch: Epoch(6), offset: 1 << 34 };
    let report = |(i, name): (usize, &NodeName)| {
        let database = match (state.leadership().is_some(), i) {
            (false, _) => DatabaseState::Sealed,
            (true, 0) => DatabaseState::Primary { epoch: EPOCH },
            (true, _) => DatabaseState::Following { epoch: EPOCH, streaming: !down },
        };
        let lease_left = Duration::ZERO;
        let seal = Seal { epoch: EPOCH, lease_left, position: Some(position), log_reset: false };
        let report = NodeReport {
            promised: EPOCH,
            seen: EPOCH,
            silence: Duration::from_millis(if down { 900 } else { 50 }),
            seal: state.leadership().is_none().then_some(seal),
            data: CopyState::Complete,
            database,
            floor: position.epoch,
            position: Some(position),
            replay_lag: 0,
            failed: None,
            stepped_down: None,
            needs: None,
            standbys: names.iter().map(|n| (n.clone(), position)).collect(),
            reaches: BTreeSet::new(),
            short_of_room: false,
            acknowledged: Position::default(),
            proof: trine_protocol::Proof::Proved,
            is_clone: false,
            level: FeatureLevel::default(),
        };
        (name.clone(), ReceivedReport { report, at: NOW })
    };
    names.iter().enumerate().filter(|(i, _)| !(down && *i == 0)).map(report).collect()
}
