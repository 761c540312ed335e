//! A node's certificate and key, ready for TLS.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use trine_platform::HostAddress;
use trine_protocol::NodeName;

use crate::certificate::{CertificateError, CertificateInfo};
use crate::shown_certificate::ShownCertificate;
use crate::{ALPN_GREETING, ALPN_RPC, ALPN_STREAM};

/// The identity that this node presents to other nodes, and the authority that it trusts.
#[derive(derive_more::Debug)]
#[debug("Identity({name:?}, {cluster_id:?})")] // Leaves out the key.
pub struct Identity {
    name: NodeName,
    addresses: Vec<HostAddress>,
    expiry: i64,
    revocations: crate::Revocations,
    rotated: crate::Revocations,
    cluster_id: String,
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) rpc: Arc<ClientConfig>,
    pub(crate) stream: Arc<ClientConfig>,
    https: Arc<ServerConfig>,
    shown: Arc<ShownCertificate>,
    successor: RwLock<Option<Arc<Self>>>,
}

/// Names one of the three PEM texts of an identity, with its path if the text was read from a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemFile {
    what: &'static str,
    path: Option<PathBuf>,
}

impl fmt::Display for PemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.path {
            Some(path) => write!(f, "the {} {}", self.what, path.display()),
            None => write!(f, "the {}", self.what),
        }
    }
}

