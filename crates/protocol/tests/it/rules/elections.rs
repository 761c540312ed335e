//! Tests of elections: which node is elected, and when none is.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::{
    Change, ClusterState, Controller, CopyState, DatabaseState, ElectionResult, Epoch, EpochState,
    FeatureLevel, NodeReport, ObservedCluster, OperatorRequest, Position, Repair, SyncRule, TroubleSeverity,
    WAITS_FOR_APPLY,
};

use super::common::{
    apply_ok, at, begin_epoch, change_rule, elect_primary, name, names, new_cluster, observed, open_cluster,
    reports, rule, run_election, step,
};

#[test]
fn an_election_wants_a_majority_of_promises_and_safe_data() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let all = reports(&state);
    let without = |gone: &[usize]| {
        let gone = names(gone);
        all.iter()
            .filter(|(n, _)| !gone.contains(*n))
            .map(|(n, r)| (n.clone(), r.clone()))
            .collect::<BTreeMap<_, _>>()
    };
    assert!(matches!(run_election(&state, &without(&[1])), ElectionResult::Elect { .. }));
    assert!(matches!(run_election(&state, &without(&[1, 2])), ElectionResult::Wait(_)));
    let spoiled = |spoil: fn(&mut NodeReport)| {
        let mut some = without(&[1]);
        spoil(some.get_mut(&name(2)).unwrap());
        run_election(&state, &some)
    };
    assert!(matches!(spoiled(|r| r.data = CopyState::Incomplete), ElectionResult::Wait(_)));
    assert!(matches!(spoiled(|r| r.promised = Epoch(1)), ElectionResult::Wait(_)));
    assert!(matches!(spoiled(|r| r.seal.as_mut().unwrap().epoch = Epoch(1)), ElectionResult::Wait(_)));
    assert!(matches!(spoiled(|r| r.seal.as_mut().unwrap().position = None), ElectionResult::Wait(_)));
    assert!(matches!(
        spoiled(|r| r.seal.as_mut().unwrap().lease_left = Duration::from_millis(1)),
        ElectionResult::Wait(_)
    ));
}

#[test]
fn only_the_first_primary_of_a_single_node_waits_for_no_lease() {
    let elects_at_once = |mut state: ClusterState, members: usize| {
        // The log of the first copy already uses epoch 1.
        let begun = begin_epoch(&state);
        apply_ok(&mut state, begun);
        state.members.retain(|n, _| *n <= name(members));
        let mut all = reports(&state);
        all.values_mut().for_each(|r| r.seal.as_mut().unwrap().lease_left = Duration::from_secs(1));
        let changes = step(&mut Controller::default(), &state, &all, at(0));
        let is_elected = changes.iter().any(|change| matches!(change, Change::Elect { .. }));
        assert_eq!(is_elected, matches!(run_election(&state, &all), ElectionResult::Elect { .. }));
        is_elected
    };
    assert!(elects_at_once(new_cluster(), 1));
    assert!(!elects_at_once(new_cluster(), 3));
    assert!(!elects_at_once(ClusterState { begun: true, ..new_cluster() }, 1));
    let mut one_voter = new_cluster();
    one_voter.members.values_mut().skip(1).for_each(|member| member.voter = false);
    assert!(!elects_at_once(one_voter, 3));
}

#[test]
fn a_position_of_another_seal_counts_for_nothing() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let winner = |spoil: fn(&mut NodeReport)| {
        let mut all = reports(&state);
        let report = all.get_mut(&name(1)).unwrap();
        report.seal.as_mut().unwrap().position = Some(Position { epoch: Epoch(1), offset: 99 });
        spoil(report);
        match run_election(&state, &all) {
            ElectionResult::Elect { primary, rule, .. } => (primary, rule.standbys),
            ElectionResult::Wait(why) => panic!("{why:?}"),
        }
    };
    assert_eq!(winner(|_| ()).0, name(1));
    let others = (name(2), names(&[3]));
    assert_eq!(winner(|r| r.seal.as_mut().unwrap().epoch = Epoch(1)), others);
    assert_eq!(winner(|r| r.promised = Epoch(1)), others);
    assert_eq!(winner(|r| r.data = CopyState::Incomplete), others);
}

