//! Keeps a file that only takes space. A database needs room even to delete rows, so a person removes this
//! file when all disks are full.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{FallocateFlags, OFlags, fallocate};
use trine_config::Config;
use trine_platform::FreeSpace;

const MIN_BYTES: u64 = 64 << 20;
const MAX_BYTES: u64 = 1 << 30;

/// The ballast takes this part of the free space, within the two limits.
const SHARE: u64 = 50;

/// The space that must stay free beside a new ballast, in bytes. So it does not return during a cleanup.
const MIN_LEFT: u64 = 512 << 20;

/// What an agent needs for its start.
const START_BYTES: u64 = 8 << 20;

pub(super) fn path(config: &Config) -> PathBuf {
    config.data_home().join("ballast")
}

/// Creates the ballast if it is missing or used up, and the disk has room. Blocks.
pub(super) fn keep(config: &Config) {
    let path = path(config);
    // Without a copy, the folder may be the place of a disk that is not mounted.
    if fs::metadata(&path).is_ok_and(|found| found.len() >= MIN_BYTES) || !config.copy_dir().exists() {
        return;
    }
    // The nodes of a local cluster share one disk.
    let most = if config.me.address.is_loopback() { MIN_BYTES } else { MAX_BYTES };
    if let Err(error) = create(&path, &config.data_home(), most) {
        tracing::debug!(%error, "can't create the ballast");
    }
}

/// On a disk that is too full for an agent to start, gives up a small part of the ballast. Blocks.
pub fn make_room(config: &Config) {
    let is_full = || FreeSpace::at(&config.data_home()).is_ok_and(|room| room.free < START_BYTES / 2);
    if is_full()
        && let Ok(file) =
            File::options().write(true).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path(config))
    {
        drop(
            file.metadata()
                .and_then(|found| file.set_len(found.len().saturating_sub(START_BYTES)))
                .and_then(|()| file.sync_all()),
        );
    }
}

fn create(path: &Path, folder: &Path, most: u64) -> io::Result<()> {
    let free = FreeSpace::at(folder)?.free;
    let bytes = (free / SHARE).clamp(MIN_BYTES, most);
    if free < bytes + MIN_LEFT {
        return Ok(());
    }
    drop(fs::remove_file(path));
    let reserved = fallocate(File::create_new(path)?, FallocateFlags::empty(), 0, bytes);
    reserved.map_err(io::Error::from).inspect_err(|_| drop(fs::remove_file(path)))
}
