//! Tests of what the web console uses: sessions, login links, the stream, and HTTP/2.

mod roles;

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use trine_api::fuzzing::fake::{FakeAgent, server_config};
use trine_api::{ApiServer, ServerConfig};
use trine_platform::{Clock, Network, RelayThreads, TcpNetwork};
use trine_protocol::Moment;
use trine_transport::Authority;

use crate::server::{SOON, TOKEN};

const MINUTE: u64 = 60;
/// The size of a node's metrics, in bytes.
const METRICS_SIZE: usize = 60_000;

/// A clock that only a test moves, in seconds.
#[derive(Debug)]
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> Moment {
        Moment::ZERO + self.wall()
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(self.0.load(Relaxed))
    }
}

/// A node of a cluster. Its API runs until this value is dropped.
struct Node {
    at: SocketAddr,
    clock: Arc<ManualClock>,
    cluster: Arc<FakeAgent>,
    _stop: DropGuard,
}

impl Node {
    async fn start(name: &str, cluster_id: &str, tls: Option<Arc<rustls::ServerConfig>>) -> Self {
        let listener = TcpNetwork.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let (at, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let clock = Arc::new(ManualClock(AtomicU64::new(1_000_000)));
        let mut cluster = FakeAgent { metrics_size: METRICS_SIZE, ..FakeAgent::default() };
        let status = cluster.status.get_mut();
        for (node, address) in status.nodes.iter_mut().zip(["10.0.0.1", "10.0.0.2"]) {
            node.address = address.into();
            status.endpoints.api.push(format!("https://{address}:6400"));
        }
        let cluster = Arc::new(cluster);
        let config = ServerConfig {
            tls,
            cluster_id: cluster_id.into(),
            node: name.parse().unwrap(),
            host_names: vec!["console.example".into()],
            clock: clock.clone(),
            ..server_config()
        };
        let server = ApiServer::new(cluster.clone(), config);
        tokio::spawn(server.run(listener, RelayThreads::inline(), stop.clone()));
        Self { at, clock, cluster, _stop: stop.drop_guard() }
    }

    /// From now on, this node shares consensus with `other`. `None`: it is cut off.
    fn reach(&self, other: Option<&Self>) {
        let decided = other.and_then(|other| other.cluster.decided.lock().clone());
        *self.cluster.decided.lock() = decided;
    }

    fn pass(&self, seconds: u64) {
        self.clock.0.fetch_add(seconds, Relaxed);
    }

    /// Sends a request, and returns the whole answer.
    async fn ask(&self, line: &str, headers: &str, body: &str) -> String {
        let mut stream = self.open(line, headers, body).await;
        let mut answer = String::new();
        let _ = timeout(SOON, stream.read_to_string(&mut answer)).await;
        answer
    }

    async fn open(&self, line: &str, headers: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.at).await.unwrap();
        let length = body.len();
        let text = format!(
            "{line} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    /// Logs in, and returns the answer.
    async fn log_in(&self, credential: &str) -> String {
        self.ask("POST /v1/login", PAGE, credential).await
    }

    /// Logs in with the token, and returns the header with the session.
    async fn session(&self) -> String {
        session_of(&self.log_in(&format!(r#"{{"token":"{TOKEN}"}}"#)).await).unwrap()
    }

    /// The code of a new login link for the node `on`.
    async fn code(&self, on: &str) -> String {
        let headers = format!("Host: n1\r\nAuthorization: Bearer {TOKEN}\r\n");
        let answer = self.ask("POST /v1/login-link", &headers, &format!(r#"{{"for":"{on}"}}"#)).await;
        let (_, code) = answer.split_once("/#login=").unwrap();
        format!(r#"{{"code":"{}"}}"#, code.split('"').next().unwrap())
    }
}

/// The headers of the console's own page.
const PAGE: &str =
    "Host: console.example\r\nSec-Fetch-Site: same-origin\r\nOrigin: http://console.example\r\n";

/// The session that an answer brings, as a header of the next request.
fn session_of(answer: &str) -> Option<String> {
    answer.lines().find(|line| line.starts_with("trine-session: ")).map(|line| format!("{line}\r\n"))
}

fn status_of(answer: &str) -> u16 {
    answer.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or_else(|| panic!("{answer:?}"))
}

#[tokio::test]
async fn a_session_counts_on_every_node_until_it_ends() {
    let (one, two) = (Node::start("n1", "c1", None).await, Node::start("n2", "c1", None).await);
    let answer = one.log_in(&format!(r#"{{"token":"{TOKEN}"}}"#)).await;
    assert!(!answer.contains("set-cookie"), "other servers of this host would get it: {answer}");
    let expires = (1_000_000 + 12 * 3600) * 1000;
    assert!(answer.contains(&format!(r#"{{"expires_ms":{expires}}}"#)), "{answer}");
    let mut session = session_of(&answer).unwrap();
    let is_in = async |node: &Node, session: &str| {
        let answer = node.ask("GET /v1/session", &format!("{PAGE}{session}"), "").await;
        assert!(answer.contains(r#""cluster":"demo","cluster_id":"c1""#), "{answer}");
        (answer.contains(r#""logged_in":true"#), session_of(&answer))
    };
    assert_eq!(is_in(&two, &session).await, (true, None), "the session is new enough");
    // Each request renews the session, but not for ever.
    for _ in 0..35 {
        one.pass(20 * MINUTE);
        let (logged_in, renewed) = is_in(&one, &session).await;
        assert!(logged_in);
        session = renewed.unwrap();
    }
    one.pass(20 * MINUTE);
    assert_eq!(is_in(&one, &session).await, (false, None));
    // Any change of a session makes it worthless.
    let session = one.session().await;
    let (head, value) = session.trim_end().rsplit_once(' ').unwrap();
    for at in 0..value.len() {
        let mut forged = value.as_bytes().to_vec();
        forged[at] = if forged[at] == b'1' { b'2' } else { b'1' };
        let forged = format!("{head} {}\r\n", String::from_utf8(forged).unwrap());
        assert_eq!(is_in(&one, &forged).await, (false, None), "{forged}");
    }
    for forged in ["", ".", "n1-0.1.1", "n1-0.1.1."] {
        assert!(!is_in(&one, &format!("{head} {forged}\r\n")).await.0, "{forged}");
    }
    assert!(is_in(&one, &session).await.0);
    let in_jar = format!("Cookie: trine_c1={value}\r\n");
    assert!(!is_in(&one, &in_jar).await.0);
    let answer = one.ask("POST /v1/logout", &format!("{PAGE}{session}"), "").await;
    assert!(answer.contains(r#""logged_in":false"#), "{answer}");
    assert_eq!(is_in(&one, &session).await, (false, None));
}

#[tokio::test]
async fn a_login_link_works_once_on_its_node() {
    let (one, two) = (Node::start("n1", "c1", None).await, Node::start("n2", "c1", None).await);
    let code = one.code("n2").await;
    assert_eq!(status_of(&one.log_in(&code).await), 401, "the code is for n2");
    assert_eq!(status_of(&two.log_in(&code).await), 200);
    let again = two.log_in(&code).await;
    assert!(status_of(&again) == 401 && again.contains("used before"), "{again}");
    let late = one.code("n2").await;
    two.pass(5 * MINUTE);
    assert_eq!(status_of(&two.log_in(&late).await), 401);
    // An agent that has restarted does not know which codes were used before.
    one.clock.0.fetch_sub(1, Relaxed);
    let early = one.code("n2").await;
    let restarted = Node::start("n2", "c1", None).await;
    assert_eq!(status_of(&restarted.log_in(&early).await), 401);
    let code = one.code("n2").await;
    let headers = format!("Host: n1\r\nAuthorization: Bearer {TOKEN}\r\n");
    let link = one.ask("POST /v1/login-link", &headers, r#"{"for":"n2"}"#).await;
    assert!(link.contains(r#"{"url":"https://10.0.0.2:6400/#login=n2."#), "{link}");
    assert_eq!(status_of(&one.ask("POST /v1/login-link", &headers, r#"{"for":"n9"}"#).await), 400);
    let forged = code.replace("n2.", "n1.");
    assert_eq!(status_of(&one.log_in(&forged).await), 401);
}

#[tokio::test]
async fn guessing_is_slow_and_only_the_own_page_logs_in() {
    let node = Node::start("n1", "c1", None).await;
    let right = format!(r#"{{"token":"{TOKEN}"}}"#);
    for headers in [
        "Host: evil.example\r\n",
        "Host: console.example\r\nOrigin: http://evil.example\r\n",
        "Host: console.example\r\nSec-Fetch-Site: same-site\r\n",
    ] {
        let answer = node.ask("POST /v1/login", headers, &right).await;
        assert!(status_of(&answer) == 403 && session_of(&answer).is_none(), "{answer}");
    }
    for wrong in [r#"{"token":1}"#, r#"{"password":"x"}"#, "", "x"] {
        assert_eq!(status_of(&node.log_in(wrong).await), 400, "{wrong}");
    }
    for _ in 0..5 {
        assert_eq!(status_of(&node.log_in(r#"{"token":"guess"}"#).await), 401);
    }
    let delayed = node.log_in(&right).await;
    assert!(status_of(&delayed) == 429 && delayed.contains("retry-after: 12\r\n"), "{delayed}");
    node.pass(12);
    assert_eq!(status_of(&node.log_in(&right).await), 200);
}

#[tokio::test]
async fn the_page_may_only_use_its_own_server() {
    let node = Node::start("n1", "c1", None).await;
    let page = node.ask("GET /", "Host: x\r\n", "").await;
    for header in [
        "content-security-policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
         require-trusted-types-for 'script'\r\n",
        "x-content-type-options: nosniff\r\n",
        "referrer-policy: no-referrer\r\n",
        "content-type: text/html",
        "cache-control: no-cache\r\n",
    ] {
        assert!(page.contains(header), "{header:?} is missing in {page}");
    }
    let tag = page.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    let known = node.ask("GET /", &format!("Host: x\r\nIf-None-Match: {tag}\r\n"), "").await;
    assert!(status_of(&known) == 304 && known.ends_with("\r\n\r\n"), "{known}");
}

/// Reads a stream until it contains all of these texts.
async fn read_until(stream: &mut TcpStream, texts: &[&str]) -> String {
    let mut seen = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&seen).into_owned();
        if texts.iter().all(|t| text.contains(t)) {
            return text;
        }
        let read = timeout(SOON, stream.read_buf(&mut seen)).await;
        assert!(matches!(read, Ok(Ok(1..))), "{texts:?} is missing in {text}");
    }
}

#[tokio::test]
async fn a_stream_goes_on_where_the_last_one_ended() {
    let node = Node::start("n1", "c1", None).await;
    let local = "Host: 127.0.0.1\r\n";
    let mut stream = node.open("GET /v1/stream", local, "").await;
    let start = read_until(&mut stream, &["event: status\ndata: {\"cluster\":\"demo\""]).await;
    assert!(start.contains("content-type: text/event-stream") && !start.contains("event: event"), "{start}");
    node.cluster.events.send_replace(3);
    let next = read_until(&mut stream, &["event: event\nid: 3\ndata: {\"number\":3"]).await;
    assert!(!next.contains("id: 2\n"), "{next}");
    node.cluster.status.lock().cluster = "renamed".to_owned();
    read_until(&mut stream, &["event: status\ndata: {\"cluster\":\"renamed\""]).await;
    drop(stream);
    node.cluster.events.send_replace(5);
    let mut stream = node.open("GET /v1/stream", &format!("{local}Last-Event-ID: 3\r\n"), "").await;
    let resumed = read_until(&mut stream, &["id: 4\n", "id: 5\n"]).await;
    assert!(!resumed.contains("id: 3\n"), "{resumed}");
}

#[tokio::test]
async fn a_stream_ends_with_its_session() {
    let node = Node::start("n1", "c1", None).await;
    for by_logout in [true, false] {
        let session = format!("{PAGE}{}", node.session().await);
        let mut stream = node.open("GET /v1/stream", &session, "").await;
        read_until(&mut stream, &["event: status"]).await;
        if by_logout {
            node.ask("POST /v1/logout", &session, "").await;
        } else {
            node.pass(12 * 60 * MINUTE);
        }
        let mut rest = String::new();
        timeout(SOON, stream.read_to_string(&mut rest)).await.unwrap().unwrap();
        assert!(rest.ends_with("0\r\n\r\n"), "{rest}");
    }
}

/// Starts a node with HTTPS, and returns the connection of a client that speaks HTTP/2.
async fn connect_http2() -> (Node, TokioIo<TlsStream<TcpStream>>) {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::create("c1").unwrap();
    let (cert, key) = authority.issue(&"n1".parse().unwrap(), &["127.0.0.1".parse().unwrap()]).unwrap();
    let (cert_file, key_file) = (dir.path().join("cert"), dir.path().join("key"));
    fs::write(&cert_file, cert).unwrap();
    fs::write(&key_file, key).unwrap();
    let tls = trine_api::tls_unless_loopback("10.0.0.1".parse().unwrap(), &cert_file, &key_file).unwrap();
    let node = Node::start("n1", "c1", tls).await;

    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.to_pem().0.as_bytes()).unwrap()).unwrap();
    let provider = trine_platform::tls_provider();
    let mut client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    client.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let tcp = TcpStream::connect(node.at).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let stream = TlsConnector::from(Arc::new(client)).connect(name, tcp).await.unwrap();
    (node, TokioIo::new(stream))
}

async fn get(client: &mut SendRequest<Empty<Bytes>>, host: &str, path: &str) -> http::Response<Incoming> {
    let request = http::Request::get(format!("https://{host}{path}")).body(Empty::new()).unwrap();
    timeout(SOON, client.send_request(request)).await.unwrap().unwrap()
}

#[tokio::test]
async fn all_requests_of_a_browser_share_a_connection_with_http_2() {
    let (_node, stream) = connect_http2().await;
    let (mut client, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    // More streams than a browser has connections.
    let mut streams = Vec::new();
    for _ in 0..8 {
        let mut stream = get(&mut client, "127.0.0.1", "/v1/stream").await.into_body();
        let frame = timeout(SOON, stream.frame()).await.unwrap().unwrap().unwrap();
        assert!(frame.into_data().unwrap().starts_with(b"event: status\n"));
        streams.push(stream);
    }
    assert_eq!(get(&mut client, "127.0.0.1", "/v1/status").await.status(), 200);
    // HTTP/2 has no header `Host`. A page under another name must not read anything here, either.
    assert_eq!(get(&mut client, "evil.example", "/v1/status").await.status(), 401);
}

#[tokio::test]
async fn a_client_that_reads_no_answers_gets_few_of_them() {
    let (_node, stream) = connect_http2().await;
    // The server can send only the first bytes of an answer before the client reads them.
    let mut settings = http2::Builder::new(TokioExecutor::new());
    settings.initial_stream_window_size(1000);
    let (mut client, mut connection) = settings.handshake(stream).await.unwrap();
    let first = tokio::select! {
        answer = get(&mut client, "127.0.0.1", "/metrics") => answer,
        ended = &mut connection => panic!("{ended:?}"),
    };
    assert_eq!(connection.current_max_send_streams(), 32);
    tokio::spawn(connection);
    let second = get(&mut client, "127.0.0.1", "/metrics").await;
    assert_eq!((first.status().as_u16(), second.status().as_u16()), (200, 200));
    assert_eq!(get(&mut client, "127.0.0.1", "/metrics").await.status(), 429);
    assert_eq!(get(&mut client, "127.0.0.1", "/primary").await.status(), 200);
    for answer in [first, second] {
        let text = timeout(SOON, answer.into_body().collect()).await.unwrap().unwrap().to_bytes();
        assert_eq!(text.len(), METRICS_SIZE);
    }
    // The server notices soon that the client has read everything.
    let answered = async { while get(&mut client, "127.0.0.1", "/metrics").await.status() != 200 {} };
    timeout(SOON, answered).await.unwrap();
}
