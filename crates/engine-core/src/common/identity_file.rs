//! The identity that the data of this node must have. The identity is in a file beside the data directory.
//!
//! Somebody may put the data of another cluster in the place of this node's copy, for example when a backup
//! is restored on the wrong machine. A start changes such data, and a seal counts its position in an
//! election. So an engine compares the identity of the data with this file before it starts a database.
//!
//! The file exists twice. Earlier versions would not read it with a checksum, and a checksum could not say
//! what a damaged file had. Damage does not make the identity of another cluster, so one match is a proof.

use std::path::{Path, PathBuf};

use trine_platform::if_found;

use super::files::{remove_file, sync_dir};
use crate::{CopyId, EngineError, common::safe_fs};

/// The name of the file in the node's folder.
const FILE_NAME: &str = "copy.id";

/// The name of the second file with the same content.
pub const SPARE_IDENTITY_FILE: &str = "copy.id.spare";

/// The files with the identity that the data of this node must have.
#[derive(Clone, Debug)]
pub struct IdentityFile([PathBuf; 2]);

impl IdentityFile {
    /// The file in the node's folder `dir`. Reads and writes nothing.
    pub fn new(dir: &Path) -> Self {
        Self([dir.join(FILE_NAME), dir.join(SPARE_IDENTITY_FILE)])
    }

    /// Checks the identity `found` of the data in `data`. Without `copy.id`, every identity is accepted: an
    /// earlier version has made the copy, a crash has interrupted its replacement, or a person wants it so.
    ///
    /// # Errors
    /// [`EngineError::OtherCluster`], or the file can't be read.
    pub fn check(&self, data: &Path, found: CopyId) -> Result<(), EngineError> {
        let known = self.read()?;
        match known.into_iter().flatten().next() {
            Some(expected) if !known.contains(&Some(found)) => {
                let what = format!("the directory {}", data.display());
                Err(EngineError::OtherCluster { what, found, expected })
            }
            _ => Ok(()),
        }
    }

    /// Whether `found` is known to be the identity of this node's data.
    pub fn is_own(&self, found: CopyId) -> bool {
        self.read().is_ok_and(|known| known.contains(&Some(found)))
    }

    /// Writes the identity `proven` to the files, durably, unless they have it already. The data is known
    /// to belong to this node's cluster. An error is only logged, because the database can work without the
    /// file.
    pub fn remember(&self, proven: CopyId) {
        let known = self.read().unwrap_or_default();
        // The spare comes first, because it counts as soon as the other file exists.
        for (path, _) in self.0.iter().zip(known).rev().filter(|(_, known)| *known != Some(proven)) {
            if let Err(error) = safe_fs::write(path, format!("{proven}\n").as_bytes(), 0o644, None, true) {
                tracing::warn!(file = %path.display(), %error, "can't write the identity of the data");
            }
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
        let [first, _] = &self.0;
        if self.read()?.into_iter().flatten().any(|known| known != new) {
            remove_file(first)?;
            first.parent().map_or(Ok(()), sync_dir)?;
        }
        install()?;
        self.remember(new);
        Ok(())
    }

    /// What each file says. `None`: it is missing or damaged.
    fn read(&self) -> Result<[Option<CopyId>; 2], EngineError> {
        let read = |path: &PathBuf| if_found(safe_fs::read(path)).map_err(EngineError::io("read", path));
        let [first, spare] = &self.0;
        let Some(text) = read(first)? else { return Ok([None; 2]) };
        Ok([Some(text), read(spare)?]
            .map(|text| String::from_utf8_lossy(&text?).trim().parse().ok().map(CopyId)))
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
        std::fs::remove_file(dir.path().join(SPARE_IDENTITY_FILE)).unwrap();
        assert!(accepts(&file, 2), "a damaged file keeps no database from its start");
        file.remember(CopyId(1));
        assert!(!accepts(&file, 2));
        std::fs::remove_file(dir.path().join(FILE_NAME)).unwrap();
        assert!(accepts(&file, 2), "a person has given new data to the cluster");
    }

    #[test]
    fn one_damaged_file_neither_refuses_the_own_data_nor_accepts_other_data() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::new(dir.path());
        file.remember(CopyId(1234));
        for path in &file.0 {
            for damaged in [&b"1235\n"[..], b"12", b"", &[0; 5], &[0xA5; 5]] {
                std::fs::write(path, damaged).unwrap();
                assert!(accepts(&file, 1234) && !accepts(&file, 2), "{damaged:?}");
                file.remember(CopyId(1234));
                assert_eq!(std::fs::read(path).unwrap(), b"1234\n");
            }
        }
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
