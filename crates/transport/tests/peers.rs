//! Tests nodes that call each other over real TCP on loopback.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trine_platform::{BootClock, BoxStream, Clock, HostPort, Listener, Network, RelayThreads, TcpNetwork};
use trine_protocol::{Moment, NodeName};
use trine_transport::{
    ALPN_RPC, Authority, CallError, CallRefused, Identity, PeerServer, Peers, Service, parse, response_body,
};

#[path = "peers/formats.rs"]
mod formats;

const LONG: Duration = Duration::from_secs(10);

fn name(n: &str) -> NodeName {
    n.parse().unwrap()
}

fn identity(ca: &Authority, node: &str) -> Arc<Identity> {
    let (cert, key) = ca.issue(&name(node), &[IpAddr::V4(Ipv4Addr::LOCALHOST).into()]).unwrap();
    Arc::new(Identity::load(&ca.to_pem().0, &cert, &key, ca.cluster_id()).unwrap())
}

/// A service that answers `add`, `test/who`, `big` and `len`, and hangs on `hang`.
struct Example {
    /// The runtime of the test. Streams to `elsewhere` are used there.
    elsewhere: Handle,
    hung: Notify,
    dropped: Arc<Notify>,
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

#[async_trait]
impl Service for Example {
    async fn call(&self, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused> {
        match method {
            "add" => response_body(&parse::<Vec<i64>>(&body)?.iter().sum::<i64>()),
            "test/who" | trine_transport::GREETING => response_body(from),
            "big" => response_body(&"x".repeat(parse::<usize>(&body)?)),
            "len" => response_body(&parse::<String>(&body)?.len()),
            "hang" => {
                let _dropped = NotifyOnDrop(self.dropped.clone());
                self.hung.notify_one();
                std::future::pending().await
            }
            other => Err(CallRefused::UnknownMethod(other.to_owned())),
        }
    }

    async fn stream(&self, from: NodeName, preface: serde_json::Value, stream: BoxStream) {
        let greeting = format!("{from} {}\n", preface["to"].as_str().unwrap_or("?"));
        match preface["to"].as_str() {
            Some("elsewhere") => drop(self.elsewhere.spawn(echo(greeting, stream))),
            _ => echo(greeting, stream).await,
        }
    }
}

async fn echo(greeting: String, mut stream: BoxStream) {
    // Some clients leave at once.
    let _ = stream.write_all(greeting.as_bytes()).await;
    let _ = stream.flush().await;
    let (mut r, mut w) = tokio::io::split(stream);
    let _ = tokio::io::copy(&mut r, &mut w).await;
    let _ = w.shutdown().await;
}

struct TestServer {
    address: SocketAddr,
    service: Arc<Example>,
    /// The thread of the handshakes.
    relay: Handle,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl TestServer {
    async fn start(identity: Arc<Identity>, on: SocketAddr) -> Self {
        Self::start_with(identity, on, RelayThreads::inline()).await
    }

    /// Without privileges, a relay thread has a low priority, and waits for all other tests.
    async fn start_with(identity: Arc<Identity>, on: SocketAddr, relays: RelayThreads) -> Self {
        let listener = TcpNetwork.listen(on).await.unwrap();
        let address = listener.local_addr().unwrap();
        let service =
            Arc::new(Example { elsewhere: Handle::current(), hung: Notify::new(), dropped: Arc::default() });
        let stop = CancellationToken::new();
        let relay = relays.reserve().handle();
        let task = tokio::spawn(PeerServer::run(
            listener,
            identity,
            service.clone(),
            relays,
            Handle::current(),
            Arc::new(trine_platform::BootClock),
            stop.clone(),
        ));
        Self { address, service, relay, stop, task }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap();
    }
}

fn on(last: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, last], 0))
}

/// A clock whose patience is pinned to this factor.
#[derive(Debug)]
struct PatientClock(u32);

impl Clock for PatientClock {
    fn now(&self) -> Moment {
        BootClock.now()
    }

    fn wall(&self) -> Duration {
        BootClock.wall()
    }

