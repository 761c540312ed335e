//! The TLS settings for HTTPS. The server uses the node's certificate, and the client checks it with the
//! cluster's CA. Clients have no certificate; they authenticate with the token.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore, ServerConfig};
use trine_platform::{pem_certificates, pem_key, tls_provider, tls_server_provider};

use crate::http_server::ALPN_HTTP2;

/// Creates the server's settings from a certificate and its key, both files in PEM.
pub(crate) fn server_config(cert: &Path, key: &Path) -> io::Result<Arc<ServerConfig>> {
    let chain = pem_certificates(cert, 1).map_err(|e| unusable(cert, &e))?;
    let private = pem_key(key).map_err(|e| unusable(key, &e))?;
    let mut config = ServerConfig::builder_with_provider(tls_server_provider())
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
    for certificate in pem_certificates(ca, 1).map_err(|e| unusable(ca, &e))? {
        roots.add(certificate).map_err(|e| unusable(ca, &e))?;
    }
    let config = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("can't use {}: {reason}", path.display()))
}
