//! Opens the agent's ports, and starts what serves them.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trine_config::{ClientTls, Config};
use trine_endpoint::{Endpoint, EndpointKind};
use trine_platform::{Listener, Network, RelaySlot, RelayThreads};
use trine_transport::{Identity, PeerServer};

use super::api::NodeControl;
use super::node::Node;
use super::peers::NodeService;
use crate::errors::AgentError;
use crate::features::endpoints::{NodeDialer, wire};
use crate::ports::Port;

/// The listeners of the agent's own ports.
pub(super) struct Listeners {
    peer: Port<Box<dyn Listener>>,
    api: Port<Box<dyn Listener>>,
    writer: Port<Box<dyn Listener>>,
    reader: Port<Box<dyn Listener>>,
    instance: Port<Box<dyn Listener>>,
    /// `None`: `ports.health` is 0.
    health: Option<Port<Box<dyn Listener>>>,
}

impl Listeners {
    pub(super) async fn open(
        config: &Config,
        network: &dyn Network,
        (client_ports, peer_port): (&RelayThreads, &RelayThreads),
    ) -> Result<Self, AgentError> {
        let open = async |port: &'static str, number: u16, thread: RelaySlot| {
            let address: SocketAddr = config.listen_address(number);
            let opened = Port::open(|| network.listen(address), thread).await;
            opened.map_err(|source| AgentError::Listen { address, port, source })
        };
        Ok(Self {
            peer: open("peer", config.ports.peer, peer_port.reserve()).await?,
            api: open("api", config.ports.api, client_ports.reserve()).await?,
            writer: open("writer", config.ports.writer, client_ports.reserve()).await?,
            reader: open("reader", config.ports.reader, client_ports.reserve()).await?,
            instance: open("instance", config.ports.instance, client_ports.reserve()).await?,
            health: match config.ports.health {
                0 => None,
                port => Some(open("health", port, client_ports.reserve()).await?),
            },
        })
    }
}

/// Starts the endpoints, the peer port, the API and the health port.
pub(super) fn serve(
    node: &Arc<Node>,
    identity: &Arc<Identity>,
    listeners: Listeners,
    (relays, api_threads, heartbeat): (&RelayThreads, &RelayThreads, &Handle),
    closing: &CancellationToken,
    tasks: &mut JoinSet<&'static str>,
) -> Result<(), AgentError> {
    let config = &node.config();
    let limits = config.endpoint.limits();
    let for_clients =
        identity.for_clients(config.client_tls_files()).map_err(|e| AgentError::Rotation(e.to_string()))?;
    for (kind, port, routes, known_as) in [
        (EndpointKind::Writer, listeners.writer, &node.endpoints.routes.writer, &node.endpoints.ports.writer),
        (EndpointKind::Reader, listeners.reader, &node.endpoints.routes.reader, &node.endpoints.ports.reader),
        (
            EndpointKind::Instance,
            listeners.instance,
            &node.endpoints.routes.instance,
            &node.endpoints.ports.instance,
        ),
    ] {
        let dialer = Arc::new(NodeDialer { node: node.endpoints.clone(), kind });
        let tls = (config.endpoint.tls != ClientTls::Off).then(|| for_clients.clone());
        let (routes, clock) = (routes.subscribe(), node.clock.clone());
        let endpoint = Endpoint::new(kind, wire(node), limits.clone(), dialer, routes, clock, tls);
        let _ = known_as.set(endpoint.clone());
        let (closing, relays) = (closing.clone(), relays.clone());
        port.serve("endpoint", tasks, |listener| {
            Box::pin(async move { endpoint.run(listener, &relays, closing).await })
        });
    }
    let (service, relays) = (Arc::new(NodeService::new(node.clone())), relays.clone());
    let (calls, stop) = (heartbeat.clone(), closing.clone());
    listeners.peer.serve("peers", tasks, |listener| {
        PeerServer::run(listener, identity.clone(), service, relays, calls, node.clock.clone(), stop)
    });
    let mut tls = trine_api::tls_unless_loopback(config.listen, &config.node_cert(), &config.node_key())
        .map_err(|e| AgentError::Api(e.to_string()))?;
    if let Some(tls) = &mut tls {
        // This one follows a rotation.
        Arc::make_mut(tls).cert_resolver = identity.https().cert_resolver.clone();
    }
    let control = Arc::new(NodeControl(node.clone()));
    if let Some(port) = listeners.health {
        let own_address = config.me.address.ip().unwrap_or(config.listen);
        let health = trine_api::HealthServer::new(control.clone(), own_address);
        port.serve("health", tasks, |listener| health.run(listener, api_threads.clone(), closing.clone()));
    }
    let settings = trine_api::ServerConfig {
        token: node.rotation.secrets().api_token.clone(),
        tls,
        cluster: config.cluster.clone(),
        cluster_id: config.cluster_id.clone(),
        node: config.node.clone(),
        host_names: config.console_names(),
        clock: node.clock.clone(),
    };
    let api = trine_api::ApiServer::new(control, settings);
    listeners.api.serve("api", tasks, |listener| api.run(listener, api_threads.clone(), closing.clone()));
    Ok(())
}

#[cfg(test)]
mod tests;
