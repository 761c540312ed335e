//! Reads text files as editors save them.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Reads at most `most_mib` MiB of UTF-8, or of UTF-16 with a byte order mark, which Windows PowerShell
/// writes. Also returns whether malformed bytes were replaced.
///
/// # Errors
/// The file can't be read, or is larger.
pub fn decode_file(file: impl Read, most_mib: u64) -> io::Result<(String, bool)> {
    let (mut file, mut bytes) = (file.take((most_mib << 20) + 1), Vec::new());
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let why = format!("the file is larger than the limit of {most_mib} MiB");
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    Ok((text.into_owned(), is_malformed))
}

/// Reads the certificates of a PEM file. The comments between them may have any encoding.
///
/// # Errors
/// As for [`decode_file`], or there is no certificate or a malformed one. The error does not name the file.
pub fn pem_certificates(path: &Path, most_mib: u64) -> io::Result<Vec<CertificateDer<'static>>> {
    let (pem, _) = decode_file(File::open(path)?, most_mib)?;
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(io::Error::other("it has no certificate in PEM")),
        all => all.map_err(io::Error::other),
    }
}

/// Reads the private key of a PEM file.
///
/// # Errors
/// As for [`decode_file`], or there is no usable key. The error does not name the file.
pub fn pem_key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(decode_file(File::open(path)?, 1)?.0.as_bytes())
        .map_err(|_| io::Error::other("it has no key in PEM without a passphrase"))
}