/// Why an identity can't be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file could not be read.
    #[error("can't read {file}")]
    Read {
        /// The file.
        file: PemFile,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The file is not a certificate, or belongs to another cluster.
    #[error("{file} can't be used")]
    Certificate {
        /// The file.
        file: PemFile,
        /// The underlying error.
        #[source]
        source: CertificateError,
    },
    /// The file contains no private key.
    #[error("{file} contains no private key in PEM")]
    Key {
        /// The file.
        file: PemFile,
        /// The underlying error.
        #[source]
        source: rustls_pki_types::pem::Error,
    },
    /// The certificate has expired.
    #[error(
        "{file} has expired on {when} (this machine's clock may be wrong): make new certificates with \
         `trine cert`, and copy them to tls/"
    )]
    Expired {
        /// The file.
        file: PemFile,
        /// The end of the certificate's validity.
        when: String,
    },
    /// The certificate is not valid yet.
    #[error("{file} is not valid before {when} (this machine's clock may be wrong)")]
    NotYetValid {
        /// The file.
        file: PemFile,
        /// The start of the certificate's validity.
        when: String,
    },
    /// Another authority has issued the certificate.
    #[error("{file} was not issued by {authority}")]
    OtherAuthority {
        /// The node's certificate.
        file: PemFile,
        /// The authority's certificate.
        authority: PemFile,
        /// The error of the TLS library.
        #[source]
        source: Box<rustls::Error>,
    },
    /// The key belongs to another certificate.
    #[error("{key} does not belong to {certificate}")]
    KeyMismatch {
        /// The key's file.
        key: PemFile,
        /// The certificate's file.
        certificate: PemFile,
        /// The error of the TLS library.
        #[source]
        source: Box<rustls::Error>,
    },
    /// The authority's certificate can't be used as a root certificate.
    #[error("{authority} can't be trusted as an authority")]
    Authority {
        /// The authority's file.
        authority: PemFile,
        /// The error of the TLS library.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// TLS 1.3 can't be set up with this build's cryptography.
    #[error("can't set up TLS")]
    Setup(#[source] rustls::Error),
}

impl Identity {
    /// Creates an identity from PEM texts: the authority's certificate, this node's certificate, and this
    /// node's key.
    ///
    /// # Errors
    /// [`IdentityError`] says which of the three is wrong, and how.
    pub fn load(
        ca_pem: &str,
        cert_pem: &str,
        key_pem: &str,
        cluster_id: &str,
    ) -> Result<Self, IdentityError> {
        let file = |what| PemFile { what, path: None };
        Self::build([file(CA), file(CERT), file(KEY)], [ca_pem, cert_pem, key_pem], cluster_id)
    }

    /// Creates an identity from files. This function blocks.
    ///
    /// # Errors
    /// [`IdentityError`] names the file and says what is wrong with it.
    pub fn load_files(ca: &Path, cert: &Path, key: &Path, cluster_id: &str) -> Result<Self, IdentityError> {
        let read = |what, path: &Path| {
            let file = PemFile { what, path: Some(path.to_owned()) };
            let text = fs::File::open(path).and_then(|opened| {
                let mut limited = io::Read::take(opened, (1 << 20) + 1);
                let text = io::read_to_string(&mut limited);
                if limited.limit() == 0 {
                    return Err(io::Error::other("the file is larger than the limit of 1 MiB"));
                }
                text
            });
            match text {
                Ok(text) => Ok((file, text)),
                Err(source) => Err(IdentityError::Read { file, source }),
            }
        };
        let (ca_file, ca) = read(CA, ca)?;
        let (cert_file, cert) = read(CERT, cert)?;
        let (key_file, key) = read(KEY, key)?;
        Self::build([ca_file, cert_file, key_file], [&ca, &cert, &key], cluster_id)
    }

    /// Limits calls and streams to nodes with the same incarnation. The incarnation is a part of the names of
    /// the protocols, so each version of trine refuses the handshake with another one. 0 is the default.
    #[must_use]
    pub fn with_incarnation(mut self, incarnation: u64) -> Self {
        let suffix = if incarnation == 0 { String::new() } else { format!("+{incarnation}") };
        let [rpc, stream] = [ALPN_RPC, ALPN_STREAM].map(|name| [name, suffix.as_bytes()].concat());
        Arc::make_mut(&mut self.server).alpn_protocols =
            vec![rpc.clone(), stream.clone(), ALPN_GREETING.to_vec()];
        Arc::make_mut(&mut self.rpc).alpn_protocols = vec![rpc];
        Arc::make_mut(&mut self.stream).alpn_protocols = vec![stream];
        self
    }

    /// Makes new connections use `successor`, also on ports that are open already. The successor has no
    /// session tickets, so no peer gets past its authorities by resuming a session.
    pub fn replace(&self, mut successor: Self) {
        successor.revocations = self.revocations.clone();
        successor.rotated = self.rotated.clone();
        self.shown.set(successor.shown.get());
        *self.successor.write() = Some(Arc::new(successor));
    }

    /// This identity, or the one that has last [replaced](Self::replace) it.
    #[must_use]
    pub fn current(self: &Arc<Self>) -> Arc<Self> {
        self.successor.read().as_ref().unwrap_or(self).clone()
    }

    /// The name of the application protocol of calls.
    pub(crate) fn rpc_protocol(&self) -> &[u8] {
        self.rpc.alpn_protocols.first().map_or(ALPN_RPC, Vec::as_slice)
    }

    /// The name of the application protocol of streams.
    pub(crate) fn stream_protocol(&self) -> &[u8] {
        self.stream.alpn_protocols.first().map_or(ALPN_STREAM, Vec::as_slice)
    }

    /// The name of this node.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// The IP addresses and host names in this node's certificate. Clients that check the certificate accept
    /// the node only at these addresses. The node's own name is one of them.
    #[must_use]
    pub fn addresses(&self) -> &[HostAddress] {
        &self.addresses
    }

    /// The end of the validity of this node's certificate, in seconds since the Unix epoch.
    #[must_use]
    pub fn expiry(&self) -> i64 {
        self.expiry
    }

    /// The certificates that this node refuses, although its authority has issued them.
    #[must_use]
    pub fn revocations(&self) -> &crate::Revocations {
        &self.revocations
    }

    /// The certificates that members have exchanged for newer ones. Only new connections are refused, because
    /// the open ones carry clients' sessions.
    #[must_use]
    pub fn rotated(&self) -> &crate::Revocations {
        &self.rotated
    }

    /// Whether this node makes no new connection with the certificate that `node` got at `issued_ms`.
    #[must_use]
    pub fn refuses(&self, node: &NodeName, issued_ms: u64) -> bool {
        self.revocations.contains(node, issued_ms) || self.rotated.contains(node, issued_ms)
    }

    /// The id of this node's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The TLS configuration for a port whose clients have no certificate. The port presents this node's
    /// certificate, requests none from the client, and supports TLS 1.2 and 1.3 with HTTP/1.1.
    #[must_use]
    pub fn https(&self) -> Arc<ServerConfig> {
        self.https.clone()
    }

    fn build(files: [PemFile; 3], pems: [&str; 3], cluster_id: &str) -> Result<Self, IdentityError> {
        let [ca_file, cert_file, key_file] = files;
        let [ca_pem, cert_pem, key_pem] = pems;
        let ca = certificates(&ca_file, ca_pem)?;
        let chain = certificates(&cert_file, cert_pem)?;
        for (file, list) in [(&ca_file, &ca), (&cert_file, &chain)] {
            for der in list {
                check_cluster_and_time(file, der, cluster_id)?;
            }
        }
        let leaf = chain.first().ok_or_else(|| missing(&cert_file))?;
        let unusable = |source| IdentityError::Certificate { file: cert_file.clone(), source };
        let info = CertificateInfo::parse(leaf).map_err(unusable)?;
        let name = info.node(cluster_id).map_err(unusable)?;
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
            .map_err(|source| IdentityError::Key { file: key_file.clone(), source })?;

        let untrusted = |source| IdentityError::Authority { authority: ca_file.clone(), source };
        let mut roots = RootCertStore::empty();
        for der in ca {
            roots.add(der).map_err(|e| untrusted(e.into()))?;
        }
        let roots = Arc::new(roots);
        let provider = trine_platform::tls_server_provider();
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|e| untrusted(e.into()))?;
        clients.verify_client_cert(leaf, chain.get(1..).unwrap_or_default(), UnixTime::now()).map_err(
            |e| {
                let (file, authority, source) = (cert_file.clone(), ca_file.clone(), Box::new(e));
                IdentityError::OtherAuthority { file, authority, source }
            },
        )?;

        let misfit = |e| {
            let (key, certificate, source) = (key_file.clone(), cert_file.clone(), Box::new(e));
            IdentityError::KeyMismatch { key, certificate, source }
        };
        let shown = ShownCertificate::new(CertifiedKey::from_der(chain, key, &provider).map_err(misfit)?);
        let new = &[&rustls::version::TLS13];
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(new)
            .map_err(IdentityError::Setup)?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(shown.clone());
        server.alpn_protocols = vec![ALPN_RPC.to_vec(), ALPN_STREAM.to_vec(), ALPN_GREETING.to_vec()];
        let mut https = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(IdentityError::Setup)?
            .with_no_client_auth()
            .with_cert_resolver(shown.clone());
        https.alpn_protocols = vec![b"http/1.1".to_vec()];
        let mut rpc = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(new)
            .map_err(IdentityError::Setup)?
            .with_root_certificates(roots)
            .with_client_cert_resolver(shown.clone());
        let mut stream = rpc.clone();
        rpc.alpn_protocols = vec![ALPN_RPC.to_vec()];
        stream.alpn_protocols = vec![ALPN_STREAM.to_vec()];
        // A session ticket belongs to one application protocol, so calls and streams store their tickets
        // separately.
        stream.resumption = rustls::client::Resumption::in_memory_sessions(64);
        Ok(Self {
            name,
            addresses: info.addresses,
            expiry: info.not_after.0,
            revocations: crate::Revocations::default(),
            rotated: crate::Revocations::default(),
            cluster_id: cluster_id.to_owned(),
            server: Arc::new(server),
            rpc: Arc::new(rpc),
            stream: Arc::new(stream),
            https: Arc::new(https),
            shown,
            successor: RwLock::default(),
        })
    }
}

