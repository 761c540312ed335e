//! The certificates by which a server is known.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use trine_platform::{pem_certificates, tls_provider};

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
    let builder = match Verifier::new(certificates) {
        Some(verifier) => builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)),
        None => builder.with_root_certificates(RootCertStore::empty()),
    };
    Ok(builder.with_no_client_auth())
}

/// `openssl req -x509` marks a self-signed certificate as a CA, and rustls lets no server show such a one.
/// This verifier does, if exactly this certificate is trusted.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    /// `None`: none of the certificates can be used.
    fn new(trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), tls_provider());
        Some(Self { usual: usual.build().ok()?, trusted })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.usual.verify_server_cert(own, chain, name, ocsp, now) {
            // rustls checks the dates before this mark, and the name after it.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if why.to_string() == "CaUsedAsEndEntity" =>
            {
                if !self.trusted.contains(own) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&own.try_into()?, name).map(|()| ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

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
        let verifier = Verifier::new(vec![own.clone()]).unwrap();
        let accepts = |shown, name: &str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(shown, &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(accepts(&own, "s3.example", 2027));
        assert!(!accepts(&other, "s3.example", 2027));
        assert!(!accepts(&own, "other.example", 2027) && !accepts(&own, "s3.example", 2031));
    }
}