#[test]
fn the_data_epoch_comes_before_the_offset_and_those_before_preference_and_priority() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let winner = |state: &ClusterState, positions: [(u64, u64); 3]| {
        let mut all = reports(state);
        for (i, (epoch, offset)) in positions.into_iter().enumerate() {
            let position = Position { epoch: Epoch(epoch), offset };
            all.get_mut(&name(i + 1)).unwrap().seal.as_mut().unwrap().position = Some(position);
        }
        match run_election(state, &all) {
            ElectionResult::Elect { primary, caretaker, .. } => (primary, caretaker),
            ElectionResult::Wait(why) => panic!("{why:?}"),
        }
    };
    assert_eq!(winner(&state, [(1, 90), (2, 10), (1, 80)]), (name(2), false));
    assert_eq!(winner(&state, [(2, 10), (2, 10), (2, 11)]), (name(3), false));
    state.members.get_mut(&name(2)).unwrap().priority = 200;
    assert_eq!(winner(&state, [(2, 10), (2, 10), (2, 10)]), (name(2), false));
    let EpochState::Electing { prefer, .. } = &mut state.epoch_state else {
        panic!("the epoch has a primary")
    };
    *prefer = Some(name(3));
    assert_eq!(winner(&state, [(2, 10), (2, 10), (2, 10)]), (name(3), false));
    state.members.get_mut(&name(3)).unwrap().priority = 0;
    assert_eq!(winner(&state, [(2, 10), (2, 10), (2, 10)]), (name(2), false));
    assert_eq!(winner(&state, [(2, 10), (2, 10), (2, 11)]), (name(3), true));
}

#[test]
fn a_node_of_priority_0_makes_the_copies_of_those_that_may_lead() {
    let mut state = new_cluster();
    state.members.get_mut(&name(1)).unwrap().priority = 0;
    let mut all = reports(&state);
    for other in [2, 3] {
        let report = all.get_mut(&name(other)).unwrap();
        report.data = CopyState::Missing;
        report.seal.as_mut().unwrap().position = None;
    }
    assert!(matches!(run_election(&state, &all), ElectionResult::Elect { caretaker: true, .. }));
    state.members.get_mut(&name(2)).unwrap().priority = 0;
    state.members.get_mut(&name(3)).unwrap().priority = 0;
    assert!(matches!(run_election(&state, &all), ElectionResult::Wait(_)));
}

#[test]
fn a_lost_copy_does_not_make_the_primary_the_only_proof() {
    let mut state = open_cluster();
    let epoch = state.epoch;
    let change = change_rule(&state, rule(1, &[2]));
    apply_ok(&mut state, change);
    let number = state.leadership().unwrap().changes;
    apply_ok(&mut state, Change::RuleRuns { epoch, rule: rule(1, &[2]), number });
    let changes = |spoil: fn(&mut NodeReport)| {
        let mut all = reports(&state);
        all.remove(&name(3));
        let report = all.get_mut(&name(2)).unwrap();
        report.database = DatabaseState::Sealed;
        spoil(report);
        let changes = step(&mut Controller::default(), &state, &all, at(1000));
        changes.into_iter().find(|c| matches!(c, Change::ChangeRule { .. }))
    };
    assert_eq!(changes(|r| r.data = CopyState::Missing), None);
    assert_eq!(changes(|r| r.needs = Some(Repair::Rebuild)), None);
    let alone = changes(|r| r.needs = Some(Repair::Rewind));
    assert!(matches!(alone, Some(Change::ChangeRule { rule: r, .. }) if r == rule(1, &[])));
}

