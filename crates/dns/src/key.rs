//! The key that signs updates, from a key file of BIND (`tsig-keygen`).

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{Name, TSigner};

/// How far the clocks of this node and of the DNS server may differ, in seconds (RFC 8945 recommends 300).
const MAX_CLOCK_DIFFERENCE: u16 = 300;

/// A secret that this node shares with a DNS server.
#[derive(Clone, derive_more::Debug)]
#[debug("UpdateKey({})", self.0.signer_name())] // Shows no secret.
pub struct UpdateKey(pub(crate) TSigner);

/// A key file can't be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file does not contain the key.
    #[error("there is no key {name}: create one with `tsig-keygen {name}`")]
    NoKey {
        /// The name of the key.
        name: String,
    },
    /// A part of the key is missing or wrong.
    #[error("the {part} of the key {name} can't be used: {allowed}")]
    Part {
        /// The name of the key.
        name: String,
        /// The part.
        part: &'static str,
        /// What the part must be.
        allowed: &'static str,
    },
}

impl UpdateKey {
    /// Finds the key `name` in the text of a key file.
    ///
    /// # Errors
    /// The file has no such key, or the key can't be used.
    pub fn parse(text: &str, name: &str) -> Result<Self, KeyFileError> {
        let wrong = |part, allowed| KeyFileError::Part { name: name.to_owned(), part, allowed };
        let body = statements(text, name).ok_or_else(|| KeyFileError::NoKey { name: name.to_owned() })?;
        let value = |key: &str| {
            let at = body.iter().position(|token| *token == key)?;
            body.get(at + 1).copied()
        };
        let signer_name =
            Name::from_ascii(name).map_err(|_| wrong("name", "it must be a name such as trine"))?;
        let secret = value("secret").and_then(|text| BASE64_STANDARD.decode(text).ok());
        let secret = secret.ok_or_else(|| wrong("secret", "it must be Base64, in quotes"))?;
        let algorithm = value("algorithm").and_then(|text| Name::from_ascii(text.to_lowercase()).ok());
        let signer = algorithm.and_then(|algorithm| {
            let algorithm = TsigAlgorithm::from_name(algorithm);
            TSigner::new(secret, algorithm, signer_name, MAX_CLOCK_DIFFERENCE).ok()
        });
        signer.map(Self).ok_or_else(|| wrong("algorithm", "use hmac-sha256"))
    }
}

/// The tokens between the braces of `key "name" { … };`.
fn statements<'t>(text: &'t str, name: &str) -> Option<Vec<&'t str>> {
    let mut tokens = tokens(text).into_iter();
    while let Some(token) = tokens.next() {
        if token == "key" && tokens.next().is_some_and(|found| found.eq_ignore_ascii_case(name)) {
            return Some(tokens.take_while(|token| *token != "}").collect());
        }
    }
    None
}

/// Splits a text into words, quoted texts (without their quotes), braces and semicolons. Skips comments.
fn tokens(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if rest.starts_with('#') || rest.starts_with("//") {
            rest = skip_past(rest, "\n");
        } else if rest.starts_with("/*") {
            rest = skip_past(rest, "*/");
        } else if let Some(quoted) = rest.strip_prefix('"') {
            let (token, after) = quoted.split_once('"').unwrap_or((quoted, ""));
            found.push(token);
            rest = after;
        } else {
            let is_end = |c: char| c.is_whitespace() || "{};\"".contains(c);
            // A brace or a semicolon is a token of its own.
            let length = rest.find(is_end).map_or(rest.len(), |end| end.max(1));
            let (token, after) = rest.split_at(length);
            found.push(token);
            rest = after;
        }
        rest = rest.trim_start();
    }
    found
}

fn skip_past<'t>(text: &'t str, end: &str) -> &'t str {
    text.split_once(end).map_or("", |(_, after)| after)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# made by tsig-keygen\nkey \"other\" { algorithm hmac-sha256; secret \"AAAA\"; };\n\
                        key \"trine\" {\n\talgorithm hmac-sha256;\n\t/* kept */ secret \"c2VjcmV0\";\n};\n";

    #[test]
    fn the_named_key_is_read_and_not_shown() {
        let key = UpdateKey::parse(FILE, "trine").unwrap();
        assert_eq!(key.0.key(), b"secret");
        assert_eq!(format!("{key:?}"), "UpdateKey(trine.)");
        assert_eq!(
            UpdateKey::parse("key trine{algorithm hmac-sha512;secret \"c2VjcmV0\";};", "trine")
                .unwrap()
                .0
                .key(),
            b"secret"
        );
    }

    #[test]
    fn a_wrong_key_file_is_refused_with_the_reason() {
        let error = |text: &str| UpdateKey::parse(text, "trine").unwrap_err().to_string();
        assert!(error("").contains("tsig-keygen trine"));
        assert!(error("key").contains("tsig-keygen trine"));
        assert!(error(&FILE.replace("\"trine\"", "\"more\"")).contains("tsig-keygen trine"));
        assert!(error(&FILE.replace("c2VjcmV0", "!")).contains("secret"));
        assert!(error(&FILE.replace("hmac-sha256", "hmac-md5")).contains("use hmac-sha256"));
        assert!(error("key trine { secret \"c2VjcmV0\"").contains("algorithm"));
    }
}
