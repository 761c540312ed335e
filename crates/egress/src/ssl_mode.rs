//! The checks of a database's certificate, at the levels of libpq's `sslmode`.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// Settings that accept a certificate from one of the `trusted`, or any certificate without them.
///
/// # Errors
/// The TLS library refuses the settings.
pub fn checking(
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    binds_channel: bool,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let provider = trine_platform::tls_provider();
    let algorithms = provider.signature_verification_algorithms;
    let verifier = Arc::new(Verifier { trusted, checks_name, binds_channel, algorithms });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}

#[derive(Debug)]
struct Verifier {
    /// `None`: any server will do, so its signatures prove nothing either.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    binds_channel: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

type Signed = Result<HandshakeSignatureValid, rustls::Error>;

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // The trusted file may be the server's own certificate.
        if let Some(trusted) = self.trusted.as_ref().filter(|trusted| !trusted.contains(own)) {
            let (parsed, mut roots) = (own.try_into()?, RootCertStore::empty());
            roots.add_parsable_certificates(trusted.iter().cloned());
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, chain, now, self.algorithms.all)?;
            if self.checks_name {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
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

impl Verifier {
    /// rustls reads no certificate of X.509 version 1, which libpq takes.
    fn judge(&self, signed: Signed) -> Signed {
        if self.trusted.is_some() || self.binds_channel {
            signed
        } else {
            Ok(HandshakeSignatureValid::assertion())
        }
    }
}
