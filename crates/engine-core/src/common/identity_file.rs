//! The identity that the data of this node must have. The identity is in a file beside the data directory.
//!
//! Somebody may put the data of another cluster in the place of this node's copy, for example when a backup
//! is restored on the wrong machine. A start changes such data, and a seal counts its position in an
//! election. So an engine compares the identity of the data with this file before it starts a database.

use std::path::{Path, PathBuf};

use trine_platform::if_found;

use super::files::{remove_file, sync_dir};
use crate::{CopyId, EngineError, common::safe_fs};

/// The name of the file in the node's folder.
const FILE_NAME: &str = "copy.id";

/// The file with the identity that the data of this node must have.
#[derive(Clone, Debug)]
pub struct IdentityFile(PathBuf);

impl IdentityFile {
    /// The file in the node's folder `dir`. Reads and writes nothing.
    pub fn new(dir: &Path) -> Self {
        Self(dir.join(FILE_NAME))
    }

    /// Checks the identity `found` of the data in `data`. Without a file, every identity is accepted: an
    /// earlier version has made the copy, or a crash has interrupted its replacement.
    ///
    /// # Errors
    /// [`EngineError::OtherCluster`], or the file can't be read.
    pub fn check(&self, data: &Path, found: CopyId) -> Result<(), EngineError> {
        match self.read()? {
            Some(expected) if expected != found => {
                let what = format!("the folder {}", data.display());
                Err(EngineError::OtherCluster { what, found, expected })
            }
            _ => Ok(()),
        }
    }

    /// Writes the identity `proven` to the file, durably, unless the file has it already. The data is known
    /// to belong to this node's cluster. An error is only logged, because the database can work without the
    /// file.
    pub fn remember(&self, proven: CopyId) {
        if self.read().is_ok_and(|known| known == Some(proven)) {
            return;
        }
        let written = safe_fs::write(&self.0, format!("{proven}\n").as_bytes(), 0o644, None, true);
        if let Err(error) = written {
            tracing::warn!(file = %self.0.display(), %error, "can't write the identity of this node's data");
        }
    }

    /// Runs `install`, which puts data with the identity `new` in the place of this node's copy. Then writes
    /// the new identity. A crash at any point leaves no file that refuses the data in place.
    ///
    /// # Errors
    /// The error of `install`, or the old file can't be removed.
    pub fn replace(
        &self,
        new: CopyId,
        install: impl FnOnce() -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if self.read()?.is_some_and(|known| known != new) {
            remove_file(&self.0)?;
            self.0.parent().map_or(Ok(()), sync_dir)?;
        }
        install()?;
        self.remember(new);
        Ok(())
    }

    fn read(&self) -> Result<Option<CopyId>, EngineError> {
        let Some(text) = if_found(safe_fs::read(&self.0)).map_err(EngineError::io("read", &self.0))? else {
            return Ok(None);
        };
        let known = String::from_utf8_lossy(&text).trim().parse().ok().map(CopyId);
        if known.is_none() {
            tracing::warn!(file = %self.0.display(), "the file is damaged: it is ignored");
        }
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(file: &IdentityFile, found: u64) -> bool {
        match file.check(Path::new("/data"), CopyId(found)) {
            Ok(()) => true,
            Err(EngineError::OtherCluster { .. }) => false,
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn only_the_remembered_identity_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::new(dir.path());
        assert!(accepts(&file, 1) && accepts(&file, 2), "an earlier version has written no file");
        file.remember(CopyId(1));
        assert!(accepts(&file, 1) && !accepts(&file, 2));
        std::fs::write(dir.path().join(FILE_NAME), [0xA5; 8]).unwrap();
        assert!(accepts(&file, 2), "a damaged file keeps no database from its start");
        file.remember(CopyId(1));
        assert!(!accepts(&file, 2));
    }

    #[test]
    fn an_interrupted_replacement_locks_out_neither_copy() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::new(dir.path());
        file.remember(CopyId(1));
        let interrupted = || Err(EngineError::NotRunning);
        assert!(file.replace(CopyId(1), interrupted).is_err());
        assert!(!accepts(&file, 2), "the identity was to stay the same");
        assert!(file.replace(CopyId(2), interrupted).is_err());
        assert!(accepts(&file, 1) && accepts(&file, 2));
        file.replace(CopyId(2), || Ok(())).unwrap();
        assert!(accepts(&file, 2) && !accepts(&file, 1));
    }
}
