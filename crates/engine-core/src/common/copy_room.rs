//! The space for a new copy beside the old one.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::database_paths::DatabasePaths;
use super::files::sync_dir;
use super::kept_log::free_space;
use crate::EngineError;
use crate::guard::blocking;

/// The space for the log that comes with a new copy, in bytes.
const LOG_BYTES: u64 = 32 << 20;

impl DatabasePaths {
    /// Checks that a copy of the old one's size fits beside it. Names that begin with one of `logs` are not
    /// copied.
    pub async fn check_room(&self, logs: &'static [&str]) -> Result<(), EngineError> {
        let Self { home, data, fresh, .. } = self.clone();
        let check = move || {
            let disk = fs::metadata(&home).map_err(EngineError::io("look at", &home))?.dev();
            let needed = used_space(&data, disk, logs) + LOG_BYTES;
            // The next attempt removes an unfinished copy first.
            let free = free_space(&home)? + used_space(&fresh, disk, &[]);
            let what = format!("a second copy needs about {} MiB, and {} are free", needed >> 20, free >> 20);
            if needed <= free { Ok(()) } else { Err(EngineError::DiskFull { path: home, what }) }
        };
        blocking(check).await
    }

    /// Turns the stopped copy into an unfinished new one, in one step: no crash leaves half a copy in use.
    pub fn give_up_copy(&self) -> Result<(), EngineError> {
        fs::rename(&self.data, &self.fresh).map_err(EngineError::io("give up", &self.data))?;
        sync_dir(&self.home)
    }
}

/// The bytes that a tree takes on `disk`. Links are followed, because tablespaces are behind them.
fn used_space(path: &Path, disk: u64, left_out: &[&str]) -> u64 {
    let Ok(file) = fs::metadata(path) else { return 0 };
    let own = if file.dev() == disk { file.blocks() * 512 } else { 0 };
    let counts = |entry: &fs::DirEntry| {
        !left_out.iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix))
    };
    let below =
        file.is_dir().then(|| fs::read_dir(path)).into_iter().flatten().flatten().flatten().filter(counts);
    own + below.map(|entry| used_space(&entry.path(), disk, &[])).sum::<u64>()
}