    fn patient(&self, usual: Duration) -> Duration {
        usual * self.0
    }
}

/// For the tests that are not about a time limit.
fn peers(identity: Arc<Identity>, list: &[(&str, SocketAddr)]) -> Arc<Peers> {
    peers_with_patience(16, identity, list)
}

fn peers_with_patience(factor: u32, identity: Arc<Identity>, list: &[(&str, SocketAddr)]) -> Arc<Peers> {
    let addresses: BTreeMap<_, _> = list.iter().map(|(n, a)| (name(n), *a)).collect();
    Arc::new(Peers::new(identity, Arc::new(TcpNetwork), addresses).with_clock(Arc::new(PatientClock(factor))))
}

#[tokio::test]
async fn a_revoked_certificate_is_refused_on_open_connections_too() {
    let ca = Authority::create("c1").unwrap().at_time(1);
    let (n1, old, to) = (identity(&ca, "n1"), identity(&ca, "n2"), name("n1"));
    let (one, two) =
        (TestServer::start(n1.clone(), on(1)).await, TestServer::start(old.clone(), on(2)).await);
    let [old, new] = [old, identity(&ca.at_time(2), "n2")].map(|n2| peers(n2, &[("n1", one.address)]));
    let who = async |from: &Peers, to: &NodeName| from.call::<_, NodeName>(to, "test/who", &(), LONG).await;
    who(&old, &to).await.unwrap();
    let mut stream = old.open_stream(&to, &serde_json::json!({"to": "elsewhere"})).await.unwrap();
    stream.read_exact(&mut [0; "n2 elsewhere\n".len()]).await.unwrap();

    n1.revocations().set([(name("n2"), 2)].into());
    assert_eq!(who(&old, &to).await.unwrap_err().refusal(), Some(&CallRefused::Revoked));
    let _ = stream.write_all(b"x").await;
    let _ = stream.flush().await;
    assert!(stream.read_u8().await.is_err());
    assert!(who(&peers(n1, &[("n2", two.address)]), &name("n2")).await.is_err());
    who(&new, &to).await.unwrap();
}

#[tokio::test]
async fn two_nodes_call_each_other() {
    let ca = Authority::create("c1").unwrap();
    let (n1, n2) = (identity(&ca, "n1"), identity(&ca, "n2"));
    let one = TestServer::start(n1.clone(), on(1)).await;
    let two = TestServer::start(n2.clone(), on(2)).await;
    let from_one = peers(n1, &[("n1", one.address), ("n2", two.address)]);
    let from_two = peers(n2, &[("n1", one.address)]);

    let sum: i64 = from_one.call(&name("n2"), "add", &[1, 2, 39], LONG).await.unwrap();
    assert_eq!(sum, 42);
    let who: NodeName = from_two.call(&name("n1"), "test/who", &(), LONG).await.unwrap();
    assert_eq!(who, name("n2"));
    let itself: NodeName = from_one.call(&name("n1"), "test/who", &(), LONG).await.unwrap();
    assert_eq!(itself, name("n1"));
    let big: String = from_one.call(&name("n2"), "big", &(10 << 20), LONG).await.unwrap();
    assert_eq!(big.len(), 10 << 20);
    let len: usize = from_one.call(&name("n2"), "len", &big, LONG).await.unwrap();
    assert_eq!(len, 10 << 20);

    let refused = from_one.call::<_, ()>(&name("n2"), "nothing", &(), LONG).await.unwrap_err();
    assert_eq!(refused.refusal(), Some(&CallRefused::UnknownMethod("nothing".to_owned())), "{refused}");
    let refused = from_one.call::<_, ()>(&name("n2"), "add", &"text", LONG).await.unwrap_err();
    assert!(matches!(refused.refusal(), Some(CallRefused::BadRequest(_))), "{refused}");
    let unread = from_one.call::<_, String>(&name("n2"), "add", &[1], LONG).await.unwrap_err();
    assert!(matches!(unread, CallError::BadResponse { .. }), "{unread}");
    let unknown = from_one.call::<_, ()>(&name("n9"), "add", &(), LONG).await.unwrap_err();
    assert!(matches!(unknown, CallError::UnknownPeer(_)), "{unknown}");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn nodes_of_different_incarnations_only_greet_each_other() {
    let ca = Authority::create("c1").unwrap();
    let of = |node, number| Arc::new(Arc::into_inner(identity(&ca, node)).unwrap().with_incarnation(number));
    for (own, theirs) in [(0, 7), (7, 0), (7, 8), (7, 7)] {
        let server = TestServer::start(of("n1", theirs), on(1)).await;
        let (peers, n1) = (peers(of("n2", own), &[("n1", server.address)]), name("n1"));
        let called = peers.call::<_, i64>(&n1, "add", &[1], LONG).await.map(drop);
        for result in [called, peers.open_stream(&n1, &()).await.map(drop)] {
            assert_eq!(
                result.map_err(|e| e.is_other_protocol()),
                if own == theirs { Ok(()) } else { Err(true) }
            );
        }
        assert_eq!(peers.greet::<NodeName>(&n1).await.unwrap(), name("n2"));
        server.stop().await;
    }
}

#[tokio::test]
async fn many_calls_at_once_share_a_connection() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let peers = peers(identity(&ca, "n2"), &[("n1", server.address)]);
    let calls = (0..500_i64).map(|i| {
        let peers = peers.clone();
        async move {
            let sum: i64 = peers.call(&name("n1"), "add", &[i, 1], LONG).await.unwrap();
            assert_eq!(sum, i + 1);
        }
    });
    futures::future::join_all(calls).await;
    server.stop().await;
}

