//! The checks of a database's certificate, at the levels of libpq's `sslmode`.

use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use trine_platform::{server_verifier, tls_provider};

/// Settings that accept a certificate from one of the `trusted`, or any certificate without them.
///
/// # Errors
/// The TLS library refuses the settings.
pub fn checking(
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    binds_channel: bool,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let provider = tls_provider();
    let algorithms = provider.signature_verification_algorithms.all;
    // If any server will do, its signatures prove nothing. And rustls reads no certificate of X.509 version
    // 1, which libpq takes.
    let needs_key = trusted.is_some() || binds_channel;
    let verifier = server_verifier(needs_key, move |own, chain, name, now| {
        // The trusted file may be the server's own certificate.
        let Some(trusted) = trusted.as_ref().filter(|trusted| !trusted.contains(own)) else { return Ok(()) };
        let (parsed, mut roots) = (own.try_into()?, RootCertStore::empty());
        roots.add_parsable_certificates(trusted.iter().cloned());
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, chain, now, algorithms)?;
        if checks_name { verify_server_name(&parsed, name) } else { Ok(()) }
    });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}
