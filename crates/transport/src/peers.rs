//! Calls to other nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::{StatusCode, Uri};
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use trine_platform::{BootClock, BoxStream, Clock, HostAddress, HostPort, Network, Resolver};
use trine_protocol::NodeName;

use crate::errors::{CallError, CallRefused, ConnectError};
use crate::peer_connection::{PeerConnection, handshake};
use crate::{ALPN_GREETING, GREETING, Identity, MAX_PREFACE};

/// The time limit for a connection attempt that calls wait for, including TLS. On a healthy network, an
/// attempt takes milliseconds. If one of its packets is lost, TCP sends the packet again only after a second.
/// A new attempt is much faster.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// How often that limit doubles for a node whose kernel accepts, and whose handshakes are late. Such a node
/// may be busy, and can't say so without a connection.
const MAX_DOUBLINGS: u32 = 3;

/// The time limit for a stream's connection and preface. A client's session depends on the stream, so this
/// may take longer than the renewal of a lease.
const OPEN_STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// Calls other nodes by their names.
///
/// Each node has one connection, which carries many calls at once. The connection is opened when a call needs
/// it. A call that finds the connection broken opens a new one. If calls time out and no bytes have arrived
/// over their connection for 200 ms or more, the connection is not used for new calls: the calls in progress
/// keep their own deadlines, and the next call opens a new connection. So a network interruption costs one
/// new connection, and neither a hung handler nor a hung peer delays any other call.
///
/// A call to this node itself, when its own address is in the list, goes over the network like any other.
#[derive(Debug)]
pub struct Peers {
    identity: Arc<Identity>,
    resolver: Resolver,
    clock: Arc<dyn Clock>,
    peers: RwLock<BTreeMap<NodeName, Arc<Peer>>>,
    /// The runtime on which the connections run, whichever runtime a call comes from.
    runtime: Option<Handle>,
}

#[derive(Debug)]
struct Peer {
    name: NodeName,
    address: HostPort,
    state: Mutex<State>,
    /// The attempts in a row that ran out of time in their handshake.
    late_handshakes: AtomicU32,
}

#[derive(Debug)]
enum State {
    Down,
    /// A connection attempt is in progress. This channel receives its result.
    Connecting(watch::Receiver<Attempt>),
    Up(PeerConnection),
}

/// The result of a connection attempt. `None`: the attempt is still in progress.
type Attempt = Option<Result<PeerConnection, Arc<ConnectError>>>;

impl Peers {
    /// Creates the list of nodes that can be called, with their addresses. No connection is opened until a
    /// call needs it. Host names are resolved for each new connection. The connections run on the runtime on
    /// which this function is called.
    #[must_use]
    pub fn new(
        identity: Arc<Identity>,
        network: Arc<dyn Network>,
        addresses: BTreeMap<NodeName, impl Into<HostPort>>,
    ) -> Self {
        let (resolver, runtime) = (Resolver::new(network), Handle::try_current().ok());
        let peers =
            Self { identity, resolver, clock: Arc::new(BootClock), peers: RwLock::default(), runtime };
        peers.set_addresses(addresses.into_iter().map(|(name, at)| (name, at.into())).collect());
        peers
    }

    /// Takes the patience of the time limits from `clock`, instead of the [`BootClock`].
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// Returns a list with only `node`, at another address. This list stays as it is.
    #[must_use]
    pub fn only(&self, node: &NodeName, address: HostPort) -> Self {
        let (identity, resolver, runtime) =
            (self.identity.clone(), self.resolver.clone(), self.runtime.clone());
        let peers = Self { identity, resolver, clock: self.clock.clone(), peers: RwLock::default(), runtime };
        peers.set_addresses(BTreeMap::from([(node.clone(), address)]));
        peers
    }

    /// The identity with which this node calls others.
    #[must_use]
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Replaces the list of addresses. Connections to nodes whose address stays the same are kept.
    pub fn set_addresses(&self, addresses: BTreeMap<NodeName, HostPort>) {
        let mut peers = self.peers.write();
        let old = std::mem::take(&mut *peers);
        *peers = addresses
            .into_iter()
            .map(|(name, address)| {
                let kept = old.get(&name).filter(|p| p.address == address).cloned();
                let (state, late_handshakes) = (Mutex::new(State::Down), AtomicU32::new(0));
                (
                    name.clone(),
                    kept.unwrap_or_else(|| Arc::new(Peer { name, address, state, late_handshakes })),
                )
            })
            .collect();
    }

