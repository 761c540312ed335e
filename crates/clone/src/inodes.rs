//! The files that the kernel knows, and the operations on their names and attributes.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use fuser::{FileAttr, FileType, INodeNo, TimeOrNow};
use parking_lot::Mutex;
use rustix::fs::{self, AtFlags, CWD, Gid, Mode, RenameFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;

use crate::disk_file::DiskFile;
use crate::sparse_files::{Change, SparseFiles};

/// An entry of a folder, as the kernel lists it.
pub(crate) type ListedEntry = (INodeNo, FileType, OsString);

/// The attributes that a request changes.
#[derive(Debug, Default)]
pub(crate) struct NewAttributes {
    pub(crate) mode: Option<u32>,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    pub(crate) size: Option<u64>,
    pub(crate) atime: Option<TimeOrNow>,
    pub(crate) mtime: Option<TimeOrNow>,
}

/// A file has the number of its inode on the disk, except the root. The kernel has checked the permissions.
#[derive(Debug)]
pub(crate) struct Inodes {
    files: Arc<SparseFiles>,
    root: Arc<DiskFile>,
    /// Each file, with the number of answers that have named it.
    known: Mutex<HashMap<u64, (Arc<DiskFile>, u64)>>,
    /// Held while an entry is created: each new entry has the same name at first.
    creating: Mutex<()>,
}

impl Inodes {
    pub(crate) fn new(files: Arc<SparseFiles>, root: DiskFile) -> Self {
        Self { files, root: Arc::new(root), known: Mutex::default(), creating: Mutex::default() }
    }

    pub(crate) fn get(&self, number: INodeNo) -> io::Result<Arc<DiskFile>> {
        if number == INodeNo::ROOT {
            return Ok(self.root.clone());
        }
        self.known.lock().get(&number.0).map(|(file, _)| file.clone()).ok_or_else(|| Errno::STALE.into())
    }

    pub(crate) fn forget(&self, number: INodeNo, count: u64) {
        let mut known = self.known.lock();
        let Some((_, answers)) = known.get_mut(&number.0) else { return };
        *answers = answers.saturating_sub(count);
        if *answers == 0 {
            let forgotten = known.remove(&number.0);
            // To close a large file that was removed takes long.
            drop(known);
            drop(forgotten);
        }
    }

    /// Returns the attributes for an answer that names the file.
    fn remember(&self, file: Arc<DiskFile>) -> io::Result<FileAttr> {
        let attributes = self.attributes(&file)?;
        self.known.lock().entry(file.inode).or_insert((file, 0)).1 += 1;
        Ok(attributes)
    }

    pub(crate) fn attributes(&self, file: &DiskFile) -> io::Result<FileAttr> {
        let found = file.file.metadata()?;
        let modified = found.modified()?;
        let links = found.nlink().saturating_sub(self.files.has_link(file).into());
        Ok(FileAttr {
            ino: if file.inode == self.root.inode { INodeNo::ROOT } else { INodeNo(file.inode) },
            size: found.len(),
            blocks: found.blocks(),
            atime: found.accessed()?,
            mtime: modified,
            ctime: modified,
            crtime: UNIX_EPOCH,
            kind: kind(fs::FileType::from_raw_mode(found.mode())),
            perm: u16::try_from(found.mode() & 0o7777).unwrap_or_default(),
            nlink: u32::try_from(links).unwrap_or(u32::MAX),
            uid: found.uid(),
            gid: found.gid(),
            rdev: 0,
            blksize: 4096,
            flags: 0,
        })
    }

    pub(crate) fn look_up(&self, parent: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        self.remember(Arc::new(DiskFile::open(&self.get(parent)?.file, name)?))
    }

    pub(crate) fn set_attributes(&self, file: &Arc<DiskFile>, new: &NewAttributes) -> io::Result<()> {
        if let Some(size) = new.size {
            self.files.set_len(file, size)?;
        }
        if new.uid.is_some() || new.gid.is_some() {
            let (uid, gid) = (new.uid.map(Uid::from_raw), new.gid.map(Gid::from_raw));
            fs::chownat(&file.file, "", uid, gid, AtFlags::EMPTY_PATH)?;
        }
        if let Some(mode) = new.mode {
            fs::chmod(file.proc_path(), Mode::from_raw_mode(mode))?;
        }
        if new.atime.is_some() || new.mtime.is_some() {
            let times =
                Timestamps { last_access: timespec(new.atime), last_modification: timespec(new.mtime) };
            fs::utimensat(CWD, file.proc_path(), &times, AtFlags::empty())?;
        }
        self.files.note(file, Change::Metadata);
        Ok(())
    }

    /// Creates a file, a folder or a socket, with the mode and the owner in `new`.
    ///
    /// The entry gets its name only when it has its owner. Otherwise a crash would leave an entry of root,
    /// which the database can't use.
    pub(crate) fn create(
        &self,
        (parent, name): (INodeNo, &OsStr),
        kind: FileType,
        new: &NewAttributes,
    ) -> io::Result<FileAttr> {
        let parent = self.get(parent)?;
        let (_creating, fresh) = (self.creating.lock(), self.files.folder.new_entry());
        // An error or a crash may have left an empty file or folder.
        if fs::unlink(&fresh) == Err(Errno::ISDIR) {
            fs::rmdir(&fresh)?;
        }
        let make = |kind| fs::mknodat(CWD, &fresh, kind, Mode::RUSR | Mode::WUSR, 0);
        match kind {
            FileType::Directory => fs::mkdir(&fresh, Mode::RWXU)?,
            FileType::RegularFile => make(fs::FileType::RegularFile)?,
            FileType::Socket => make(fs::FileType::Socket)?,
            _ => return Err(Errno::PERM.into()),
        }
        let file = Arc::new(DiskFile::open(CWD, fresh.as_os_str())?);
        self.set_attributes(
            &file,
            &NewAttributes { uid: new.uid, gid: new.gid, ..NewAttributes::default() },
        )?;
        // This replaces nothing: the kernel has locked the parent, and has found no such name.
        fs::renameat(CWD, &fresh, &parent.file, name)?;
        self.files.note(&parent, Change::Metadata);
        // The mode comes last, because only root may move a folder that is not writable.
        self.set_attributes(&file, &NewAttributes { mode: new.mode, ..NewAttributes::default() })?;
        self.remember(file)
    }

    pub(crate) fn link(&self, number: INodeNo, parent: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        let (file, parent) = (self.get(number)?, self.get(parent)?);
        fs::linkat(CWD, file.proc_path(), &parent.file, name, AtFlags::SYMLINK_FOLLOW)?;
        self.files.note(&parent, Change::Metadata);
        self.remember(file)
    }

    pub(crate) fn remove(&self, parent: INodeNo, name: &OsStr, flags: AtFlags) -> io::Result<()> {
        let parent = self.get(parent)?;
        fs::unlinkat(&parent.file, name, flags)?;
        self.files.note(&parent, Change::Metadata);
        Ok(())
    }

    pub(crate) fn rename(
        &self,
        from: (INodeNo, &OsStr),
        to: (INodeNo, &OsStr),
        flags: u32,
    ) -> io::Result<()> {
        let (old, new) = (self.get(from.0)?, self.get(to.0)?);
        fs::renameat_with(&old.file, from.1, &new.file, to.1, RenameFlags::from_bits_retain(flags))?;
        self.files.note(&old, Change::Metadata);
        self.files.note(&new, Change::Metadata);
        Ok(())
    }

    pub(crate) fn list(&self, number: INodeNo) -> io::Result<Vec<ListedEntry>> {
        let folder = self.get(number)?;
        let mut entries = Vec::new();
        for entry in fs::Dir::read_from(&folder.file)? {
            let entry = entry?;
            let found = match entry.file_type() {
                fs::FileType::Unknown => {
                    let found = fs::statat(&folder.file, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW)?;
                    fs::FileType::from_raw_mode(found.st_mode)
                }
                known => known,
            };
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            entries.push((INodeNo(entry.ino()), kind(found), name.to_owned()));
        }
        Ok(entries)
    }
}

fn kind(found: fs::FileType) -> FileType {
    match found {
        fs::FileType::Directory => FileType::Directory,
        fs::FileType::Socket => FileType::Socket,
        _ => FileType::RegularFile,
    }
}

fn timespec(time: Option<TimeOrNow>) -> Timespec {
    let exactly = |time: SystemTime| time.duration_since(UNIX_EPOCH).ok()?.try_into().ok();
    match time {
        None => Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT },
        Some(TimeOrNow::Now) => Timespec { tv_sec: 0, tv_nsec: fs::UTIME_NOW },
        Some(TimeOrNow::SpecificTime(time)) => exactly(time).unwrap_or_default(),
    }
}