/// The promise of the node that is left out counts. Its copy reaches further than all others, so the copy
/// counts neither as a candidate nor as evidence.
#[test]
fn a_node_is_left_out_where_the_others_are_safe_and_enough() {
    let electing = |rule: SyncRule| {
        let mut state = open_cluster();
        if rule != *state.leadership().unwrap().target() {
            let (change, epoch) = (change_rule(&state, rule.clone()), state.epoch);
            apply_ok(&mut state, change);
            apply_ok(&mut state, Change::RuleRuns { epoch, rule, number: 1 });
        }
        let Change::BeginEpoch { from, epoch, because, prefer, accept_loss, evidence, .. } =
            begin_epoch(&state)
        else {
            panic!("it begins")
        };
        let without = Some(name(1));
        let begun = Change::BeginEpoch { from, epoch, because, prefer, accept_loss, without, evidence };
        apply_ok(&mut state, begun);
        let mut all = reports(&state);
        all.get_mut(&name(1)).unwrap().seal.as_mut().unwrap().position =
            Some(Position { epoch: Epoch(1), offset: 99 });
        (state, all)
    };
    let (state, mut all) = electing(rule(1, &[2, 3]));
    let ElectionResult::Elect { primary, rule: first, evidence, .. } = run_election(&state, &all) else {
        panic!("it is safe")
    };
    assert_eq!((primary, first, evidence["left out"].as_str()), (name(2), rule(2, &[3]), "n1"));
    let waits = |state: &ClusterState, all: &BTreeMap<_, _>, why: &str| match run_election(state, all) {
        ElectionResult::Wait(missing) => assert!(missing.iter().any(|m| m.contains(why)), "{missing:?}"),
        elected => panic!("{elected:?}"),
    };
    all.remove(&name(2));
    waits(&state, &all, "acknowledged by n1 and 1 of its standbys may be only on n1, n2");
    let (state, mut all) = electing(rule(1, &[2]));
    all.remove(&name(3));
    waits(&state, &all, "n2 would have 0 standbys without n1");
    let (mut state, mut all) = electing(rule(1, &[2, 3]));
    all.get_mut(&name(2)).unwrap().seal.as_mut().unwrap().position =
        Some(Position { epoch: Epoch(1), offset: 50 });
    state.members.get_mut(&name(2)).unwrap().priority = 0;
    waits(&state, &all, "n2 has the most data except for n1");
}

/// Returns the nodes that are elected one after another, and the final state. n1 is lost, and the database of
/// n2 does not run. n2 and n3 have the same data. `tail`: the number of entries that n2 writes when its start
/// fails.
fn who_leads_where_n2_fails(tail: u64) -> (Vec<usize>, ClusterState) {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let mut controller = Controller::default();
    let mut leaders = Vec::new();
    let mut written = 0;
    for now in (0..20_000).step_by(50) {
        let mut all = reports(&state);
        all.remove(&name(1));
        let n2 = all.get_mut(&name(2)).unwrap();
        if let Some(position) = n2.seal.as_mut().and_then(|s| s.position.as_mut()) {
            position.offset += written;
        }
        if state.primary() == Some(&name(2)) {
            n2.failed = Some((state.epoch, "its database has ended".to_owned()));
            written = tail;
        }
        for change in step(&mut controller, &state, &all, at(now)) {
            if let Change::Elect { primary, .. } = &change {
                leaders.push((1..=3).find(|i| name(*i) == *primary).unwrap());
            }
            apply_ok(&mut state, change);
        }
        if leaders.last() == Some(&3) {
            break;
        }
    }
    (leaders, state)
}

/// Two nodes have all data. The node that can run its database leads, and the copy of the other node counts.
#[test]
fn a_node_whose_database_does_not_run_leaves_to_the_other() {
    let (leaders, state) = who_leads_where_n2_fails(0);
    assert_eq!(leaders, [2, 2, 3]);
    assert_eq!(state.leadership().unwrap().rule, rule(3, &[2]), "n2 stores, and acknowledges");
}

/// n2 wrote these entries in epochs that never opened. They were never acknowledged, so n3 does not need
/// them.
#[test]
fn what_a_failed_start_wrote_does_not_bind_the_lead_to_the_node() {
    let (leaders, state) = who_leads_where_n2_fails(5);
    assert_eq!(leaders.last(), Some(&3), "{leaders:?}");
    assert_eq!(state.leadership().unwrap().rule, rule(3, &[]), "the copy of n2 has an end to lose first");
}

