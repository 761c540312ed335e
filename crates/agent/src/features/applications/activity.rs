//! Collects the sessions of all nodes for `trine top`, and ends one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use trine_api::{Activity, ApiError, EndSessionRequest, NodeActivity};
use trine_engine_core::ClientSessions;
use trine_protocol::{Actor, Change, DatabaseActivity, EventKind, Evidence, NodeName};

use super::Context;
use crate::features::endpoints::placed_sessions;

const DATABASE_TIMEOUT: Duration = Duration::from_secs(4);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

const NO_SESSIONS: &str = "on a volume, trine does not know the database's sessions: use `trine sql`";

fn sessions(node: &Context) -> Result<&dyn ClientSessions, ApiError> {
    node.sessions.as_deref().ok_or_else(|| ApiError::wrong_use(NO_SESSIONS))
}

pub(crate) async fn activity(node: &Context) -> Result<Activity, ApiError> {
    sessions(node)?;
    let state = node.state();
    let ask = async |name: &NodeName| {
        let answer = node.peers.call(name, "activity/own", &(), CALL_TIMEOUT).await;
        let answer = answer.unwrap_or_else(|error| Err(error.to_string()));
        NodeActivity::new(name.clone(), state.primary() == Some(name), answer)
    };
    Ok(Activity::new(join_all(state.members.keys().map(ask)).await))
}

/// What this node's database does, with the addresses that the endpoints know.
pub(crate) async fn own_activity(node: &Context) -> Result<DatabaseActivity, String> {
    let sessions = node.sessions.as_ref().ok_or(NO_SESSIONS)?;
    let (found, placed) = tokio::join!(
        timeout(DATABASE_TIMEOUT, sessions.activity(true)),
        placed_sessions(&node.endpoints, node.me())
    );
    let mut found = found.map_err(|_| "its database does not answer")?.map_err(|error| error.chain())?;
    let placed: BTreeMap<u64, _> = placed.into_iter().map(|at| (at.backend.into(), at.client)).collect();
    for session in &mut found.sessions {
        session.client = placed.get(&session.id).map(ToString::to_string);
    }
    Ok(found)
}

pub(crate) async fn end_session(
    node: &Context,
    request: EndSessionRequest,
    actor: Actor,
) -> Result<(), ApiError> {
    sessions(node)?;
    if !node.state().members.contains_key(&request.node) {
        return Err(ApiError::wrong_use(format!(
            "{} is not a node of this cluster: see `trine top`",
            request.node
        )));
    }
    let answer = node.peers.call(&request.node, "activity/end", &(&request, actor), CALL_TIMEOUT).await;
    answer.unwrap_or_else(|error| Err(ApiError::unknown(format!("{error}: see `trine top`"))))
}

pub(crate) async fn end_session_here(
    node: &Context,
    (request, actor): (EndSessionRequest, Actor),
) -> Result<(), ApiError> {
    let ended = sessions(node)?.end_session(request.id, request.only_statement).await;
    if !ended.map_err(|error| ApiError::failed(error.chain()))? {
        let EndSessionRequest { node, id, only_statement, .. } = request;
        return Err(ApiError::failed(match only_statement {
            true => format!("{node}/{id} runs no statement: to free its locks, end the session"),
            false => format!("{node} has no session {id}: see `trine top`"),
        }));
    }
    let event = Change::RecordEvent {
        kind: EventKind::ConfigurationChange,
        text: request.to_string(),
        evidence: Evidence::default(),
    };
    node.propose_as(Some(actor), event).await;
    Ok(())
}
