//! The answers to the kernel's requests.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use fuser::{
    CopyFileRangeFlags, FallocateFlags, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, IoctlFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, PollEvents, PollNotifier,
    RenameFlags, ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus,
    ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLseek, ReplyOpen, ReplyPoll, ReplyStatfs, ReplyWrite,
    ReplyXattr, Request, SecurityContext, SetAttr, Whence, WriteFlags, XattrFlags,
};
use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::{FileKind, Ino, MountBackend, Tree};

use super::attr::{attr, attribute_ttl, errno, file_time, file_time_or_now, missing_file, name_ttl, now};
use super::content::AttributeChange;
use super::mounted::{MountedVolume, empty, sized};

/// The largest write or read-ahead of the kernel, in bytes.
const MAX_WRITE: u32 = 1 << 20;
/// The largest number of pending background requests, which no process waits for (writeback and read-ahead).
const MAX_BACKGROUND: u16 = 64;
/// The block size in the answer to `statfs`, in bytes.
const BLOCK_SIZE: u32 = 4096;

fn ino(number: INodeNo) -> Ino {
    Ino(number.0)
}

impl<S: MountBackend> Filesystem for MountedVolume<S> {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without the writeback cache, every write of 8 KiB would be a message, and its data would be in
        // memory twice.
        let needed = InitFlags::FUSE_WRITEBACK_CACHE;
        if config.add_capabilities(needed).is_err() {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "no writeback cache: Linux 3.15 or later is needed",
            ));
        }
        for wished in [
            InitFlags::FUSE_PARALLEL_DIROPS,
            InitFlags::FUSE_DO_READDIRPLUS,
            InitFlags::FUSE_READDIRPLUS_AUTO,
            InitFlags::FUSE_CACHE_SYMLINKS,
            InitFlags::FUSE_EXPLICIT_INVAL_DATA,
            // Without this flag, the kernel asks before each write whether the file has capabilities that the
            // write removes.
            InitFlags::FUSE_HANDLE_KILLPRIV_V2,
        ] {
            if config.add_capabilities(wished).is_err() {
                tracing::debug!(?wished, "this kernel's FUSE does not support an optional feature");
            }
        }
        // If a value is too large, the error contains the largest value that is accepted.
        let _ = config.set_max_write(MAX_WRITE).map_err(|most| config.set_max_write(most));
        let _ = config.set_max_readahead(MAX_WRITE).map_err(|most| config.set_max_readahead(most));
        let _ = config.set_max_background(MAX_BACKGROUND);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.backend.with_tree(|tree| tree.lookup(ino(parent), name.as_bytes())) {
            Err(Errno::NOENT) => reply.entry(&name_ttl(), &missing_file(), Generation(0)),
            found => self.entry(found, reply),
        }
    }

    fn forget(&self, _: &Request, number: INodeNo, _: u64) {
        self.removed.forget(ino(number));
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.attributes(ino(number), reply);
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        new: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let change = AttributeChange {
            mode: new.mode.map(|mode| mode.bits().into()),
            uid: new.uid,
            gid: new.gid,
            size: new.size,
            atime: new.atime.map(file_time_or_now),
            mtime: new.mtime.map(file_time_or_now),
            ctime: new.ctime.map_or_else(now, file_time),
        };
        match self.set_attributes(ino(number), change, request.into()) {
            Ok(()) => self.attributes(ino(number), reply),
            // The kernel can write back the times of a file that was just removed. An error here would be
            // reported by the next `syncfs`.
            Err(Errno::NOENT) if change.is_only_times() => match self.removed.get(ino(number)) {
                Some(_) => self.attributes(ino(number), reply),
                None => reply.error(fuser::Errno::ENOENT),
            },
            Err(error) => reply.error(errno(error)),
        }
    }

    fn readlink(&self, _: &Request, number: INodeNo, reply: ReplyData) {
        match self.symlink_target(ino(number)) {
            Ok(target) => reply.data(&target),
            Err(error) => reply.error(errno(error)),
        }
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        rdev: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = match kind {
            FileType::RegularFile => FileKind::File,
            FileType::NamedPipe => FileKind::Fifo,
            FileType::Socket => FileKind::Socket,
            FileType::CharDevice => FileKind::CharDevice(rdev.into()),
            FileType::BlockDevice => FileKind::BlockDevice(rdev.into()),
            FileType::Directory | FileType::Symlink => return reply.error(fuser::Errno::EINVAL),
        };
        self.entry(self.make(owner, ino(parent), name.as_bytes(), kind, mode), reply);
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.entry(self.make(owner, ino(parent), name.as_bytes(), FileKind::Directory, mode), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(self.unlink_name(ino(parent), name.as_bytes()), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(self.remove_directory(ino(parent), name.as_bytes()), reply);
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let target = self.symlinks.to_stored(target.as_os_str().as_bytes());
        let kind = FileKind::Symlink(target);
        self.entry(
            self.make(owner, ino(parent), name.as_bytes(), kind, Mode::from_bits_retain(0o777)),
            reply,
        );
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        empty(self.rename_name((ino(parent), name.as_bytes()), (ino(to), new.as_bytes()), flags), reply);
    }

    fn link(&self, _: &Request, number: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(self.link_name(ino(number), ino(parent), name.as_bytes()), reply);
    }

    fn open(&self, _: &Request, number: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // The kernel's cached data stays valid while the file is closed, because nobody else changes the
        // file.
        match self.open_file(ino(number)) {
            Ok(()) => reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE),
            Err(error) => reply.error(errno(error)),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let made = self.make(owner, ino(parent), name.as_bytes(), FileKind::File, mode).and_then(|ino| {
            self.open_file(ino)?;
            self.backend.with_tree(|tree| tree.get(ino).map(|inode| attr(ino, inode))).ok_or(Errno::NOENT)
        });
        match made {
            Ok(attr) => {
                reply.created(&name_ttl(), &attr, Generation(0), FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE);
            }
            Err(error) => reply.error(errno(error)),
        }
    }

    fn read(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.read_pool.read(ino(number), offset, usize::try_from(size).unwrap_or_default(), reply);
    }

    fn write(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let caller = write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID).then(|| request.into());
        let written = u32::try_from(data.len()).unwrap_or(u32::MAX);
        let answer = move |done: Result<(), Errno>| match done {
            Ok(()) => reply.written(written),
            Err(error) => reply.error(errno(error)),
        };
        if write_flags.contains(WriteFlags::FUSE_WRITE_CACHE) && caller.is_none() {
            return self.backend.write_back((ino(number), offset, now()), data, answer);
        }
        match self.write_content(ino(number), offset, data, caller) {
            Ok(()) if must_sync(write_flags, flags) => self.backend.sync(Box::new(answer)),
            Ok(()) => self.backend.pace(data.len(), answer),
            Err(error) => answer(Err(error)),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        // The kernel sends all written data before this call. After `ENOSYS`, it does not make this call
        // again.
        reply.error(fuser::Errno::ENOSYS);
    }

    fn release(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.close_file(ino(number));
        reply.ok();
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(reply);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(self.directories.open()), FopenFlags::empty());
    }

    fn readdir(
        &self,
        _: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let read = self.read_directory(ino(number), handle.0, offset, |entry| {
            reply.add(
                INodeNo(entry.ino.0),
                entry.next,
                super::attr::kind(entry.inode),
                OsStr::from_bytes(entry.name),
            )
        });
        match read {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(errno(error)),
        }
    }

    fn readdirplus(
        &self,
        _: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let read = self.read_directory(ino(number), handle.0, offset, |entry| {
            // Name and attributes have one common cache time (TTL).
            let (attr, ttl) = (self.attr(entry.ino, entry.inode), attribute_ttl(entry.inode));
            let name = OsStr::from_bytes(entry.name);
            reply.add(entry.next, name, &ttl, &attr, Generation(0))
        });
        match read {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(errno(error)),
        }
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.directories.close(handle.0);
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(reply);
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let space = self.backend.usable_space();
        let (total, free) = (space.total / u64::from(BLOCK_SIZE), space.free / u64::from(BLOCK_SIZE));
        // Where the disk has no fixed number of files, each file still needs a block.
        let (used, files) = (self.backend.with_tree(Tree::len) as u64, space.files.min(total));
        reply.statfs(total, free, free, used + files, files, BLOCK_SIZE, 255, BLOCK_SIZE);
    }

    fn setxattr(
        &self,
        _: &Request,
        number: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        empty(self.set_attribute(ino(number), name.as_bytes(), value, flags), reply);
    }

    fn getxattr(&self, _: &Request, number: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        sized(self.attribute(ino(number), name.as_bytes()), size, reply);
    }

    fn listxattr(&self, _: &Request, number: INodeNo, size: u32, reply: ReplyXattr) {
        sized(self.attribute_names(ino(number)), size, reply);
    }

    fn removexattr(&self, _: &Request, number: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(self.remove_attribute(ino(number), name.as_bytes()), reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        empty(self.allocate(ino(number), offset, length, mode, request.into()), reply);
    }

    // The kernel does the following calls by itself, after it has received `ENOSYS` once.

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn poll(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: PollEvents,
        _: Option<PollNotifier>,
        reply: ReplyPoll,
    ) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn lseek(&self, _: &Request, _: INodeNo, _: FileHandle, _: u64, _: Whence, reply: ReplyLseek) {
        reply.error(fuser::Errno::ENOSYS);
    }

    fn copy_file_range(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: u64,
        _: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        reply.error(fuser::Errno::ENOSYS);
    }
}

/// Whether the write itself must be acknowledged before it is answered.
///
/// The kernel sends an `fsync` after each synchronous write. But older kernels don't, if they write past
/// their cache, as they do for a file with a set-user bit.
fn must_sync(written: WriteFlags, flags: OpenFlags) -> bool {
    let flags = OFlags::from_bits_retain(flags.0.cast_unsigned());
    let past_cache = !written.contains(WriteFlags::FUSE_WRITE_CACHE) && !flags.contains(OFlags::DIRECT);
    past_cache && flags.intersects(OFlags::DSYNC | OFlags::SYNC)
}
