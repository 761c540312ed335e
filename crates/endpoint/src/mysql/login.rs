//! What a client has sent at its login, and how the endpoint repeats it.

use std::fmt;

use ring::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY as SHA1, SHA256, digest};

use super::capabilities::Capabilities;
use super::reply;

const NATIVE: &[u8] = b"mysql_native_password";
const CACHING_SHA2: &[u8] = b"caching_sha2_password";

/// What the endpoint knows of a session's password.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum LoginSecret {
    #[default]
    Unknown,
    /// The client's answer to the server's random bytes.
    Scramble {
        nonce: Vec<u8>,
        answer: Vec<u8>,
    },
    /// The SHA-1 of the password, which is enough for `mysql_native_password`.
    Native(Vec<u8>),
    Password(Vec<u8>),
}

impl fmt::Debug for LoginSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginSecret")
    }
}

fn hash(algorithm: &'static Algorithm, parts: &[&[u8]]) -> Vec<u8> {
    digest(algorithm, &parts.concat()).as_ref().to_vec()
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

impl LoginSecret {
    pub(super) fn scramble(nonce: &[u8], answer: &[u8]) -> Self {
        match answer {
            [] | [0] => Self::Password(Vec::new()),
            _ => Self::Scramble { nonce: nonce.to_vec(), answer: answer.to_vec() },
        }
    }

    pub(super) fn knows_plugin(plugin: &[u8]) -> bool {
        [NATIVE, CACHING_SHA2].contains(&plugin)
    }

    /// The secret that the scramble proves. A candidate is a `*` and the stored hash of
    /// `mysql_native_password`, or a `=` and a password.
    pub(super) fn proven(&self, candidates: &[String]) -> Option<Self> {
        let Self::Scramble { nonce, answer } = self else { return None };
        candidates.iter().find_map(|candidate| match candidate.split_at_checked(1)? {
            ("*", digits) => {
                let stored = hex::decode(digits.get(..40)?).ok()?;
                let first = xor(answer, &hash(&SHA1, &[nonce, &stored]));
                (hash(&SHA1, &[&first]) == stored).then_some(Self::Native(first))
            }
            ("=", password) => {
                let secret = Self::Password(password.into());
                (secret.answer(CACHING_SHA2, nonce)? == *answer).then_some(secret)
            }
            _ => None,
        })
    }

    /// The answer to a plugin's random bytes.
    pub(super) fn answer(&self, plugin: &[u8], nonce: &[u8]) -> Option<Vec<u8>> {
        match (self, plugin) {
            (Self::Password(password), NATIVE | CACHING_SHA2) if password.is_empty() => Some(Vec::new()),
            (Self::Password(password), CACHING_SHA2) => {
                let first = hash(&SHA256, &[password]);
                Some(xor(&first, &hash(&SHA256, &[&hash(&SHA256, &[&first]), nonce])))
            }
            (Self::Native(first), NATIVE) => Some(xor(first, &hash(&SHA1, &[nonce, &hash(&SHA1, &[first])]))),
            _ => None,
        }
    }
}

#[derive(Debug, Default, Clone)]
pub(super) struct ClientLogin {
    /// The flags, the maximum packet size, the collation and MariaDB's flags.
    head: [u8; 32],
    pub(super) user: Vec<u8>,
    pub(super) schema: Vec<u8>,
    /// With their length.
    attributes: Vec<u8>,
    pub(super) secret: LoginSecret,
}

/// Takes a text and the zero byte after it.
pub(super) fn take_text<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let text = parts.next().unwrap_or_default();
    *bytes = parts.next().unwrap_or_default();
    text
}

impl ClientLogin {
    pub(super) fn of_response(response: &[u8], capabilities: Capabilities, nonce: &[u8]) -> Option<Self> {
        let (head, mut rest) = response.split_first_chunk()?;
        let user = take_text(&mut rest).to_vec();
        let (answer, mut rest) = reply::text(rest)?;
        let schema = if capabilities.login_has_schema() { take_text(&mut rest).to_vec() } else { Vec::new() };
        if capabilities.login_has_plugin() {
            take_text(&mut rest);
        }
        let secret = LoginSecret::scramble(nonce, answer);
        Some(Self { head: *head, user, schema, attributes: rest.to_vec(), secret })
    }

    /// The login after a `COM_CHANGE_USER`.
    pub(super) fn changed(&self, command: &[u8], nonce: &[u8]) -> Option<Self> {
        let mut rest = command.get(1..)?;
        let user = take_text(&mut rest).to_vec();
        let (answer, mut rest) = reply::text(rest)?;
        let schema = take_text(&mut rest).to_vec();
        let mut login = Self { user, schema, secret: LoginSecret::scramble(nonce, answer), ..self.clone() };
        if let &[collation, 0, ..] = rest {
            login.head[8] = collation;
        }
        Some(login)
    }

    /// The response to another greeting. It names no schema, because a schema may need a role.
    pub(super) fn response(&self, capabilities: Capabilities, nonce: &[u8]) -> Option<Vec<u8>> {
        let has_password = matches!(&self.secret, LoginSecret::Password(password) if !password.is_empty());
        let plugin = if has_password { CACHING_SHA2 } else { NATIVE };
        let answer = self.secret.answer(plugin, nonce)?;
        let head = capabilities.restrict(self.head);
        let mut response = [&head[..], &self.user, &[0, u8::try_from(answer.len()).ok()?], &answer].concat();
        response.extend(capabilities.login_has_schema().then_some(0_u8));
        if capabilities.login_has_plugin() {
            response.extend([plugin, &[0]].concat());
        }
        response.extend(&self.attributes);
        Some(response)
    }

    pub(super) fn attribute(&self, wanted: &str) -> Option<&[u8]> {
        let (mut pairs, _) = reply::text(&self.attributes)?;
        loop {
            let (name, rest) = reply::text(pairs)?;
            let (value, rest) = reply::text(rest)?;
            if name == wanted.as_bytes() {
                return Some(value);
            }
            pairs = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_gets_only_the_secret_that_it_has_proven() {
        let others = ["=other".to_owned(), format!("*{}", "0".repeat(40)), "=".to_owned(), String::new()];
        let native = LoginSecret::Native(hash(&SHA1, &[b"password"]));
        for (secret, plugin, stored) in [
            (native, NATIVE, "*2470C0C06DEE42FD1618BB99005ADCA2EC9D1E19"),
            (LoginSecret::Password(b"password".to_vec()), CACHING_SHA2, "=password"),
        ] {
            let heard = LoginSecret::scramble(&[7; 20], &secret.answer(plugin, &[7; 20]).unwrap());
            assert_eq!(heard.proven(&others), None);
            assert_eq!(heard.proven(&[&others[..], &[stored.to_owned()]].concat()), Some(secret));
        }
    }
}