/// Writes `bytes` and reads until the server ends the connection.
async fn send_raw(address: SocketAddr, bytes: &[u8]) -> usize {
    let mut s = TcpStream::connect(address).await.unwrap();
    let _ = s.write_all(bytes).await;
    let mut answer = Vec::new();
    let _ = s.read_to_end(&mut answer).await;
    answer.len()
}

#[tokio::test]
async fn garbage_is_refused_and_harms_nobody() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    send_raw(server.address, b"GET / HTTP/1.1\r\n\r\n").await;
    send_raw(server.address, &[0; 4096]).await;
    send_raw(server.address, &[0x16, 3, 1, 0xff, 0xff]).await;
    // There are more silent connections than the port allows in their handshake. The oldest ones are closed,
    // and a real peer can still connect.
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(server.address).await.unwrap());
    }
    let peers = peers(identity(&ca, "n2"), &[("n1", server.address)]);
    let sum: i64 = peers.call(&name("n1"), "add", &[1, 1], LONG).await.unwrap();
    assert_eq!(sum, 2);
    let mut first = silent.swap_remove(0);
    assert_eq!(first.read(&mut [0; 8]).await.unwrap(), 0, "the oldest was ended");
    // The time limit for the handshake ends the other ones.
    let mut last = silent.pop().unwrap();
    assert_eq!(last.read(&mut [0; 8]).await.unwrap(), 0);
    server.stop().await;
}

/// Connects with TLS and this client certificate, if any. Then tries to read one byte.
async fn use_port(
    address: SocketAddr,
    ca_pem: &str,
    certificate: Option<(&str, &str)>,
) -> std::io::Result<usize> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).unwrap()).unwrap();
    let provider = trine_platform::tls_provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match certificate {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => builder
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(cert.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            )
            .unwrap(),
    };
    config.alpn_protocols = vec![ALPN_RPC.to_vec()];
    let tcp = TcpStream::connect(address).await?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut tls = connector.connect(ServerName::try_from("n1").unwrap(), tcp).await?;
    tls.read(&mut [0; 1]).await
}

