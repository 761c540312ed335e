//! Another node that a standby can ask for the history of its log.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::io::{DuplexStream, duplex};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use trine_engine_core::Observation as _;
use trine_platform::{BoxStream, Listener, Network, RelayThreads};
use trine_protocol::NodeName;
use trine_transport::{CallRefused, Identity, PeerServer, Service, response_body};

use super::{FakeConsensus, FakeEngine};
use crate::failover::HistoryResponse;

/// A test's own answer to a method. It may change the state of the node that calls.
pub(super) type Answers = fn(&str, &FakeConsensus) -> Option<serde_json::Value>;

/// A network in memory, on which every connection leads to the peer port of one primary.
#[derive(Debug)]
pub(super) struct FakePrimary {
    sender: mpsc::UnboundedSender<DuplexStream>,
    answers: Answers,
    caller: Arc<FakeConsensus>,
}

impl FakePrimary {
    /// Starts the peer port of the node with this identity.
    pub(super) fn start(identity: Arc<Identity>, answers: Answers, caller: Arc<FakeConsensus>) -> Arc<Self> {
        let (sender, connections) = mpsc::unbounded_channel();
        let primary = Arc::new(Self { sender, answers, caller });
        tokio::spawn(PeerServer::run(
            Box::new(Connections(connections)),
            identity,
            primary.clone(),
            RelayThreads::inline(),
            Handle::current(),
            Arc::new(trine_platform::BootClock),
            CancellationToken::new(),
        ));
        primary
    }
}

#[async_trait]
impl Network for FakePrimary {
    async fn connect(&self, _: SocketAddr) -> io::Result<BoxStream> {
        let (near, far) = duplex(1 << 16);
        self.sender.send(far).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(near))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[async_trait]
impl Service for FakePrimary {
    async fn call(&self, _: &NodeName, method: &str, _: Bytes) -> Result<Bytes, CallRefused> {
        if let Some(answer) = (self.answers)(method, &self.caller) {
            return response_body(&answer);
        }
        if method != "engine/history" {
            return Err(CallRefused::UnknownMethod(method.to_owned()));
        }
        let history = FakeEngine::new().history().await.unwrap();
        response_body(&HistoryResponse { history, rewind_ready: true })
    }

    async fn stream(&self, _: NodeName, _: serde_json::Value, _: BoxStream) {}
}

struct Connections(mpsc::UnboundedReceiver<DuplexStream>);

#[async_trait]
impl Listener for Connections {
    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        let stream = self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        Ok((Box::new(stream), self.local_addr()?))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::from(([10, 0, 0, 1], 0)))
    }

    fn into_tcp(self: Box<Self>) -> Result<TcpListener, Box<dyn Listener>> {
        Err(self)
    }
}
