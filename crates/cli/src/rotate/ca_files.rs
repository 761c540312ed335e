//! The certificates and keys of a cluster's CA. They alone tell how far its replacement is:
//!
//! | phase | `ca.pem` | `ca.key`, whose first key signs |
//! |---|---|---|
//! | none | old | old |
//! | trust both | old, new | old, new |
//! | reissue | old, new | new, old |
//! | drop the old | new | new, old |
//! | none | new | new |

use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use trine_config::{load_store_keys, typed};
use trine_engine_core::common::safe_fs;
use trine_solo::SoloSecrets;
use trine_store::Store;
use trine_transport::Authority;
use trine_transport::pem::{is_key_of, sections};

use crate::create::{create_file, io_failure};
use crate::failure::{CliResult, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    TrustBoth,
    Reissue,
    DropOld,
}

enum Home {
    /// The file holds a lock, so that two commands do not make two new CAs.
    Folder { path: PathBuf, _lock: File },
    /// A group of one has its CA in the store.
    Store(Box<Store>),
}

pub(super) struct CaFiles {
    home: Home,
    certificates: Vec<String>,
    keys: Vec<String>,
}

impl CaFiles {
    pub(super) fn in_folder(path: &Path) -> CliResult<Self> {
        let lock = File::open(path).map_err(|e| io_failure("read", path, &e))?;
        if let Err(fs::TryLockError::WouldBlock) = lock.try_lock() {
            return Err(Failure::not_safe(format!("another command uses the CA in {}", path.display())));
        }
        let (certificates, keys) = (read(&path.join("ca.pem"))?, read(&path.join("ca.key"))?);
        Ok(Self { home: Home::Folder { path: path.to_owned(), _lock: lock }, certificates, keys })
    }

    /// Creates the folder of a CA that succeeds one whose key is lost. Its next phase is the reissue.
    pub(super) fn create_successor(path: &Path, old_ca: &str, cluster_id: &str) -> CliResult {
        let new =
            Authority::create(cluster_id).map_err(|e| Failure::with_cause("can't create the CA", &e))?;
        let (certificate, key) = new.to_pem();
        fs::DirBuilder::new().mode(0o700).create(path).map_err(|e| io_failure("create", path, &e))?;
        create_file(&path.join("ca.pem"), &(sections(old_ca).concat() + &certificate), 0o644)?;
        create_file(&path.join("ca.key"), &key.repeat(2), 0o600)
    }

    pub(super) async fn in_store(config: &trine_config::Config) -> CliResult<Self> {
        let missing = || Failure::failed("the store lacks the CA of this group of one");
        let settings = config.store.as_ref().ok_or_else(missing)?;
        let (bucket, keys) = (settings.url.bucket()?, load_store_keys(&settings.key_file)?);
        let store = Store::open(bucket, &config.cluster_id, keys).await?;
        let solo: SoloSecrets = store.read_secrets().await?.ok_or_else(missing)?;
        let (certificates, keys) = (sections(&solo.ca_cert), sections(&solo.ca_key));
        Ok(Self { home: Home::Store(Box::new(store)), certificates, keys })
    }

    pub(super) fn authority(&self) -> CliResult<Authority> {
        let loaded = Authority::from_pem(&self.certificates.concat(), &self.keys.concat());
        loaded.map_err(|e| Failure::with_cause("can't use the CA", &e))
    }

    /// The phase that has begun, and that the nodes may not have confirmed.
    pub(super) fn phase(&self) -> Option<Phase> {
        match (self.certificates.as_slice(), self.keys.as_slice()) {
            ([old, _], [signer, _]) if is_key_of(signer, old) => Some(Phase::TrustBoth),
            ([_, _], [_, _]) => Some(Phase::Reissue),
            ([_], [_, _]) => Some(Phase::DropOld),
            _ => None,
        }
    }

    /// Goes to the next phase, in memory.
    pub(super) fn advance(&mut self) -> CliResult {
        match self.phase() {
            None => {
                let new = Authority::create(self.authority()?.cluster_id());
                let (certificate, key) =
                    new.map_err(|e| Failure::with_cause("can't create the CA", &e))?.to_pem();
                // A crash may have left a certificate without its key.
                self.keep_signer();
                self.keys.truncate(1);
                self.certificates.push(certificate);
                self.keys.push(key);
            }
            Some(Phase::TrustBoth) => self.keys.reverse(),
            Some(Phase::Reissue) => self.keep_signer(),
            Some(Phase::DropOld) => self.keys.truncate(1),
        }
        Ok(())
    }

    fn keep_signer(&mut self) {
        self.certificates
            .retain(|certificate| self.keys.first().is_some_and(|key| is_key_of(key, certificate)));
        self.certificates.truncate(1);
    }

    pub(super) async fn save(&self) -> CliResult {
        let (ca_cert, ca_key) = (self.certificates.concat(), self.keys.concat());
        match &self.home {
            Home::Folder { path, .. } => {
                replace(&path.join("ca.pem"), &ca_cert)?;
                replace(&path.join("ca.key"), &ca_key)
            }
            Home::Store(store) => {
                Ok(store.change_secrets(|old| SoloSecrets { ca_cert, ca_key, ..old }).await?)
            }
        }
    }

    /// Updates a copy of `ca.pem`. The CAs of others stay in it, and a file without this CA stays as it is.
    pub(super) fn update_copy(&self, path: &Path) -> CliResult {
        let found = read(path).unwrap_or_default();
        let (own, others): (Vec<_>, Vec<_>) = found
            .into_iter()
            .partition(|certificate| self.keys.iter().any(|key| is_key_of(key, certificate)));
        if own.is_empty() || own == self.certificates {
            return Ok(());
        }
        replace(path, &(others.concat() + &self.certificates.concat()))
    }
}

fn read(path: &Path) -> CliResult<Vec<String>> {
    Ok(sections(&typed::read_text(path).map_err(|e| io_failure("read", path, &e))?))
}

/// Replaces a file atomically. It keeps its mode, and under sudo its owner.
fn replace(path: &Path, text: &str) -> CliResult {
    let write = || {
        let (path, old) = (fs::canonicalize(path)?, fs::metadata(path)?);
        let owner = rustix::process::geteuid().is_root().then(|| (old.uid(), old.gid()));
        safe_fs::write(&path, text.as_bytes(), old.mode() & 0o777, owner, true)
    };
    write().map_err(|e| io_failure("write", path, &e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_phase_is_found_again_in_the_files() {
        let folder = tempfile::tempdir().unwrap();
        let [(old, key), (orphan, _)] = [(); 2].map(|()| Authority::create("c").unwrap().to_pem());
        let (both, copy) = (old + &orphan, folder.path().join("copy.pem"));
        for (name, text) in [("ca.pem", &both), ("copy.pem", &both), ("ca.key", &key)] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        // Another test may fork while a lock is held, and so hold it for a moment.
        let open = || std::iter::repeat_with(|| CaFiles::in_folder(folder.path())).flatten().next().unwrap();
        for phase in [None, Some(Phase::TrustBoth), Some(Phase::Reissue), Some(Phase::DropOld)] {
            let mut files = open();
            assert_eq!(files.phase(), phase);
            files.advance().unwrap();
            files.save().await.unwrap();
            files.update_copy(&copy).unwrap();
        }
        let (new, new_key) = open().authority().unwrap().to_pem();
        assert!(open().phase().is_none() && new_key != key);
        assert_eq!(sections(&fs::read_to_string(copy).unwrap()), [orphan, new]);
    }
}
