//! API servers with a simulated agent, and clients that send requests as text.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use trine_api::fuzzing::fake::{FakeAgent, server_config};
use trine_api::{Accepted, ApiError, ApiServer, Client, Findings, HealthServer, Request, ServerConfig};
use trine_platform::{BoxFuture, Listener, Network, RelayThreads, TcpNetwork};

pub(crate) use trine_api::fuzzing::fake::TOKEN;

pub(crate) const SOON: Duration = Duration::from_secs(10);

/// An agent that knows this leader of consensus.
fn agent(leader: Option<&str>) -> FakeAgent {
    let mut agent = FakeAgent::default();
    let status = agent.status.get_mut();
    status.leader = leader.map(|name| name.parse().unwrap());
    // An agent whose leader is n2 has missed an epoch.
    status.epoch -= u64::from(leader == Some("n2"));
    if leader.is_none() {
        agent.on_examine = Box::new(|| Err(ApiError::failed("no database runs")));
    }
    agent.on_request = Box::new(|request, _, status| match request {
        Request::Resume => Ok(Accepted { request: Some(7), ..Accepted::default() }),
        Request::Pause { .. } => Err(ApiError::failed("no leader")),
        Request::Rebuild { .. } if status.leader.is_none() => Err(ApiError::unknown("perhaps")),
        Request::Rebuild { .. } => Ok(Accepted { request: Some(9), ..Accepted::default() }),
        Request::Switchover { .. } if status.leader.is_none() => Err(ApiError::no_majority("nobody answers")),
        Request::Switchover { .. } => Ok(Accepted { request: Some(8), ..Accepted::default() }),
        _ => Err(ApiError::not_safe("that could lose a commit")),
    });
    agent
}

/// A server that runs until this value is dropped.
pub(crate) struct TestServer {
    pub(crate) at: SocketAddr,
    pub(crate) agent: Arc<FakeAgent>,
    _stop: DropGuard,
}

impl TestServer {
    /// Starts the server that `run` returns for this agent.
    async fn start(
        agent: FakeAgent,
        run: impl FnOnce(Arc<FakeAgent>, Box<dyn Listener>, CancellationToken) -> BoxFuture<'static, ()>,
    ) -> Self {
        let listener = TcpNetwork.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let (at, agent, stop) = (listener.local_addr().unwrap(), Arc::new(agent), CancellationToken::new());
        tokio::spawn(run(agent.clone(), listener, stop.clone()));
        Self { at, agent, _stop: stop.drop_guard() }
    }
}

/// Opens the port of the API.
pub(crate) async fn serve(
    leader: Option<&'static str>,
    tls: Option<Arc<rustls::ServerConfig>>,
) -> TestServer {
    TestServer::start(agent(leader), |agent, listener, stop| {
        ApiServer::new(agent, ServerConfig { tls, ..server_config() }).run(
            listener,
            RelayThreads::inline(),
            stop,
        )
    })
    .await
}

/// Opens a health port.
pub(crate) async fn serve_health(leader: Option<&'static str>) -> TestServer {
    TestServer::start(agent(leader), |agent, listener, stop| {
        let server = HealthServer::new(agent, IpAddr::V4(Ipv4Addr::LOCALHOST));
        server.run(listener, RelayThreads::inline(), stop)
    })
    .await
}

/// The receiver on which the first call of `examine` waits, until this call takes it.
pub(crate) type Stuck = Arc<Mutex<Option<mpsc::Receiver<()>>>>;

/// Answers requests on `threads`. The first call of `examine` blocks its thread until the sender sends a
/// message, and panics if the sender is dropped.
pub(crate) async fn serve_on(threads: &RelayThreads) -> (TestServer, mpsc::Sender<()>, Stuck) {
    let (go_on, stuck) = mpsc::channel();
    let stuck = Arc::new(Mutex::new(Some(stuck)));
    let (mut agent, first) = (agent(Some("n1")), stuck.clone());
    agent.on_examine = Box::new(move || {
        let stuck = first.lock().unwrap().take();
        stuck.inspect(|stuck| stuck.recv().expect("a defect in the agent"));
        Ok(Findings::default())
    });
    let server = TestServer::start(agent, |agent, listener, stop| {
        ApiServer::new(agent, server_config()).run(listener, threads.clone(), stop)
    });
    (server.await, go_on, stuck)
}

pub(crate) fn client(urls: &[String], token: Option<&str>) -> Client {
    Client::new(urls, token.map(str::to_owned), None).unwrap()
}

/// Sends the text without changes, and returns what comes back.
pub(crate) async fn raw(at: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(at).await.unwrap();
    let _ = stream.write_all(text.as_bytes()).await;
    let mut answer = Vec::new();
    let _ = timeout(SOON, stream.read_to_end(&mut answer)).await;
    String::from_utf8_lossy(&answer).into_owned()
}

/// Reads a path under this host name, and returns the whole answer.
pub(crate) async fn get(at: SocketAddr, host: &str, path: &str) -> String {
    raw(at, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")).await
}
