//! Saves the data that only this node's copy has in `kept/`, before a rewind or a rebuild removes this data.
//!
//! The comparison with the primary's log (`standby.rs`) finds the part of the log that the primary does not
//! have. What this part has written is always saved. If a new copy replaces the old one and the disk has
//! enough space, all files of the old copy are kept, too, so that a person can start the database on them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_tree, sync_all, sync_dir, sync_file_system};
use trine_engine_core::common::kept_log::{self, KeptLogNote};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_engine_core::history::DivergedLog;
use trine_volume::{DirectoryStorage, Volume, VolumeSettings};

use super::paths::Paths;
use super::state::EngineState;

/// The files of an old copy are not kept if there are more of them. The agent computes the size of `kept/`
/// every few seconds.
const MAX_FILES: u64 = 50_000;

/// The explanation for a person in the note beside the data.
const HOW_TO_READ: &str = "changed/ has what was written: each piece is at its place in a file of the same \
     name, and the rest of the file is empty. data/, if it is there, has all files of the old copy: start \
     the database on them";

impl EngineState {
    fn kept_folder(&self, found: &DivergedLog) -> PathBuf {
        self.paths.kept.join(format!("{}-{}-{}", found.epoch, found.own.epoch, found.own.end))
    }

    /// Saves what the log after the fork has written. Does nothing if this was done before.
    ///
    /// # Errors
    /// There is no space: see [`EngineError::is_no_space`]. The log can't be read. In both cases nothing is
    /// left of the attempt.
    pub(super) async fn save_changes(&self, volume: &Volume, found: &DivergedLog) -> Result<(), EngineError> {
        let folder = self.kept_folder(found);
        if kept_log::is_complete(&folder) {
            return Ok(());
        }
        remove_tree(&folder)?;
        let bytes = found.own.end.saturating_sub(found.fork.end);
        kept_log::check_space(&folder, bytes, kept_log::free_space(&self.paths.home)?)?;
        let saved = self.write_changes(volume, found, &folder).await;
        if saved.is_err() {
            // The unfinished files may be what fills the disk.
            remove_tree(&folder)?;
        }
        saved
    }

    async fn write_changes(
        &self,
        volume: &Volume,
        found: &DivergedLog,
        folder: &Path,
    ) -> Result<(), EngineError> {
        safe_fs::make_folder(folder, 0o700, None).map_err(EngineError::io("create the directory", folder))?;
        let (volume, from, to) = (volume.clone(), found.fork.end, folder.to_owned());
        let exported = blocking(move || volume.export_changes(from, &to)).await;
        exported.map_err(|error| self.copy_error(error, "save the end of the log"))?;
        sync_all(folder).await?;
        let note = KeptLogNote {
            node: self.config.me.as_str(),
            rewound_to_epoch: found.epoch.0,
            cut_off_epoch: found.own.epoch.0,
            from: found.fork.end.to_string(),
            to: found.own.end.to_string(),
            unix_seconds: self.clock.wall().as_secs(),
            how_to_read: HOW_TO_READ,
        };
        note.write(&self.paths.kept, folder)
    }

    /// Before a rebuild: saves what only the old copy has written. The caller holds the operation lock, and
    /// the old copy receives no log any more.
    ///
    /// # Errors
    /// There is no space. Other errors do not stop a rebuild, because the old copy may be damaged.
    pub(super) async fn save_changes_before_rebuild(&self) -> Result<(), EngineError> {
        let (volume, _) = self.open_volume();
        let found = self.open.lock().diverged_log.clone();
        let (Some(volume), Some(found)) = (volume, found) else { return Ok(()) };
        kept_log::check_before_rebuild(self.save_changes(&volume, &found).await)
    }

    /// After a new copy has replaced the old one: removes the old copy. Keeps its files if the primary does
    /// not have all of its data and the disk has enough space.
    ///
    /// # Errors
    /// The old copy can't be removed.
    pub(super) async fn remove_old_copy(&self) -> Result<(), EngineError> {
        let found = self.open.lock().diverged_log.take();
        let folder = found.map(|found| self.kept_folder(&found));
        let (paths, settings) = (self.paths.clone(), self.config.settings);
        // This work ends even if nobody waits for it any more. Otherwise the old copy would fill the disk.
        let work = move || {
            if let Some(folder) = folder
                && let Err(error) = keep_files(&paths, settings, &folder)
            {
                tracing::warn!(error = error.chain(), "can't keep the files of the old copy");
            }
            paths.copy_log().remove_copy(&paths.old)
        };
        blocking(work).await
    }
}

/// Moves the files of the old copy to `data/` in this folder, with their real names.
fn keep_files(paths: &Paths, settings: VolumeSettings, folder: &Path) -> Result<(), EngineError> {
    let disk =
        DirectoryStorage::open(&paths.old).map_err(EngineError::io("open the directory", &paths.old))?;
    let old = Volume::open(Arc::new(disk), settings).map_err(EngineError::volume("open the old copy"))?;
    // A crash leaves nothing of the files, because they are in the folder of the old copy until the end.
    let files = paths.old.join("data");
    let fits = || {
        let size = old.size();
        let free = kept_log::free_space(&paths.home).unwrap_or(0);
        size.files <= MAX_FILES && kept_log::check_space(folder, size.bytes, free).is_ok()
    };
    // The old copy applies the rest of its log during the export, and can become larger.
    let exported = if fits() { old.export_files(&files).map(|()| fits()) } else { Ok(false) };
    old.close_and_wait("its files are exported");
    if !exported.map_err(EngineError::volume("export the files of the old copy"))? {
        tracing::warn!(
            folder = %folder.display(),
            "the old copy is too large to be kept: only what the primary does not have is saved"
        );
        return Ok(());
    }
    sync_file_system(&files)?;
    safe_fs::make_folder(folder, 0o700, None).map_err(EngineError::io("create the directory", folder))?;
    let to = folder.join("data");
    remove_tree(&to)?;
    fs::rename(&files, &to).map_err(EngineError::io("move the old copy's files to", &to))?;
    sync_dir(folder)?;
    tracing::warn!(folder = %to.display(), "kept the files of the old copy");
    Ok(())
}
