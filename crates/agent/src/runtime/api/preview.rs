//! Says what a request would do, and whether the cluster would accept it now. Changes nothing.

use std::sync::Arc;
use std::time::Duration;

use trine_api::{ApiError, DrillState, NodeRole, NodeStatus, Preview, PreviewCheck, Request, Status, drill};
use trine_protocol::{Change, ClusterState, Disruption, NodeName, OperatorRequest};

use super::control::NodeControl;
use super::data_loss;
use super::outline::Outline;
use super::requests::{check_election, switchover_change};
use super::status::status;
use crate::failover::FORCE_HINT;
use crate::features::{alarms, drills, verify};
use crate::runtime::node::Node;
use crate::shared::{
    SwitchoverObstacles, check_change, check_member, check_replaceable, describe_warning, joined_state,
    permit, read_state,
};

/// How long the primary may take to check a switchover.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Describes a request, and checks the same conditions that the request itself would check. `force`
/// applies to a switchover.
///
/// # Errors
/// This node has not joined the cluster yet.
pub(crate) async fn preview(node: &Arc<Node>, request: &Request, force: bool) -> Result<Preview, ApiError> {
    let mut state = joined_state(node)?;
    let seen = status(node);
    let Outline { title, steps, warnings } = Outline::of(request, &seen, &state);
    let consequence = request.consequence(&seen);
    let mut warnings: Vec<String> = consequence.map(str::to_owned).into_iter().chain(warnings).collect();
    let mut checks = Vec::new();
    if let Some(flaw) = request.flaw() {
        checks.push(PreviewCheck { text: flaw.to_owned(), ok: false });
    }
    // Data loss is accepted when a majority is missing.
    if !matches!(request, Request::AcceptDataLoss { .. }) {
        match read_state(node).await {
            Ok(read) => {
                state = read;
                checks.push(check("A majority of the voters answers", Ok(())));
            }
            Err(refusal) => checks.push(check("", Err(refusal.message))),
        }
    }
    checks.extend(conditions(node, &state, &seen, request, force, &mut warnings).await);
    if may_move_primary(request) {
        warnings.extend(seen.alarms.iter().map(|alarm| format!("An alarm is raised: {alarm}")));
        warnings.extend(seen.paused.iter().map(|why| format!("Automatic repair is paused: {why}")));
    }
    Ok(Preview {
        title,
        steps,
        allowed: checks.iter().all(|check| check.ok),
        checks,
        warnings,
        confirm: consequence.map(|_| seen.cluster.clone()),
    })
}

fn may_move_primary(request: &Request) -> bool {
    matches!(
        request,
        Request::Switchover { .. }
            | Request::Failover { .. }
            | Request::EndDatabase { .. }
            | Request::StartDrill { primary: true, .. }
    )
}