#[tokio::test]
async fn a_client_without_a_certificate_of_the_cluster_is_refused() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let ca_pem = ca.to_pem().0;
    let none = use_port(server.address, &ca_pem, None).await.unwrap_err();
    assert!(none.to_string().contains("CertificateRequired"), "{none}");
    let other = Authority::create("c2").unwrap();
    let (cert, key) = other.issue(&name("n2"), &[]).unwrap();
    let wrong = use_port(server.address, &ca_pem, Some((&cert, &key))).await.unwrap_err();
    assert!(wrong.to_string().contains("alert"), "{wrong}");
    // A valid certificate is accepted. The server sends the first bytes (its HTTP/2 settings).
    let (cert, key) = ca.issue(&name("n2"), &[]).unwrap();
    assert_eq!(use_port(server.address, &ca_pem, Some((&cert, &key))).await.unwrap(), 1);
    // The certificate of the node's database is refused.
    let (cert, key) = ca.issue_for_database(&name("n2")).unwrap();
    let let_in = use_port(server.address, &ca_pem, Some((&cert, &key))).await;
    assert!(!matches!(let_in, Ok(1..)), "{let_in:?}");
    server.stop().await;
}

#[tokio::test]
async fn nodes_of_other_clusters_and_other_names_are_refused() {
    let ca = Authority::create("c1").unwrap();
    let other = Authority::create("c2").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;

    let outsider = peers(identity(&other, "n2"), &[("n1", server.address)]);
    let e = outsider.call::<_, ()>(&name("n1"), "test/who", &(), LONG).await.unwrap_err();
    assert!(matches!(e, CallError::Unreachable { .. }), "{e}");

    // The right cluster, but another node answers at this address.
    let misled = peers(identity(&ca, "n3"), &[("n2", server.address)]);
    let e = misled.call::<_, ()>(&name("n2"), "test/who", &(), LONG).await.unwrap_err();
    assert!(e.never_sent(), "{e}");
    assert!(matches!(misled.open_stream(&name("n2"), &json!({})).await, Err(CallError::Unreachable { .. })));

    // The certificates belong to cluster c1, but the node expects c9. The authority is the same, so only the
    // id in the certificates shows the difference.
    let (cert, key) = ca.issue(&name("n2"), &[]).unwrap();
    let e = Identity::load(&ca.to_pem().0, &cert, &key, "c9").unwrap_err();
    let why = std::error::Error::source(&e).unwrap().to_string();
    assert!(why.contains("c1") && why.contains("c9"), "{e}: {why}");
    server.stop().await;
}

#[tokio::test]
async fn a_hung_handler_blocks_nobody_and_ends_with_its_caller() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let peers = peers_with_patience(1, identity(&ca, "n2"), &[("n1", server.address)]);
    let waiting = {
        let peers = peers.clone();
        tokio::spawn(async move { peers.call::<_, ()>(&name("n1"), "hang", &(), LONG).await })
    };
    server.service.hung.notified().await;
    for _ in 0..20 {
        let short = Duration::from_millis(500);
        let _: i64 = peers.call(&name("n1"), "add", &[1], short).await.unwrap();
    }
    let e = peers.call::<_, ()>(&name("n1"), "hang", &(), Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(e, CallError::TimedOut { .. }), "{e}");
    server.service.dropped.notified().await;
    // The timed-out call affects neither the call that still waits nor later calls.
    let _: i64 = peers.call(&name("n1"), "add", &[1], LONG).await.unwrap();
    assert!(!waiting.is_finished());
    waiting.abort();
    server.service.dropped.notified().await;
    server.stop().await;
}

#[tokio::test]
async fn a_restarted_server_is_called_again_at_once() {
    let ca = Authority::create("c1").unwrap();
    let n1 = identity(&ca, "n1");
    let server = TestServer::start(n1.clone(), on(1)).await;
    let address = server.address;
    let peers = peers(identity(&ca, "n2"), &[("n1", address)]);
    let _: i64 = peers.call(&name("n1"), "add", &[1], LONG).await.unwrap();
    server.stop().await;
    // While nobody listens, a call fails long before its deadline.
    let n1_name = name("n1");
    let e = tokio::time::timeout(Duration::from_secs(3), peers.call::<_, i64>(&n1_name, "add", &[1], LONG));
    let e = e.await.expect("fails fast").unwrap_err();
    assert!(matches!(e, CallError::Unreachable { .. } | CallError::Broken { .. }), "{e}");
    let server = TestServer::start(n1, address).await;
    let _: i64 = peers.call(&name("n1"), "add", &[1], LONG).await.unwrap();
    server.stop().await;
}

