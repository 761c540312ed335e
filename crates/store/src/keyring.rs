//! The keys of a store, and the encryption of objects.

use std::str::FromStr;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::{digest, error::Unspecified, hmac};

use crate::StoreError;

/// The first bytes of each encrypted object. The id of its key, a salt, the ciphertext and the tag follow.
const MAGIC: &[u8; 4] = b"TRS1";
const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 4;
const SALT_BYTES: usize = 24;
const HEADER_BYTES: usize = MAGIC.len() + ID_BYTES + SALT_BYTES;
/// The level of zstd. Level 1 compresses about 1 GB a second on one core.
pub(crate) const COMPRESSION_LEVEL: i32 = 1;

const KEY_FILE_HEADER: &str = "\
# The keys of a trine store. Without this file, no backup can be restored.
# Keep a copy outside the cluster and outside the store: print it, or put it in
# a password manager. To restore: trine restore --from URL --key-file THIS-FILE
#
# Each line has the id of a key, then the key. The last key encrypts new
# objects. Older objects need the older keys, so never remove a line.
";

/// The beginning of the line that binds the keys. To a version that knows no binding, it is a comment.
const BOUND_TO: &str = "# bound to the folder: ";

/// The keys of a store, oldest first. There is at least one.
#[derive(Clone, derive_more::Debug)]
#[debug("Keyring({})", self.current_id())] // Shows no secret.
pub struct Keyring {
    older: Vec<Key>,
    current: Key,
    /// The rest of the line [`BOUND_TO`].
    binding: Option<String>,
}

#[derive(Clone)]
struct Key([u8; KEY_BYTES]);

/// A text is not a key file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKeyFile {
    /// The file has only comments.
    #[error("the file contains no key")]
    Empty,
    /// The line with this number, counted from 1, is not an id and its key.
    #[error("line {0} is not a key, or has a typing error")]
    Line(usize),
}

impl Key {
    fn generate() -> Result<Self, StoreError> {
        let mut key = [0; KEY_BYTES];
        fill_random(&mut key)?;
        Ok(Self(key))
    }

    /// The id is a hash of the key, so it also finds typing errors in a key that was copied from paper.
    fn id(&self) -> Vec<u8> {
        let hash = digest::digest(&digest::SHA256, &[b"trine key id", self.0.as_slice()].concat());
        hash.as_ref().iter().copied().take(ID_BYTES).collect()
    }

    /// Derives the key of one object. The salt is random, so this key encrypts only one message.
    fn for_object(&self, salt: &[u8]) -> Result<LessSafeKey, Unspecified> {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        Ok(LessSafeKey::new(UnboundKey::from(secret.expand(&[MAGIC], &AES_256_GCM)?)))
    }

    fn parse(line: &str) -> Option<Self> {
        let (id, digits) = line.split_once(' ')?;
        let bytes = hex::decode(digits.trim()).ok()?;
        Some(Self(bytes.try_into().ok()?)).filter(|key| hex::encode(key.id()).eq_ignore_ascii_case(id))
    }
}

impl Keyring {
    /// Creates a keyring with one new key.
    ///
    /// # Errors
    /// The operating system gives no random numbers.
    pub fn generate() -> Result<Self, StoreError> {
        Ok(Self { older: Vec::new(), current: Key::generate()?, binding: None })
    }

    /// Adds a new key, which encrypts all new objects.
    ///
    /// # Errors
    /// The operating system gives no random numbers.
    pub fn rotate(&mut self) -> Result<(), StoreError> {
        self.older.push(std::mem::replace(&mut self.current, Key::generate()?));
        Ok(())
    }

    /// The text of the key file. It contains the keys.
    #[must_use]
    pub fn to_file(&self) -> String {
        let binding = self.binding.as_ref().map(|place| format!("{BOUND_TO}{place}\n")).unwrap_or_default();
        self.keys().fold(format!("{KEY_FILE_HEADER}{binding}"), |text, key| {
            format!("{text}{} {}\n", hex::encode(key.id()), hex::encode(key.0))
        })
    }

    /// Binds the keys to the [place](crate::GroupPlace) of a group of one. Keys that were in use before may
    /// open several series of one name, so they also need the [instance](crate::Descriptor::instance).
    pub fn bind(&mut self, series: &str, instance: Option<&str>) {
        let place = instance.map_or_else(|| series.to_owned(), |instance| format!("{series} {instance}"));
        self.binding = Some(place);
    }

    /// The arguments of [`bind`](Self::bind). `None`: the keys are not bound.
    #[must_use]
    pub fn binding(&self) -> Option<(&str, Option<&str>)> {
        let mut words = self.binding.as_ref()?.split_whitespace();
        Some((words.next()?, words.next()))
    }

    /// The id of the key that encrypts new objects. An id is not secret.
    #[must_use]
    pub fn current_id(&self) -> String {
        hex::encode(self.current.id())
    }

    /// The HMAC of a text that is not encrypted, in hexadecimal digits. `None`: the key `id` is missing.
    pub(crate) fn sign(&self, id: &str, text: &[u8]) -> Option<String> {
        let key = self.keys().find(|key| hex::encode(key.id()) == id)?;
        let secret = Salt::new(HKDF_SHA256, &[]).extract(&key.0);
        let key = hmac::Key::from(secret.expand(&[b"trine signature"], hmac::HMAC_SHA256).ok()?);
        Some(hex::encode(hmac::sign(&key, text).as_ref()))
    }

