//! Streams between the engines of two nodes. They use the peer port of the agents.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use trine_engine_core::{PeerConnector, PeerRequest};
use trine_platform::BoxStream;
use trine_protocol::NodeName;
use trine_transport::Peers;

/// The first line of such a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EnginePreface {
    pub(crate) engine: PeerRequest,
}

/// Opens streams to the engines of the other nodes.
#[derive(Debug)]
pub(crate) struct PeerEngines(pub(crate) Arc<Peers>);

#[async_trait]
impl PeerConnector for PeerEngines {
    async fn open(&self, node: &NodeName, ask: PeerRequest) -> io::Result<BoxStream> {
        self.0.open_stream(node, &EnginePreface { engine: ask }).await.map_err(io::Error::other)
    }
}
