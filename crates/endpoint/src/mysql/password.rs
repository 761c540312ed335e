//! Passwords that one side encrypts with RSA, and the other side does not.
//!
//! Client and database each decide by their own connection whether a password needs RSA. For
//! `caching_sha2_password`, the database's socket is safe and a client's plain TCP is not: the endpoint
//! decrypts. For `sha256_password`, a client's TLS is safe and the socket is not: the endpoint encrypts.

use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

use getrandom::SysRng;
use rsa::pkcs1::DecodeRsaPrivateKey as _;
use rsa::pkcs8::{DecodePrivateKey as _, DecodePublicKey as _, EncodePublicKey as _, LineEnding};
use rsa::{Oaep, PrivateKey, PublicKey};
use sha1::Sha1;
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;

use super::MySqlTracker;
use super::packets::encode;
use super::startup::read_packet;
use crate::{Conn, Dialer};

/// The size of MySQL's own keys.
const KEY_BITS: usize = 2048;
/// The first byte of a plugin's packet to the client.
const MORE_DATA: u8 = 1;
/// The requests for the public key.
const SHA256_KEY_REQUEST: &[u8] = &[1];
const CACHING_KEY_REQUEST: &[u8] = &[2];

/// The form in which the database waits for a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PasswordForm {
    Clear,
    Encrypted,
}

/// The key in `file`, or that of this process. Blocks.
fn private_key(file: Option<PathBuf>) -> io::Result<PrivateKey> {
    static OWN: OnceLock<rsa::Result<PrivateKey>> = OnceLock::new();
    let Some(file) = file else {
        let own = OWN.get_or_init(|| PrivateKey::new(&mut SysRng, KEY_BITS));
        return own.as_ref().cloned().map_err(|error| io::Error::other(error.to_string()));
    };
    let parse = |pem: String| PrivateKey::from_pkcs8_pem(&pem).or_else(|_| PrivateKey::from_pkcs1_pem(&pem));
    let key = std::fs::read_to_string(&file).and_then(|pem| parse(pem).map_err(io::Error::other));
    key.inspect_err(|error| tracing::warn!(?file, %error, "can't read the RSA key for logins without TLS"))
}

/// Sends a packet, and returns the content of the answer.
async fn ask(side: &mut Conn, sequence: u8, content: &[u8]) -> io::Result<Vec<u8>> {
    side.write_all(&encode(sequence, content)).await?;
    side.flush().await?;
    Ok(read_packet(side).await?.split_off(4))
}

impl MySqlTracker {
    /// Returns whether the client's `reply` has another form than the database expects.
    pub(super) fn needs_rsa(&self, form: PasswordForm, reply: &[u8]) -> bool {
        let is_long = reply.len() >= KEY_BITS / 8;
        match form {
            PasswordForm::Clear => reply == CACHING_KEY_REQUEST || is_long,
            PasswordForm::Encrypted => self.is_encrypted && reply.len() > 1 && !is_long,
        }
    }

    /// Ties a password to this login, or undoes that.
    fn mask(&self, password: &[u8]) -> Vec<u8> {
        password.iter().zip(self.protocol.nonce.iter().cycle()).map(|(a, b)| a ^ b).collect()
    }

    pub(super) async fn decrypt_password(
        &mut self,
        mut reply: Vec<u8>,
        client: &mut Conn,
        dialer: &dyn Dialer,
    ) -> io::Result<Vec<u8>> {
        let file = dialer.rsa_key_file();
        let key = spawn_blocking(|| private_key(file)).await??;
        if reply == CACHING_KEY_REQUEST {
            let pem = key.as_public_key().to_public_key_pem(LineEnding::LF).map_err(io::Error::other)?;
            let sequence = self.protocol.next_sequence;
            reply = ask(client, sequence, &[&[MORE_DATA], pem.as_bytes()].concat()).await?;
            self.protocol.awaited = Some(sequence.wrapping_add(1));
            self.shift.get_or_insert_default().by += 2;
        }
        let sent = reply.clone();
        let masked = spawn_blocking(move || key.decrypt(Oaep::<Sha1>::new(), &sent)).await?;
        // What can't be decrypted is a wrong password like any other. An answer of its own would help to
        // break the encryption.
        Ok(masked.map_or(reply, |masked| self.mask(&masked)))
    }

    pub(super) async fn encrypt_password(
        &mut self,
        password: &[u8],
        server: &mut Conn,
    ) -> io::Result<Vec<u8>> {
        let shift = self.shift.get_or_insert_default();
        let sequence = self.protocol.awaited.unwrap_or_default().wrapping_sub(shift.by.0);
        let answer = ask(server, sequence, SHA256_KEY_REQUEST).await?;
        shift.by -= 2;
        let pem = String::from_utf8_lossy(answer.strip_prefix(&[MORE_DATA]).unwrap_or_default());
        let key = PublicKey::from_public_key_pem(&pem).map_err(io::Error::other)?;
        key.encrypt(&mut SysRng, Oaep::<Sha1>::new(), &self.mask(password)).map_err(io::Error::other)
    }
}
