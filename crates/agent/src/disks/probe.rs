//! Tests a disk with a small durable write.

use std::fs::File;
use std::io;
use std::io::Write as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::{DiskFault, DiskLayout, NodeDisk};

/// Writes to a volume at `path`, but never to what is in its place.
pub(crate) fn probe_volume(disk: &NodeDisk, path: &Path) -> io::Result<()> {
    match disk.layout().map_err(|problem| problem.fault) {
        // The folder is the database's, whose tools would copy a file with a name.
        Ok(DiskLayout::Flat) => match write_durably(path, OFlags::TMPFILE) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => Ok(()),
            written => written,
        },
        Ok(_) => write_probe(path),
        Err(DiskFault::Io(error)) => Err(error),
        Err(_) => Err(io::Error::other("it is not mounted, or another disk is in its place")),
    }
}

/// Writes to a folder, and leaves nothing behind.
pub(crate) fn check_writable(folder: &Path) -> io::Result<()> {
    write_probe(folder).and_then(|()| std::fs::remove_file(folder.join("probe")))
}

/// Writes the small file `probe`.
fn write_probe(folder: &Path) -> io::Result<()> {
    write_durably(&folder.join("probe"), OFlags::CREATE | OFlags::NOFOLLOW)
}

pub(crate) fn write_durably(path: &Path, flags: OFlags) -> io::Result<()> {
    let flags = flags | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR)?);
    file.write_all(b"alive\n")?;
    file.sync_all()
}
