//! An open file or folder below the mount.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, openat, statat};
use rustix::io::Errno;

/// A file, a folder or a socket on the disk. All requests use the descriptor and never a path, so no request
/// can leave the clone's folder.
#[derive(Debug)]
pub(crate) struct DiskFile {
    pub(crate) file: File,
    /// The number of the inode on the disk. No other file gets this number while the file is open.
    pub(crate) inode: u64,
    /// `false`: the entry has no content, and can't be flushed.
    pub(crate) has_content: bool,
}

impl DiskFile {
    /// Opens an entry of a folder. Follows no link.
    pub(crate) fn open(folder: impl AsFd, name: &OsStr) -> io::Result<Self> {
        let open = |flags| openat(&folder, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        let kind = FileType::from_raw_mode(statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode);
        let file = File::from(match kind {
            FileType::Directory => open(OFlags::RDONLY | OFlags::DIRECTORY)?,
            FileType::RegularFile => match open(OFlags::RDWR) {
                Err(Errno::ACCESS) => open(OFlags::RDONLY)?,
                opened => opened?,
            },
            FileType::Socket => open(OFlags::PATH)?,
            _ => return Err(Errno::PERM.into()),
        });
        Ok(Self { inode: file.metadata()?.ino(), has_content: kind != FileType::Socket, file })
    }

    /// A path that leads to this file, for the calls that take no descriptor.
    pub(crate) fn proc_path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    /// Reads `length` bytes, or up to the end of the file.
    pub(crate) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let (mut bytes, mut done) = (vec![0; length], 0);
        while let Some(rest) = bytes.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, offset + done as u64)? {
                0 => break,
                count => done += count,
            }
        }
        bytes.truncate(done);
        Ok(bytes)
    }
}
