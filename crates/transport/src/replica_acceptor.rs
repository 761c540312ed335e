//! A read replica's side of the connections from the nodes.
//!
//! After the handshake, the node sends one byte: [`SESSION`], [`KILL`] or [`PROBE`]. The replica answers
//! [`ACCEPTED`] or [`REFUSED`]. The bytes of an accepted session follow. For a kill, each side sends one JSON
//! value and closes its direction. [`CLIENT`] is a session whose [`ClientOrigin`] follows, as JSON after its
//! length.

use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use trine_platform::{BoxStream, expect_keepalive, tls_provider, tls_server_provider};
use trine_protocol::ClientOrigin;

use crate::certificate::{CertificateInfo, peer_name};
use crate::shown_certificate::ShownCertificate;
use crate::{ALPN_REPLICA, CertificateError};

/// The name in a replica's certificate. Nodes do not check it.
pub(crate) const SERVER_NAME: &str = "replica";
pub(crate) const SESSION: u8 = b'S';
pub(crate) const CLIENT: u8 = b'O';
pub(crate) const KILL: u8 = b'K';
pub(crate) const PROBE: u8 = b'P';
pub(crate) const ACCEPTED: u8 = b'+';
const REFUSED: u8 = b'-';

/// Accepts the connections of a cluster's nodes, and no others.
///
/// The acceptor has a certificate of its own, whose key exists only in memory. The cluster's authority has
/// not signed this certificate, so no peer port accepts it.
#[derive(Clone, derive_more::Debug)]
#[debug("ReplicaAcceptor({cluster_id:?})")] // Leaves out the key.
pub struct ReplicaAcceptor {
    tls: Arc<RwLock<TlsAcceptor>>,
    shown: Arc<ShownCertificate>,
    certificate: String,
    cluster_id: String,
}

/// A node asks for a session, and waits for the answer.
pub struct RequestedSession(BoxStream, u8, ClientOrigin);

/// Why a replica can't accept connections of nodes.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaAcceptorError {
    /// The text is not the certificate of a cluster's authority.
    #[error(transparent)]
    Authority(#[from] CertificateError),
    /// The certificate belongs to a node.
    #[error("it is a node's certificate, not that of the cluster's CA")]
    NotAnAuthority,
    /// The TLS library has failed.
    #[error("can't set up TLS")]
    Setup(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl ReplicaAcceptor {
    /// Creates an acceptor with a new certificate. `ca_pem` is the certificate of the cluster's authority.
    pub fn new(ca_pem: &str) -> Result<Self, ReplicaAcceptorError> {
        let ca = CertificateDer::from_pem_slice(ca_pem.as_bytes()).map_err(CertificateError::NotPem)?;
        let info = CertificateInfo::parse(&ca)?;
        if !info.is_authority {
            return Err(ReplicaAcceptorError::NotAnAuthority);
        }
        let cluster_id = info.cluster_id.ok_or(CertificateError::NoCluster)?;
        let own = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()]).map_err(setup)?;
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let key = CertifiedKey::from_der(vec![own.cert.der().clone()], key.into(), &tls_provider());
        let shown = ShownCertificate::new(key.map_err(setup)?);
        let tls = Arc::new(RwLock::new(acceptor(ca_pem, shown.clone())?));
        Ok(Self { tls, shown, certificate: own.cert.pem(), cluster_id })
    }

    /// Makes this acceptor and its clones accept the nodes of these authorities, and no others.
    pub fn trust(&self, ca_pem: &str) -> Result<(), ReplicaAcceptorError> {
        *self.tls.write() = acceptor(ca_pem, self.shown.clone())?;
        Ok(())
    }

    /// The replica's certificate, in PEM. The nodes need it for their [links](crate::ReplicaLink).
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The id of the cluster whose nodes are accepted.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Does the handshake. `None`: the connection was a probe, and has its answer. The caller sets the
    /// deadline.
    ///
    /// # Errors
    /// The other side is not the agent of a node of this cluster, or the connection has ended.
    pub async fn accept(&self, tcp: BoxStream) -> io::Result<Option<RequestedSession>> {
        let acceptor = self.tls.read().clone();
        let mut tls = acceptor.accept(tcp).await?;
        // The authority has also signed the certificates of the databases.
        peer_name(tls.get_ref().1.peer_certificates(), &self.cluster_id).map_err(io::Error::other)?;
        expect_keepalive(&mut **tls.get_mut().0);
        let purpose = tls.read_u8().await?;
        let mut origin = ClientOrigin::default();
        if purpose == CLIENT {
            let mut text = vec![0; tls.read_u16().await?.into()];
            tls.read_exact(&mut text).await?;
            origin = serde_json::from_slice(&text)?;
        }
        let request = RequestedSession(Box::new(tls), purpose, origin);
        if matches!(purpose, SESSION | CLIENT | KILL) {
            return Ok(Some(request));
        }
        request.refuse().await;
        Ok(None)
    }
}

fn acceptor(ca_pem: &str, shown: Arc<ShownCertificate>) -> Result<TlsAcceptor, ReplicaAcceptorError> {
    let (mut roots, provider) = (RootCertStore::empty(), tls_server_provider());
    for ca in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        roots.add(ca.map_err(CertificateError::NotPem)?).map_err(setup)?;
    }
    let nodes = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let mut tls = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(setup)?
        .with_client_cert_verifier(nodes.build().map_err(setup)?)
        .with_cert_resolver(shown);
    tls.alpn_protocols = vec![ALPN_REPLICA.to_vec()];
    Ok(TlsAcceptor::from(Arc::new(tls)))
}

fn setup(error: impl std::error::Error + Send + Sync + 'static) -> ReplicaAcceptorError {
    ReplicaAcceptorError::Setup(Box::new(error))
}

impl RequestedSession {
    /// Whether the node brings a client's `KILL`, in place of a session.
    #[must_use]
    pub fn is_kill(&self) -> bool {
        self.1 == KILL
    }

    /// Where the client comes from, as far as the node has told.
    #[must_use]
    pub fn origin(&self) -> ClientOrigin {
        self.2.clone()
    }

    /// Accepts the session, and returns the stream of its bytes.
    ///
    /// # Errors
    /// The connection has ended.
    pub async fn accept(mut self) -> io::Result<BoxStream> {
        self.0.write_u8(ACCEPTED).await?;
        self.0.flush().await?;
        Ok(self.0)
    }

    /// Refuses the session. The node then tries another database.
    pub async fn refuse(mut self) {
        let _ = self.0.write_u8(REFUSED).await;
        let _ = self.0.shutdown().await;
    }
}
