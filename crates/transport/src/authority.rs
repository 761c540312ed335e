//! The cluster's own certificate authority.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, date_time_ymd,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, DnsName, UnixTime};
use trine_platform::HostAddress;
use trine_protocol::NodeName;

use crate::certificate::{CertificateError, CertificateInfo, cluster_uri, database_uri};

/// Issues the certificates of one cluster's nodes.
///
/// The authority's key is needed only to add nodes. No running node has the key. The cluster's id is part of
/// the authority's certificate and of each certificate that it issues, as a URI: `trine:<cluster_id>`, or
/// `trine-database:<cluster_id>` for a database. So a node can recognize and refuse the certificates of
/// another cluster.
///
/// Each node has two certificates: one for its agent, and one for its database, which is accepted for
/// replication only. Both use ECDSA P-256, are for servers and for clients, and have the node's name as
/// common name. Both have their time of issue, for [`Revocations`](crate::Revocations). In the certificate of
/// a database it follows the name after an `@`, because PostgreSQL looks only there.
#[derive(derive_more::Debug)]
#[debug("Authority({cluster_id:?})")] // Leaves out the key.
pub struct Authority {
    cluster_id: String,
    cert_pem: String,
    issuer: Issuer<'static, KeyPair>,
    /// `None`: the machine's clock.
    time_ms: Option<u64>,
}

