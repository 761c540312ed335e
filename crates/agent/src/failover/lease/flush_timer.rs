//! Times a flush like that of a commit: in place, without the file system's journal. The probe of a disk's
//! health can take twenty times as long, and differs between layouts, so nodes can't be compared by it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use tokio::time::Instant;

/// Blocks. Uses the file that the probe has just written in `folder`, or else a file without a name.
pub(super) fn time_flush(folder: &Path) -> Option<Duration> {
    let open = |path: &Path, flags: OFlags| {
        rustix::fs::open(path, flags | OFlags::WRONLY | OFlags::CLOEXEC, Mode::WUSR).ok().map(File::from)
    };
    let flush = |file: &File| {
        file.write_all_at(b"alive\n", 0).ok()?;
        let began = Instant::now();
        file.sync_data().ok().map(|()| began.elapsed())
    };
    let unnamed = || open(folder, OFlags::TMPFILE).filter(|file| flush(file).is_some());
    flush(&open(&folder.join("probe"), OFlags::NOFOLLOW).or_else(unnamed)?)
}
