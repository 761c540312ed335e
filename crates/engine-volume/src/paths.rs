//! The folders of a volume on a node.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use trine_engine_core::EngineError;
use trine_engine_core::common::copy_log::CopyLog;
use trine_engine_core::common::files::{is_there, sync_dir};
use trine_engine_core::common::identity_file::IdentityFile;
use trine_engine_core::common::replace_copy::keep_old_copy;
use trine_platform::if_found;
use trine_volume::is_copy_entry;

/// The name of the file that marks a new copy as complete.
const COMPLETE: &str = "complete";

/// The paths of a volume.
#[derive(Clone, Debug)]
pub(super) struct Paths {
    pub(super) dir: PathBuf,
    /// The folder of the copies: the root of the data disk, or else `dir`.
    pub(super) home: PathBuf,
    log_disk: Option<PathBuf>,
    /// The copy of the volume: its log and the content of its files.
    pub(super) copy: PathBuf,
    /// The identity that the copy must have.
    pub(super) identity: IdentityFile,
    /// A new copy that is not complete yet.
    pub(super) fresh: PathBuf,
    /// The copy that an adoption makes, until it is complete.
    pub(super) adopting: PathBuf,
    /// The old copy, until it is removed.
    pub(super) old: PathBuf,
    /// The mount point of the volume. The database works there.
    pub(super) data: PathBuf,
    /// The data that a rewind or a rebuild has removed from the copy.
    pub(super) kept: PathBuf,
}

impl Paths {
    /// Creates the folders that must always exist.
    pub(super) fn prepare(dir: &Path) -> Result<Self, EngineError> {
        let below = |name: &str| dir.join(name);
        let home = trine_platform::data_home(dir);
        let this = Self {
            dir: dir.to_owned(),
            copy: home.join("volume"),
            identity: IdentityFile::new(dir),
            fresh: home.join("volume.new"),
            adopting: home.join("volume.adopt"),
            old: home.join("volume.old"),
            data: below("data"),
            kept: home.join("kept"),
            home,
            log_disk: trine_platform::log_disk(dir),
        };
        for folder in [&this.data, &below("run"), &below("log")] {
            fs::create_dir_all(folder).map_err(EngineError::io("create the directory", folder))?;
        }
        Ok(this)
    }

    pub(super) fn copy_log(&self) -> CopyLog<'_> {
        CopyLog { copy: &self.copy, disk: self.log_disk.as_deref(), link: "journal", loose: None }
    }

    /// Marks the new copy as complete. From now on it may replace the old copy, even after a crash.
    pub(super) fn mark_complete(&self) -> Result<(), EngineError> {
        let mark = self.fresh.join(COMPLETE);
        fs::write(&mark, b"").map_err(EngineError::io("write", &mark))?;
        fs::File::open(&mark).and_then(|f| f.sync_all()).map_err(EngineError::io("sync", &mark))?;
        sync_dir(&self.fresh)
    }

    /// Replaces the old copy with the complete new copy. Then the old copy is at [`Paths::old`], and the
    /// caller removes it. After a crash at any point, [`Paths::finish`] completes the work.
    pub(super) fn swap(&self) -> Result<(), EngineError> {
        let failed = EngineError::io("move the new copy to", &self.copy);
        let done = match renameat_with(CWD, &self.fresh, CWD, &self.copy, RenameFlags::EXCHANGE) {
            // The two folders are exchanged: the old copy is now at the path of the new one.
            Ok(()) => fs::rename(&self.fresh, &self.old),
            Err(rustix::io::Errno::NOENT) => fs::rename(&self.fresh, &self.copy),
            Err(_) => fs::rename(&self.copy, &self.old).and_then(|()| fs::rename(&self.fresh, &self.copy)),
        };
        done.map_err(failed)?;
        sync_dir(&self.home)
    }

    /// Returns the name of something in the folder of the copy that trine has not made, if there is any.
    pub(super) fn foreign_entry(&self) -> Result<Option<String>, EngineError> {
        let failed = || EngineError::io("read", &self.copy);
        for entry in fs::read_dir(&self.copy).map_err(failed())? {
            let name = entry.map_err(failed())?.file_name();
            if name != COMPLETE && !is_copy_entry(&name) {
                return Ok(Some(name.to_string_lossy().into_owned()));
            }
        }
        Ok(None)
    }

    /// Completes an interrupted swap, and removes what an unfinished copy has left.
    pub(super) fn finish(&self) -> Result<(), EngineError> {
        let complete = is_there(&self.fresh.join(COMPLETE))?;
        if !is_there(&self.copy)? {
            let from = if complete { &self.fresh } else { &self.old };
            if_found(fs::rename(from, &self.copy)).map_err(EngineError::io("move a copy to", &self.copy))?;
            sync_dir(&self.home)?;
        }
        keep_old_copy(&self.home, &self.fresh, &self.old)?;
        self.copy_log().remove_copy(&self.fresh)?;
        if self.copy.exists() { self.copy_log().remove_copy(&self.old) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copies(dir: &Path, which: &[&str]) -> Paths {
        let paths = Paths::prepare(dir).unwrap();
        for name in which {
            fs::create_dir(dir.join(name)).unwrap();
            fs::write(dir.join(name).join("of"), name).unwrap();
        }
        paths
    }

    fn of(paths: &Paths) -> String {
        fs::read_to_string(paths.copy.join("of")).unwrap_or_default()
    }

    #[test]
    fn a_complete_copy_takes_the_place_of_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        let paths = copies(dir.path(), &["volume", "volume.new"]);
        paths.mark_complete().unwrap();
        paths.swap().unwrap();
        assert_eq!(of(&paths), "volume.new");
        assert!(!paths.fresh.exists());
        assert_eq!(fs::read_to_string(paths.old.join("of")).unwrap(), "volume");
        paths.finish().unwrap();
        assert_eq!(of(&paths), "volume.new");
        assert!(!paths.old.exists());
    }

    #[test]
    fn a_crash_after_the_swap_loses_no_old_copy_that_is_to_be_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, kept) = (copies(dir.path(), &["volume", "volume.new"]), dir.path().join("before"));
        trine_engine_core::common::replace_copy::plan_keeping(&paths.home, &paths.copy, Some(&kept)).unwrap();
        paths.mark_complete().unwrap();
        paths.swap().unwrap();
        paths.finish().unwrap();
        assert_eq!(of(&paths), "volume.new");
        assert_eq!(fs::read_to_string(kept.join("of")).unwrap(), "volume");
    }

    #[test]
    fn whatever_a_crash_leaves_one_copy_remains() {
        for (left, complete, expected) in [
            (&["volume", "volume.new"][..], false, "volume"),
            (&["volume", "volume.new"], true, "volume"),
            (&["volume.old", "volume.new"], true, "volume.new"),
            (&["volume.old", "volume.new"], false, "volume.old"),
            (&["volume.old"], false, "volume.old"),
            (&["volume", "volume.old"], false, "volume"),
            (&["volume.new"], true, "volume.new"),
            (&["volume.new"], false, ""),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let paths = copies(dir.path(), left);
            if complete {
                paths.mark_complete().unwrap();
            }
            paths.finish().unwrap();
            assert_eq!(of(&paths), expected, "{left:?} {complete}");
            assert!(!paths.fresh.exists() && !paths.old.exists(), "{left:?}");
        }
    }
}