/// Why an authority could not be created, loaded or used.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The cluster's id is not valid in a certificate.
    #[error("{0:?} is not a cluster id: use 1 to 64 ASCII letters, digits, '-', '_' and '.'")]
    ClusterId(String),
    /// The random generator or the key's algorithm failed.
    #[error("can't create a key")]
    MakeKey(#[source] rcgen::Error),
    /// The authority's own certificate could not be created.
    #[error("can't create the authority's certificate")]
    MakeCertificate(#[source] rcgen::Error),
    /// The text is not the PEM of a private key.
    #[error("the authority's key is not a private key in PEM")]
    Key(#[source] rcgen::Error),
    /// The text is not the PEM of a certificate.
    #[error("the authority's certificate is not a certificate in PEM")]
    Certificate(#[source] CertificateError),
    /// The key does not belong to the certificate.
    #[error("the authority's key does not belong to its certificate")]
    KeyMismatch,
    /// The certificate does not allow its owner to issue certificates.
    #[error("the certificate is not that of a certificate authority")]
    NotAnAuthority,
    /// The node's name is not a valid host name. TLS checks the node's name like a host name.
    #[error("can't issue a certificate for node {0}: the name is not a host name (does it end with '-'?)")]
    Name(NodeName),
    /// A node's certificate could not be issued.
    #[error("can't issue a certificate for node {node}")]
    Issue {
        /// The node's name.
        node: NodeName,
        /// The underlying error.
        #[source]
        source: rcgen::Error,
    },
}

/// The year until which certificates are valid. A cluster must not stop because nobody has renewed its
/// certificates. A node is excluded by its removal from the cluster, not by an expired certificate.
const VALID_UNTIL_YEAR: i32 = 2125;

/// The year from which certificates are valid. It is early, so that a machine whose clock was reset to its
/// build date still starts.
const VALID_FROM_YEAR: i32 = 2000;

impl Authority {
    /// Creates a new authority, with a new key.
    ///
    /// # Errors
    /// [`AuthorityError::ClusterId`], or the random generator failed.
    pub fn create(cluster_id: &str) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::MakeKey)?;
        let params = Self::params(cluster_id)?;
        let cert_pem = params.self_signed(&key).map_err(AuthorityError::MakeCertificate)?.pem();
        Ok(Self {
            cluster_id: cluster_id.to_owned(),
            cert_pem,
            issuer: Issuer::new(params, key),
            time_ms: None,
        })
    }

    /// Loads an authority from the two texts that [`Authority::to_pem`] returned. While an authority is being
    /// replaced, each text has two parts, and the first key signs.
    ///
    /// # Errors
    /// One of the texts is not PEM, or the key does not belong to the certificate.
    pub fn from_pem(cert_pem: &str, key_pem: &str) -> Result<Self, AuthorityError> {
        let der = CertificateDer::from_pem_slice(cert_pem.as_bytes())
            .map_err(|e| AuthorityError::Certificate(CertificateError::NotPem(e)))?;
        let facts = CertificateInfo::parse(&der).map_err(AuthorityError::Certificate)?;
        if !facts.is_authority {
            return Err(AuthorityError::NotAnAuthority);
        }
        let cluster_id = facts.cluster_id.ok_or(AuthorityError::Certificate(CertificateError::NoCluster))?;
        let key = KeyPair::from_pem(key_pem).map_err(AuthorityError::Key)?;
        let all = CertificateDer::pem_slice_iter(cert_pem.as_bytes()).map_while(Result::ok);
        let mut all = all.filter_map(|der| CertificateInfo::parse(&der).ok());
        if !all.any(|facts| facts.public_key == key.subject_public_key_info()) {
            return Err(AuthorityError::KeyMismatch);
        }
        // The subject depends only on the cluster's id, so it need not be copied from the certificate.
        let issuer = Issuer::new(Self::params(&cluster_id)?, key);
        Ok(Self { cluster_id, cert_pem: cert_pem.to_owned(), issuer, time_ms: None })
    }

    /// Returns the certificate and the private key, both as PEM.
    #[must_use]
    pub fn to_pem(&self) -> (String, String) {
        (self.cert_pem.clone(), self.issuer.key().serialize_pem())
    }

    /// The time of issue that a certificate gets now, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.time_ms.unwrap_or_else(|| UnixTime::now().as_secs().saturating_mul(1000))
    }

    /// Gives all certificates this time of issue.
    #[must_use]
    pub fn at_time(self, time_ms: u64) -> Self {
        Self { time_ms: Some(time_ms), ..self }
    }

    /// The id of the cluster for which this authority issues certificates.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Issues a certificate and a new private key for a node that clients reach at `addresses`. Returns both
    /// as PEM. Other nodes identify the node by its name, whatever its address is.
    ///
    /// # Errors
    /// [`AuthorityError::Name`], [`AuthorityError::MakeKey`] or [`AuthorityError::Issue`].
    pub fn issue(
        &self,
        node: &NodeName,
        addresses: &[HostAddress],
    ) -> Result<(String, String), AuthorityError> {
        self.sign(node, addresses, cluster_uri(&self.cluster_id))
    }

    /// Issues a certificate and a new private key for a node's database. Returns both as PEM. Other databases
    /// identify the database by the node's name. The certificate contains no address, so nobody can use it to
    /// impersonate the node's API or endpoints. The peer port refuses the certificate.
    ///
    /// # Errors
    /// The same errors as [`issue`](Self::issue).
    pub fn issue_for_database(&self, node: &NodeName) -> Result<(String, String), AuthorityError> {
        self.sign(node, &[], database_uri(&self.cluster_id))
    }

    fn sign(
        &self,
        node: &NodeName,
        addresses: &[HostAddress],
        uri: String,
    ) -> Result<(String, String), AuthorityError> {
        let failed = |source| AuthorityError::Issue { node: node.clone(), source };
        DnsName::try_from(node.as_str()).map_err(|_| AuthorityError::Name(node.clone()))?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::MakeKey)?;
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(VALID_FROM_YEAR, 1, 1);
        params.not_after = date_time_ymd(VALID_UNTIL_YEAR, 1, 1);
        params.distinguished_name = rcgen::DistinguishedName::new();
        let issued = format!("@{:013}", self.time_ms());
        let suffix = if uri == database_uri(&self.cluster_id) { issued.as_str() } else { "" };
        params.distinguished_name.push(DnType::CommonName, format!("{node}{suffix}"));
        if suffix.is_empty() {
            params.distinguished_name.push(DnType::OrganizationalUnitName, issued);
        }
        params.subject_alt_names = vec![
            SanType::DnsName(node.as_str().try_into().map_err(failed)?),
            SanType::URI(uri.try_into().map_err(failed)?),
        ];
        for address in addresses {
            params.subject_alt_names.push(match address {
                HostAddress::Ip(ip) => SanType::IpAddress(*ip),
                HostAddress::Name(name) => SanType::DnsName(name.as_str().try_into().map_err(failed)?),
            });
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let cert = params.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok((cert.pem(), key.serialize_pem()))
    }

    fn params(cluster_id: &str) -> Result<CertificateParams, AuthorityError> {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if cluster_id.is_empty() || cluster_id.len() > 64 || !cluster_id.chars().all(plain) {
            return Err(AuthorityError::ClusterId(cluster_id.to_owned()));
        }
        let uri = cluster_uri(cluster_id).try_into().map_err(AuthorityError::MakeCertificate)?;
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(VALID_FROM_YEAR, 1, 1);
        params.not_after = date_time_ymd(VALID_UNTIL_YEAR, 1, 1);
        params.distinguished_name = rcgen::DistinguishedName::new();
        // The id makes the subject unique, so a client that trusts the authorities of two clusters finds the
        // right one.
        params.distinguished_name.push(DnType::CommonName, "trine cluster authority");
        params.distinguished_name.push(DnType::OrganizationName, cluster_id);
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }
}
