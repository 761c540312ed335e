//! Secrets that no text shows.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

/// The length of a signing key, in bytes, as Standard Webhooks sets it.
const KEY_LENGTH: std::ops::RangeInclusive<usize> = 24..=64;

/// A text that is sent to a target, and never shown.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("SecretText(…)")]
pub struct SecretText(pub(crate) String);

impl SecretText {
    /// Wraps a secret.
    #[must_use]
    pub const fn new(secret: String) -> Self {
        Self(secret)
    }
}

/// A key that signs webhooks: the symmetric scheme `v1` of Standard Webhooks.
#[derive(Clone, derive_more::Debug)]
#[debug("SigningSecret(…)")]
pub struct SigningSecret(Hmac<Sha256>);

/// The text is not a signing secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("use whsec_ and 24 to 64 random bytes in base64: echo whsec_$(openssl rand -base64 32)")]
pub struct InvalidSecret;

impl SigningSecret {
    /// Parses `whsec_…`.
    ///
    /// # Errors
    /// [`InvalidSecret`]: the text has another prefix, is not base64, or has the wrong length.
    pub fn parse(text: &str) -> Result<Self, InvalidSecret> {
        let key = text.strip_prefix("whsec_").ok_or(InvalidSecret)?;
        let key = BASE64_STANDARD.decode(key).map_err(|_| InvalidSecret)?;
        if !KEY_LENGTH.contains(&key.len()) {
            return Err(InvalidSecret);
        }
        Hmac::new_from_slice(&key).map(Self).map_err(|_| InvalidSecret)
    }

    /// Returns the signature of a request: `v1,` and the base64 of its HMAC.
    pub(crate) fn sign(&self, id: &str, timestamp: u64, body: &[u8]) -> String {
        let mut mac = self.0.clone();
        mac.update(format!("{id}.{timestamp}.").as_bytes());
        mac.update(body);
        format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_the_reference_libraries() {
        let secret = SigningSecret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let signature =
            secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn secrets_are_checked_and_never_shown() {
        for wrong in ["", "whsec_", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_c2hvcnQ=", "whsec_!"] {
            assert_eq!(SigningSecret::parse(wrong).err(), Some(InvalidSecret), "{wrong}");
        }
        let secret = SigningSecret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        assert_eq!(
            format!("{secret:?} {:?}", SecretText::new("abc".into())),
            "SigningSecret(…) SecretText(…)"
        );
    }
}
