//! The answers to the kernel's requests.
//!
//! The kernel caches reads, and passes each write on at once. A request that may wait for the store or for a
//! flush leaves the threads of FUSE, so it delays no other request. Symbolic links are refused.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, Mode,
    OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};
use futures::future::join_all;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, FallocateFlags, OFlags};
use tokio::runtime::Handle;

use crate::disk_file::DiskFile;
use crate::fetcher::Fetcher;
use crate::inodes::{Inodes, ListedEntry, NewAttributes};
use crate::sparse_files::Change;

/// How long the kernel may cache names and attributes. Nobody else changes them.
const CACHE_TTL: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug)]
pub(crate) struct CloneFilesystem {
    fetcher: Arc<Fetcher>,
    inodes: Inodes,
    runtime: Handle,
    /// `false`: a flush does nothing, because a crash ends the whole clone.
    is_durable: bool,
    /// The entries of each open folder, by its handle.
    listings: Mutex<HashMap<u64, Arc<Vec<ListedEntry>>>>,
    next_handle: AtomicU64,
}

impl CloneFilesystem {
    pub(crate) fn new(fetcher: Arc<Fetcher>, root: DiskFile, runtime: Handle, is_durable: bool) -> Self {
        let inodes = Inodes::new(fetcher.files.clone(), root);
        Self {
            fetcher,
            inodes,
            runtime,
            is_durable,
            listings: Mutex::default(),
            next_handle: AtomicU64::new(0),
        }
    }

    /// Calls `answer` when all changes so far are durable.
    fn flush_then(&self, answer: impl FnOnce(io::Result<()>) + Send + 'static) {
        if !self.is_durable {
            return answer(Ok(()));
        }
        let files = self.fetcher.files.clone();
        self.runtime.spawn_blocking(move || answer(files.flush()));
    }

    fn make(&self, owner: Owner, place: (INodeNo, &OsStr), kind: FileType, mode: Mode, reply: ReplyEntry) {
        // Without root's rights, only this process's own user can use the mount.
        let is_root = rustix::process::geteuid().is_root();
        let (uid, gid) = (is_root.then_some(owner.uid), is_root.then_some(owner.gid));
        let new = NewAttributes { mode: Some(mode.bits().into()), uid, gid, ..NewAttributes::default() };
        entry(self.inodes.create(place, kind, &new), reply);
    }

    fn listing(&self, number: INodeNo, handle: FileHandle, offset: u64) -> io::Result<Arc<Vec<ListedEntry>>> {
        if let Some(listing) = self.listings.lock().get(&handle.0).filter(|_| offset > 0) {
            return Ok(listing.clone());
        }
        let listing = Arc::new(self.inodes.list(number)?);
        self.listings.lock().insert(handle.0, listing.clone());
        Ok(listing)
    }
}

fn entry(found: io::Result<FileAttr>, reply: ReplyEntry) {
    match found {
        Ok(attributes) => reply.entry(&CACHE_TTL, &attributes, Generation(0)),
        Err(error) => reply.error(error.into()),
    }
}

fn attributes(found: io::Result<FileAttr>, reply: ReplyAttr) {
    match found {
        Ok(attributes) => reply.attr(&CACHE_TTL, &attributes),
        Err(error) => reply.error(error.into()),
    }
}

fn data(read: io::Result<Vec<u8>>, reply: ReplyData) {
    match read {
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error.into()),
    }
}

