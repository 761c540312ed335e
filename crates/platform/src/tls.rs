//! The cryptography of all TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the algorithms that rustls uses.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but DNS and the store need it anyway")]
pub fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
