//! Checks an operator request against the cluster's present state, then proposes it to consensus.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{Accepted, ApiError, ErrorCode};
use trine_protocol::{
    Actor, Change, ClusterState, Disruption, DisruptionPermit, ElectionWait, EventKind, Evidence, NO_PRIMARY,
    NodeName, OperatorRequest, Proof, Readiness, RestraintChange, awaits_proof, unproved_text,
};

use crate::failover::FORCE_HINT;
use crate::runtime::node::Node;
use crate::runtime::report::own_report;
use crate::shared::{
    ClusterView, accepted, check_change, check_member, check_replaceable, disrupt, joined_state, permit,
    propose, read_state,
};

/// How long the reports of all nodes may take to reach this one.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// How long a primary may wait for writes and write its dirty pages before a switchover, which then begins in
/// any case. The API gives up a request after its own limit, so this leaves time for the proposal.
const PREPARE_TIMEOUT: Duration = trine_api::RESPONSE_TIMEOUT.saturating_sub(Duration::from_secs(5));

/// How long a requested failover waits for the comparison of its target.
const PROOF_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a primary may take to tell a long write from short ones.
const WRITES_TIMEOUT: Duration = Duration::from_secs(8);

/// Checks a request against the present state and proposes it. Returns when the request is accepted, not when
/// it is done.
///
/// # Errors
/// [`ApiError`] says why the request can't be done now. Nothing was changed, unless the error says that this
/// is unknown.
pub(crate) async fn submit(
    node: &Node,
    actor: Option<Actor>,
    request: OperatorRequest,
) -> Result<Accepted, ApiError> {
    // The request is based on the present state. If the state changes before the request is applied, the
    // request is refused.
    let state = read_state(node).await?;
    match &request {
        OperatorRequest::Switchover { to } if to.as_ref() != state.primary() => {
            let permit = permit(&state, &node.readiness(&state), Disruption::Switchover)?;
            prepare_switchover(node, &state, to.as_ref()).await?;
            return disrupt(node, actor, permit, state.new_request(request)).await;
        }
        OperatorRequest::Switchover { .. } => {}
        OperatorRequest::Failover { to, .. } => {
            check_election(&state)?;
            await_proof(node, to.as_ref()).await?;
        }
        OperatorRequest::Rebuild { node: whose } => return rebuild(node, actor, whose, false).await,
    }
    propose(node, actor, state.new_request(request)).await.map(|number| accepted(Some(number)))
}

/// Refuses a failover that `to` would not win. Only while clients are served does it wait for the proof.
async fn await_proof(node: &Node, to: Option<&NodeName>) -> Result<(), ApiError> {
    let (Some(to), deadline) = (to, Instant::now() + PROOF_TIMEOUT) else { return Ok(()) };
    let is_unproved = || awaits_proof(&node.state(), to, &node.cluster_view.borrow().node_reports());
    while is_unproved() && super::status::status(node).has_open_primary() {
        if Instant::now() >= deadline {
            return Err(ApiError::not_yet(unproved_text(to)));
        }
        sleep(REPORT_DELAY / 10).await;
    }
    let proof = node.cluster_view.borrow().reports.get(to).map(|full| full.report.proof);
    if proof == Some(Proof::Damaged) && super::status::status(node).has_open_primary() {
        return Err(ApiError::failed(format!("the copy of {to} is damaged: wait until it is rebuilt")));
    }
    Ok(())
}

/// The same with the present state and new reports. These may not show yet that a node has just come back.
pub(super) async fn await_permit(
    node: &Node,
    step: Disruption<'_>,
) -> Result<(Arc<ClusterState>, DisruptionPermit), ApiError> {
    let deadline = Instant::now() + REPORT_DELAY;
    loop {
        let state = read_state(node).await?;
        match permit(&state, &ask_readiness(node, &state).await, step) {
            Err(error) if error.code == ErrorCode::Unsafe && Instant::now() < deadline => {
                sleep(REPORT_DELAY / 10).await
            }
            answer => return answer.map(|permit| (state, permit)),
        }
    }
}

/// Asks each node for its report: the controller still has that of a standby that has died just now.
async fn ask_readiness(node: &Node, state: &ClusterState) -> Readiness {
    let ask = |name: NodeName| async move {
        if name == *node.me() {
            return Some((name, own_report(node)));
        }
        let report =
            node.peers.call(&name, "node/report", &(), node.clock.patient(REPORT_DELAY)).await.ok()?;
        Some((name, report))
    };
    let answers = futures::future::join_all(state.members.keys().cloned().map(ask)).await;
    ClusterView { reports: answers.into_iter().flatten().collect(), ..ClusterView::default() }
        .readiness(state)
}

/// Requests a new copy for a person. With `force`, it may take the last standby.
pub(crate) async fn rebuild(
    node: &Node,
    actor: Option<Actor>,
    whose: &NodeName,
    force: bool,
) -> Result<Accepted, ApiError> {
    check_member(&*joined_state(node)?, Some(whose.clone()))?;
    let step = if force { Disruption::ForcedRebuild(whose) } else { Disruption::Rebuild(whose) };
    let (state, permit) = await_permit(node, step).await?;
    disrupt(node, actor, permit, state.new_request(OperatorRequest::Rebuild { node: whose.clone() })).await
}