fn empty(done: io::Result<()>, reply: ReplyEmpty) {
    match done {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

impl Filesystem for CloneFilesystem {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(self.inodes.look_up(parent, name), reply);
    }

    fn forget(&self, _: &Request, number: INodeNo, count: u64) {
        self.inodes.forget(number, count);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        attributes(self.inodes.get(number).and_then(|file| self.inodes.attributes(&file)), reply);
    }

    fn setattr(
        &self,
        _: &Request,
        number: INodeNo,
        new: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { uid, gid, size, atime, mtime, .. } = new;
        let mode = new.mode.map(|mode| mode.bits().into());
        let change = |file: Arc<DiskFile>| {
            self.inodes.set_attributes(&file, &NewAttributes { mode, uid, gid, size, atime, mtime })?;
            self.inodes.attributes(&file)
        };
        attributes(self.inodes.get(number).and_then(change), reply);
    }

    /// The kernel also creates regular files with this request.
    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.make(owner, (parent, name), kind, mode, reply);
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
        self.make(owner, (parent, name), FileType::Directory, mode, reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(self.inodes.remove(parent, name, AtFlags::empty()), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(self.inodes.remove(parent, name, AtFlags::REMOVEDIR), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        empty(self.inodes.rename((parent, name), (new_parent, new_name), flags.bits()), reply);
    }

    fn link(&self, _: &Request, number: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(self.inodes.link(number, parent, name), reply);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // After this answer, the kernel opens and closes files without a request, and keeps their cache.
        reply.error(Errno::ENOSYS);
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
        let file = match self.inodes.get(number) {
            Ok(file) => file,
            Err(error) => return reply.error(error.into()),
        };
        let (range, length) = (offset..offset.saturating_add(size.into()), size as usize);
        if self.fetcher.files.is_local(&file, &range) {
            return data(file.read(offset, length), reply);
        }
        let fetcher = self.fetcher.clone();
        self.runtime.spawn(async move {
            let frames = fetcher.files.frames_for(&file, &range);
            // The fetcher reports why a frame stays missing.
            join_all(frames.into_iter().map(|frame| fetcher.fetch(frame))).await;
            if fetcher.files.is_local(&file, &range) {
                tokio::task::spawn_blocking(move || data(file.read(offset, length), reply));
            } else {
                // With EIO, the agent would take the copy for damaged, even after the store is repaired.
                reply.error(Errno::from_i32(rustix::io::Errno::REMOTEIO.raw_os_error()));
            }
        });
    }

    fn write(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let count = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let answer = move |done: io::Result<()>| match done {
            Ok(()) => reply.written(count),
            Err(error) => reply.error(error.into()),
        };
        // Older kernels send no `fsync` after a synchronous write.
        let must_flush =
            OFlags::from_bits_retain(flags.0.cast_unsigned()).intersects(OFlags::DSYNC | OFlags::SYNC);
        match self.inodes.get(number).and_then(|file| self.fetcher.files.write(&file, offset, bytes)) {
            Ok(()) if must_flush => self.flush_then(answer),
            written => answer(written),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: fuser::FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let flags = FallocateFlags::from_bits_retain(mode.bits().cast_unsigned());
        // The other modes change the content. A database then writes zeros instead.
        if !FallocateFlags::KEEP_SIZE.contains(flags) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let allocate = |file: Arc<DiskFile>| {
            rustix::fs::fallocate(&file.file, flags, offset, length)?;
            self.fetcher.files.note(&file, Change::Content);
            Ok(())
        };
        empty(self.inodes.get(number).and_then(allocate), reply);
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.flush_then(|done| empty(done, reply));
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.flush_then(|done| empty(done, reply));
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(self.next_handle.fetch_add(1, Ordering::Relaxed)), FopenFlags::empty());
    }

    fn readdir(
        &self,
        _: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let listing = match self.listing(number, handle, offset) {
            Ok(listing) => listing,
            Err(error) => return reply.error(error.into()),
        };
        let rest = listing.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default();
        for ((number, kind, name), next) in rest.iter().zip(offset.saturating_add(1)..) {
            if reply.add(*number, next, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.listings.lock().remove(&handle.0);
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        match self.inodes.get(INodeNo::ROOT).and_then(|root| Ok(rustix::fs::fstatvfs(&root.file)?)) {
            Ok(disk) => {
                let block = u32::try_from(disk.f_frsize).unwrap_or(u32::MAX);
                reply.statfs(
                    disk.f_blocks,
                    disk.f_bfree,
                    disk.f_bavail,
                    disk.f_files,
                    disk.f_ffree,
                    block,
                    255,
                    block,
                );
            }
            Err(error) => reply.error(error.into()),
        }
    }
}
