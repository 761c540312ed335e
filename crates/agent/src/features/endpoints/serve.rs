//! Admits sessions to this node's database, and serves those that other nodes forward.

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::time::timeout;
use trine_endpoint::{ForwardedSession, Permit};
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, ClusterState, Epoch, NodeName};

use super::Context;
use super::calls::ANSWER_TIMEOUT;
use super::listeners::wait_for_listeners;
use super::routes::wire;
use crate::shared::primary_permit;

/// The first line of a session that an endpoint forwards to another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SessionPreface {
    pub(crate) endpoint: SourceEndpoint,
    pub(crate) epoch: Epoch,
    /// The session is a listener that moves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) listens: bool,
    /// The session only logs in, at the successor. Later it sends the epoch in which it wants to go on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_ahead: bool,
    #[serde(default)]
    pub(crate) origin: ClientOrigin,
}

/// The endpoint that a session came in through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SourceEndpoint {
    Writer,
    Reader,
}

/// The answer of the serving node when it accepts the session.
pub(super) const ACCEPTED: u8 = b'+';

/// The answer of the serving node when it refuses the session.
const REFUSED: u8 = b'-';

/// Serves a session that the endpoint of another node has forwarded to this node.
pub(crate) async fn serve(
    node: &Arc<Context>,
    from: &NodeName,
    mut preface: SessionPreface,
    mut stream: BoxStream,
) {
    let opened = async {
        if preface.is_ahead {
            return tokio::select! {
            opened = serve_login(node, &mut preface, &mut stream) => opened.map(|(p, to)| (Some(p), to)),
            () = node.paths.falls_silent(from) => Err(io::ErrorKind::TimedOut.into()),
            };
        }
        let permit = admit(node, &preface).await?;
        Ok((permit, node.connections.connect(preface.origin.clone()).await?))
    };
    let (permit, backend) = match opened.await {
        Ok(opened) => opened,
        Err(error) => {
            tracing::debug!(?preface, %error, "a forwarded session is refused");
            let _ = stream.write_u8(REFUSED).await;
            let _ = stream.shutdown().await;
            return;
        }
    };
    if stream.write_u8(ACCEPTED).await.is_err() || stream.flush().await.is_err() {
        return;
    }
    let cancel = tokio_util::sync::CancellationToken::new();
    let ended = cancel.clone().drop_guard();
    let watcher = cancel_when_over(node, from, preface.epoch, cancel.clone(), permit.is_some());
    trine_endpoint::keep_passwords(node.config().endpoint.move_sessions);
    let mut served = ForwardedSession::new(wire(node), permit.clone(), cancel);
    if permit.is_some() {
        let sessions = node.routes.sessions_of(from);
        (served.drain, served.busy) = (Some(sessions.drain.subscribe()), sessions.busy);
    }
    let relay = async {
        if preface.is_ahead {
            served.resume(stream, backend).await
        } else {
            served.relay(stream, backend).await
        }
    };
    tokio::select! {
        () = relay => {}
        () = watcher => {}
    }
    drop(ended);
}

fn is_successor(node: &Context, state: &ClusterState, epoch: Epoch) -> bool {
    state.epoch == epoch
        && state.primary() != Some(node.me())
        && state.leadership().is_some_and(|led| led.successor.as_ref() == Some(node.me()))
}

pub(super) async fn connect_ahead(node: &Context, preface: &SessionPreface) -> io::Result<BoxStream> {
    if !is_successor(node, &node.state(), preface.epoch) || !crate::shared::is_readable(node) {
        return Err(io::Error::other("this node is not the successor"));
    }
    node.connections.connect(preface.origin.clone()).await
}

/// Forwards a login until the epoch ends. No further byte passes before the session is [adopted](adopt).
async fn serve_login(
    node: &Context,
    preface: &mut SessionPreface,
    stream: &mut BoxStream,
) -> io::Result<(Arc<dyn Permit>, BoxStream)> {
    let (mut backend, mut states) = (connect_ahead(node, preface).await?, node.consensus.state());
    stream.write_u8(ACCEPTED).await?;
    stream.flush().await?;
    tokio::select! {
        biased;
        _ = states.wait_for(|state| state.epoch != preface.epoch) => {}
        _ = copy_bidirectional(stream, &mut backend) => return Err(io::ErrorKind::UnexpectedEof.into()),
    }
    preface.epoch = Epoch(stream.read_u64().await?);
    adopt(node, preface.epoch, backend).await
}

/// Gives a connection from before the promotion all that a new one gets: the lease, and the engine's gate.
pub(super) async fn adopt(
    node: &Context,
    epoch: Epoch,
    backend: BoxStream,
) -> io::Result<(Arc<dyn Permit>, BoxStream)> {
    // The other node may have heard of the opening first.
    let mut states = node.consensus.state();
    let _ = timeout(ANSWER_TIMEOUT, states.wait_for(|state| state.epoch >= epoch && state.is_open())).await;
    wait_for_listeners(&node.routes, epoch, &*node.clock).await;
    let permit = primary_permit(node, epoch);
    let adopted = permit.zip(node.sessions.as_ref().and_then(|sessions| sessions.adopt_client(backend)));
    adopted.ok_or_else(|| io::Error::other(format!("this node is not the open primary of epoch {epoch}")))
}

/// Cancels the session when this node stops serving the epoch, or when the node `from` is lost. Never
/// returns: the relay ends the session.
async fn cancel_when_over(
    node: &Context,
    from: &NodeName,
    epoch: Epoch,
    cancel: tokio_util::sync::CancellationToken,
    permitted: bool,
) {
    let (mut serving, mut reconciler) = (node.serving.changes(), node.reconciler.subscribe());
    let mut promotion = serving.clone();
    tokio::select! {
        _ = serving.wait_for(|e| *e != epoch), if permitted => {}
        // PostgreSQL keeps the sessions of a standby that it promotes, and they have no lease.
        _ = promotion.wait_for(|e| *e != Epoch::ZERO), if !permitted => {}
        // The client should hear the reason from its endpoint, and not from the stopping database.
        _ = reconciler.wait_for(|r| r.stepped_down == Some(epoch)), if permitted => {}
        // The kernel of a frozen agent keeps the connection open, and with it the session's locks.
        () = node.paths.falls_silent(from) => {}
    }
    cancel.cancel();
    std::future::pending::<()>().await;
}

/// Checks whether this node may serve the session. A session on the primary gets a permit; a session on a
/// standby gets `None`.
pub(super) async fn admit(node: &Context, preface: &SessionPreface) -> io::Result<Option<Arc<dyn Permit>>> {
    let SessionPreface { endpoint: source, epoch, listens, .. } = *preface;
    if primary_permit(node, epoch).is_some() {
        if !listens {
            wait_for_listeners(&node.routes, epoch, &*node.clock).await;
        }
        if let Some(permit) = primary_permit(node, epoch) {
            return Ok(Some(permit));
        }
    }
    if source == SourceEndpoint::Reader && crate::shared::is_readable(node) {
        return Ok(None);
    }
    Err(io::Error::other(format!("this node is not the open primary of epoch {epoch} and can't serve reads")))
}
