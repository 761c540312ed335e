//! Signatures of what the nodes of a cluster give to browsers, and must recognize later.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// How many bytes of the HMAC a signature has. Nobody can guess half of an HMAC either (RFC 2104), and so a
/// login link fits into one line of a terminal.
const SIGNATURE_BYTES: usize = 16;

/// Signs texts with HMAC-SHA256. The key follows from the token and the cluster's identity, so every node of
/// the cluster has the same key, and nobody else has it.
pub(super) struct Signer(Hmac<Sha256>);

impl Signer {
    pub(super) fn new(token: &str, cluster_id: &str) -> Self {
        let secret = Sha256::digest(format!("trine console\n{cluster_id}\n{token}"));
        let mut key = [0; 64];
        key.iter_mut().zip(secret).for_each(|(to, from)| *to = from);
        Self(<Hmac<Sha256> as KeyInit>::new(&key.into()))
    }

    /// Returns the text with its signature. A text that is sealed for one purpose does not serve another.
    pub(super) fn seal(&self, purpose: &str, text: &str) -> String {
        format!("{text}.{}", self.signature(purpose, text))
    }

    /// Returns the text without its signature. `None`: the signature is wrong.
    pub(super) fn open<'a>(&self, purpose: &str, sealed: &'a str) -> Option<&'a str> {
        let (text, signature) = sealed.rsplit_once('.')?;
        bool::from(signature.as_bytes().ct_eq(self.signature(purpose, text).as_bytes())).then_some(text)
    }

    fn signature(&self, purpose: &str, text: &str) -> String {
        let mut mac = self.0.clone();
        mac.update(format!("{purpose}\n{text}").as_bytes());
        let bytes: Vec<u8> = mac.finalize().into_bytes().iter().copied().take(SIGNATURE_BYTES).collect();
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_cluster_opens_what_is_sealed_and_only_for_its_purpose() {
        let signer = Signer::new("token", "c1");
        let sealed = signer.seal("session", "n1.7");
        assert_eq!(sealed.len(), "n1.7.".len() + 22, "{sealed}");
        assert_eq!(Signer::new("token", "c1").open("session", &sealed), Some("n1.7"));
        assert_eq!(signer.open("code", &sealed), None);
        for other in [Signer::new("token", "c2"), Signer::new("tokem", "c1")] {
            assert_eq!(other.open("session", &sealed), None);
        }
        for at in 0..sealed.len() {
            let mut forged = sealed.clone().into_bytes();
            forged[at] ^= 1;
            assert_eq!(signer.open("session", &String::from_utf8(forged).unwrap()), None, "{at}");
            assert_eq!(signer.open("session", &sealed[..at]), None, "{at}");
        }
    }
}
