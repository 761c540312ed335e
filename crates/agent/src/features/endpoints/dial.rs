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
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use trine_endpoint::{Backend, Dialer, EndpointKind, PlacedSession, Target};
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, Epoch, KillOutcome, KillRequest, NodeName};

use super::Context;
use super::calls::{ANSWER_TIMEOUT, PREPARE_TIMEOUT, SessionCall, ask, members, placed_sessions};
use super::routes::coordinates_moves;
use super::serve::{ACCEPTED, SessionPreface, SourceEndpoint, admit, adopt, connect_ahead};
use super::strong_reads::{await_commits, wait_limit};
use crate::features::replicas::weight_of_lag;

/// Opens the connections of one of this node's endpoints.
#[derive(Debug)]
pub(crate) struct NodeDialer {
    pub(crate) node: Arc<Context>,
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

    async fn preface(&self, epoch: Epoch, mut origin: ClientOrigin) -> SessionPreface {
        let config = self.node.config();
        origin.keeps_hosts = config.keeps_account_hosts();
        if let Some(address) = origin.address.filter(|_| config.has_host_lines()) {
            origin.is_member = self.is_member(address.ip()).await;
        }
        let source = match self.kind {
            EndpointKind::Writer => SourceEndpoint::Writer,
            // The instance endpoint leads only to this node, and this node's role may be either.
            EndpointKind::Reader | EndpointKind::Instance => SourceEndpoint::Reader,
        };
        SessionPreface { endpoint: source, epoch, listens: false, is_ahead: false, origin }
    }

    async fn open(&self, target: &Target, preface: SessionPreface) -> io::Result<Backend> {
        let node = match target {
            Target::Local => {
                let permit = admit(&self.node, &preface).await?;
                let serving = self.node.serving.clone();
                // PostgreSQL keeps the sessions of a standby that it promotes. They have no lease, so the
                // endpoint must end them.
                let permit = permit.unwrap_or_else(|| Arc::new(move || serving.lease_until().is_none()));
                return Ok(Backend::with_permit(
                    self.node.connections.connect(preface.origin).await?,
                    permit,
                ));
            }
            Target::Remote(node) => node,
            Target::Replica(name) => {
                let has_rules = self.node.config().has_host_lines() || preface.origin.keeps_hosts;
                let opened = self.node.registry.open_session(name, &preface.origin, has_rules).await;
                return opened.map(Backend::without_permit);
            }
        };
        let stream = self.node.peers.open_stream(node, &preface).await.map_err(io::Error::other)?;
        accepted(stream, node, preface.epoch).await.map(Backend::without_permit)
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
        self.open(target, self.preface(epoch, ClientOrigin::default()).await).await
    }

    async fn dial_for(
        &self,
        target: &Target,
        epoch: Epoch,
        origin: &ClientOrigin,
        listens: bool,
    ) -> io::Result<Backend> {
        if let Some(limit) = wait_limit(&self.node).filter(|_| self.reads_strongly()) {
            // The login, too, should find its user and its database.
            await_commits(&self.node, target, Instant::now(), limit.min(ANSWER_TIMEOUT)).await?;
        }
        self.open(target, SessionPreface { listens, ..self.preface(epoch, origin.clone()).await }).await
    }

    fn reads_strongly(&self) -> bool {
        self.kind == EndpointKind::Reader && wait_limit(&self.node).is_some()
    }

    async fn await_commits(&self, target: &Target, connected: Instant) -> io::Result<()> {
        let (node, began) = (&self.node, self.node.clock.now());
        let Some(limit) = wait_limit(node) else { return Ok(()) };
        let waited = await_commits(node, target, connected, limit).await;
        node.metrics.reader_wait_seconds.with([]).observe(node.clock.now().since(began));
        waited.inspect_err(|_| node.metrics.reader_waits_failed.with([]).increment())
    }

    async fn dial_ahead(&self, to: &Target, epoch: Epoch, origin: &ClientOrigin) -> io::Result<BoxStream> {
        let preface = SessionPreface { is_ahead: true, ..self.preface(epoch, origin.clone()).await };
        let Target::Remote(name) = to else { return connect_ahead(&self.node, &preface).await };
        accepted(self.node.peers.open_stream(name, &preface).await.map_err(io::Error::other)?, name, epoch)
            .await
    }

    async fn adopt(&self, to: &Target, epoch: Epoch, mut ahead: BoxStream) -> io::Result<Backend> {
        let Target::Remote(name) = to else {
            return adopt(&self.node, epoch, ahead)
                .await
                .map(|(permit, to)| Backend::with_permit(to, permit));
        };
        ahead.write_u64(epoch.0).await?;
        ahead.flush().await?;
        accepted(ahead, name, epoch).await.map(Backend::without_permit)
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

    fn foreign_sessions(&self, target: &Target) -> usize {
        let (node, view) = (&self.node, self.node.cluster_view.borrow());
        let others = view.reports.keys().filter(|name| *name != node.me());
        let counts =
            others.filter_map(|name| view.recent_report(&*node.clock, name)).flat_map(|of| &of.readers);
        counts
            .filter(|(name, _)| super::target(node, name) == *target)
            .fold(0, |sum, (_, n)| n.saturating_add(sum))
    }

    fn weight(&self, target: &Target) -> f64 {
        let node = &self.node;
        let name = match target {
            Target::Local => node.me(),
            Target::Remote(name) => name,
            Target::Replica(name) => {
                let (now, max_lag) = (node.clock.now(), node.config().endpoint.reader_max_lag);
                return node
                    .registry
                    .registered
                    .lock()
                    .get(name)
                    .map_or(0.0, |r| r.status(now, max_lag).weight);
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

async fn accepted(mut stream: BoxStream, node: &NodeName, epoch: Epoch) -> io::Result<BoxStream> {
    match stream.read_u8().await? {
        ACCEPTED => Ok(stream),
        _ => Err(io::Error::other(format!("{node} does not serve this endpoint in epoch {epoch}"))),
    }
}
