//! Reads the certificates of nodes.

use std::net::IpAddr;

use rustls_pki_types::CertificateDer;
use trine_platform::HostAddress;
use trine_protocol::NodeName;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The URI for a cluster's id in the certificates of agents and of the authority.
pub(crate) fn cluster_uri(cluster_id: &str) -> String {
    format!("{CLUSTER_SCHEME}{cluster_id}")
}

const CLUSTER_SCHEME: &str = "trine:";

/// The URI for a cluster's id in the certificates of databases. It is a different one, so that no agent
/// accepts such a certificate from a node.
pub(crate) fn database_uri(cluster_id: &str) -> String {
    format!("{DATABASE_SCHEME}{cluster_id}")
}

const DATABASE_SCHEME: &str = "trine-database:";

/// What is wrong with a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The peer presented no certificate.
    #[error("the peer presented no certificate")]
    Missing,
    /// The text contains no certificate in PEM.
    #[error("it contains no certificate in PEM")]
    NotPem(#[source] rustls_pki_types::pem::Error),
    /// The certificate is not valid X.509.
    #[error("it is not a valid X.509 certificate: {0}")]
    NotX509(String),
    /// The common name is missing, or is not a valid node name.
    #[error("its common name {0:?} is not a node name")]
    NoNode(String),
    /// The certificate belongs to a database. It is accepted for replication only.
    #[error("it is the certificate of {0}'s database, which is for replication only, not for the agent")]
    Database(String),
    /// The certificate contains no URI `trine:<cluster_id>`.
    #[error("it does not name a trine cluster")]
    NoCluster,
    /// The certificate belongs to another cluster.
    #[error("it belongs to cluster {found}, but this is cluster {expected}")]
    OtherCluster {
        /// The id of the other cluster.
        found: String,
        /// The id of this cluster.
        expected: String,
    },
    /// The certificate belongs to another node.
    #[error("it belongs to node {found}, not to node {expected}")]
    OtherNode {
        /// The name of the other node.
        found: NodeName,
        /// The name of the node that was called.
        expected: NodeName,
    },
}

/// The contents of a certificate that the cluster needs. The signature is not checked here.
#[derive(Debug)]
pub(crate) struct CertificateInfo {
    pub(crate) common_name: String,
    pub(crate) cluster_id: Option<String>,
    /// The IP addresses and host names at which the owner may be reached.
    pub(crate) addresses: Vec<HostAddress>,
    is_database: bool,
    pub(crate) public_key: Vec<u8>,
    pub(crate) is_authority: bool,
    /// The start of the validity, in seconds since the Unix epoch and as text.
    pub(crate) not_before: (i64, String),
    /// The end of the validity, in seconds since the Unix epoch and as text.
    pub(crate) not_after: (i64, String),
}

impl CertificateInfo {
    pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Self, CertificateError> {
        let bad = |e: &dyn std::fmt::Display| CertificateError::NotX509(e.to_string());
        let (_, cert) = X509Certificate::from_der(der).map_err(|e| bad(&e))?;
        let common_name =
            cert.subject().iter_common_name().next().and_then(|n| n.as_str().ok()).unwrap_or_default();
        let names = cert.subject_alternative_name().map_err(|e| bad(&e))?;
        let uri = |scheme: &str| {
            names.as_ref().and_then(|names| {
                names.value.general_names.iter().find_map(|n| match n {
                    GeneralName::URI(uri) => uri.strip_prefix(scheme).map(str::to_owned),
                    _ => None,
                })
            })
        };
        let (cluster_id, is_database) = (uri(CLUSTER_SCHEME), uri(DATABASE_SCHEME).is_some());
        let general_names = names.iter().flat_map(|names| &names.value.general_names);
        let addresses = general_names.filter_map(host_address).collect();
        let validity = cert.validity();
        Ok(Self {
            common_name: common_name.split('@').next().unwrap_or_default().to_owned(),
            cluster_id,
            addresses,
            is_database,
            public_key: cert.public_key().raw.to_vec(),
            is_authority: cert.is_ca(),
            not_before: (validity.not_before.timestamp(), validity.not_before.to_string()),
            not_after: (validity.not_after.timestamp(), validity.not_after.to_string()),
        })
    }

    /// Returns whether the certificate belongs to a database, not to an agent.
    pub(crate) fn is_database(&self) -> bool {
        self.is_database
    }

    /// Returns the node's name, if the certificate belongs to an agent of this cluster.
    pub(crate) fn node(&self, cluster_id: &str) -> Result<NodeName, CertificateError> {
        match &self.cluster_id {
            _ if self.is_database => return Err(CertificateError::Database(self.common_name.clone())),
            None => return Err(CertificateError::NoCluster),
            Some(found) if found != cluster_id => {
                let (found, expected) = (found.clone(), cluster_id.to_owned());
                return Err(CertificateError::OtherCluster { found, expected });
            }
            Some(_) => {}
        }
        self.common_name.parse().map_err(|_| CertificateError::NoNode(self.common_name.clone()))
    }
}

fn host_address(name: &GeneralName<'_>) -> Option<HostAddress> {
    let bytes = match name {
        GeneralName::DNSName(name) => return name.parse().ok(),
        GeneralName::IPAddress(bytes) => *bytes,
        _ => return None,
    };
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).map(HostAddress::Ip).ok()
}

/// Returns when the certificate at the other end of a handshake was issued, in milliseconds since the Unix
/// epoch. 0: it does not say.
pub(crate) fn issued_ms(chain: Option<&[CertificateDer<'_>]>) -> u64 {
    let read = || {
        let (_, cert) = X509Certificate::from_der(chain?.first()?).ok()?;
        let unit = cert.subject().iter_organizational_unit().next()?;
        unit.as_str().ok()?.strip_prefix('@')?.parse().ok()
    };
    read().unwrap_or(0)
}

/// Returns the name of the node at the other end of a finished handshake. TLS has already checked the
/// signatures.
pub(crate) fn peer_name(
    chain: Option<&[CertificateDer<'_>]>,
    cluster_id: &str,
) -> Result<NodeName, CertificateError> {
    let der = chain.and_then(<[_]>::first).ok_or(CertificateError::Missing)?;
    CertificateInfo::parse(der)?.node(cluster_id)
}
