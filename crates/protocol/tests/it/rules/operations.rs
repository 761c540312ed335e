//! The gate: each disruption against each operation, and the races that consensus decides.

use trine_protocol::{
    ApplyOutcome, AuthorityRotation, Change, ClusterState, Disruption, FeatureLevel, NextStep, Obstacle,
    OperatorRequest, PendingRestart, Readiness, Record, ReplacedPart, Replacement, ReplacementReason,
    ReplacementStep, RolloutStep, Site, SiteSource, SpecificationEdit, UpgradeOrder, UpgradeStage, admit,
    forecast,
};

use super::common::{apply, apply_ok, name, open_cluster, reports};

fn cluster() -> ClusterState {
    ClusterState { level: FeatureLevel::NEWEST, ..open_cluster() }
}

fn readiness(state: &ClusterState, away: usize) -> Readiness {
    Readiness::of(state, reports(state).iter().filter(|(node, _)| **node != name(away)))
}

fn replacement(node: usize) -> Replacement {
    let (id, part, reason) = (format!("0-n{node}-data-1"), ReplacedPart::Data, ReplacementReason::Failed);
    Replacement { id, node: name(node), part, reason, new: None, is_delivered: false }
}

fn record(state: &ClusterState, entry: (String, Option<String>)) -> Change {
    let after = state.specification.revision;
    Change::Revise(SpecificationEdit { after, records: [entry].into(), ..Default::default() })
}

fn new_value(state: &ClusterState) -> SpecificationEdit {
    let values = [("key".into(), Some("value".into()))].into();
    SpecificationEdit { after: state.specification.revision, values, ..Default::default() }
}

