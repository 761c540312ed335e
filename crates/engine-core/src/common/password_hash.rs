//! Passwords in the forms that the databases store. A statement can end up in logs and statistics, so it gets
//! one of these instead of the password. None of them has a character that an SQL literal must escape.

use rand::distr::{Alphanumeric, SampleString};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};

/// PostgreSQL's `SCRAM-SHA-256`, with a random salt.
#[must_use]
pub fn scram(password: &str) -> String {
    postgres_protocol::password::scram_sha_256(password.as_bytes())
}

/// MariaDB's `mysql_native_password`.
#[must_use]
pub fn native(password: &str) -> String {
    let sha1 = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    format!("*{}", hex::encode_upper(sha1(sha1(password.as_bytes()).as_ref())))
}

/// MySQL's `caching_sha2_password`, with a random salt.
#[must_use]
pub fn caching_sha2(password: &str) -> String {
    let salt = Alphanumeric.sample_string(&mut rand::rng(), 20);
    format!("$A$005${salt}{}", sha256_crypt(password.as_bytes(), salt.as_bytes()))
}

/// SHA-crypt with 5,000 rounds. The standard cuts a salt to 16 bytes, but MySQL uses 20, so no implementation
/// of the standard will do.
fn sha256_crypt(password: &[u8], salt: &[u8]) -> String {
    let sha256 = |parts: &[&[u8]]| {
        let mut context = Context::new(&SHA256);
        parts.iter().for_each(|part| context.update(part));
        context.finish().as_ref().to_vec()
    };
    let stretch =
        |hash: &[u8], like: &[u8]| hash.iter().copied().cycle().take(like.len()).collect::<Vec<_>>();
    let alternate = sha256(&[password, salt, password]);
    let mut input = [password, salt, &stretch(&alternate, password)].concat();
    let mut bits = password.len();
    while bits > 0 {
        input.extend_from_slice(if bits & 1 == 1 { &alternate } else { password });
        bits >>= 1;
    }
    let mut hash = sha256(&[&input]);
    let salt_repeats = 16 + usize::from(hash.first().copied().unwrap_or_default());
    let salt = stretch(&sha256(&[&salt.repeat(salt_repeats)]), salt);
    let password = stretch(&sha256(&[&password.repeat(password.len())]), password);
    for round in 0..5000 {
        let (first, last) = if round % 2 == 1 { (&password, &hash) } else { (&hash, &password) };
        let second: &[u8] = if round % 3 == 0 { &[] } else { &salt };
        let third: &[u8] = if round % 7 == 0 { &[] } else { &password };
        hash = sha256(&[first, second, third, last]);
    }
    crypt_base64(&hash)
}

/// Writes a hash in the order and with the digits of SHA-crypt.
fn crypt_base64(hash: &[u8]) -> String {
    const DIGITS: &str = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const ORDER: [usize; 32] = [
        0, 10, 20, 21, 1, 11, 12, 22, 2, 3, 13, 23, 24, 4, 14, 15, 25, 5, 6, 16, 26, 27, 7, 17, 18, 28, 8, 9,
        19, 29, 31, 30,
    ];
    let mut text = String::new();
    for group in ORDER.chunks(3) {
        let bits =
            group.iter().filter_map(|at| hash.get(*at)).fold(0, |bits, b| (bits << 8) | usize::from(*b));
        text.extend((0..=group.len()).filter_map(|digit| DIGITS.chars().nth((bits >> (6 * digit)) & 63)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_are_those_of_other_programs() {
        assert_eq!(native("password"), "*2470C0C06DEE42FD1618BB99005ADCA2EC9D1E19");
        // From `openssl passwd -5 -salt saltstring`.
        assert_eq!(sha256_crypt(b"secret", b"saltstring"), "C3o4O1TC6aRHF4FI.QSZMXtHbaj2gSXr4sUc/3NcUi.");
        assert_eq!(sha256_crypt(&[b'x'; 70], b"saltstring"), "D1DsTGKixUiITWGe4c3jtSicDXvgr6h50agFIGXAx6/");
    }
}