const CA: &str = "authority's certificate";
const CERT: &str = "node's certificate";
const KEY: &str = "node's key";

fn missing(file: &PemFile) -> IdentityError {
    let source = CertificateError::NotPem(rustls_pki_types::pem::Error::NoItemsFound);
    IdentityError::Certificate { file: file.clone(), source }
}

fn certificates(file: &PemFile, pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let list = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let list = list.map_err(|e| IdentityError::Certificate {
        file: file.clone(),
        source: CertificateError::NotPem(e),
    })?;
    if list.is_empty() { Err(missing(file)) } else { Ok(list) }
}

fn check_cluster_and_time(
    file: &PemFile,
    der: &CertificateDer<'_>,
    cluster_id: &str,
) -> Result<(), IdentityError> {
    let unusable = |source| IdentityError::Certificate { file: file.clone(), source };
    let facts = CertificateInfo::parse(der).map_err(unusable)?;
    match &facts.cluster_id {
        // `CertificateInfo::node` refuses the certificate of a database, with an error that names the
        // database.
        None if facts.is_database() => {}
        None => return Err(unusable(CertificateError::NoCluster)),
        Some(found) if found != cluster_id => {
            let (found, expected) = (found.clone(), cluster_id.to_owned());
            return Err(unusable(CertificateError::OtherCluster { found, expected }));
        }
        Some(_) => {}
    }
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    if now > facts.not_after.0 {
        return Err(IdentityError::Expired { file: file.clone(), when: facts.not_after.1 });
    }
    if now < facts.not_before.0 {
        return Err(IdentityError::NotYetValid { file: file.clone(), when: facts.not_before.1 });
    }
    Ok(())
}
