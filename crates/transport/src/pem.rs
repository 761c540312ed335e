//! Questions about certificates in PEM.

use std::time::Duration;

use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use trine_platform::tls_provider;
use trine_protocol::NodeName;

use crate::certificate::CertificateInfo;

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect()
}

/// When the first of these certificates expires, in seconds since the Unix epoch.
#[must_use]
pub fn expiry(pem: &str) -> Option<i64> {
    certificates(pem).iter().filter_map(|der| Some(CertificateInfo::parse(der).ok()?.not_after.0)).min()
}

/// When the first certificate of a chain begins and ends, in seconds since the Unix epoch.
#[must_use]
pub fn validity(pem: &str) -> Option<(i64, i64)> {
    let leaf = CertificateInfo::parse(certificates(pem).first()?).ok()?;
    Some((leaf.not_before.0, leaf.not_after.0))
}

/// When an agent's certificate was issued, in milliseconds since the Unix epoch. 0: it does not say.
#[must_use]
pub fn issued_ms(pem: &str) -> u64 {
    crate::certificate::issued_ms(Some(certificates(pem).as_slice()))
}

/// Whether one of `authorities` has issued `certificate` for `node`. It may have expired.
#[must_use]
pub fn is_issued(certificate: &str, authorities: &str, node: &NodeName) -> bool {
    let verify = || {
        let (chain, mut roots) = (certificates(certificate), RootCertStore::empty());
        roots.add_parsable_certificates(certificates(authorities));
        let (leaf, rest) = chain.split_first()?;
        let info = CertificateInfo::parse(leaf).ok().filter(|info| info.common_name == node.as_str())?;
        let at = UnixTime::now().as_secs().min(info.not_after.0.try_into().ok()?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), tls_provider());
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at));
        verifier.build().ok()?.verify_client_cert(leaf, rest, at).ok()
    };
    verify().is_some()
}

/// Whether `key` belongs to `certificate`.
#[must_use]
pub fn is_key_of(key: &str, certificate: &str) -> bool {
    PrivateKeyDer::from_pem_slice(key.as_bytes())
        .is_ok_and(|key| CertifiedKey::from_der(certificates(certificate), key, &tls_provider()).is_ok())
}

/// The certificates or keys of a text, one by one.
#[must_use]
pub fn sections(pem: &str) -> Vec<String> {
    pem.split("-----BEGIN").skip(1).map(|rest| format!("-----BEGIN{}\n", rest.trim_end())).collect()
}
