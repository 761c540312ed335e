//! Helpers for the tests of single decisions: a cluster of three nodes and its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trine_protocol::{
    ApplyOutcome, Change, ClusterSettings, ClusterState, Command, Controller, CopyState, DatabaseState,
    ElectionResult, Epoch, EpochState, FeatureLevel, Member, Moment, NodeName, NodeReport, ObservedCluster,
    Position, ReceivedReport, Seal, SyncRule, elect,
};

pub(crate) fn name(i: usize) -> NodeName {
    format!("n{i}").parse().unwrap()
}

pub(crate) fn names(these: &[usize]) -> BTreeSet<NodeName> {
    these.iter().map(|i| name(*i)).collect()
}

pub(crate) fn rule(primary: usize, standbys: &[usize]) -> SyncRule {
    let acks = standbys.len().min(1);
    SyncRule { primary: name(primary), standbys: names(standbys), acks }
}

pub(crate) fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

pub(crate) fn apply(state: &mut ClusterState, change: Change) -> ApplyOutcome {
    state.apply(&Command::new(name(1), 0, change))
}

pub(crate) fn apply_ok(state: &mut ClusterState, change: Change) {
    let outcome = apply(state, change);
    assert!(matches!(outcome, ApplyOutcome::Applied(_)), "{outcome:?}");
}

pub(crate) fn begin_epoch(state: &ClusterState) -> Change {
    Change::BeginEpoch {
        from: state.epoch,
        epoch: state.epoch.next(),
        because: "a test".to_owned(),
        prefer: None,
        accept_loss: false,
        without: None,
        evidence: BTreeMap::new(),
    }
}

pub(crate) fn elect_primary(state: &ClusterState, rule: SyncRule) -> Change {
    Change::Elect {
        epoch: state.epoch,
        primary: rule.primary.clone(),
        rule,
        caretaker: false,
        position: Position::default(),
        evidence: BTreeMap::new(),
    }
}

pub(crate) fn change_rule(state: &ClusterState, rule: SyncRule) -> Change {
    Change::ChangeRule { epoch: state.epoch, rule, because: "a test".to_owned() }
}

/// Returns a cluster of three nodes. n1 has the first copy. Epoch 1 has no primary yet.
pub(crate) fn new_cluster() -> ClusterState {
    let member =
        |i: usize| Member { zone: i.to_string(), address: String::new(), voter: true, priority: 100 };
    let mut state = ClusterState::default();
    apply_ok(
        &mut state,
        Change::Create {
            cluster: "test".to_owned(),
            cluster_id: "1".to_owned(),
            engine: "log".to_owned(),
            settings: ClusterSettings::default(),
            members: (1..=3).map(|i| (name(i), member(i))).collect(),
            seed: name(1),
        },
    );
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    state
}

/// Returns a cluster that is open. n1 is the primary, and n2 and n3 may acknowledge.
pub(crate) fn open_cluster() -> ClusterState {
    let mut state = new_cluster();
    let change = elect_primary(&state, rule(1, &[2, 3]));
    apply_ok(&mut state, change);
    let epoch = state.epoch;
    apply_ok(&mut state, Change::BarrierPassed { epoch });
    state
}

pub(crate) fn report(state: &ClusterState, database: DatabaseState) -> NodeReport {
    let position = Some(Position { epoch: Epoch(1), offset: 10 });
    let standbys = match database {
        DatabaseState::Primary { .. } => {
            state.members.keys().cloned().zip(position.iter().copied().cycle()).collect()
        }
        _ => BTreeMap::new(),
    };
    NodeReport {
        promised: state.epoch,
        seen: state.leadership().map_or(Epoch::ZERO, |_| state.epoch),
        silence: Duration::ZERO,
        seal: state.leadership().is_none().then_some(Seal {
            epoch: state.epoch,
            lease_left: Duration::ZERO,
            position,
            log_reset: false,
        }),
        data: CopyState::Complete,
        database,
        floor: Epoch(1),
        position,
        replay_lag: 0,
        failed: None,
        stepped_down: None,
        needs: None,
        standbys,
        reaches: BTreeSet::new(),
        short_of_room: false,
        acknowledged: Position::default(),
        proof: trine_protocol::Proof::Proved,
        is_clone: false,
        level: FeatureLevel::default(),
    }
}

/// Returns the reports of the nodes of a healthy cluster.
pub(crate) fn reports(state: &ClusterState) -> BTreeMap<NodeName, NodeReport> {
    let database = |n: &NodeName| match &state.epoch_state {
        EpochState::Electing { .. } => DatabaseState::Sealed,
        EpochState::Led(h) if h.primary == *n => DatabaseState::Primary { epoch: state.epoch },
        EpochState::Led(_) => DatabaseState::Following { epoch: state.epoch, streaming: true },
    };
    state.members.keys().map(|n| (n.clone(), report(state, database(n)))).collect()
}

pub(crate) fn step(
    controller: &mut Controller,
    state: &ClusterState,
    reports: &BTreeMap<NodeName, NodeReport>,
    now: Moment,
) -> Vec<Change> {
    controller.step(state, &observed(reports, now), now)
}

pub(crate) fn observed(reports: &BTreeMap<NodeName, NodeReport>, at: Moment) -> ObservedCluster {
    let reports =
        reports.iter().map(|(n, r)| (n.clone(), ReceivedReport { report: r.clone(), at })).collect();
    ObservedCluster { reports, ..ObservedCluster::default() }
}

pub(crate) fn run_election(state: &ClusterState, reports: &BTreeMap<NodeName, NodeReport>) -> ElectionResult {
    elect(state, &reports.iter().map(|(n, r)| (n.clone(), r)).collect())
}
