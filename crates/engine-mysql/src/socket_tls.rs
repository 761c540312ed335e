//! TLS on the database's unix socket, for accounts with `REQUIRE SSL` or `REQUIRE X509`.
//!
//! It protects nothing. It tells the database that the client has used TLS to its endpoint, or a certificate,
//! so that the database applies the account's rule itself. No client sees these certificates.

use std::error::Error;
use std::io;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::TlsConnector;
use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;
use trine_platform::BoxStream;

use crate::probe_tls::{authenticate, send_request};
use crate::state::Mysql;

const NAME: &str = "localhost";
/// The files in the folder of the sockets, by the options that name them.
const FILES: [&str; 3] = ["ssl-ca", "ssl-cert", "ssl-key"];
const BUFFER: usize = 64 << 10;

fn generate() -> Result<[String; 3], rcgen::Error> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "trine socket");
    let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    let (authority, key) = (CertifiedIssuer::self_signed(authority, new_key()?)?, new_key()?);
    let own = CertificateParams::new([NAME.to_owned()])?.signed_by(&key, &authority)?;
    Ok([authority.pem(), own.pem(), key.serialize_pem()])
}

impl Mysql {
    /// Writes new certificates for a start of the database, and returns the arguments that name them.
    pub(crate) fn make_socket_certificate(&self) -> Result<Vec<String>, EngineError> {
        let texts = generate().map_err(|e| EngineError::config(format!("can't make a certificate: {e}")))?;
        let write = |(name, text): (&&str, String)| {
            let path = self.paths.sockets.join(name);
            self.account.write_without_sync(&path, text.as_bytes())?;
            Ok(format!("--{name}={}", path.display()))
        };
        FILES.iter().zip(texts).map(write).collect()
    }

    /// Blocks.
    pub(crate) fn socket_tls(&self, shows_certificate: bool) -> Result<ClientConfig, Box<dyn Error>> {
        let [authority, own, key] = FILES.map(|name| safe_fs::read_to_string(&self.paths.sockets.join(name)));
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority?.as_bytes())?)?;
        let provider = trine_platform::tls_provider();
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let config = config.with_root_certificates(roots);
        if !shows_certificate {
            return Ok(config.with_no_client_auth());
        }
        let chain = vec![CertificateDer::from_pem_slice(own?.as_bytes())?];
        Ok(config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key?.as_bytes())?)?)
    }
}

/// Sends a client's `response` over TLS. Returns a stream on which the session goes on as if without.
pub(crate) async fn log_in_with_tls(
    mut database: BoxStream,
    config: ClientConfig,
    mut response: Vec<u8>,
) -> io::Result<BoxStream> {
    send_request(&mut database, &mut response).await?;
    let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
    let mut database: BoxStream =
        Box::new(TlsConnector::from(Arc::new(config)).connect(name, database).await?);
    let (near, mut far) = tokio::io::duplex(BUFFER);
    tokio::spawn(async move {
        authenticate(&mut far, &mut database, &response).await?;
        tokio::io::copy_bidirectional_with_sizes(&mut far, &mut database, BUFFER, BUFFER).await
    });
    Ok(Box::new(near))
}
