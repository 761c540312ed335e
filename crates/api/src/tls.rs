//! The TLS settings for HTTPS. The server uses the node's certificate, and the client checks it with the
//! cluster's CA. Clients have no certificate; they authenticate with the token.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use trine_platform::tls_provider;

use crate::http_server::ALPN_HTTP2;

/// Creates the server's settings from a certificate and its key, both files in PEM.
pub(crate) fn server_config(cert: &Path, key: &Path) -> io::Result<Arc<ServerConfig>> {
    let chain = certificates(cert)?;
    let private = PrivateKeyDer::from_pem_slice(&read_pem(key)?).map_err(|e| unusable(key, &e))?;
    let mut config = ServerConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .map_err(|e| unusable(cert, &e))?;
    // A browser opens at most 6 connections with HTTP/1.1 to one server, and each open console keeps one for
    // its stream. With HTTP/2, all requests share a connection.
    config.alpn_protocols = vec![ALPN_HTTP2.to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Creates the client's settings with the cluster's CA certificate.
pub(crate) fn client_config(ca: &Path) -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(ca)? {
        roots.add(certificate).map_err(|e| unusable(ca, &e))?;
    }
    let config = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let pem = read_pem(path)?;
    let read = CertificateDer::pem_slice_iter(pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem));
    let found = read.collect::<Result<Vec<_>, _>>().map_err(|e| unusable(path, &e))?;
    if found.is_empty() {
        return Err(io::Error::other(format!("there is no certificate in {}", path.display())));
    }
    Ok(found)
}

fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path).map_err(|e| unusable(path, &e))?.take((1 << 20) + 1);
    let mut pem = Vec::new();
    file.read_to_end(&mut pem).map_err(|e| unusable(path, &e))?;
    if file.limit() == 0 {
        Err(unusable(path, &"the file is larger than the limit of 1 MiB"))
    } else {
        Ok(pem)
    }
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("can't use {}: {reason}", path.display()))
}
