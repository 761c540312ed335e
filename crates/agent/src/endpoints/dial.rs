//! Connections to databases: to the local one through its Unix socket, to another node's through that node's
//! agent, and to read replicas.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use trine_endpoint::{Backend, Dialer, EndpointKind, ForwardedSession, Permit, Target, WireProtocol};
use trine_platform::BoxStream;
use trine_protocol::{Epoch, KillOutcome, KillRequest};

use crate::node::{Node, weight_of_lag};

/// The first line of a session that an endpoint forwards to another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SessionPreface {
    pub(crate) endpoint: SourceEndpoint,
    pub(crate) epoch: Epoch,
}

/// The endpoint that a session came in through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SourceEndpoint {
    Writer,
    Reader,
}

/// The answer of the serving node when it accepts the session.
const ACCEPTED: u8 = b'+';
/// The answer of the serving node when it refuses the session.
const REFUSED: u8 = b'-';

/// Opens the connections of one of this node's endpoints.
#[derive(Debug)]
pub(crate) struct NodeDialer {
    pub(crate) node: Arc<Node>,
    pub(crate) kind: EndpointKind,
}

#[async_trait]
impl Dialer for NodeDialer {
    async fn dial(&self, target: &Target, epoch: Epoch) -> io::Result<Backend> {
        let source = match self.kind {
            EndpointKind::Writer => SourceEndpoint::Writer,
            // The instance endpoint leads only to this node, and this node's role may be either.
            EndpointKind::Reader | EndpointKind::Instance => SourceEndpoint::Reader,
        };
        let node = match target {
            Target::Local => {
                let permit = check_permit(&self.node, source, epoch)?;
                let serving = self.node.serving.clone();
                // PostgreSQL keeps the sessions of a standby that it promotes. They have no lease, so the
                // endpoint must end them.
                let permit = permit.unwrap_or_else(|| Arc::new(move || serving.lease_until().is_none()));
                return Ok(Backend::with_permit(self.node.connections.connect().await?, permit));
            }
            Target::Remote(node) => node,
            Target::Replica(name) => {
                return self.node.replicas.open_session(name).await.map(Backend::without_permit);
            }
        };
        let preface = SessionPreface { endpoint: source, epoch };
        let mut stream = self.node.peers.open_stream(node, &preface).await.map_err(io::Error::other)?;
        match stream.read_u8().await? {
            ACCEPTED => Ok(Backend::without_permit(stream)),
            _ => Err(io::Error::other(format!("{node} does not serve this endpoint in epoch {epoch}"))),
        }
    }

    fn node_index(&self) -> Option<usize> {
        self.node.state().members.keys().position(|name| name == self.node.me())
    }

    async fn kill(&self, node: usize, request: KillRequest) -> io::Result<KillOutcome> {
        super::kill::forward_kill(&self.node, node, &request).await
    }

    fn rsa_key_file(&self) -> Option<PathBuf> {
        self.node.config().rsa_key_file()
    }

    fn weight(&self, target: &Target) -> f64 {
        let node = &self.node;
        let name = match target {
            Target::Local => node.me(),
            Target::Remote(name) => name,
            Target::Replica(name) => {
                let (now, max_lag) = (node.clock.now(), node.config().endpoint.reader_max_lag);
                return node.replicas.registered().get(name).map_or(0.0, |r| r.status(now, max_lag).weight);
            }
        };
        // Replicas are there to take the readers off the primary.
        if node.state().primary() == Some(name) {
            return 0.0;
        }
        let lag = node.cluster_view.borrow().reports.get(name).and_then(|report| report.status.lag_seconds);
        weight_of_lag(lag.unwrap_or(0.0))
    }
}

/// The wire protocol of the database's sessions.
pub(crate) fn wire(node: &Node) -> WireProtocol {
    match node.engine.kind() {
        "postgres" => WireProtocol::Postgres,
        "mariadb" | "mysql" => WireProtocol::MySql,
        _ => WireProtocol::Raw,
    }
}

/// Serves a session that the endpoint of another node has forwarded to this node.
pub(crate) async fn serve(node: &Arc<Node>, preface: SessionPreface, mut stream: BoxStream) {
    let opened = match check_permit(node, preface.endpoint, preface.epoch) {
        Ok(permit) => node.connections.connect().await.map(|s| (permit, s)),
        Err(why) => Err(why),
    };
    let (permit, backend) = match opened {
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
    let watcher = cancel_after_epoch(node.clone(), preface, cancel.clone(), permit.is_some());
    let mut served = ForwardedSession::new(wire(node), permit.clone(), cancel);
    if is_primary_session(permit.as_ref()) {
        served.drain = Some(node.routes.drain.subscribe());
        if let Some(writer) = node.writer.get() {
            served.busy = writer.busy();
        }
    }
    tokio::select! {
        () = served.relay(stream, backend) => {}
        () = watcher => {}
    }
    drop(ended);
}

fn is_primary_session(permit: Option<&Arc<dyn Permit>>) -> bool {
    permit.is_some()
}

/// Cancels the session when this node stops serving the epoch. Never returns: the relay ends the session.
async fn cancel_after_epoch(
    node: Arc<Node>,
    preface: SessionPreface,
    cancel: tokio_util::sync::CancellationToken,
    permitted: bool,
) {
    if permitted {
        let mut serving = node.serving.changes();
        let _ = serving.wait_for(|e| *e != preface.epoch).await;
        cancel.cancel();
    }
    std::future::pending::<()>().await;
}

/// The permit to serve clients as the open primary of `epoch`. `None`: this node may not do so, because it is
/// not this primary or because its lease has run out.
pub(crate) fn primary_permit(node: &Node, epoch: Epoch) -> Option<Arc<dyn Permit>> {
    let state = node.state();
    let leads = state.is_open()
        && state.epoch == epoch
        && node.reconciler.borrow().leading == Some(epoch)
        && node.serving.epoch() == Some(epoch)
        && node.serving.valid();
    if leads { Some(node.serving.clone()) } else { None }
}

/// Checks whether this node may serve the endpoint in `epoch`. A session on the primary gets a permit; a
/// session on a standby gets `None`.
fn check_permit(
    node: &Arc<Node>,
    source: SourceEndpoint,
    epoch: Epoch,
) -> io::Result<Option<Arc<dyn Permit>>> {
    if let Some(permit) = primary_permit(node, epoch) {
        return Ok(Some(permit));
    }
    if source == SourceEndpoint::Reader && crate::observe::is_readable(node) {
        return Ok(None);
    }
    Err(io::Error::other(format!("this node is not the open primary of epoch {epoch} and can't serve reads")))
}