#[test]
fn a_position_proves_what_is_guarded_until_an_epoch_opens() {
    let mut state = open_cluster();
    apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let elect_at = |state: &mut ClusterState, offset: u64| {
        let Change::Elect { epoch, primary, rule, caretaker, evidence, .. } =
            elect_primary(state, rule(2, &[1, 3]))
        else {
            panic!("it elects")
        };
        let position = Position { epoch: Epoch(1), offset };
        apply_ok(state, Change::Elect { epoch, primary, rule, caretaker, position, evidence });
    };
    let alone = |state: &ClusterState, offset: u64| {
        // n2 votes, but has lost its copy.
        let mut all = reports(state);
        all.remove(&name(1));
        all.get_mut(&name(2)).unwrap().data = CopyState::Missing;
        all.get_mut(&name(3)).unwrap().seal.as_mut().unwrap().position =
            Some(Position { epoch: Epoch(1), offset });
        matches!(run_election(state, &all), ElectionResult::Elect { .. })
    };
    assert!(!alone(&state, 10), "n2 may have more");
    elect_at(&mut state, 10);
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    assert!(!alone(&state, 9));
    assert!(alone(&state, 10));
    // The later primary had more data. The acknowledged data did not grow.
    elect_at(&mut state, 12);
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    assert!(alone(&state, 10));
    // An epoch that opens acknowledges more data.
    elect_at(&mut state, 12);
    let epoch = state.epoch;
    apply_ok(&mut state, Change::BarrierPassed { epoch });
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    assert!(!alone(&state, 12));
    // An election in which a person accepts data loss proves nothing.
    let EpochState::Electing { accept_loss, .. } = &mut state.epoch_state else {
        panic!("the epoch has a primary")
    };
    *accept_loss = true;
    assert_eq!(state.last_loss, None);
    elect_at(&mut state, 1);
    let (lossy, begun) = (state.epoch, begin_epoch(&state));
    apply_ok(&mut state, begun);
    assert!(!alone(&state, 12));
    elect_at(&mut state, 12);
    assert_eq!(state.last_loss, Some(lossy), "a later primary may have slots of the lost history");
}

#[test]
fn a_failover_from_a_primary_that_nobody_reaches_says_on_what() {
    let state = open_cluster();
    let mut all = reports(&state);
    for (standby, reaches) in [(2, vec![]), (3, vec![2])] {
        let report = all.get_mut(&name(standby)).unwrap();
        report.database = DatabaseState::Following { epoch: state.epoch, streaming: false };
        report.reaches = names(&reaches);
    }
    let mut controller = Controller::default();
    let begun = |changes: Vec<Change>| changes.into_iter().find(|c| matches!(c, Change::BeginEpoch { .. }));
    assert_eq!(begun(step(&mut controller, &state, &all, at(0))), None);
    let mut spoilt = all.clone();
    spoilt.get_mut(&name(3)).unwrap().reaches = names(&[1, 2]);
    assert_eq!(begun(step(&mut controller, &state, &spoilt, at(2100))), None, "it is not the network");
    let Some(Change::BeginEpoch { because, prefer, without, evidence, .. }) =
        begun(step(&mut controller, &state, &all, at(2100)))
    else {
        panic!("it begins")
    };
    assert_eq!(
        because,
        "n2, n3 have received no replication stream from n1 for 2.1 s; n3 can reach n2 but not n1"
    );
    assert_eq!((prefer, without), (Some(name(2)), Some(name(1))));
    assert_eq!(evidence["report of n3"], "follows epoch 1, not connected, reaches n2");
    // If the stream is back for a moment, the time begins anew.
    let mut controller = Controller::default();
    assert_eq!(begun(step(&mut controller, &state, &all, at(0))), None);
    assert_eq!(begun(step(&mut controller, &state, &reports(&state), at(1000))), None);
    assert_eq!(begun(step(&mut controller, &state, &all, at(2000))), None);
    assert_eq!(begun(step(&mut controller, &state, &all, at(3999))), None);
    assert!(begun(step(&mut controller, &state, &all, at(4000))).is_some());
}