/// The change with which an operation begins on node `i`.
fn begin(state: &ClusterState, what: &str, i: usize) -> Change {
    let order = |stage, major| {
        record(state, UpgradeOrder { stage, major, cluster_id: "1".into(), ..Default::default() }.entry())
    };
    let mut members = state.members.clone();
    let edit = SpecificationEdit { after: state.specification.revision, ..Default::default() };
    match what {
        "switchover" => state.new_request(OperatorRequest::Switchover { to: None }),
        "rebuild" => state.new_request(OperatorRequest::Rebuild { node: name(i) }),
        "restart" => state.new_step(RolloutStep::Restart { node: name(i), because: String::new() }),
        "replacement" => Change::Replace(ReplacementStep::Begin(replacement(i))),
        "major upgrade" => order(UpgradeStage::Rehearsing, Some(18)),
        "rolled upgrade" => order(UpgradeStage::Rolling, None),
        "scheduled" => order(UpgradeStage::Scheduled, None),
        "settings" => Change::Revise(new_value(state)),
        "machine" => {
            Change::Revise(SpecificationEdit { members: Some(members), replaces: Some(name(i)), ..edit })
        }
        "removal" => {
            members.remove(&name(i));
            Change::Revise(SpecificationEdit { members: Some(members), ..edit })
        }
        "password" => record(state, ("secrets".into(), Some(r#"{"is_app_pending":true}"#.into()))),
        "authority" => record(state, AuthorityRotation::default().entry()),
        "demotion" => record(state, Site::first(state, String::new()).demote(state).entry()),
        "following" => record(state, Site::following("1".into(), SiteSource::Store, None).entry()),
        "moving in" => record(state, Site::following("1".into(), SiteSource::Binlog, None).entry()),
        "pause" => Change::Pause { reason: String::new() },
        _ => unreachable!("{what}"),
    }
}

/// Each row has an operation that has just begun on n2, so that no report shows it yet. Each column asks
/// for n3, or for the primary.
///
/// `.` admitted, `!` admitted with a warning, `w` waits for the operation, `p` for a person, `s` for a
/// standby, `n` for a primary.
#[test]
fn each_disruption_meets_each_operation() {
    use Disruption::{
        Demotion, Drill, ForcedRebuild, ForcedSwitchover, LeaveSlowPrimary, LeaveZone, NewVoters, Rebuild,
        Repair, Replace, Restart, Switchover, Upgrade, UseTurn,
    };
    let (n3, part) = (&name(3), &replacement(3));
    #[rustfmt::skip]
    let columns = [
        Switchover, ForcedSwitchover, LeaveSlowPrimary, LeaveZone,
        Rebuild(n3), ForcedRebuild(n3), Repair(n3),
        Restart(n3), UseTurn(n3), NewVoters,
        Replace(part), Upgrade, Drill(n3),
        Demotion,
    ];
    for (row, expected) in [
        ("nothing", ".... ... ... ... ."),
        ("switchover", "wwww www w.w www w"),
        ("rebuild", "wwww www w.w www w"),
        ("restart", "w.ww www w.w www w"),
        ("replacement", "w.ww www w.w www w"),
        ("major upgrade", "w.ww www w.w www w"),
        ("machine", ".... ... ... www w"),
        ("rolled upgrade", ".... ... ... .ww w"),
        ("settings", ".... ... ... .ww w"),
        ("removal", ".... ... ... .ww w"),
        ("password", ".... ... ... .ww w"),
        ("scheduled", ".... ... ... ... ."),
        ("authority", ".... ... ... ... ."),
        ("demotion", "w.ww www w.w www w"),
        ("following", "w.ww www wnw www w"),
        ("moving in", ".... ... ... .ww w"),
        ("pause", "..p. ..p p.p ppp ."),
        ("caution", "..p. ... p.p pp. ."),
        // By a crash, or by a drill.
        ("n2 is down", "!!ss s!s ss. s.s ."),
    ] {
        let mut state = cluster();
        match row {
            "nothing" | "n2 is down" => {}
            "caution" => state.restraints.caution = Some(String::new()),
            _ => {
                let change = begin(&state, row, 2);
                apply_ok(&mut state, change);
                assert_eq!(state.operations().len(), usize::from(row != "pause"), "{row}");
            }
        }
        let nodes = readiness(&state, if row == "n2 is down" { 2 } else { 0 });
        let answers = columns.map(|step| match admit(&state, &nodes, step) {
            Ok(permit) => permit.warning.map_or('.', |_| '!'),
            Err(Obstacle::UnderWay(_)) => 'w',
            Err(Obstacle::Paused | Obstacle::Cautious(_)) => 'p',
            Err(Obstacle::LastCopy(..) | Obstacle::Unsound(_)) => 's',
            Err(Obstacle::PrimaryChanges) => 'n',
            Err(other) => panic!("{row}: {other}"),
        });
        assert_eq!(String::from_iter(answers), expected.replace(' ', ""), "{row}");
    }
}

#[test]
fn consensus_lets_only_one_of_two_admitted_disruptions_begin() {
    let kinds = ["switchover", "rebuild", "restart", "replacement", "major upgrade", "demotion"];
    let both_begin = |level, first, second| {
        let mut state = ClusterState { level, ..cluster() };
        let changes = [begin(&state, first, 2), begin(&state, second, 3)];
        changes.map(|change| matches!(apply(&mut state, change), ApplyOutcome::Applied(_))) == [true; 2]
    };
    for (first, second) in kinds.into_iter().flat_map(|first| kinds.map(|second| (first, second))) {
        // The same request twice is one request whose first answer was lost.
        let is_repeated = (first, second) == ("switchover", "switchover");
        assert_eq!(
            both_begin(FeatureLevel::OPERATIONS, first, second),
            is_repeated,
            "{first}, then {second}"
        );
    }
    // An older member applies these, so every member has to.
    for (first, second) in [("restart", "rebuild"), ("rebuild", "restart"), ("major upgrade", "replacement")]
    {
        assert!(both_begin(FeatureLevel::SPECIFICATION, first, second), "{first}, then {second}");
    }
    assert!(!both_begin(FeatureLevel::SPECIFICATION, "restart", "replacement"));
}

#[test]
fn a_copy_that_cannot_follow_is_rebuilt_even_if_it_is_the_last() {
    let (state, mut all) = (cluster(), reports(&cluster()));
    all.remove(&name(2));
    all.get_mut(&name(3)).unwrap().needs = Some(trine_protocol::Repair::Rewind);
    assert!(admit(&state, &Readiness::of(&state, all.iter()), Disruption::Rebuild(&name(3))).is_ok());
}

#[test]
fn a_rehearsal_counts_for_an_hour() {
    let order = UpgradeOrder { stage: UpgradeStage::Rehearsed, major: Some(18), ..Default::default() };
    assert!(order.permits_start(Some(18), 3_599_000) && !order.permits_start(Some(18), 3_600_000));
    assert!(!order.permits_start(Some(19), 0));
}

#[test]
fn a_forecast_has_the_steps_of_the_rollout_and_what_stops_it() {
    let steps = |state: &ClusterState, now: Option<&Readiness>| {
        let due = (1..=3).map(|i| (name(i), PendingRestart::Database("it".into()))).collect();
        let mut all = forecast(state, now, &new_value(state), due);
        all.retain(|next| {
            !matches!(next, NextStep::Take(RolloutStep::Reload { .. } | RolloutStep::EndTurn { .. }))
        });
        all.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    };
    let mut state = cluster();
    assert_eq!(
        steps(&state, None),
        "n2 restarts for it; n3 restarts for it; a switchover for it; the values have proved themselves"
    );
    assert_eq!(steps(&state, Some(&readiness(&state, 3))), "n2 can't be spared: n3 has to stream first");
    let at_once = [(name(1), PendingRestart::Database("it".into()))].into();
    let due = trine_protocol::DueRestarts { at_once, behind_primary: true };
    let order = forecast(&state, None, &new_value(&state), due).into_iter().filter_map(|next| match next {
        NextStep::Take(RolloutStep::Restart { node, .. }) => Some(Some(node)),
        NextStep::SwitchOver(_) => Some(None),
        _ => None,
    });
    assert_eq!(order.collect::<Vec<_>>(), [None, Some(name(1)), Some(name(3))]);
    let change = begin(&state, "major upgrade", 1);
    apply_ok(&mut state, change);
    assert!(
        steps(&state, Some(&readiness(&state, 0)))
            .ends_with("rehearses the upgrade to PostgreSQL 18 on a copy")
    );
}

#[test]
fn a_platform_stops_only_a_node_that_can_be_spared() {
    let may_stop = |state: &ClusterState, broken: usize, silent: usize, is_idle: bool| {
        let without = |away| (1..=3).filter(|i| *i != away).map(name).collect();
        trine_protocol::admit_outside_stop(
            state,
            &readiness(state, broken),
            [&without(silent), &without(broken)],
            &name(3),
            is_idle,
        )
        .is_ok()
    };
    let mut following = cluster();
    let site = trine_protocol::Site::following(
        following.cluster_id.clone(),
        trine_protocol::SiteSource::Store,
        None,
    );
    following.specification.records.insert(site.entry().0, site.entry().1.unwrap());
    for state in [cluster(), following] {
        assert!(may_stop(&state, 0, 0, false) && may_stop(&state, 3, 0, true));
        assert!(!may_stop(&state, 2, 0, false), "the copy is needed");
        assert!(!may_stop(&state, 3, 2, true), "the vote is needed");
    }
    for what in ["settings", "restart", "switchover", "pause"] {
        let mut state = cluster();
        let change = begin(&state, what, 2);
        apply_ok(&mut state, change);
        assert!(!may_stop(&state, 0, 0, false), "{what}");
    }
}