/// The change that requests a switchover.
pub(super) fn switchover_change(state: &ClusterState, to: Option<NodeName>, force: bool) -> Change {
    match force {
        true => Change::ForceSwitchover { epoch: state.epoch, after: state.requests, to },
        false => state.new_request(OperatorRequest::Switchover { to }),
    }
}

/// Requests a switchover that does not wait for the clients' work. The successor must be ready as for any.
pub(super) async fn force_switchover(
    node: &Node,
    actor: Actor,
    to: Option<NodeName>,
) -> Result<Accepted, ApiError> {
    let state = read_state(node).await?;
    let change = switchover_change(&state, check_member(&state, to.clone())?, true);
    check_change(node, &state, change.clone()).map_err(ApiError::failed)?;
    let permit = permit(&state, &node.readiness(&state), Disruption::ForcedSwitchover)?;
    if let Some(primary) = state.primary() {
        prepare_primary(node, primary, "engine/prepare-forced-switchover", to.as_ref(), PREPARE_TIMEOUT)
            .await?;
    }
    disrupt(node, Some(actor), permit, change).await
}

/// Ends the request that is under way.
pub(crate) async fn cancel(node: &Node, actor: Option<Actor>) -> Result<Accepted, ApiError> {
    let state = read_state(node).await?;
    let pending = state.request_log.back().filter(|_| state.request.is_some());
    if pending.is_none() && crate::features::settings::cancel_restart(node, &state, actor.clone()).await? {
        return Ok(Accepted { message: "the restart is cancelled".to_owned(), ..accepted(None) });
    }
    let pending =
        pending.ok_or_else(|| ApiError::failed("no rebuild, switchover or failover is under way"))?;
    let (number, outcome) = (pending.number, Err("an operator has cancelled it".to_owned()));
    propose(node, actor, Change::EndRequest { number, outcome }).await?;
    Ok(Accepted { message: format!("request {number} is cancelled: {}", pending.text()), ..accepted(None) })
}

/// Refuses a failover while no primary can be elected safely.
pub(crate) fn check_election(state: &ClusterState) -> Result<(), ApiError> {
    match state.held_text(NO_PRIMARY).filter(|_| state.leadership().is_none()) {
        Some(alarm) if ElectionWait::of(alarm) == Some(ElectionWait::Replay) => Err(ApiError::failed(alarm)),
        Some(alarm) => Err(ApiError::not_safe(format!(
            "{alarm}. Bring these nodes back. If they are permanently lost: trine failover --accept-data-loss"
        ))),
        None => Ok(()),
    }
}

/// Prepares a switchover while clients are still served. The primary writes its dirty pages, so that it can
/// stop quickly. The target must show that it receives the primary's log.
pub(crate) async fn prepare_switchover(
    node: &Node,
    state: &ClusterState,
    to: Option<&NodeName>,
) -> Result<(), ApiError> {
    let Some(primary) = state.primary() else { return Ok(()) };
    let began = Instant::now();
    // A primary that does not answer may be the reason for the switchover.
    let awaited = node.peers.call::<_, Option<String>>(primary, "engine/await-writes", &to, WRITES_TIMEOUT);
    if let Ok(Some(write)) = awaited.await {
        return Err(ApiError::not_yet(format!(
            "the switchover has to wait, and nothing was changed: {write}; {FORCE_HINT}"
        )));
    }
    prepare_primary(
        node,
        primary,
        "engine/prepare-switchover",
        to,
        PREPARE_TIMEOUT.saturating_sub(began.elapsed()),
    )
    .await
}

async fn prepare_primary(
    node: &Node,
    primary: &NodeName,
    method: &'static str,
    to: Option<&NodeName>,
    limit: Duration,
) -> Result<(), ApiError> {
    match node.peers.call(primary, method, &to, limit).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(why)) => {
            let why: String = why;
            Err(ApiError::failed(format!("{why}; nothing was changed")))
        }
        Err(error) => {
            tracing::info!(%primary, %error, "the primary did not prepare its stop; the switchover begins \
                anyway");
            Ok(())
        }
    }
}

/// Removes the vote of the node `whose`, so that an empty machine can join under the same name.
pub(crate) async fn replace_node(
    node: &Node,
    actor: Option<Actor>,
    state: &ClusterState,
    whose: NodeName,
) -> Result<Accepted, ApiError> {
    check_replaceable(node, state, &whose)?;
    node.consensus
        .remove_voter(&whose, Duration::from_secs(5))
        .await
        .map_err(|e| ApiError::failed(e.to_string()))?;
    let (kind, text) = (EventKind::ConfigurationChange, format!("{whose} has lost its vote, to be replaced"));
    let _ = node.propose_as(actor.clone(), Change::Restrain(RestraintChange::Replaced(whose.clone()))).await;
    let _ = node.propose_as(actor, Change::RecordEvent { kind, text, evidence: Evidence::new() }).await;
    Ok(Accepted {
        request: None,
        message: format!(
            "{whose} has no vote any more. To let it join again, start an agent in a directory that contains \
             only its trine.toml, secrets.toml and tls/"
        ),
        estimate: None,
    })
}