/// The real network, with a name server of its own.
#[derive(Debug, Default)]
struct NamedNetwork {
    /// The address of every host name. `None`: the name server is down.
    answer: Mutex<Option<IpAddr>>,
}

#[async_trait]
impl Network for NamedNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
        TcpNetwork.connect(to).await
    }

    async fn listen(&self, on: SocketAddr) -> io::Result<Box<dyn Listener>> {
        TcpNetwork.listen(on).await
    }

    async fn resolve(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        let answer = *self.answer.lock().unwrap();
        answer.map(|ip| vec![ip]).ok_or_else(|| io::Error::other("the name server is down"))
    }
}

async fn wait_answer(peers: &Peers) {
    let answered = async {
        while peers.call::<_, i64>(&name("n1"), "add", &[1], LONG).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LONG, answered).await.unwrap();
}

#[tokio::test]
async fn a_node_with_a_host_name_is_found_wherever_it_is() {
    let ca = Authority::create("c1").unwrap();
    let n1 = identity(&ca, "n1");
    let server = TestServer::start(n1.clone(), on(1)).await;
    let first = server.address;
    let network = Arc::new(NamedNetwork::default());
    let at = HostPort { host: "db1.example".parse().unwrap(), port: first.port() };
    let peers = Peers::new(identity(&ca, "n2"), network.clone(), BTreeMap::from([(name("n1"), at)]));
    let e = peers.call::<_, i64>(&name("n1"), "add", &[1], LONG).await.unwrap_err();
    assert!(matches!(e, CallError::Unreachable { .. }) && e.to_string().contains("db1.example"), "{e}");
    *network.answer.lock().unwrap() = Some(first.ip());
    wait_answer(&peers).await;

    // Without a name server, a new connection goes to the last known address.
    *network.answer.lock().unwrap() = None;
    server.stop().await;
    let server = TestServer::start(n1.clone(), first).await;
    wait_answer(&peers).await;
    server.stop().await;

    let second = SocketAddr::from(([127, 0, 0, 2], first.port()));
    let server = TestServer::start(n1, second).await;
    *network.answer.lock().unwrap() = Some(second.ip());
    wait_answer(&peers).await;
    assert_eq!(peers.ip_address(&name("n1")).await.unwrap(), second.ip());
    server.stop().await;

    // The name server's answer is old, and leads to another node.
    let other = TestServer::start(identity(&ca, "n3"), second).await;
    assert!(!peers.try_address(&name("n1"), second.ip()).await);
    let server = TestServer::start(identity(&ca, "n1"), first).await;
    assert!(peers.try_address(&name("n1"), first.ip()).await);
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(peers.ip_address(&name("n1")).await.unwrap(), first.ip());
    }
    wait_answer(&peers).await;
    tokio::join!(server.stop(), other.stop());
}

/// Forwards connections. When it is cut, it discards all bytes without closing a connection, like a lost
/// network route.
struct CuttableLink {
    address: SocketAddr,
    cut: tokio::sync::watch::Sender<bool>,
}

impl CuttableLink {
    async fn to(server: SocketAddr) -> Self {
        let listener = tokio::net::TcpListener::bind(on(1)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (cut, is_cut) = tokio::sync::watch::channel(false);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let is_cut = is_cut.clone();
                tokio::spawn(async move {
                    let server = TcpStream::connect(server).await.unwrap();
                    let (cr, cw) = client.into_split();
                    let (sr, sw) = server.into_split();
                    tokio::join!(pump(cr, sw, is_cut.clone()), pump(sr, cw, is_cut));
                });
            }
        });
        Self { address, cut }
    }
}

/// Forwards the bytes of one direction. Bytes that are read while the link is cut are lost, and so are all
/// later bytes of the connection.
async fn pump(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    is_cut: tokio::sync::watch::Receiver<bool>,
) {
    let (mut buf, mut dead) = ([0; 4096], false);
    while let Ok(n @ 1..) = from.read(&mut buf).await {
        dead |= *is_cut.borrow();
        if !dead && to.write_all(&buf[..n]).await.is_err() {
            return;
        }
    }
}

