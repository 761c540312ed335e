//! Finds out where a running database really writes. Only its volume is replicated.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::DatabaseSpec;

/// The folders and the endings of files that hold no data.
const SCRATCH_FOLDERS: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/log"];
const SCRATCH_ENDINGS: [&str; 7] = ["err", "lock", "log", "out", "pid", "tmp", "txt"];

/// The files that a database has open for writing.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WrittenFiles {
    /// Whether one of them is in the volume.
    pub uses_volume: bool,
    /// The others, as the database names them, without logs and temporary files.
    pub outside: BTreeSet<PathBuf>,
    /// The time of the last write to one of those in the volume, logs apart: seconds and nanoseconds.
    pub last_write: Option<(i64, u32)>,
}

impl DatabaseSpec {
    /// Blocks. Touches no file in the volume.
    pub(super) fn written_files(&self, processes: &[u32]) -> WrittenFiles {
        let data = self.container.as_ref().map_or(&self.placeholders.data, |inner| &inner.data_path);
        let parent = data.parent().filter(|_| self.container.is_none());
        let real = parent.and_then(|p| Some(p.canonicalize().ok()?.join(data.file_name()?)));
        let mut found = WrittenFiles::default();
        for process in processes {
            for entry in fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten() {
                let is_stdio = ["0", "1", "2"].iter().any(|number| entry.file_name() == *number);
                // The link has the rights with which the file was opened.
                let writes = entry.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
                let Some(path) = fs::read_link(entry.path()).ok().filter(|_| writes && !is_stdio) else {
                    continue;
                };
                if path.starts_with(real.as_ref().unwrap_or(data)) {
                    found.uses_volume = true;
                    // The kernel has the time, and must not ask the volume.
                    let known = statx(CWD, entry.path(), AtFlags::STATX_DONT_SYNC, StatxFlags::MTIME).ok();
                    let time = known.filter(|_| !is_scratch_name(&path)).map(|known| known.stx_mtime);
                    found.last_write = found.last_write.max(time.map(|time| (time.tv_sec, time.tv_nsec)));
                } else if !self.is_scratch(&path) && entry.path().is_file() {
                    found.outside.insert(path);
                }
            }
        }
        found
    }

    fn is_scratch(&self, path: &Path) -> bool {
        let own = &self.placeholders;
        let is_in_system = SCRATCH_FOLDERS.iter().any(|folder| path.starts_with(folder));
        (is_in_system && !path.starts_with(&own.dir))
            || path.starts_with(&own.log)
            || path.starts_with(own.run.join("tmp"))
            || is_scratch_name(path)
            || path.to_string_lossy().ends_with(" (deleted)")
    }
}

fn is_scratch_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (stem, ending) = name.rsplit_once(['.', '_']).unwrap_or_default();
    // LevelDB and its heirs give their write-ahead log a name such as 000003.log.
    let is_numbered = stem.bytes().all(|byte| byte.is_ascii_digit());
    SCRATCH_ENDINGS.contains(&ending) && !is_numbered
}