    /// The same keys, of which `id` encrypts.
    pub(crate) fn encrypting_with(&self, id: &str) -> Self {
        let current = self.keys().find(|key| hex::encode(key.id()) == id).unwrap_or(&self.current).clone();
        Self { older: self.keys().cloned().collect(), current, binding: None }
    }

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.older.iter().chain([&self.current])
    }

    /// Compresses and encrypts the content of an object. The result can be decrypted only under this name.
    pub(crate) fn encrypt(&self, name: &str, content: &[u8]) -> Result<Vec<u8>, StoreError> {
        let compressed = zstd::bulk::compress(content, COMPRESSION_LEVEL);
        let mut object = compressed.map_err(|_| StoreError::Encode(name.to_owned()))?;
        self.encrypt_compressed(name, &mut object)?;
        // The caller may keep the object for long, and zstd has reserved space for the worst case.
        object.shrink_to_fit();
        Ok(object)
    }

    /// Turns one frame of zstd into an encrypted object, in place.
    pub(crate) fn encrypt_compressed(&self, name: &str, body: &mut Vec<u8>) -> Result<(), StoreError> {
        let failed = |_| StoreError::Encode(name.to_owned());
        let mut salt = [0; SALT_BYTES];
        fill_random(&mut salt)?;
        let key = self.current.for_object(&salt).map_err(failed)?;
        key.seal_in_place_append_tag(only_nonce(), Aad::from(name), body).map_err(failed)?;
        body.splice(..0, [MAGIC.as_slice(), &self.current.id(), &salt].concat());
        Ok(())
    }

    /// Undoes [`encrypt`](Self::encrypt).
    pub(crate) fn decrypt(&self, name: &str, object: &[u8]) -> Result<Vec<u8>, StoreError> {
        let not_ours = || StoreError::damaged(name, "it does not begin like an object of trine");
        let (header, body) = object.split_at_checked(HEADER_BYTES).ok_or_else(not_ours)?;
        let (id, salt) = header.strip_prefix(MAGIC).ok_or_else(not_ours)?.split_at(ID_BYTES);
        let key = self.keys().find(|key| key.id() == id);
        let key = key.ok_or_else(|| StoreError::WrongKey { name: name.to_owned(), id: hex::encode(id) })?;
        let mut body = body.to_vec();
        let opened =
            key.for_object(salt).and_then(|k| k.open_in_place(only_nonce(), Aad::from(name), &mut body));
        let compressed = opened.map_err(|_| StoreError::damaged(name, "it was changed, cut or renamed"))?;
        // The content is authentic, so it is not larger than a node has made it.
        let size = zstd::zstd_safe::get_frame_content_size(compressed).ok().flatten();
        let content =
            size.and_then(|size| zstd::bulk::decompress(compressed, usize::try_from(size).ok()?).ok());
        content.ok_or_else(|| StoreError::damaged(name, "it can't be decompressed"))
    }
}

impl FromStr for Keyring {
    type Err = InvalidKeyFile;

    fn from_str(text: &str) -> Result<Self, InvalidKeyFile> {
        let lines = text.lines().map(str::trim).zip(1..);
        let keys = lines
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
            .map(|(line, number)| Key::parse(line).ok_or(InvalidKeyFile::Line(number)));
        let mut older = keys.collect::<Result<Vec<_>, _>>()?;
        let current = older.pop().ok_or(InvalidKeyFile::Empty)?;
        let binding = text.lines().find_map(|line| line.trim().strip_prefix(BOUND_TO)).map(str::to_owned);
        Ok(Self { older, current, binding })
    }
}

/// Each object has a key of its own, so the nonce can be constant.
fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn fill_random(bytes: &mut [u8]) -> Result<(), StoreError> {
    // Unlike ring's generator, this one takes the seed of a simulation.
    getrandom::fill(bytes).map_err(|_| StoreError::Encode("a random number".to_owned()))
}

/// This number of random bytes, in hexadecimal digits.
pub(crate) fn random_hex(count: usize) -> Result<String, StoreError> {
    let mut bytes = vec![0; count];
    fill_random(&mut bytes)?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_an_object_is_found() {
        let keys = Keyring::generate().unwrap();
        let object = keys.encrypt("a", b"content").unwrap();
        assert_eq!(keys.decrypt("a", &object).unwrap(), b"content");
        assert!(keys.decrypt("b", &object).is_err());
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            assert!(keys.decrypt("a", &changed).unwrap_err().is_damage(), "byte {at}");
            assert!(keys.decrypt("a", &object[..at]).unwrap_err().is_damage(), "length {at}");
        }
        assert_ne!(object, keys.encrypt("a", b"content").unwrap(), "the salt is not random");
    }

    #[test]
    fn old_objects_stay_readable_after_a_rotation() {
        let old = Keyring::generate().unwrap();
        let mut new = old.clone();
        new.rotate().unwrap();
        let new: Keyring = new.to_file().parse().unwrap();
        assert_eq!(new.decrypt("a", &old.encrypt("a", b"x").unwrap()).unwrap(), b"x");
        let refused = old.decrypt("a", &new.encrypt("a", b"x").unwrap()).unwrap_err().to_string();
        assert!(refused.contains(&new.current_id()), "{refused}");
    }

    #[test]
    fn a_typing_error_in_a_key_is_found() {
        let mut text = Keyring::generate().unwrap().to_file();
        assert!(text.lines().all(|line| line.len() <= 80));
        let last = text.trim_end().len() - 1;
        let other = if text[last..].starts_with('0') { "1" } else { "0" };
        text.replace_range(last..=last, other);
        assert_eq!(text.parse::<Keyring>().unwrap_err(), InvalidKeyFile::Line(7));
        assert_eq!("# x\n".parse::<Keyring>().unwrap_err(), InvalidKeyFile::Empty);
        assert!("ab \u{e9}\u{e9}x".parse::<Keyring>().is_err());
    }
}