#[tokio::test]
async fn after_a_silent_cut_the_next_call_succeeds() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let healthy = TestServer::start(identity(&ca, "n3"), on(3)).await;
    let link = CuttableLink::to(server.address).await;
    let peers = peers_with_patience(1, identity(&ca, "n2"), &[("n1", link.address), ("n3", healthy.address)]);
    let _: i64 = peers.call(&name("n1"), "add", &[1], LONG).await.unwrap();

    link.cut.send_replace(true);
    let short = Duration::from_millis(70);
    for _ in 0..3 {
        let e = peers.call::<_, i64>(&name("n1"), "add", &[1], short).await.unwrap_err();
        assert!(matches!(e, CallError::TimedOut { .. }), "{e}");
    }
    let (n1, n3) = (name("n1"), name("n3"));
    let (cut_off, other) = tokio::join!(
        peers.call::<_, i64>(&n1, "add", &[1], LONG),
        peers.call::<_, i64>(&n3, "add", &[1], Duration::from_secs(1)),
    );
    let e = cut_off.unwrap_err();
    assert!(matches!(e, CallError::Unreachable { .. }), "the connect attempt has its own deadline: {e}");
    assert_eq!(other.unwrap(), 1, "another peer is not delayed");

    // This call begins a connection attempt that will fail. A call after the cut waits for the same attempt,
    // but must not fail because of it.
    let doomed = {
        let peers = peers.clone();
        tokio::spawn(async move { peers.call::<_, i64>(&name("n1"), "add", &[1], LONG).await })
    };
    tokio::task::yield_now().await;
    link.cut.send_replace(false);
    assert_eq!(peers.call::<_, i64>(&name("n1"), "add", &[1], Duration::from_secs(2)).await.unwrap(), 1);
    let _ = doomed.await.unwrap();
    server.stop().await;
    healthy.stop().await;
}

#[tokio::test]
async fn a_long_call_lasts_while_the_peer_replies_to_pings() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let link = CuttableLink::to(server.address).await;
    let (peers, n1) = (peers_with_patience(1, identity(&ca, "n2"), &[("n1", link.address)]), name("n1"));
    let mut call = std::pin::pin!(peers.call::<_, ()>(&n1, "hang", &(), 6 * LONG));
    assert!(tokio::time::timeout(Duration::from_millis(3500), &mut call).await.is_err(), "it still waits");
    link.cut.send_replace(true);
    let e = tokio::time::timeout(LONG, call).await.expect("long before its deadline").unwrap_err();
    assert!(matches!(e, CallError::Broken { .. }), "{e}");
    link.cut.send_replace(false);
    assert_eq!(peers.call::<_, i64>(&n1, "add", &[1], LONG).await.unwrap(), 1);
    server.stop().await;
}

/// Otherwise a client's session that keeps this thread busy would delay the renewals of the lease.
#[tokio::test]
async fn calls_are_answered_while_the_thread_of_their_handshake_hangs() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start_with(identity(&ca, "n1"), on(1), RelayThreads::start(1).unwrap()).await;
    let (peers, n1) = (peers(identity(&ca, "n2"), &[("n1", server.address)]), name("n1"));
    let _: i64 = peers.call(&n1, "add", &[1], LONG).await.unwrap();
    let (go_on, blocks) = std::sync::mpsc::channel::<()>();
    let (begin, begun) = tokio::sync::oneshot::channel();
    server.relay.spawn(async move {
        let _ = begin.send(());
        let _ = blocks.recv();
    });
    begun.await.unwrap();
    for _ in 0..3 {
        let _: i64 = peers.call(&n1, "add", &[1], LONG).await.unwrap();
    }
    drop(go_on);
    server.stop().await;
}

