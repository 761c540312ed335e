//! Connections to databases: to the local one through its Unix socket, to another node's through that node's
//! agent, and to read replicas.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use trine_endpoint::{Backend, Dialer, EndpointKind, ForwardedSession, Permit, PlacedSession, Target};
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, Epoch, KillOutcome, KillRequest, NodeName};

use super::calls::{ANSWER_TIMEOUT, PREPARE_TIMEOUT, SessionCall, ask, members, placed_sessions};
use super::listeners::wait_for_listeners;
use super::routes::{coordinates_moves, wire};
use crate::node::{Node, weight_of_lag};

/// The first line of a session that an endpoint forwards to another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SessionPreface {
    pub(crate) endpoint: SourceEndpoint,
    pub(crate) epoch: Epoch,
    /// The session is a listener that moves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) listens: bool,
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
const ACCEPTED: u8 = b'+';
/// The answer of the serving node when it refuses the session.
const REFUSED: u8 = b'-';

/// Opens the connections of one of this node's endpoints.
#[derive(Debug)]
pub(crate) struct NodeDialer {
    pub(crate) node: Arc<Node>,
    pub(crate) kind: EndpointKind,
}

impl NodeDialer {
    /// Whether `ip` may be that of a node's probe or drill.
    async fn is_member(&self, ip: IpAddr) -> bool {
        let own =
            join_all(self.node.state().members.keys().map(|name| self.node.peers.ip_address(name))).await;
        // The clients of a sidecar come from a loopback address too. Nodes do so only if they have one.
        own.into_iter()
            .flatten()
            .any(|own| own == ip || own.is_loopback() && ip == std::net::Ipv4Addr::LOCALHOST)
    }

    async fn open(
        &self,
        target: &Target,
        epoch: Epoch,
        mut origin: ClientOrigin,
        listens: bool,
    ) -> io::Result<Backend> {
        let config = self.node.config();
        let has_host_lines = config.has_host_lines();
        origin.keeps_hosts = config.keeps_account_hosts();
        if let Some(address) = origin.address.filter(|_| has_host_lines) {
            origin.is_member = self.is_member(address.ip()).await;
        }
        let source = match self.kind {
            EndpointKind::Writer => SourceEndpoint::Writer,
            // The instance endpoint leads only to this node, and this node's role may be either.
            EndpointKind::Reader | EndpointKind::Instance => SourceEndpoint::Reader,
        };
        let preface = SessionPreface { endpoint: source, epoch, listens, origin };
        let node = match target {
            Target::Local => {
                let permit = admit(&self.node, &preface).await?;
                let serving = self.node.serving.clone();
                // PostgreSQL keeps the sessions of a standby that it promotes. They have no lease, so the
                // endpoint must end them.
                let permit = permit.unwrap_or_else(|| Arc::new(move || serving.lease_until().is_none()));
                return Ok(Backend::with_permit(
                    self.node.connections.connect_client(preface.origin).await?,
                    permit,
                ));
            }
            Target::Remote(node) => node,
            Target::Replica(name) => {
                let has_rules = has_host_lines || preface.origin.keeps_hosts;
                let opened = self.node.replicas.open_session(name, &preface.origin, has_rules).await;
                return opened.map(Backend::without_permit);
            }
        };
        let mut stream = self.node.peers.open_stream(node, &preface).await.map_err(io::Error::other)?;
        match stream.read_u8().await? {
            ACCEPTED => Ok(Backend::without_permit(stream)),
            _ => Err(io::Error::other(format!("{node} does not serve this endpoint in epoch {epoch}"))),
        }
    }

    /// Asks the node of `target`. The primary answers for a read replica.
    async fn ask<T: DeserializeOwned>(&self, target: &Target, call: SessionCall) -> io::Result<T> {
        let (node, state) = (&self.node, self.node.state());
        let whom = match target {
            Target::Local => node.me(),
            Target::Remote(name) => name,
            Target::Replica(_) => state.primary().unwrap_or(node.me()),
        };
        let answer = ask(node, whom, &call, PREPARE_TIMEOUT).await;
        answer.ok_or_else(|| io::Error::other(format!("{whom} does not answer")))
    }
}

#[async_trait]
impl Dialer for NodeDialer {
    async fn dial(&self, target: &Target, epoch: Epoch) -> io::Result<Backend> {
        self.open(target, epoch, ClientOrigin::default(), false).await
    }

    async fn dial_for(
        &self,
        target: &Target,
        epoch: Epoch,
        origin: &ClientOrigin,
        listens: bool,
    ) -> io::Result<Backend> {
        self.open(target, epoch, origin.clone(), listens).await
    }