/// The conditions of this request. Warnings that follow from the cluster's state go to `warnings`.
async fn conditions(
    node: &Arc<Node>,
    state: &ClusterState,
    seen: &Status,
    request: &Request,
    force: bool,
    warnings: &mut Vec<String>,
) -> Vec<PreviewCheck> {
    let operator_request = |request| check_change(node, state, state.new_request(request));
    let gate = |step: Disruption<'_>, warnings: &mut Vec<String>| {
        let permit = permit(state, &node.readiness(state), step).map_err(|error| error.message)?;
        warnings.extend(permit.warning.as_ref().map(describe_warning));
        Ok(())
    };
    let accepted = "The cluster accepts this request now";
    match request {
        Request::Switchover { to } => {
            let step = if force { Disruption::ForcedSwitchover } else { Disruption::Switchover };
            let asked = check_known(state, to.as_ref())
                .and_then(|()| gate(step, warnings))
                .and_then(|()| check_change(node, state, switchover_change(state, to.clone(), force)));
            let is_possible = asked.is_ok();
            let mut checks = vec![check(accepted, asked)];
            match to {
                Some(to) => warnings.extend(state.handicap(to)),
                None => {
                    let is_ready = |n: &NodeStatus| n.role == NodeRole::Standby && n.sync && n.priority > 0;
                    let has_none = seen.has_open_primary() && !seen.nodes.iter().any(is_ready);
                    let none = has_none.then(|| "no standby is streaming and is allowed to lead".to_owned());
                    checks.extend(none.or(state.no_good_successor()).map(|why| check("", Err(why))));
                }
            }
            if let Some(primary) = state.primary().filter(|_| is_possible) {
                checks.extend(switchover_checks(node, primary, to.as_ref(), force, warnings).await);
            }
            checks
        }
        Request::Failover { to } => {
            let failover = OperatorRequest::Failover { to: to.clone(), accept_loss: false };
            vec![
                check(accepted, check_known(state, to.as_ref()).and_then(|()| operator_request(failover))),
                check("No election waits for missing nodes", check_election(state).map_err(|e| e.message)),
            ]
        }
        Request::Rebuild { node: whose } => {
            let rebuild = OperatorRequest::Rebuild { node: whose.clone() };
            let admitted =
                check_known(state, Some(whose)).and_then(|()| gate(Disruption::Rebuild(whose), warnings));
            vec![check(accepted, admitted.and_then(|()| operator_request(rebuild)))]
        }
        Request::Pause { reason } => {
            vec![check(accepted, check_change(node, state, Change::Pause { reason: reason.clone() }))]
        }
        Request::Resume => {
            vec![check("The cluster is paused or cautious", check_change(node, state, Change::Resume))]
        }
        Request::Replace { node: whose } => {
            let replaceable = check_replaceable(node, state, whose).map_err(|e| e.message);
            vec![check(&format!("{whose} is stopped, and is not the primary"), replaceable)]
        }
        Request::Verify => {
            let primary = verify::comparing_node(state).map(|_| ()).map_err(|e| e.message);
            vec![check("There is a primary to compare the copies", primary)]
        }
        Request::EndDatabase { node: whose } => {
            let refusal =
                drill::refusal(seen, whose).map_or_else(|| gate(Disruption::Drill(whose), warnings), Err);
            vec![check(&format!("The cluster is healthy, and can continue without {whose}"), refusal)]
        }
        Request::Acknowledge { trouble } => {
            let found = alarms::find_trouble(state, trouble).map(|_| ()).map_err(|e| e.message);
            vec![check("The alarm is not over", found)]
        }
        Request::StartDrill { primary, node: standby } => {
            let possible = drills::check_drill(
                &node.drills,
                Arc::new(NodeControl(node.clone())),
                seen,
                standby.clone(),
                *primary,
            );
            let drills = drills::all_drills(&node.drills).await;
            let other = drills.iter().find(|drill| drill.state == DrillState::Running);
            let alone = other.map_or(Ok(()), |drill| Err(format!("the drill {} is under way", drill.id)));
            vec![
                check("The cluster is healthy, and can continue without these databases", possible),
                check("No other drill is under way", alone),
            ]
        }
        Request::AcceptDataLoss { node: to, .. } => {
            let answer = data_loss::accept(node, None, to.clone(), data_loss::Consent::Nothing).await;
            let estimate = match answer {
                Ok(accepted) => Ok(accepted.message),
                // The request itself reads the positions that are missing.
                Err(refusal) if refusal.code == trine_api::ErrorCode::NoMajority => Ok(refusal.message),
                Err(refusal) => Err(refusal.message),
            };
            let estimate = estimate.map(|text| warnings.push(text));
            vec![check("No primary takes writes, and a node with a copy of the data answers", estimate)]
        }
    }
}

/// Asks the primary for what would stop a switchover.
async fn switchover_checks(
    node: &Node,
    primary: &NodeName,
    to: Option<&NodeName>,
    force: bool,
    warnings: &mut Vec<String>,
) -> Vec<PreviewCheck> {
    let answer = node.peers.call(primary, "engine/check-switchover", &to, RESPONSE_TIMEOUT).await;
    let obstacles: SwitchoverObstacles = match answer {
        Ok(obstacles) => obstacles,
        Err(error) => {
            // As for the switchover itself, this is not an obstacle: the primary may be what is wrong.
            tracing::info!(%primary, %error, "the primary did not check a switchover");
            warnings.push(format!("{primary} did not say whether it has open transactions"));
            return Vec::new();
        }
    };
    let mut checks = Vec::new();
    if force {
        warnings.extend(obstacles.work.map(|work| format!("This would be cut off: {work}")));
    } else {
        let work = obstacles.work.map_or(Ok(()), |work| Err(format!("{work}; {FORCE_HINT}")));
        checks.push(check("No long write and no DDL is under way", work));
    }
    if let Some(to) = to {
        let successor = obstacles.successor.map_or(Ok(()), Err);
        checks.push(check(&format!("{to} has the transaction log of {primary}"), successor));
    }
    checks
}

fn check_known(state: &ClusterState, node: Option<&NodeName>) -> Result<(), String> {
    check_member(state, node.cloned()).map(|_| ()).map_err(|e| e.message)
}