#[tokio::test]
async fn a_stream_carries_bytes_after_its_preface() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let peers = peers(identity(&ca, "n2"), &[("n1", server.address)]);
    let mut stream = peers.open_stream(&name("n1"), &json!({"to": "database"})).await.unwrap();
    let mut greeting = [0; 12];
    stream.read_exact(&mut greeting).await.unwrap();
    assert_eq!(&greeting, b"n2 database\n");
    let data: Vec<u8> = (0..1_000_000_u32).map(|i| i.to_le_bytes()[0]).collect();
    let (mut r, mut w) = tokio::io::split(stream);
    let mut back = vec![0; data.len()];
    let (sent, read) = tokio::join!(w.write_all(&data), r.read_exact(&mut back));
    sent.unwrap();
    read.unwrap();
    assert_eq!(back, data);
    w.shutdown().await.unwrap();
    assert_eq!(r.read(&mut [0; 1]).await.unwrap(), 0, "the end of the stream comes through");

    let long = peers.open_stream(&name("n1"), &"x".repeat(10_000)).await;
    assert!(matches!(long, Err(CallError::BadCall { .. })));
    // An open stream does not keep the server from stopping.
    let _open = peers.open_stream(&name("n1"), &json!({})).await.unwrap();
    server.stop().await;
}

/// Otherwise each message of the stream would wake the runtime of the handshake, which would then only wake
/// the runtime that uses the stream.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_belongs_to_the_runtime_that_uses_it() {
    let ca = Authority::create("c1").unwrap();
    let server = TestServer::start_with(identity(&ca, "n1"), on(1), RelayThreads::start(1).unwrap()).await;
    let peers = peers(identity(&ca, "n2"), &[("n1", server.address)]);
    let mut stream = peers.open_stream(&name("n1"), &json!({"to": "elsewhere"})).await.unwrap();
    stream.read_exact(&mut [0; 13]).await.unwrap();
    let relay =
        server.relay.spawn(async { std::fs::canonicalize("/proc/thread-self") }).await.unwrap().unwrap();
    server.stop().await;
    while relay.exists() {
        tokio::task::yield_now().await;
    }
    stream.write_all(b"still there").await.unwrap();
    stream.read_exact(&mut [0; 11]).await.unwrap();
}

mod by_hand {
    use super::*;

    /// Prints the time that a call takes. The test does not check the time.
    #[tokio::test]
    #[ignore = "a measurement"]
    async fn cost_of_a_call() {
        let ca = Authority::create("c1").unwrap();
        let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
        let peers = peers(identity(&ca, "n2"), &[("n1", server.address)]);
        let _: i64 = peers.call(&name("n1"), "add", &[1], LONG).await.unwrap();
        let begun = tokio::time::Instant::now();
        for _ in 0..1000 {
            let _: i64 = peers.call(&name("n1"), "add", &[1], LONG).await.unwrap();
        }
        println!("one call: {:?}", begun.elapsed() / 1000);
        server.stop().await;
    }
}

#[tokio::test]
async fn another_version_of_the_protocol_is_refused_by_name() {
    let ca = Authority::create("test").unwrap();
    let server = TestServer::start(identity(&ca, "n1"), on(1)).await;
    let stream = TcpNetwork.connect(server.address).await.unwrap();
    let refused = identity(&ca, "n2").encrypt_as_client(stream, &name("n1"), &[b"trine-rpc/2"]).await;
    let text = refused.err().unwrap().to_string();
    assert!(text.starts_with("the peer does not support trine-rpc/2: "), "{text}");
    server.stop().await;
}

#[tokio::test]
async fn a_node_whose_handshakes_are_late_gets_more_time() {
    let ca = Authority::create("c1").unwrap();
    let mut busy = TcpNetwork.listen(on(1)).await.unwrap();
    let peers = peers_with_patience(1, identity(&ca, "n2"), &[("n1", busy.local_addr().unwrap())]);
    for limit in ["300ms", "600ms"] {
        let error = peers.call::<_, i64>(&name("n1"), "add", &[1], LONG).await.unwrap_err();
        assert!(format!("{error:?}").contains(&format!("Deadline({limit})")), "{error:?}");
        busy.accept().await.unwrap();
    }
}
