use std::collections::BTreeMap;
use std::future::pending;
use std::net::Ipv4Addr;
use std::thread::ThreadId;
use std::{io, thread};

use async_trait::async_trait;
use tokio::net::TcpListener;
use tokio::sync::watch;
use trine_platform::BoxStream;
use trine_transport::Authority;

use super::*;
use crate::testing::{TestNode, wait_for};

/// The thread that accepts the connections of each port, with its name.
type AcceptThreads = BTreeMap<u16, (ThreadId, Option<String>)>;

/// A network without connections. It notes which threads wait for them.
#[derive(Debug, Default)]
struct IdleNetwork(watch::Sender<AcceptThreads>);

#[async_trait]
impl Network for IdleNetwork {
    async fn connect(&self, _: SocketAddr) -> io::Result<BoxStream> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    async fn listen(&self, on: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(IdleListener { on, threads: self.0.clone() }))
    }
}

struct IdleListener {
    on: SocketAddr,
    threads: watch::Sender<AcceptThreads>,
}

#[async_trait]
impl Listener for IdleListener {
    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        let here = thread::current();
        let here = (here.id(), here.name().map(str::to_owned));
        self.threads.send_modify(|threads| {
            threads.insert(self.on.port(), here);
        });
        pending().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.on)
    }

    fn into_tcp(self: Box<Self>) -> Result<TcpListener, Box<dyn Listener>> {
        Err(self)
    }
}

/// The only thread of a pool.
async fn id_of(threads: &RelayThreads) -> ThreadId {
    threads.run(async { thread::current().id() }).await.unwrap()
}

/// A flood of connections keeps the thread busy that accepts them. The kernel ends an agent whose real-time
/// threads are busy for too long, and relay threads have normal priority. If a session hangs, its thread
/// accepts nothing more. So the threads of the sessions serve no port.
///
/// The threads are real, so this test does not run on paused time.
#[tokio::test]
async fn one_relay_thread_accepts_all_connections_and_another_one_those_of_nodes() {
    let t = TestNode::new("n1").await;
    // The API then needs no certificate.
    t.node.configs.send_modify(|config| Arc::make_mut(config).listen = Ipv4Addr::LOCALHOST.into());
    let config = &t.node.config();
    let authority = Authority::create(&config.cluster_id).unwrap();
    let (cert, key) = authority.issue(&config.node, &[]).unwrap();
    let identity = Identity::load(&authority.to_pem().0, &cert, &key, &config.cluster_id).unwrap();

    let [relays, api, client_ports, peer_port] =
        [2, 1, 1, 1].map(|threads| RelayThreads::start(threads).unwrap());
    let network = IdleNetwork::default();
    let listeners = Listeners::open(config, &network, (&client_ports, &peer_port)).await.unwrap();
    let (closing, mut tasks) = (CancellationToken::new(), JoinSet::new());
    let threads = (&relays, &api, &Handle::current());
    serve(&t.node, &Arc::new(identity), listeners, threads, &closing, &mut tasks).unwrap();

    let ports = config.ports;
    let served = [ports.writer, ports.reader, ports.instance, ports.api, ports.peer, ports.health];
    let accepting = wait_for(network.0.subscribe(), |threads| threads.len() == served.len()).await;
    for port in served {
        let (thread, name) = &accepting[&port];
        assert_eq!(name.as_deref(), Some("relay"), "port {port}");
        let expected = if port == ports.peer { &peer_port } else { &client_ports };
        assert_eq!(*thread, id_of(expected).await, "port {port}");
    }
}
