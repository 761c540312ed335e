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

/// The sections of an INI file with their settings, in the file's order. A missing file has none. Other lines
/// are passed over, since each of the tools that own such files has its own: `!include`, or a bare flag.
#[must_use]
pub fn ini_sections(path: &Path) -> Vec<(String, Vec<(String, String)>)> {
    let (text, _) = File::open(path).and_then(|file| decode_file(file, 16)).unwrap_or_default();
    let mut sections = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            sections.push((title.trim().to_owned(), Vec::new()));
        } else if let Some(((_, settings), (key, value))) = sections.last_mut().zip(line.split_once('=')) {
            settings.push((key.trim().to_owned(), value.trim().to_owned()));
        }
    }
    sections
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

#[cfg(test)]
mod tests {
    #[test]
    fn an_ini_file_is_read_as_windows_saves_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}[a] # x\r\n;k=0\r\nflag\r\n k = \"1=#\"\r\n[b]\r\n").unwrap();
        let expected = [("a".into(), vec![("k".into(), "\"1=#\"".into())]), ("b".into(), Vec::new())];
        assert_eq!(super::ini_sections(file.path()), expected);
    }
}
