//! The certificates by which a server is known.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use trine_platform::{pem_certificates, server_verifier, tls_provider};

/// A bundle of all public CAs has less than a tenth of this.
const MAX_FILE_MIB: u64 = 16;

/// The certificates that all programs on this machine trust, or those of `SSL_CERT_FILE`. This blocks.
#[must_use]
pub fn machine_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Reads the certificates of a PEM file. This blocks.
///
/// # Errors
/// The file can't be read, or has no certificate or a malformed one.
pub fn read_certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let unusable = |why: &dyn Display| io::Error::other(format!("can't use {}: {why}", path.display()));
    let certificates = pem_certificates(path, MAX_FILE_MIB).map_err(|error| unusable(&error))?;
    for certificate in &certificates {
        RootCertStore::empty().add(certificate.clone()).map_err(|error| unusable(&error))?;
    }
    Ok(certificates)
}

/// Settings that accept a server whose certificate is one of `certificates`, or is issued by one.
///
/// # Errors
/// The TLS library refuses the settings.
pub fn trusting(certificates: Vec<CertificateDer<'static>>) -> io::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let builder = match verifier(certificates) {
        Some(verifier) => builder.dangerous().with_custom_certificate_verifier(verifier),
        None => builder.with_root_certificates(RootCertStore::empty()),
    };
    Ok(builder.with_no_client_auth())
}

/// `openssl req -x509` marks a self-signed certificate as a CA, and rustls lets no server show such a one.
/// This verifier does, if exactly this certificate is trusted.
/// `None`: none of the certificates can be used.
fn verifier(trusted: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), tls_provider()).build().ok()?;
    Some(server_verifier(true, move |own, chain, name, now| {
        match usual.verify_server_cert(own, chain, name, &[], now) {
            // rustls checks the dates before this mark, and the name after it.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if why.to_string() == "CaUsedAsEndEntity" =>
            {
                if !trusted.contains(own) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&own.try_into()?, name)
            }
            verdict => verdict.map(drop),
        }
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        assert!(read_certificates(Path::new("/dev/zero")).unwrap_err().to_string().contains("16 MiB"));
    }

    #[test]
    fn a_self_signed_certificate_counts_if_it_is_trusted_valid_and_for_this_server() {
        let mut params = CertificateParams::new(["s3.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(2030, 1, 1);
        let make = || params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone();
        let (own, other) = (make(), make());
        let verifier = verifier(vec![own.clone()]).unwrap();
        let accepts = |shown, name: &str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(shown, &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(accepts(&own, "s3.example", 2027));
        assert!(!accepts(&other, "s3.example", 2027));
        assert!(!accepts(&own, "other.example", 2027) && !accepts(&own, "s3.example", 2031));
    }
}
