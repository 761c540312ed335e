//! The replica as a target of a cluster's reader endpoints.

mod node_port;
mod reporter;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trine_api::{ApiError, Client, ReplicaReport, ReplicaState};
use trine_engine_core::OffsetUnit;
use trine_transport::{ReplicaAcceptor, ReplicaAcceptorError};

use crate::{ReplicaHandle, ReplicaSettings, cluster_id_of};

use node_port::NodePort;
use reporter::Reporter;

/// Reports to the nodes of a cluster, and serves the sessions that they forward.
///
/// The replica does not depend on this link: while no node answers, it follows the store and serves its own
/// port.
pub struct ClusterLink {
    port: NodePort,
    acceptor: ReplicaAcceptor,
    reporter: Reporter,
}

/// Why a replica can't serve the reader endpoints of a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterLinkError {
    /// The certificate of the CA can't be used.
    #[error("the certificate of the CA can't be used")]
    Authority(#[from] ReplicaAcceptorError),
    /// The CA and the store belong to different clusters.
    #[error("the CA is that of the cluster {authority}, but the backups are those of {store}")]
    OtherCluster {
        /// The cluster's id in the CA's certificate.
        authority: String,
        /// The cluster's id in the store.
        store: String,
    },
    /// The port for the nodes can't be opened.
    #[error("can't listen for the nodes on {address}; choose another port with --set ports.peer=PORT")]
    Listen {
        /// The address of the port.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The nodes refuse the replica.
    #[error("the cluster refuses this replica")]
    Refused(#[source] ApiError),
}

impl ClusterLink {
    /// Opens the port for the nodes, and checks that the cluster does not refuse the replica. `client` has
    /// the API of at least one node, and the token. `ca_pem` is the certificate of the cluster's CA.
    ///
    /// # Errors
    /// [`ClusterLinkError`]. It is no error if no node answers.
    pub async fn open(
        settings: &ReplicaSettings,
        client: Client,
        ca_pem: &str,
    ) -> Result<Self, ClusterLinkError> {
        let (config, descriptor) = (&settings.config, settings.store.descriptor());
        let acceptor = ReplicaAcceptor::new(ca_pem)?;
        let (authority, store) = (acceptor.cluster_id(), cluster_id_of(&descriptor.series));
        if authority != store {
            return Err(ClusterLinkError::OtherCluster { authority: authority.into(), store: store.into() });
        }
        let ip = config.me.address.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let first_report = ReplicaReport {
            name: config.node.clone(),
            series: descriptor.series.clone(),
            address: SocketAddr::new(ip, config.ports.peer),
            client_port: Some(config.ports.reader),
            certificate: acceptor.certificate().to_owned(),
            state: ReplicaState::Starting,
            position: None,
            staleness_seconds: None,
            connections: 0,
            direct_connections: 0,
            cpu_percent: None,
            problem: None,
            is_last: false,
        };
        let address = config.listen_address(config.ports.peer);
        let port = NodePort::open(address, acceptor.clone()).await;
        let port = port.map_err(|source| ClusterLinkError::Listen { address, source })?;
        let (unit, clock) = (OffsetUnit::of_store(descriptor), settings.clock.clone());
        let reporter = Reporter { client: watch::Sender::new(client), first_report, unit, clock };
        reporter.check().await.map_err(ClusterLinkError::Refused)?;
        Ok(Self { port, acceptor, reporter })
    }

    /// Returns a function that gives the running link another client and CA, as after a rotation.
    pub fn renewal(&self) -> impl Fn(Client, &str) -> Result<(), ClusterLinkError> + Send + Sync + use<> {
        let (clients, acceptor) = (self.reporter.client.clone(), self.acceptor.clone());
        move |client: Client, ca_pem: &str| {
            acceptor.trust(ca_pem)?;
            clients.send_replace(client);
            Ok(())
        }
    }

    /// Runs until `stop` is cancelled, and then tells the nodes that the replica has stopped.
    pub async fn run(self, handle: ReplicaHandle, stop: CancellationToken) {
        let Self { port, reporter, .. } = self;
        tokio::join!(stop.run_until_cancelled(port.serve(&handle)), reporter.run(&handle, &stop));
    }
}
