//! TLS for the endpoints, with the team's own certificate and the authorities of its clients.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::CertificateDer;
use trine_platform::{pem_certificates, pem_key, tls_provider, tls_server_provider};

use crate::Identity;
use crate::shown_certificate::ShownCertificate;

/// A node's probe offers this protocol to an endpoint, to get the certificate that it can check.
pub const ALPN_PROBE: &[u8] = b"trine";
/// How soon a renewed certificate is in use.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct TeamCertificate {
    team: Arc<ShownCertificate>,
    node: Arc<dyn ResolvesServerCert>,
}

impl ResolvesServerCert for TeamCertificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_probe = hello.alpn().is_some_and(|mut names| names.any(|name| name == ALPN_PROBE));
        if is_probe { self.node.resolve(hello) } else { Some(self.team.get()) }
    }
}

fn unusable(key: &str, path: &Path, why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("endpoint.{key} = {path:?} can't be used: {why}"))
}

fn certificates(key: &str, path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    pem_certificates(path, 16).map_err(|e| unusable(key, path, e))
}

fn load(cert: &Path, key: &Path) -> io::Result<CertifiedKey> {
    let chain = certificates("cert_file", cert)?;
    let der = pem_key(key).map_err(|e| unusable("key_file", key, e))?;
    CertifiedKey::from_der(chain, der, &tls_provider())
        .map_err(|e| unusable("key_file", key, format!("it is not a key for endpoint.cert_file ({e})")))
}

/// Reads the files again and again in a thread, because a handshake must not wait for a disk.
fn keep_loaded(cert: PathBuf, key: PathBuf) -> io::Result<Arc<ShownCertificate>> {
    let shown = ShownCertificate::new(load(&cert, &key)?);
    let (weak, mut has_failed) = (Arc::downgrade(&shown), false);
    std::thread::Builder::new().name("certificate".into()).spawn(move || {
        loop {
            std::thread::sleep(RELOAD_INTERVAL);
            let Some(shown) = weak.upgrade() else { return };
            let outcome = load(&cert, &key).map(|new| shown.set(Arc::new(new)));
            if let (false, Err(error)) = (std::mem::replace(&mut has_failed, outcome.is_err()), outcome) {
                tracing::warn!(%error, "the endpoints keep their former certificate");
            }
        }
    })?;
    Ok(shown)
}

fn client_verifier(authorities: Option<&Path>) -> io::Result<Arc<dyn ClientCertVerifier>> {
    let Some(path) = authorities else { return Ok(WebPkiClientVerifier::no_client_auth()) };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates("client_ca_file", path)?);
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), tls_provider());
    clients.allow_unauthenticated().build().map_err(|e| unusable("client_ca_file", path, e))
}

/// Checks the files for [`Identity::for_clients`]. Blocks.
///
/// # Errors
/// A file can't be used. The error names its setting.
pub fn check_client_tls([cert, key, authorities]: &[Option<PathBuf>; 3]) -> io::Result<()> {
    match (cert, key) {
        (Some(cert), Some(key)) => drop(load(cert, key)?),
        (None, None) => {}
        _ => return Err(io::Error::other("set both endpoint.cert_file and endpoint.key_file, or neither")),
    }
    client_verifier(authorities.as_deref()).map(drop)
}

impl Identity {
    /// Like [`https`](Self::https), with the files of a certificate, of its key, and of the authorities of
    /// clients. A client need not have a certificate. Blocks.
    ///
    /// # Errors
    /// A file can't be used. The error names its setting.
    pub fn for_clients(&self, files: [Option<PathBuf>; 3]) -> io::Result<Arc<ServerConfig>> {
        check_client_tls(&files)?;
        let ([cert, key, authorities], node) = (files, self.https().cert_resolver.clone());
        let resolver: Arc<dyn ResolvesServerCert> = match cert.zip(key) {
            Some((cert, key)) => Arc::new(TeamCertificate { team: keep_loaded(cert, key)?, node }),
            None => node,
        };
        let config = ServerConfig::builder_with_provider(tls_server_provider());
        let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let verifier = client_verifier(authorities.as_deref())?;
        Ok(Arc::new(config.with_client_cert_verifier(verifier).with_cert_resolver(resolver)))
    }
}

/// Shows no certificate. An endpoint would not know the authority of a node's.
#[derive(Debug)]
pub(crate) struct NoCertificate;

impl rustls::client::ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}
