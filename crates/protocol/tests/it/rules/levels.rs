//! Tests of feature levels: what a cluster with several versions may do.

use trine_protocol::{
    Actor, ActorRole, ApplyOutcome, Change, ClusterState, Command, Controller, FeatureLevel, NodeReport,
    OperatorRequest,
};

use super::common::{apply_ok, at, begin_epoch, name, open_cluster, reports, step};

const LOWEST: FeatureLevel = FeatureLevel(0);

fn raised(changes: &[Change]) -> Option<FeatureLevel> {
    changes.iter().find_map(|c| if let Change::RaiseLevel { level } = c { Some(*level) } else { None })
}

/// The level that is proposed while the nodes n1, n2 and so on report these levels, and the others are down.
fn raised_by(state: &ClusterState, levels: &[FeatureLevel]) -> Option<FeatureLevel> {
    let known = |((name, report), level): (_, &_)| (name, NodeReport { level: *level, ..report });
    let received = reports(state).into_iter().zip(levels).map(known).collect();
    raised(&step(&mut Controller::default(), state, &received, at(0)))
}

#[test]
fn a_new_level_waits_for_the_last_member() {
    let (old, new) = (FeatureLevel::NEWEST, FeatureLevel(FeatureLevel::NEWEST.0 + 1));
    let state = ClusterState { level: old, ..open_cluster() };
    assert_eq!(raised_by(&state, &[new, new, old]), None);
    // A member that is down may come back with its old version.
    assert_eq!(raised_by(&state, &[new, new]), None);
    assert_eq!(raised_by(&state, &[new, new, new]), Some(new));
}

#[test]
fn the_oldest_supported_level_waits_neither_for_a_missing_node_nor_for_a_primary() {
    let (mut state, level) = (open_cluster(), FeatureLevel::OLDEST_SUPPORTED);
    assert_eq!(raised_by(&state, &[level, LOWEST, LOWEST]), None);
    assert_eq!(raised_by(&state, &[level, level, LOWEST]), Some(level));
    let next = begin_epoch(&state);
    apply_ok(&mut state, next);
    assert_eq!(raised_by(&state, &[level, level]), Some(level));
}

#[test]
fn the_level_never_falls() {
    let mut state = open_cluster();
    apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
    for level in [LOWEST, FeatureLevel::NEWEST] {
        let again = state.apply(&Command::new(name(1), 0, Change::RaiseLevel { level }));
        assert!(matches!(again, ApplyOutcome::Refused(_)), "{again:?}");
    }
    assert_eq!(state.level, FeatureLevel::NEWEST);
}

/// An older version would drop the fields that it does not know, and its state would differ from that of the
/// other nodes.
#[test]
fn what_needs_a_higher_level_is_refused_below_it() {
    let mut state = open_cluster();
    let actor = Actor {
        name: "alice".to_owned(),
        role: ActorRole::Operator,
        from: std::net::IpAddr::from([127, 0, 0, 1]),
    };
    let pause = Change::Pause { reason: "a test".to_owned() };
    let asked = Command { actor: Some(actor.clone()), ..Command::new(name(2), 0, pause) };
    let before = state.clone();
    let refused = state.apply(&asked);
    assert!(matches!(&refused, ApplyOutcome::Refused(why) if why.contains("feature level")), "{refused:?}");
    assert_eq!(state, before);
    assert!(state.events.iter().all(|e| e.about.is_none()));

    apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::ACTORS });
    assert!(matches!(state.apply(&asked), ApplyOutcome::Applied(_)));
    let event = state.events.back().unwrap();
    assert_eq!((&event.node, &event.about, &event.actor), (&name(2), &None, &Some(actor)));
    let epoch = state.epoch;
    apply_ok(&mut state, Change::StartSwitchover { epoch, target: name(3) });
    assert_eq!(state.events.back().unwrap().about, Some(name(3)));
}

#[test]
fn a_state_of_a_version_without_levels_has_the_lowest() {
    let mut json = serde_json::to_value(open_cluster()).unwrap();
    json.as_object_mut().unwrap().remove("level").unwrap();
    let state: trine_protocol::ClusterState = serde_json::from_value(json).unwrap();
    assert_eq!(state.level, LOWEST);
}

#[test]
fn force_needs_its_level_and_holds_for_one_switchover() {
    let mut state = open_cluster();
    let force = Change::ForceSwitchover { epoch: state.epoch, after: state.requests, to: None };
    assert!(matches!(state.apply(&Command::new(name(1), 0, force.clone())), ApplyOutcome::Refused(_)));
    apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
    apply_ok(&mut state, force.clone());
    let (once, number) = (state.clone(), state.requests);
    apply_ok(&mut state, force);
    assert_eq!(state, once);
    assert!(state.request.is_some() && !state.switchover_spares_work());
    apply_ok(&mut state, Change::EndRequest { number, outcome: Err("cancelled".to_owned()) });
    assert!(!state.switchover_spares_work(), "a primary that can't stay must leave");
    let ordinary = state.new_request(OperatorRequest::Switchover { to: None });
    apply_ok(&mut state, ordinary);
    assert!(state.switchover_spares_work());
}