    /// The nodes with a known address.
    #[must_use]
    pub fn names(&self) -> Vec<NodeName> {
        self.peers.read().keys().cloned().collect()
    }

    /// Returns `true` if the node has a known address.
    #[must_use]
    pub fn knows(&self, node: &NodeName) -> bool {
        self.peer(node).is_ok()
    }

    /// Returns the IP address at which this node reaches `node`.
    ///
    /// # Errors
    /// [`CallError::UnknownPeer`], or [`CallError::Unreachable`] if the node's host name can't be resolved.
    pub async fn ip_address(&self, node: &NodeName) -> Result<IpAddr, CallError> {
        let peer = self.peer(node)?;
        let found =
            match timeout(self.clock.patient(CONNECT_TIMEOUT), self.resolver.ip_address(&peer.address.host))
                .await
            {
                Ok(found) => found.map_err(ConnectError::Tcp),
                Err(_) => Err(ConnectError::Deadline(self.clock.patient(CONNECT_TIMEOUT))),
            };
        found.map_err(|e| peer.unreachable(Arc::new(e)))
    }

    /// Takes `ip` for the address of a node with a host name, if the node shows its certificate there, and
    /// not at the known address. A caller's address alone may be that of a proxy. Returns whether `ip` is now
    /// in use.
    pub async fn try_address(&self, node: &NodeName, ip: IpAddr) -> bool {
        let Ok(peer) = self.peer(node) else { return false };
        let HostAddress::Name(name) = &peer.address.host else { return false };
        let answers = |ip: IpAddr, limit: Duration| {
            let at = HostPort { host: ip.into(), port: peer.address.port };
            let open = async move {
                let stream = self.resolver.connect(&at).await?;
                self.identity.current().encrypt_as_client(stream, node, &[ALPN_GREETING]).await
            };
            async move { matches!(timeout(self.clock.patient(limit), open).await, Ok(Ok(_))) }
        };
        if let Ok(known) = self.ip_address(node).await
            && known != ip
            && answers(known, CONNECT_TIMEOUT).await
        {
            return false;
        }
        let is_there = answers(ip, OPEN_STREAM_TIMEOUT).await;
        if is_there {
            self.resolver.confirm(name, ip);
        }
        is_there
    }

    /// Calls `method` on `node` and waits for its answer until `deadline` from now, connecting included.
    ///
    /// # Errors
    /// [`CallError`]. If the peer can't be reached, the call fails after one connection attempt, or after two
    /// if the first one began before the call.
    pub async fn call<Req, Resp>(
        &self,
        node: &NodeName,
        method: &str,
        request: &Req,
        deadline: Duration,
    ) -> Result<Resp, CallError>
    where
        Req: Serialize + ?Sized,
        Resp: DeserializeOwned,
    {
        let body = serde_json::to_vec(request).map_err(|e| bad_call(method, &e))?;
        let answer = self.call_bytes(node, method, Bytes::from(body), deadline).await?;
        serde_json::from_slice(&answer).map_err(|e| CallError::BadResponse {
            node: node.clone(),
            method: method.to_owned(),
            source: e.into(),
        })
    }

    /// Like [`Peers::call`], but the request and the answer are JSON texts.
    pub async fn call_bytes(
        &self,
        node: &NodeName,
        method: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        self.call_boxed(node, method, body, deadline).await
    }

