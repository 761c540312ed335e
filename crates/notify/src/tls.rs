//! The CA certificates for HTTPS.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls_pki_types::CertificateDer;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use trine_egress::{machine_certificates, read_certificates, trusting};

/// Provides the TLS settings. Reading this machine's CA certificates takes some milliseconds, so they are
/// read once, and only if a URL needs them.
#[derive(Debug, Default)]
pub(crate) struct TlsSettings {
    machine: OnceCell<Arc<ClientConfig>>,
}

impl TlsSettings {
    /// Returns the settings with the certificates of `ca_file`, or with those of this machine.
    pub(crate) async fn get(&self, ca_file: Option<&Path>) -> io::Result<Arc<ClientConfig>> {
        let Some(path) = ca_file else {
            return self.machine.get_or_try_init(|| run_blocking(machine_roots)).await.cloned();
        };
        // This file is small, and is read each time, so that a new CA needs no restart.
        let path = path.to_owned();
        run_blocking(move || read_certificates(&path)).await
    }
}

async fn run_blocking(
    roots: impl FnOnce() -> io::Result<Vec<CertificateDer<'static>>> + Send + 'static,
) -> io::Result<Arc<ClientConfig>> {
    let mut config = trusting(spawn_blocking(roots).await.map_err(io::Error::other)??)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// The CA certificates that all programs on this machine trust.
fn machine_roots() -> io::Result<Vec<CertificateDer<'static>>> {
    let roots = machine_certificates();
    if roots.is_empty() {
        let help = "this machine has no CA certificates: install the package ca-certificates, or set ca_file";
        return Err(io::Error::other(help));
    }
    Ok(roots)
}