/// A database that does not start must not cause an endless and fast series of epochs on the same node.
#[test]
fn a_database_that_fails_again_and_again_is_tried_elsewhere_and_then_more_slowly() {
    let mut state = open_cluster();
    let mut controller = Controller::default();
    let mut now = 1000;
    let (mut left_out, mut pauses) = (Vec::new(), Vec::new());
    for _ in 0..12 {
        let before = now;
        let begun = loop {
            let mut reports = reports(&state);
            reports.get_mut(&state.primary().unwrap().clone()).unwrap().failed =
                Some((state.epoch, "its database has ended".to_owned()));
            let changes = step(&mut controller, &state, &reports, at(now));
            if let Some(begun @ Change::BeginEpoch { .. }) = changes.first() {
                break begun.clone();
            }
            for change in changes {
                apply_ok(&mut state, change);
            }
            now += 50;
        };
        pauses.push(now - before);
        if let Change::BeginEpoch { without, .. } = &begun {
            left_out.push(without.clone());
        }
        apply_ok(&mut state, begun);
        // A node that is not left out is elected again, because its log is the longest.
        let next = if left_out.last().unwrap().is_some() { rule(2, &[3]) } else { rule(1, &[2, 3]) };
        let change = elect_primary(&state, next);
        apply_ok(&mut state, change);
    }
    assert_eq!(left_out[..3], [None, Some(name(1)), None], "{left_out:?}");
    assert_eq!(pauses[..8], [0, 0, 0, 1000, 2000, 4000, 8000, 16000], "{pauses:?}");
    assert_eq!(pauses[11], 60_000, "{pauses:?}");
    assert!(state.alarms.contains_key("database-fails"), "{:?}", state.alarms);

    // A failover that a person requests does not wait for the end of the pause.
    let mut reports = reports(&state);
    reports.get_mut(&state.primary().unwrap().clone()).unwrap().failed =
        Some((state.epoch, "again".to_owned()));
    assert!(
        step(&mut controller, &state, &reports, at(now))
            .iter()
            .all(|c| !matches!(c, Change::BeginEpoch { .. }))
    );
    let asked = state.new_request(OperatorRequest::Failover { to: None, accept_loss: false });
    apply_ok(&mut state, asked);
    let changes = step(&mut controller, &state, &reports, at(now));
    assert!(matches!(changes.first(), Some(Change::BeginEpoch { .. })), "{changes:?}");

    // After an epoch has been open for a while, the alarm is cleared.
    apply_ok(&mut state, changes[0].clone());
    let change = elect_primary(&state, rule(1, &[2, 3]));
    apply_ok(&mut state, change);
    let epoch = state.epoch;
    apply_ok(&mut state, Change::BarrierPassed { epoch });
    for later in [0, 2000] {
        let reports = self::reports(&state);
        for change in step(&mut controller, &state, &reports, at(now + later)) {
            apply_ok(&mut state, change);
        }
    }
    assert!(!state.alarms.contains_key("database-fails"), "{:?}", state.alarms);
}

/// Begins the epoch that a person asks for who accepts the loss of what the node `to` lacks.
fn accept_loss_of(state: &mut ClusterState, to: usize) {
    let asked = state.new_request(OperatorRequest::Failover { to: Some(name(to)), accept_loss: true });
    apply_ok(state, asked);
    let begun = step(&mut Controller::default(), state, &reports(state), at(0)).remove(0);
    apply_ok(state, begun);
}

