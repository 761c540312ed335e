//! A node's side of the connections to a read replica.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use trine_platform::{BoxStream, Network, expect_keepalive, server_verifier};
use trine_protocol::ClientOrigin;

use crate::replica_acceptor::{ACCEPTED, CLIENT, KILL, PROBE, SERVER_NAME, SESSION};
use crate::{ALPN_REPLICA, CertificateError, Identity};

/// Opens connections to one read replica.
///
/// No node can issue certificates, so a replica makes its own, and names it when it registers. The link
/// accepts only this certificate. The node presents its usual one.
#[derive(Clone, Debug)]
pub struct ReplicaLink {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
}

impl ReplicaLink {
    /// Creates the link to the replica at `address` that has the key of `certificate_pem`.
    ///
    /// # Errors
    /// The text is not a certificate in PEM.
    pub fn new(
        identity: &Identity,
        address: SocketAddr,
        certificate_pem: &str,
    ) -> Result<Self, CertificateError> {
        let certificate =
            CertificateDer::from_pem_slice(certificate_pem.as_bytes()).map_err(CertificateError::NotPem)?;
        let mut tls = (*identity.stream).clone();
        tls.dangerous().set_certificate_verifier(pinned(certificate));
        tls.alpn_protocols = vec![ALPN_REPLICA.to_vec()];
        // A resumed handshake checks no certificate, so no two links share their tickets.
        tls.resumption = Resumption::in_memory_sessions(64);
        Ok(Self { address, tls: Arc::new(tls) })
    }

    /// Opens a connection to the replica's database. `None`: the replica answers, but serves no session now.
    /// The caller sets the deadline.
    ///
    /// # Errors
    /// The replica can't be reached, has another certificate, or refuses that of this node.
    pub async fn open_session(&self, network: &dyn Network) -> io::Result<Option<BoxStream>> {
        self.open(network, &[SESSION]).await
    }

    /// Like [`open_session`](Self::open_session), and tells where the client comes from. `None` also if the
    /// replica's version does not know this.
    ///
    /// # Errors
    /// The same as for [`open_session`](Self::open_session).
    pub async fn open_client(
        &self,
        network: &dyn Network,
        origin: &ClientOrigin,
    ) -> io::Result<Option<BoxStream>> {
        let text = serde_json::to_vec(origin)?;
        let length = u16::try_from(text.len()).map_err(io::Error::other)?;
        self.open(network, &[&[CLIENT][..], &length.to_be_bytes(), &text].concat()).await
    }

    /// Opens a connection for a client's `KILL`. `None`: the replica's version does not know this.
    ///
    /// # Errors
    /// The same as for [`open_session`](Self::open_session).
    pub async fn open_kill(&self, network: &dyn Network) -> io::Result<Option<BoxStream>> {
        self.open(network, &[KILL]).await
    }

    /// Checks that the replica and this node accept each other. The caller sets the deadline.
    ///
    /// # Errors
    /// The same as for [`open_session`](Self::open_session).
    pub async fn probe(&self, network: &dyn Network) -> io::Result<()> {
        self.open(network, &[PROBE]).await.map(drop)
    }

    async fn open(&self, network: &dyn Network, request: &[u8]) -> io::Result<Option<BoxStream>> {
        let mut tcp = network.connect(self.address).await?;
        expect_keepalive(&mut *tcp);
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        let mut tls = TlsConnector::from(self.tls.clone()).connect(name, tcp).await?;
        tls.write_all(request).await?;
        tls.flush().await?;
        Ok(if tls.read_u8().await? == ACCEPTED { Some(Box::new(tls)) } else { None })
    }
}

/// Accepts one certificate, from a server that has its key.
fn pinned(certificate: CertificateDer<'static>) -> Arc<dyn ServerCertVerifier> {
    server_verifier(true, move |own, _, _, _| {
        if *own == certificate { Ok(()) } else { Err(rustls::CertificateError::UnknownIssuer.into()) }
    })
}

#[cfg(test)]
mod tests {
    use trine_platform::{TcpNetwork, tls_provider};

    use super::*;
    use crate::{Authority, ReplicaAcceptor};

    fn identity(authority: &Authority) -> Identity {
        let (cert, key) = authority.issue(&"n1".parse().unwrap(), &[]).unwrap();
        Identity::load(&authority.to_pem().0, &cert, &key, authority.cluster_id()).unwrap()
    }

    /// Starts a replica that sends `x` in each session.
    async fn replica(acceptor: ReplicaAcceptor) -> SocketAddr {
        let mut listener = TcpNetwork.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                if let Ok(Some(request)) = acceptor.accept(tcp).await {
                    let mut session = request.accept().await.unwrap();
                    session.write_u8(b'x').await.unwrap();
                    session.shutdown().await.unwrap();
                }
            }
        });
        address
    }

    #[tokio::test]
    async fn only_a_node_and_the_registered_replica_accept_each_other() {
        let authority = Authority::create("c1").unwrap();
        let new_acceptor = || ReplicaAcceptor::new(&authority.to_pem().0).unwrap();
        let (node, acceptor) = (identity(&authority), new_acceptor());
        let (pem, address) = (acceptor.certificate(), replica(acceptor.clone()).await);
        let link = ReplicaLink::new(&node, address, pem).unwrap();
        link.probe(&TcpNetwork).await.unwrap();
        assert_eq!(link.open_session(&TcpNetwork).await.unwrap().unwrap().read_u8().await.unwrap(), b'x');

        let impostor = ReplicaLink::new(&node, replica(new_acceptor()).await, pem).unwrap();
        assert!(impostor.probe(&TcpNetwork).await.is_err());
        let stranger = ReplicaLink::new(&identity(&Authority::create("c1").unwrap()), address, pem).unwrap();
        assert!(stranger.probe(&TcpNetwork).await.is_err());

        let (cert, key) = authority.issue_for_database(&"n1".parse().unwrap()).unwrap();
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let tls = ClientConfig::builder_with_provider(tls_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(pinned(certificate))
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(cert.as_bytes()).unwrap()],
                PemObject::from_pem_slice(key.as_bytes()).unwrap(),
            );
        let database = ReplicaLink { address, tls: Arc::new(tls.unwrap()) };
        assert!(database.probe(&TcpNetwork).await.is_err());
    }
}