    async fn placed_sessions(&self) -> Vec<PlacedSession> {
        match self.node.state().primary().filter(|_| self.kind == EndpointKind::Writer) {
            Some(primary) => placed_sessions(&self.node, primary).await,
            None => Vec::new(),
        }
    }

    async fn confirm_listener(&self, target: &Target, epoch: Epoch) -> bool {
        self.ask(target, SessionCall::ConfirmListener(epoch)).await.unwrap_or(false)
    }

    fn moves_sessions(&self) -> bool {
        self.node.config().endpoint.move_sessions
    }

    async fn password_hashes(&self, target: &Target, user: &str) -> io::Result<Vec<String>> {
        self.ask(target, SessionCall::PasswordHashes(user.to_owned())).await
    }

    async fn hidden_state(&self, target: &Target) -> io::Result<Vec<String>> {
        self.ask(target, SessionCall::HiddenState).await
    }

    async fn find_cancel_key(&self, key: &[u8]) -> Option<Vec<u8>> {
        let (node, call) = (&*self.node, SessionCall::CancelKey(key.to_vec()));
        let nodes = coordinates_moves(node).then(|| members(node))?;
        let mut answers: FuturesUnordered<_> =
            nodes.iter().map(|whom| ask(node, whom, &call, ANSWER_TIMEOUT)).collect();
        loop {
            if let Some(Some(found)) = answers.next().await? {
                return Some(found);
            }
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

/// Serves a session that the endpoint of another node has forwarded to this node.
pub(crate) async fn serve(node: &Arc<Node>, from: &NodeName, preface: SessionPreface, mut stream: BoxStream) {
    let opened = match admit(node, &preface).await {
        Ok(permit) => node.connections.connect_client(preface.origin.clone()).await.map(|s| (permit, s)),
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
    let watcher = cancel_when_over(node, from, preface.epoch, cancel.clone(), permit.is_some());
    trine_endpoint::keep_passwords(node.config().endpoint.move_sessions);
    let mut served = ForwardedSession::new(wire(node), permit.clone(), cancel);
    if is_primary_session(permit.as_ref()) {
        let sessions = node.routes.sessions_of(from);
        (served.drain, served.busy) = (Some(sessions.drain.subscribe()), sessions.busy);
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

/// Cancels the session when this node stops serving the epoch, or when the node `from` is lost. Never
/// returns: the relay ends the session.
async fn cancel_when_over(
    node: &Node,
    from: &NodeName,
    epoch: Epoch,
    cancel: tokio_util::sync::CancellationToken,
    permitted: bool,
) {
    let (mut serving, mut reconciler) = (node.serving.changes(), node.reconciler.subscribe());
    tokio::select! {
        _ = serving.wait_for(|e| *e != epoch), if permitted => {}
        // The client should hear the reason from its endpoint, and not from the stopping database.
        _ = reconciler.wait_for(|r| r.stepped_down == Some(epoch)), if permitted => {}
        // The kernel of a frozen agent keeps the connection open, and with it the session's locks.
        () = node.paths.falls_silent(from) => {}
    }
    cancel.cancel();
    std::future::pending::<()>().await;
}

/// The permit to serve clients as the open primary of `epoch`. `None`: this node may not do so, because it is
/// not this primary or because its lease has run out.
pub(crate) fn primary_permit(node: &Node, epoch: Epoch) -> Option<Arc<dyn Permit>> {
    let state = node.state();
    let leads = state.is_open()
        && node.admits_writers()
        && state.epoch == epoch
        && node.reconciler.borrow().leading == Some(epoch)
        && node.serving.epoch() == Some(epoch)
        && node.serving.valid();
    if leads { Some(node.serving.clone()) } else { None }
}

/// Checks whether this node may serve the session. A session on the primary gets a permit; a session on a
/// standby gets `None`.
async fn admit(node: &Node, preface: &SessionPreface) -> io::Result<Option<Arc<dyn Permit>>> {
    let SessionPreface { endpoint: source, epoch, listens, .. } = *preface;
    if primary_permit(node, epoch).is_some() {
        if !listens {
            wait_for_listeners(&node.routes, epoch, &*node.clock).await;
        }
        if let Some(permit) = primary_permit(node, epoch) {
            return Ok(Some(permit));
        }
    }
    if source == SourceEndpoint::Reader && crate::observe::is_readable(node) {
        return Ok(None);
    }
    Err(io::Error::other(format!("this node is not the open primary of epoch {epoch} and can't serve reads")))
}