    /// On the heap, for the reason that [`trine_platform::BoxFuture`] gives. Callers may rely on `Sync`.
    fn call_boxed<'a>(
        &'a self,
        node: &'a NodeName,
        method: &'a str,
        body: Bytes,
        deadline: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send + Sync + 'a>> {
        Box::pin(async move {
            let until = Instant::now() + deadline;
            let peer = self.peer(node)?;
            let uri = Uri::try_from(format!("https://{node}/{method}")).map_err(|e| bad_call(method, &e))?;
            // There are two attempts, because a connection that has just closed does not send the request.
            for last in [false, true] {
                let connection = self.connection(&peer, until).await?;
                let (received_before, started) = (connection.received(), Instant::now());
                let broken =
                    |source| CallError::Broken { node: node.clone(), method: method.to_owned(), source };
                let response = match connection.send(uri.clone(), body.clone()) {
                    Ok(response) => response,
                    Err(e) if last => return Err(broken(e.into())),
                    Err(_) => {
                        peer.retire(&connection);
                        continue;
                    }
                };
                match timeout_at(until, connection.answer(response)).await {
                    Ok(Ok((StatusCode::OK, body))) => return Ok(body),
                    Ok(Ok((_, body))) => return Err(refused(node, method, &body)),
                    Ok(Err(e)) => return Err(broken(e)),
                    Err(_) => {
                        if connection.is_unresponsive(received_before, started) {
                            peer.retire(&connection);
                        }
                        let (node, method) = (node.clone(), method.to_owned());
                        return Err(CallError::TimedOut { node, method, after: deadline });
                    }
                }
            }
            Err(bad_call(method, &"no connection stayed open long enough to send it"))
        })
    }

    /// Opens a stream of bytes to `node`, which reads `preface` first. Each stream has its own connection.
    ///
    /// # Errors
    /// [`CallError::UnknownPeer`], [`CallError::Unreachable`] and [`CallError::BadCall`]. A success does not
    /// mean that the other side has accepted the preface. A service that wants to confirm this must do so in
    /// the stream.
    pub async fn open_stream<P: Serialize + ?Sized>(
        &self,
        node: &NodeName,
        preface: &P,
    ) -> Result<BoxStream, CallError> {
        let peer = self.peer(node)?;
        let mut line = serde_json::to_vec(preface).map_err(|e| bad_call("stream", &e))?;
        line.push(b'\n');
        if line.len() > MAX_PREFACE {
            return Err(bad_call("stream", &"its preface is too long"));
        }
        let open = async {
            let mut stream = self.resolver.connect(&peer.address).await?;
            trine_platform::expect_keepalive(&mut *stream);
            let mut tls =
                handshake(stream, self.identity.current().stream.clone(), &self.identity, node).await?;
            if tls.get_ref().1.alpn_protocol() != Some(self.identity.stream_protocol()) {
                return Err(ConnectError::protocol(&[self.identity.stream_protocol()]));
            }
            tls.write_all(&line).await.map_err(ConnectError::Preface)?;
            tls.flush().await.map_err(ConnectError::Preface)?;
            Ok(Box::new(tls) as BoxStream)
        };
        let opened = timeout(self.clock.patient(OPEN_STREAM_TIMEOUT), open)
            .await
            .unwrap_or(Err(ConnectError::Deadline(self.clock.patient(OPEN_STREAM_TIMEOUT))));
        opened.map_err(|e| peer.unreachable(Arc::new(e)))
    }

    /// Asks `node` for its answer to [`GREETING`]. This works across incarnations.
    ///
    /// # Errors
    /// [`CallError::UnknownPeer`], [`CallError::Unreachable`] and [`CallError::BadResponse`].
    pub async fn greet<Resp: DeserializeOwned>(&self, node: &NodeName) -> Result<Resp, CallError> {
        let peer = self.peer(node)?;
        let read = async {
            let stream = self.resolver.connect(&peer.address).await?;
            let tls = self.identity.current().encrypt_as_client(stream, node, &[ALPN_GREETING]).await?;
            let mut answer = Vec::new();
            tls.take(MAX_PREFACE as u64).read_to_end(&mut answer).await?;
            Ok(answer)
        };
        let answer = timeout(self.clock.patient(OPEN_STREAM_TIMEOUT), read)
            .await
            .unwrap_or(Err(ConnectError::Deadline(self.clock.patient(OPEN_STREAM_TIMEOUT))))
            .map_err(|e| peer.unreachable(Arc::new(e)))?;
        serde_json::from_slice(&answer).map_err(|e| CallError::BadResponse {
            node: node.clone(),
            method: GREETING.to_owned(),
            source: e.into(),
        })
    }

    fn peer(&self, node: &NodeName) -> Result<Arc<Peer>, CallError> {
        let peers = self.peers.read();
        peers.get(node).cloned().ok_or_else(|| CallError::UnknownPeer(node.clone()))
    }

    /// Returns the peer's connection, and opens it if necessary. If an attempt that began before this call
    /// fails, a second one follows: the first may have failed because of a network interruption that is over
    /// by now.
    async fn connection(&self, peer: &Arc<Peer>, until: Instant) -> Result<PeerConnection, CallError> {
        let mut waited = false;
        loop {
            let (mut attempt, started_now) = match peer.current(self) {
                Current::Up(connection) => return Ok(connection),
                Current::Attempt(attempt, started_now) => (attempt, started_now),
            };
            let outcome = match timeout_at(until, attempt.wait_for(Option::is_some)).await {
                Ok(Ok(outcome)) => outcome.clone(),
                Ok(Err(_)) => Some(Err(Arc::new(ConnectError::Stopping))),
                Err(_) => Some(Err(Arc::new(ConnectError::Deadline(self.clock.patient(CONNECT_TIMEOUT))))),
            };
            match outcome {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(e)) if started_now || waited || Instant::now() >= until => {
                    return Err(peer.unreachable(e));
                }
                _ => waited = true,
            }
        }
    }
}

