//! Conversion of attributes and times between the kernel's messages and the tree.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{FileAttr, FileType, INodeNo, Request, TimeOrNow};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use crate::{FileTime, Ino, Inode, InodeKind};

/// How long the kernel may cache an answer. The time is long, because nobody else changes the volume.
const CACHE_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The preferred size of reads and writes that `stat` reports, in bytes.
const BLOCK_SIZE: u32 = 4096;

pub(super) const SUID: u32 = 0o4000;
pub(super) const SGID: u32 = 0o2000;
const GROUP_EXECUTES: u32 = 0o0010;

/// Returns the current time of the clock that the kernel uses for files. A finer clock would be ahead by some
/// milliseconds. If the kernel then wrote to a new file at once, the write would seem older than the file.
pub(super) fn now() -> FileTime {
    let time = clock_gettime(ClockId::RealtimeCoarse);
    FileTime { secs: time.tv_sec, nanos: u32::try_from(time.tv_nsec).unwrap_or_default() }
}

/// How long the kernel may cache a file's attributes.
pub(super) fn attribute_ttl(inode: &Inode) -> Duration {
    // The kernel does not notice when a write removes the set-user bit.
    if inode.mode & (SUID | SGID) != 0 && !inode.is_directory() { Duration::ZERO } else { CACHE_TTL }
}

/// How long the kernel may cache that a name refers to a file, or that a name is free.
pub(super) fn name_ttl() -> Duration {
    CACHE_TTL
}

pub(super) fn attr(ino: Ino, inode: &Inode) -> FileAttr {
    let size = inode.size();
    FileAttr {
        ino: INodeNo(ino.0),
        size,
        blocks: size.div_ceil(512),
        atime: time(inode.atime),
        mtime: time(inode.mtime),
        ctime: time(inode.ctime),
        crtime: UNIX_EPOCH,
        kind: kind(inode),
        perm: u16::try_from(inode.mode & 0o7777).unwrap_or_default(),
        nlink: inode.links,
        uid: inode.uid,
        gid: inode.gid,
        rdev: match inode.what {
            InodeKind::CharDevice(number) | InodeKind::BlockDevice(number) => number,
            _ => 0,
        },
        blksize: BLOCK_SIZE,
        flags: 0,
    }
}

/// The answer for a missing file. The kernel may cache that the name is free.
pub(super) fn missing_file() -> FileAttr {
    FileAttr {
        ino: INodeNo(0),
        size: 0,
        blocks: 0,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: FileType::RegularFile,
        perm: 0,
        nlink: 0,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: BLOCK_SIZE,
        flags: 0,
    }
}

pub(super) fn kind(inode: &Inode) -> FileType {
    match inode.what {
        InodeKind::File { .. } => FileType::RegularFile,
        InodeKind::Directory(_) => FileType::Directory,
        InodeKind::Symlink(_) => FileType::Symlink,
        InodeKind::Fifo => FileType::NamedPipe,
        InodeKind::Socket => FileType::Socket,
        InodeKind::CharDevice(_) => FileType::CharDevice,
        InodeKind::BlockDevice(_) => FileType::BlockDevice,
    }
}

/// The user and the group of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Caller {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Caller {
    /// Whether the caller can change a file without removing its set-user bit.
    pub(super) fn is_root(self) -> bool {
        self.uid == 0
    }
}

impl From<&Request> for Caller {
    fn from(request: &Request) -> Self {
        // A caller without ids is not root, and is in no group.
        Self { uid: request.uid().unwrap_or(u32::MAX), gid: request.gid().unwrap_or(u32::MAX) }
    }
}

/// Returns the permissions after a write or a change of the owner, which remove the set-user and set-group
/// bits. `None` if the permissions do not change.
pub(super) fn mode_after_write(inode: &Inode, by: Caller) -> Option<u32> {
    if inode.is_directory() {
        return None;
    }
    let mut mode = inode.mode & !SUID;
    // If the group can't execute the file, the set-group bit is removed only if the caller is not in the
    // file's group. Only the first group of a process is known here.
    if mode & GROUP_EXECUTES != 0 || (!by.is_root() && by.gid != inode.gid) {
        mode &= !SGID;
    }
    (mode != inode.mode).then_some(mode)
}

fn time(stamp: FileTime) -> SystemTime {
    let whole = Duration::from_secs(stamp.secs.unsigned_abs());
    let begun = if stamp.secs < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
    begun.and_then(|t| t.checked_add(Duration::from_nanos(stamp.nanos.into()))).unwrap_or(UNIX_EPOCH)
}

/// Returns the time that the kernel has sent.
pub(super) fn file_time(time: SystemTime) -> FileTime {
    let nanos = match time.duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    // The kernel counts the nanoseconds forward, also before the epoch.
    FileTime {
        secs: i64::try_from(nanos.div_euclid(1_000_000_000)).unwrap_or(i64::MAX),
        nanos: u32::try_from(nanos.rem_euclid(1_000_000_000)).unwrap_or_default(),
    }
}

pub(super) fn file_time_or_now(time: TimeOrNow) -> FileTime {
    match time {
        TimeOrNow::SpecificTime(time) => file_time(time),
        TimeOrNow::Now => now(),
    }
}

pub(super) fn errno(error: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(error.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_the_epoch() {
        let stamp_of = |secs, nanos| FileTime { secs, nanos };
        let before = UNIX_EPOCH - Duration::new(1, 200_000_000);
        assert_eq!(file_time(before), stamp_of(-2, 800_000_000));
        assert_eq!(time(stamp_of(-2, 800_000_000)), before);
        assert_eq!(file_time(UNIX_EPOCH + Duration::new(5, 7)), stamp_of(5, 7));
        for odd in [i64::MIN, i64::MAX] {
            time(stamp_of(odd, 999_999_999));
        }
    }

    #[test]
    fn what_a_write_takes_away() {
        let mut inode = crate::Tree::default().get(Ino::ROOT).unwrap().clone();
        let [root, member, stranger] = [(0, 7), (1, 0), (1, 1)].map(|(uid, gid)| Caller { uid, gid });
        inode.mode = 0o6755;
        assert_eq!(mode_after_write(&inode, stranger), None);
        inode.what = InodeKind::File { size: 0 };
        assert_eq!(mode_after_write(&inode, root), Some(0o755));
        inode.mode = 0o6745;
        assert_eq!(
            [root, member, stranger].map(|by| mode_after_write(&inode, by)),
            [Some(0o2745), Some(0o2745), Some(0o745)]
        );
        inode.mode = 0o755;
        assert_eq!(mode_after_write(&inode, stranger), None);
    }
}