/// A condition: `text` if it is met, otherwise the reason why not.
fn check(text: &str, result: Result<(), String>) -> PreviewCheck {
    let ok = result.is_ok();
    PreviewCheck { text: result.err().unwrap_or_else(|| text.to_owned()), ok }
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Evidence, TroubleSeverity};

    use super::*;
    use crate::testing::{POSITION, TestNode, name};

    /// A node of a cluster with the open primary n2.
    async fn standby() -> TestNode {
        let t = TestNode::new("n1").await;
        t.consensus.begin_epoch(5);
        t.consensus.elect("n2", POSITION);
        t.consensus.open();
        t
    }

    async fn preview_of(t: &TestNode, request: Request) -> Preview {
        let before = t.node.state();
        let preview = preview(&t.node, &request, false).await.unwrap();
        assert_eq!(t.node.state(), before, "a preview has changed the cluster");
        assert!(t.consensus.proposed().is_empty() && t.consensus.removed().is_empty());
        assert!(!preview.title.is_empty() && !preview.steps.is_empty() && !preview.checks.is_empty());
        assert_eq!(preview.allowed, preview.checks.iter().all(|c| c.ok));
        preview
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_has_a_preview_with_its_own_conditions() {
        let t = standby().await;
        t.consensus.apply(Change::BeginTrouble {
            id: "lag/n2".to_owned(),
            about: Some(name("n2")),
            severity: TroubleSeverity::Warning,
            text: "n2 lags".to_owned(),
            since_ms: 7,
            evidence: Evidence::new(),
        });
        let pause = |reason: &str| Request::Pause { reason: reason.to_owned() };
        let acknowledge = |id: &str| Request::Acknowledge { trouble: id.to_owned() };
        let cases = [
            (Request::Switchover { to: None }, Ok(())),
            (Request::Switchover { to: Some(name("n3")) }, Ok(())),
            (Request::Switchover { to: Some(name("n2")) }, Err("n2 is the primary")),
            (Request::Switchover { to: Some(name("n9")) }, Err("n1, n2, n3")),
            (Request::Failover { to: None }, Ok(())),
            (Request::Failover { to: Some(name("n9")) }, Err("n1, n2, n3")),
            (pause("new disks"), Ok(())),
            (pause(" "), Err("the reason is empty")),
            (Request::Resume, Err("not paused")),
            (Request::Rebuild { node: name("n3") }, Err("n3 can't be spared: n1 has to stream first")),
            (Request::Rebuild { node: name("n2") }, Err("switch over first")),
            (Request::Replace { node: name("n3") }, Ok(())),
            (Request::Replace { node: name("n2") }, Err("is the primary")),
            (Request::Verify, Ok(())),
            (Request::EndDatabase { node: name("n3") }, Err("not healthy")),
            (acknowledge("lag/n2"), Ok(())),
            (acknowledge("lag/n3"), Err("there is no alarm lag/n3")),
            (Request::StartDrill { primary: false, node: None }, Err("not healthy")),
        ];
        for (request, expected) in cases {
            let shown = preview_of(&t, request.clone()).await;
            let refusal = shown.checks.iter().find(|c| !c.ok).map_or("", |c| c.text.as_str());
            match expected {
                Ok(()) => assert_eq!(refusal, "", "{request:?}"),
                Err(why) => assert!(refusal.contains(why), "{request:?}: {refusal}"),
            }
            assert_eq!(shown.confirm, None, "{request:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_loses_something_asks_for_the_clusters_name() {
        let t = standby().await;
        for request in
            [Request::EndDatabase { node: name("n2") }, Request::StartDrill { primary: true, node: None }]
        {
            assert_eq!(preview_of(&t, request).await.confirm.as_deref(), Some("test"));
        }
        // Without a majority, only data loss can be accepted.
        t.consensus.set_leader(None);
        let failover = preview_of(&t, Request::Failover { to: None }).await;
        assert!(!failover.allowed && failover.checks[0].text.contains("too few voters"), "{failover:?}");
        let accept = preview_of(
            &t,
            Request::AcceptDataLoss { node: None, confirm: true, read_positions: false, from_store: false },
        )
        .await;
        assert_eq!((accept.allowed, accept.confirm.as_deref()), (true, Some("test")));
        assert_eq!(accept.warnings[0], "Acknowledged commits may be lost");
        assert!(accept.warnings.iter().any(|w| w.contains("n1 would become the primary")), "{accept:?}");
        assert!(t.node.failover.restart.borrow().is_none());
    }
}