enum Current {
    Up(PeerConnection),
    /// A connection attempt, and whether it began just now.
    Attempt(watch::Receiver<Attempt>, bool),
}

impl Peer {
    fn current(self: &Arc<Self>, peers: &Peers) -> Current {
        let mut state = self.state.lock();
        match &*state {
            State::Up(connection) if !connection.is_closed() => return Current::Up(connection.clone()),
            // If the sender was dropped without a result, the task of the attempt ended with its runtime.
            State::Connecting(attempt) if attempt.has_changed().is_ok() => {
                return Current::Attempt(attempt.clone(), false);
            }
            _ => {}
        }
        let (report, attempt) = watch::channel(None);
        *state = State::Connecting(attempt.clone());
        drop(state);
        let (peer, identity, resolver) = (self.clone(), peers.identity.current(), peers.resolver.clone());
        // The attempt has its own task, so it continues for other calls when the call that began it gives up.
        let runtime = peers.runtime.clone().unwrap_or_else(Handle::current);
        let clock = peers.clock.clone();
        runtime.spawn(async move {
            let outcome = peer.connect(&resolver, &identity, clock).await.map_err(Arc::new);
            if let (Err(_), HostAddress::Name(name)) = (&outcome, &peer.address.host) {
                resolver.doubt(name);
            }
            *peer.state.lock() = match &outcome {
                Ok(connection) => State::Up(connection.clone()),
                Err(_) => State::Down,
            };
            report.send_replace(Some(outcome));
        });
        Current::Attempt(attempt, true)
    }

    async fn connect(
        &self,
        resolver: &Resolver,
        identity: &Identity,
        clock: Arc<dyn Clock>,
    ) -> Result<PeerConnection, ConnectError> {
        let (began, limit) = (Instant::now(), clock.patient(CONNECT_TIMEOUT));
        let late = self.late_handshakes.swap(0, Relaxed).min(MAX_DOUBLINGS);
        let stream = timeout(limit, resolver.connect(&self.address))
            .await
            .map_err(|_| ConnectError::Deadline(limit))??;
        let limit = limit.max(CONNECT_TIMEOUT * (1 << late));
        let connect = PeerConnection::connect(stream, identity, &self.name, clock);
        timeout_at(began + limit, connect).await.unwrap_or_else(|_| {
            self.late_handshakes.store(late + 1, Relaxed);
            Err(ConnectError::Deadline(limit))
        })
    }

    /// Stops using this connection for new calls. It closes when the last call in progress is over.
    fn retire(&self, connection: &PeerConnection) {
        let mut state = self.state.lock();
        if matches!(&*state, State::Up(current) if current.is_same(connection)) {
            *state = State::Down;
        }
    }

    fn unreachable(&self, source: Arc<ConnectError>) -> CallError {
        CallError::Unreachable { node: self.name.clone(), address: self.address.clone(), source }
    }
}

fn bad_call(method: &str, reason: &dyn std::fmt::Display) -> CallError {
    CallError::BadCall { method: method.to_owned(), reason: reason.to_string() }
}

fn refused(node: &NodeName, method: &str, body: &[u8]) -> CallError {
    let (node, method) = (node.clone(), method.to_owned());
    match serde_json::from_slice::<CallRefused>(body) {
        // 0.3.0 sends and reads only this form.
        Ok(CallRefused::NotAllowed(why)) if why == crate::REVOKED => {
            CallError::Refused { node, method, refusal: CallRefused::Revoked }
        }
        Ok(refusal) => CallError::Refused { node, method, refusal },
        Err(e) => CallError::BadResponse { node, method, source: e.into() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_revoked_node_has_the_words_of_0_3_0() {
        let sent = "{\"not_allowed\":\"this machine was removed from the cluster or replaced, and its \
            certificate is revoked. Disable its agent. To use the machine again, empty the node's folder, \
            and see `trine node add`\"}";
        let error = refused(&"n1".parse().unwrap(), "ping", sent.as_bytes());
        assert!(matches!(error, CallError::Refused { refusal: CallRefused::Revoked, .. }), "{error}");
    }
}
