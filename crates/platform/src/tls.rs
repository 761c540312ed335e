//! The cryptography of all TLS connections.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::{self, kx_group};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

/// Returns the algorithms that rustls uses.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but DNS and the store need it anyway")]
pub fn tls_provider() -> Arc<CryptoProvider> {
    // The default prefers P-384, with which a handshake takes several times as long.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

/// Like [`tls_provider`], without P-384 for the key exchange. Whatever the order, a server of rustls would
/// ask each client that knows this group to start again with it.
#[must_use]
pub fn tls_server_provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..Arc::unwrap_or_clone(tls_provider()) })
}

/// Accepts a server whose certificate passes `check`, which gets it with its chain and the expected name.
/// Without `needs_key`, the server need not prove that it has the certificate's key.
pub fn server_verifier<F>(needs_key: bool, check: F) -> Arc<dyn ServerCertVerifier>
where
    F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, UnixTime) -> Result<(), Error>,
    F: Send + Sync + 'static,
{
    Arc::new(Verifier { check, needs_key, algorithms: tls_provider().signature_verification_algorithms })
}

#[derive(derive_more::Debug)]
#[debug("Verifier")]
struct Verifier<F> {
    check: F,
    needs_key: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

type Signed = Result<HandshakeSignatureValid, Error>;

impl<F> Verifier<F> {
    fn judge(&self, signed: Signed) -> Signed {
        if self.needs_key { signed } else { Ok(HandshakeSignatureValid::assertion()) }
    }
}

impl<F> ServerCertVerifier for Verifier<F>
where
    F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, UnixTime) -> Result<(), Error>,
    F: Send + Sync,
{
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.check)(own, chain, name, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        text: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Signed {
        self.judge(verify_tls12_signature(text, own, signed, &self.algorithms))
    }

    fn verify_tls13_signature(
        &self,
        text: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Signed {
        self.judge(verify_tls13_signature(text, own, signed, &self.algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
