//! What the engines have in common when they save a part of a log in `kept/`: the check of the free space,
//! and the note that describes the part for a person.

use std::io;
use std::path::Path;

use serde::Serialize;

use super::files::sync_dir;
use crate::{EngineError, common::safe_fs};

/// The name of the note. It is written last, so a folder with a note is complete.
const NOTE: &str = "note.json";

/// Describes a part of a copy's log that the primary does not have.
#[derive(Serialize)]
pub struct KeptLogNote<'a> {
    /// The node whose log this is.
    pub node: &'a str,
    /// The epoch of the primary whose log has replaced the part.
    pub rewound_to_epoch: u64,
    /// The epoch of the log that was cut off.
    pub cut_off_epoch: u64,
    /// Where this log begins.
    pub from: String,
    /// Where it ends.
    pub to: String,
    /// When it was saved.
    pub unix_seconds: u64,
    /// How a person reads it.
    pub how_to_read: &'static str,
}

/// Whether a part of a log is completely saved in this folder.
pub fn is_complete(folder: &Path) -> bool {
    folder.join(NOTE).exists()
}

/// Returns the free space on the disk with this folder, in bytes.
///
/// # Errors
/// The file system does not answer.
pub fn free_space(folder: &Path) -> Result<u64, EngineError> {
    let disk = rustix::fs::statvfs(folder).map_err(|e| EngineError::io("look at", folder)(e.into()))?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Checks that a part of a log may be copied to `folder`. The copy needs `needed` bytes, and `free` bytes are
/// free. The copy may take half of them: the agent needs space on the same disk for its promise and for
/// consensus.
///
/// # Errors
/// There is no space.
pub fn check_space(folder: &Path, needed: u64, free: u64) -> Result<(), EngineError> {
    if needed <= free / 2 {
        return Ok(());
    }
    Err(EngineError::io("save the end of the transaction log in", folder)(io::ErrorKind::StorageFull.into()))
}

/// Decides whether a rebuild may go on after the attempt to save a part of the old copy's log.
///
/// # Errors
/// There is no space. Other errors do not stop a rebuild, because the old copy may be damaged.
pub fn check_before_rebuild(saved: Result<(), EngineError>) -> Result<(), EngineError> {
    match saved {
        Err(error) if !error.is_no_space() => {
            tracing::warn!(
                error = error.chain(),
                "can't save the part of the old copy's transaction log that the primary does not have"
            );
            Ok(())
        }
        other => other,
    }
}

impl KeptLogNote<'_> {
    /// Completes a folder in `kept`, durably: the copy is about to lose this part of its log.
    pub fn write(&self, kept: &Path, folder: &Path) -> Result<(), EngineError> {
        let text = serde_json::to_vec_pretty(self).unwrap_or_default();
        let path = folder.join(NOTE);
        safe_fs::write(&path, &text, 0o600, None, true).map_err(EngineError::io("write", path))?;
        sync_dir(kept)?;
        kept.parent().map_or(Ok(()), sync_dir)?;
        tracing::warn!(
            folder = %folder.display(), from = self.from, to = self.to,
            "saved the part of this copy's transaction log that the primary does not have"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuild_waits_for_space_and_not_for_a_damaged_copy() {
        let folder = Path::new("kept/part");
        check_space(folder, 50, 100).unwrap();
        let full = check_space(folder, 51, 100);
        assert!(check_before_rebuild(full).unwrap_err().is_no_space());
        let damaged = EngineError::io("read", folder)(io::ErrorKind::InvalidData.into());
        check_before_rebuild(Err(damaged)).unwrap();
    }

    #[test]
    fn a_file_system_that_does_not_answer_is_not_a_full_one() {
        let dir = tempfile::tempdir().unwrap();
        assert!(free_space(dir.path()).is_ok());
        assert!(!free_space(&dir.path().join("missing")).unwrap_err().is_no_space());
    }
}