#[test]
fn an_election_with_loss_waits_for_the_chosen_node_until_a_person_chooses_again() {
    let mut state = open_cluster();
    accept_loss_of(&mut state, 2);
    // n1 has lost its copy, and n2 is slow.
    let without_n2 = |state: &ClusterState| {
        let mut all = reports(state);
        all.get_mut(&name(1)).unwrap().data = CopyState::Missing;
        all.get_mut(&name(2)).unwrap().seal.as_mut().unwrap().position = None;
        all
    };
    let mut controller = Controller::default();
    assert_eq!(step(&mut controller, &state, &without_n2(&state), at(0)), []);
    let later = step(&mut controller, &state, &without_n2(&state), at(3_600_000));
    assert!(matches!(&later[..], [Change::RaiseAlarm { text, .. }] if text.contains("n2")), "{later:?}");

    let elected = |state: &ClusterState, all| match run_election(state, &all) {
        ElectionResult::Elect { primary, .. } => primary,
        ElectionResult::Wait(why) => panic!("{why:?}"),
    };
    let mut alone = reports(&state);
    [1, 3].iter().for_each(|n| alone.get_mut(&name(*n)).unwrap().data = CopyState::Missing);
    assert_eq!(elected(&state, alone), name(2));
    let mut lossless = reports(&state);
    lossless.remove(&name(2));
    assert_ne!(elected(&state, lossless), name(2), "the other copies have everything");

    accept_loss_of(&mut state, 3);
    assert_eq!(elected(&state, without_n2(&state)), name(3));
}

#[test]
fn a_copy_that_differs_leads_only_if_it_is_further_or_chosen() {
    let mut state = open_cluster();
    apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
    let differs = Change::BeginTrouble {
        id: "copies-differ/n2".to_owned(),
        about: Some(name(2)),
        severity: TroubleSeverity::Critical,
        text: "a test".to_owned(),
        since_ms: 0,
        evidence: BTreeMap::new(),
    };
    apply_ok(&mut state, differs);
    let target = |request: Option<OperatorRequest>, full: usize| {
        let (mut state, mut all) = (state.clone(), reports(&state));
        if let Some(asked) = request.map(|request| state.new_request(request)) {
            apply_ok(&mut state, asked);
        }
        all.entry(name(full)).and_modify(|report| report.short_of_room = true);
        match step(&mut Controller::default(), &state, &all, at(0)).pop() {
            Some(Change::StartSwitchover { target, .. }) => Some(target),
            _ => None,
        }
    };
    let switchover = |to| Some(OperatorRequest::Switchover { to });
    assert_eq!(target(switchover(None), 0), Some(name(3)));
    assert_eq!(target(switchover(None), 3), None);
    assert_eq!(target(switchover(Some(name(2))), 0), Some(name(2)));
    assert_eq!(target(None, 1), Some(name(3)));

    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let mut all = reports(&state);
    all.remove(&name(1));
    for (offset, winner) in [(10, 3), (11, 2)] {
        let seal = all.get_mut(&name(2)).unwrap().seal.as_mut().unwrap();
        seal.position = Some(Position { epoch: Epoch(1), offset });
        let result = run_election(&state, &all);
        assert!(matches!(result, ElectionResult::Elect { primary, .. } if primary == name(winner)));
    }
}

#[test]
fn the_alarm_advises_to_wait_only_if_waiting_is_enough() {
    let mut state = open_cluster();
    let begun = begin_epoch(&state);
    apply_ok(&mut state, begun);
    let mut all = reports(&state);
    all.remove(&name(1));
    all.values_mut().for_each(|report| report.seal.as_mut().unwrap().position = None);
    let mut controller = Controller::default();
    assert_eq!(step(&mut controller, &state, &all, at(0)), []);
    let mut alarm = |applying: &[usize], ms| {
        let cluster = ObservedCluster { applying: names(applying), ..observed(&all, at(ms)) };
        match controller.step(&state, &cluster, at(ms)).as_slice() {
            [Change::RaiseAlarm { text, .. }] => text.clone(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(alarm(&[2, 3], 6000), WAITS_FOR_APPLY);
    assert_eq!(alarm(&[2], 7000), WAITS_FOR_APPLY, "one late report");
    assert!(alarm(&[2], 12_000).ends_with("may be only on n1, n3"));
}
