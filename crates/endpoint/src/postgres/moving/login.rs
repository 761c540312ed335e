//! Repeats a client's login without its password.
//!
//! The client's proof and the stored hash together give the key for another login (RFC 5802, section 3).
//! They fit only while the password is the one that the client has proved.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use ring::{digest, hmac};

use super::exchange::Exchange;
use super::wire::{columns, error_field, length, put_message, refusal, split_string};
use crate::session_state::{MoveError, Unmovable};

const OK: u32 = 0;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;
/// The maximum length of a recorded message, in bytes.
const MAX_MESSAGE: usize = 2048;

/// How a client has logged in.
#[derive(Default, PartialEq, Eq)]
pub(super) enum HeardLogin {
    #[default]
    Trust,
    /// The salt, and the client's response.
    Md5(Vec<Vec<u8>>),
    /// The client's first message, the server's first message, and the client's final message.
    Scram(Vec<Vec<u8>>),
    Unrepeatable,
}

#[derive(Clone)]
pub(super) enum Credential {
    Trust,
    Md5(String),
    Scram { client_key: Vec<u8>, server_key: Vec<u8> },
}

impl HeardLogin {
    /// Reads the body of an `Authentication` message.
    pub(super) fn on_request(&mut self, body: &[u8]) {
        match split_code(body) {
            Some((OK | SASL_FINAL, _)) => {}
            Some((MD5, salt)) => *self = Self::Md5(vec![salt.to_vec()]),
            Some((SASL, _)) => *self = Self::Scram(Vec::new()),
            Some((SASL_CONTINUE, message)) => self.record(message),
            _ => *self = Self::Unrepeatable,
        }
    }

    pub(super) fn record(&mut self, message: &[u8]) {
        match self {
            Self::Md5(heard) | Self::Scram(heard) if heard.len() < 3 && message.len() <= MAX_MESSAGE => {
                heard.push(message.to_vec());
            }
            _ => *self = Self::Unrepeatable,
        }
    }

    /// `None`: the client has not proved the password of which `stored` is the hash.
    pub(super) fn credential(&self, stored: &str) -> Option<Credential> {
        match self {
            Self::Md5(heard) => {
                let ([salt, response], Some(hash)) = (heard.as_slice(), stored.strip_prefix("md5")) else {
                    return None;
                };
                (md5_response(hash, salt) == *response).then(|| Credential::Md5(hash.to_owned()))
            }
            Self::Scram(heard) => {
                let [initial, server_first, client_final] = heard.as_slice() else { return None };
                let client_first = split_string(initial).1.get(4..)?.splitn(3, |b| *b == b',').nth(2)?;
                let (client_final, proof) = std::str::from_utf8(client_final).ok()?.rsplit_once(",p=")?;
                let message = [client_first, server_first.as_slice(), client_final.as_bytes()].join(&b',');
                let keys = stored.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?.1.split_once(':')?;
                let (stored_key, server_key) = (BASE64.decode(keys.0).ok()?, BASE64.decode(keys.1).ok()?);
                let client_key = xor(&BASE64.decode(proof).ok()?, &sign(&stored_key, &message));
                (sha256(&client_key) == stored_key).then_some(Credential::Scram { client_key, server_key })
            }
            Self::Trust | Self::Unrepeatable => None,
        }
    }
}

const LOGIN_TRIGGERS: &str =
    "SELECT evtname FROM pg_event_trigger WHERE evtevent = 'login' AND evtenabled <> 'D'";

pub(super) async fn read_triggers(server: &mut Exchange<'_>) -> Result<Vec<String>, MoveError> {
    read_names(server, LOGIN_TRIGGERS).await
}

