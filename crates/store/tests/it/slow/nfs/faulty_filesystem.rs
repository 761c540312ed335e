//! A file system in memory, with the faults of NFS.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, Mode,
    OpenFlags, Owner, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyWrite, Request, SecurityContext, WriteFlags,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The server makes a link, and its reply is lost. The repeated request finds the name in use.
    LostLinkReply,
    /// A listing comes from the client's cache, and lacks the newest names.
    StaleListing,
    /// `ESTALE` for a name that exists.
    StaleHandle,
    /// The client has accepted the data, and the server has no space. Only `fsync` says so.
    FullAtSync,
    /// The same, and only `close` says so.
    FullAtClose,
}

impl Fault {
    pub(super) const ALL: [Self; 5] =
        [Self::LostLinkReply, Self::StaleListing, Self::StaleHandle, Self::FullAtSync, Self::FullAtClose];

    /// One request of the store looks up tens of names.
    fn probability(self) -> f64 {
        if self == Self::StaleHandle { 0.002 } else { 0.1 }
    }
}

/// Clones share the files. The kernel caches nothing, so each request can fail.
#[derive(Clone)]
pub(super) struct FaultyFilesystem(Arc<Mutex<State>>);

struct State {
    /// The content of each file, or `None` for a folder. The inode number is the index.
    inodes: Vec<Option<Vec<u8>>>,
    names: BTreeMap<(u64, OsString), u64>,
    /// The entries of each open folder, by its handle.
    listings: Vec<Vec<(OsString, u64)>>,
    /// `None`: nothing fails.
    random: Option<StdRng>,
    faults: Vec<Fault>,
    stale_lookups: u8,
}

/// The handle of a file that is being written.
const WRITING: FileHandle = FileHandle(1);

impl Default for FaultyFilesystem {
    fn default() -> Self {
        let (inodes, names) = (vec![None, None], BTreeMap::new());
        Self(Arc::new(Mutex::new(State {
            inodes,
            names,
            listings: vec![],
            random: None,
            faults: vec![],
            stale_lookups: 0,
        })))
    }
}

impl FaultyFilesystem {
    pub(super) fn set_faulty(&self, is_faulty: bool) {
        self.state().random = is_faulty.then(|| StdRng::seed_from_u64(1));
    }

    /// How often the fault has happened.
    pub(super) fn count(&self, fault: Fault) -> usize {
        self.state().faults.iter().filter(|other| **other == fault).count()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn write_back(&self, ino: INodeNo, handle: FileHandle, fault: Fault, reply: ReplyEmpty) {
        let mut state = self.state();
        if handle == WRITING && state.fails(fault) {
            let content = state.content(ino);
            content.truncate(content.len() / 2);
            return reply.error(Errno::ENOSPC);
        }
        reply.ok();
    }
}

fn index(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

impl State {
    fn fails(&mut self, fault: Fault) -> bool {
        let fails = self.random.as_mut().is_some_and(|random| random.random_bool(fault.probability()));
        self.faults.extend(fails.then_some(fault));
        fails
    }

    /// The kernel repeats a lookup after `ESTALE`, so only several failures in a row reach the caller.
    fn is_stale(&mut self) -> bool {
        if self.fails(Fault::StaleHandle) {
            self.stale_lookups = 4;
        }
        self.stale_lookups = self.stale_lookups.saturating_sub(1);
        self.stale_lookups > 0 && self.random.is_some()
    }

    fn content(&mut self, ino: INodeNo) -> &mut Vec<u8> {
        self.inodes[index(ino.0)].as_mut().unwrap()
    }

    fn add(&mut self, parent: INodeNo, name: &OsStr, content: Option<Vec<u8>>) -> FileAttr {
        let ino = self.inodes.len() as u64;
        self.inodes.push(content);
        self.names.insert((parent.0, name.to_owned()), ino);
        self.attributes(ino)
    }

    fn attributes(&self, ino: u64) -> FileAttr {
        let content = self.inodes[index(ino)].as_ref();
        FileAttr {
            ino: INodeNo(ino),
            size: content.map_or(0, Vec::len) as u64,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if content.is_some() { FileType::RegularFile } else { FileType::Directory },
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

impl Filesystem for FaultyFilesystem {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut state = self.state();
        match state.names.get(&(parent.0, name.to_owned())).copied() {
            None => reply.error(Errno::ENOENT),
            Some(_) if state.is_stale() => reply.error(Errno::ESTALE),
            Some(ino) => reply.entry(&Duration::ZERO, &state.attributes(ino), Generation(0)),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&Duration::ZERO, &self.state().attributes(ino.0));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply.entry(&Duration::ZERO, &self.state().add(parent, name, None), Generation(0));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let attributes = self.state().add(parent, name, Some(Vec::new()));
        reply.created(&Duration::ZERO, &attributes, Generation(0), WRITING, FopenFlags::FOPEN_DIRECT_IO);
    }

    fn link(&self, _: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut state = self.state();
        state.names.insert((parent.0, name.to_owned()), ino.0);
        if state.fails(Fault::LostLinkReply) {
            return reply.error(Errno::EEXIST);
        }
        reply.entry(&Duration::ZERO, &state.attributes(ino.0), Generation(0));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.state().names.remove(&(parent.0, name.to_owned()));
        reply.ok();
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut state = self.state();
        let rest = state.content(ino).get(index(offset)..).unwrap_or_default();
        reply.data(&rest[..rest.len().min(index(size.into()))]);
    }

    /// The store only appends.
    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.state().content(ino).extend_from_slice(data);
        reply.written(u32::try_from(data.len()).unwrap());
    }

    fn fsync(&self, _: &Request, ino: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.write_back(ino, handle, Fault::FullAtSync, reply);
    }

    fn flush(&self, _: &Request, ino: INodeNo, handle: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        self.write_back(ino, handle, Fault::FullAtClose, reply);
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let mut state = self.state();
        let names = state.names.iter().filter(|((parent, _), _)| *parent == ino.0);
        let mut listing: Vec<_> = names.map(|((_, name), ino)| (name.clone(), *ino)).collect();
        listing.sort_by_key(|(_, ino)| *ino);
        if state.fails(Fault::StaleListing) {
            listing.truncate(listing.len().saturating_sub(2));
        }
        reply.opened(FileHandle(state.listings.len() as u64), FopenFlags::empty());
        state.listings.push(listing);
    }

    fn readdir(&self, _: &Request, _: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let state = self.state();
        for (next, (name, ino)) in (1..).zip(&state.listings[index(handle.0)]).skip(index(offset)) {
            if reply.add(INodeNo(*ino), next, state.attributes(*ino).kind, name) {
                break;
            }
        }
        reply.ok();
    }
}
