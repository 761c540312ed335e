//! The way of a `KILL` on an endpoint: to the node that has numbered the session, and from there to
//! the session's database.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use trine_endpoint::Target;
use trine_engine_core::EngineError;
use trine_protocol::{KillOutcome, KillRequest, NodeName};

use super::Context;

const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the request to the member with this index.
pub(super) async fn forward_kill(
    node: &Context,
    index: usize,
    request: &KillRequest,
) -> io::Result<KillOutcome> {
    let state = node.state();
    let Some(owner) = state.members.keys().nth(index) else { return Ok(KillOutcome::Unknown) };
    node.peers.call(owner, "endpoint/kill", request, KILL_TIMEOUT).await.map_err(io::Error::other)
}

/// Ends a session of this node's reader or writer endpoint.
pub(crate) async fn kill_reader(node: &Context, request: KillRequest) -> io::Result<KillOutcome> {
    let endpoints = [node.ports.reader.get(), node.ports.writer.get()];
    let held = endpoints.into_iter().find_map(|endpoint| endpoint.zip(endpoint?.held_user(request.session)));
    if let Some((endpoint, user)) = held {
        // Names that are no UTF-8 may differ in what was replaced.
        let is_own = user == request.user && !user.contains(char::REPLACEMENT_CHARACTER);
        if !is_own && !may_kill_all(node, &request).await {
            return Ok(KillOutcome::Denied);
        }
        if endpoint.kill_held(request.session, request.only_query) {
            return Ok(KillOutcome::Killed);
        }
    }
    let found = endpoints.into_iter().find_map(|endpoint| endpoint?.find_session(request.session));
    let Some((target, session)) = found else { return Ok(KillOutcome::Unknown) };
    let request = KillRequest { session, ..request };
    match target {
        Target::Local => kill_here(node, request).await.map_err(io::Error::other),
        Target::Remote(other) => {
            node.peers.call(&other, "engine/kill", &request, KILL_TIMEOUT).await.map_err(io::Error::other)
        }
        Target::Replica(name) => timeout(KILL_TIMEOUT, kill_on_replica(node, &name, &request)).await?,
    }
}

/// Asks the first database that answers, because a waiting session may have none.
async fn may_kill_all(node: &Context, request: &KillRequest) -> bool {
    let (question, state) = (KillRequest { session: 0, ..request.clone() }, node.state());
    for name in state.primary().into_iter().chain(state.members.keys()) {
        match node.peers.call(name, "engine/kill", &question, KILL_TIMEOUT).await {
            Ok(KillOutcome::Unknown) | Err(_) => {}
            Ok(outcome) => return outcome == KillOutcome::Killed,
        }
    }
    false
}

async fn kill_on_replica(node: &Context, name: &NodeName, request: &KillRequest) -> io::Result<KillOutcome> {
    let mut stream = node.registry.open_kill(name).await?;
    stream.write_all(&serde_json::to_vec(request)?).await?;
    stream.shutdown().await?;
    let mut answer = Vec::new();
    stream.take(64).read_to_end(&mut answer).await?;
    Ok(serde_json::from_slice(&answer)?)
}

/// Ends a session of this node's database, or its statement.
pub(crate) async fn kill_here(node: &Context, request: KillRequest) -> Result<KillOutcome, EngineError> {
    let Some(sessions) = &node.sessions else { return Ok(KillOutcome::Unknown) };
    sessions.kill_session(request).await
}