/// The session's user, if a new login to this database would succeed, and do nothing else.
pub(super) async fn read_admission(server: &mut Exchange<'_>) -> Result<Vec<String>, MoveError> {
    let sql = format!(
        "SELECT rolname FROM pg_roles r, pg_database d \
         WHERE rolname = session_user AND datname = current_database() \
         AND rolcanlogin AND datallowconn AND has_database_privilege(r.oid, d.oid, 'CONNECT') \
         AND (rolconnlimit < 0 \
         OR rolconnlimit >= (SELECT count(*) FROM pg_stat_activity WHERE usesysid = r.oid)) \
         AND (datconnlimit < 0 \
         OR datconnlimit >= (SELECT count(*) FROM pg_stat_activity WHERE datid = d.oid)) \
         AND NOT EXISTS ({LOGIN_TRIGGERS})"
    );
    read_names(server, &sql).await
}

async fn read_names(server: &mut Exchange<'_>, sql: &str) -> Result<Vec<String>, MoveError> {
    let (answer, step) = server.ask_catalog(sql).await?;
    Ok(answer.rows(step)?.iter().map(columns).map(|[name]| name.escape_ascii().to_string()).collect())
}

/// Logs in. Returns the body of the server's `BackendKeyData`.
pub(super) async fn log_in(
    server: &mut Exchange<'_>,
    startup: &[u8],
    credential: &Credential,
) -> Result<Vec<u8>, MoveError> {
    let mut random = [0; 18];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    let mut login = Login { credential, nonce: BASE64.encode(random), server_final: None };
    let mut cancel_key = Vec::new();
    server.send(startup).await?;
    loop {
        let (kind, body) = server.receive().await?;
        match kind {
            b'R' => server.send(&login.respond(&body).ok_or(Unmovable::Login)?).await?,
            b'K' => cancel_key = body.to_vec(),
            b'E' => return Err(refusal(error_field(&body, b'C'), Unmovable::Login)),
            b'Z' => return Ok(cancel_key),
            _ => {}
        }
    }
}

struct Login<'a> {
    credential: &'a Credential,
    nonce: String,
    /// The message with which the server has yet to prove itself.
    server_final: Option<String>,
}

impl Login<'_> {
    /// Returns the bytes that answer an `Authentication` message. `None`: the login has failed.
    fn respond(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let (code, data) = split_code(request)?;
        let mut out = Vec::new();
        match (code, self.credential) {
            (OK, _) if self.server_final.is_none() => {}
            (MD5, Credential::Md5(hash)) => put_message(&mut out, b'p', &[&md5_response(hash, data)]),
            (SASL, Credential::Scram { .. }) => {
                let first = format!("n,,n=,r={}", self.nonce);
                put_message(&mut out, b'p', &[b"SCRAM-SHA-256\0", &length(first.len()), first.as_bytes()]);
            }
            (SASL_CONTINUE, Credential::Scram { client_key, server_key }) => {
                let server_first = std::str::from_utf8(data).ok()?;
                let server_nonce =
                    server_first.strip_prefix("r=")?.strip_prefix(&self.nonce)?.split(',').next()?;
                let last = format!("c=biws,r={}{server_nonce}", self.nonce);
                let message = format!("n=,r={},{server_first},{last}", self.nonce).into_bytes();
                let proof = BASE64.encode(xor(client_key, &sign(&sha256(client_key), &message)));
                self.server_final = Some(format!("v={}", BASE64.encode(sign(server_key, &message))));
                put_message(&mut out, b'p', &[last.as_bytes(), b",p=", proof.as_bytes()]);
            }
            (SASL_FINAL, _) if self.server_final.as_ref()?.as_bytes() == data => self.server_final = None,
            _ => return None,
        }
        Some(out)
    }
}

fn split_code(body: &[u8]) -> Option<(u32, &[u8])> {
    body.split_first_chunk().map(|(code, rest)| (u32::from_be_bytes(*code), rest))
}

fn md5_response(hash: &str, salt: &[u8]) -> Vec<u8> {
    let digest: [u8; 16] = Md5::new().chain_update(hash).chain_update(salt).finalize().into();
    format!("md5{:032x}\0", u128::from_be_bytes(digest)).into_bytes()
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    digest::digest(&digest::SHA256, bytes).as_ref().to_vec()
}

fn sign(key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref().to_vec()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}
