//! Exports the data of a standby's copy as ordinary files, for a person.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, symlink};
use std::path::{Path, PathBuf};

use crate::apply::redo;
use crate::storage::CopyFile;
use crate::{
    FileKind, Ino, Inode, InodeKind, LogMark, MAX_NAME_LENGTH, MAX_REGION_SIZE, Op, Region, Tree, Volume,
    VolumeError,
};

/// Files with a longer path are treated as files without a name. The operating system accepts no path of more
/// than 4095 bytes, and the path of the folder that gets the files comes first.
const MAX_PATH_LENGTH: usize = 2048;

impl Volume {
    /// Exports what the log after the LSN `from` has written to files in the folder `to`. This copy does not
    /// change.
    ///
    /// The folder `changed` gets a file of the same name for each file with new content. Each piece of this
    /// content is at its place in the file, and the rest of the file is a hole. A file that has no name at
    /// the end of the log is in the folder `unnamed`, under its number. If a part of the log is no longer
    /// kept, the content that this part has written is missing.
    ///
    /// # Errors
    /// The log can't be read, or a file can't be written. Some files may be there then.
    pub fn export_changes(&self, from: u64, to: &Path) -> Result<(), VolumeError> {
        let shared = &self.shared;
        let end = shared.journal.end().lsn;
        let (mut tree, at) = {
            let files = shared.applied_state.lock();
            (files.tree.clone(), files.at)
        };
        redo(shared, at, end, |op, mark| {
            tree.apply(op).map(drop).map_err(|errno| shared.differs(mark, errno))
        })?;
        let paths: BTreeMap<Ino, PathBuf> = names(&tree).into_iter().map(|(path, ino)| (ino, path)).collect();
        let from = from.max(shared.journal.start());
        let check = shared.journal.checksum_at(from)?;
        let check = check.ok_or(VolumeError::Invalid("an LSN where no entry ends"))?;
        redo(shared, LogMark { lsn: from, check }, end, |op, _| {
            let Some((ino, offset, data)) = written(op) else { return Ok(()) };
            let path = match paths.get(&ino) {
                Some(path) => to.join("changed").join(path),
                None => to.join("unnamed").join(ino.0.to_string()),
            };
            write_piece(&path, offset, data).map_err(io_failed(&path))
        })
    }

    /// Exports all files to the new folder `to`, as they are at the end of the log. The content is not
    /// copied: each file gets a second name (a hard link). So `to` must be on the disk of this copy.
    ///
    /// This applies the whole log, also the part that is not acknowledged. After that, this copy can't be
    /// rewound any more. So this is for a copy that is about to be replaced. Owners and permissions are not
    /// exported, nor are sockets, pipes and devices. The name of a file with a wrong checksum gets the ending
    /// `.damaged`, so that a person can still save its rest, but no database takes it for sound.
    ///
    /// # Errors
    /// [`VolumeError::Invalid`]: this copy writes the log. The log can't be applied, or a file can't be
    /// created. Some files may be there then.
    pub fn export_files(&self, to: &Path) -> Result<(), VolumeError> {
        if self.primary_epoch().is_some() {
            return Err(VolumeError::Invalid("a request to export the files of the primary"));
        }
        self.flush()?;
        let shared = &self.shared;
        let end = shared.journal.end().lsn;
        self.set_commit(end);
        loop {
            let applied = shared.applied_state.lock().at.lsn;
            if applied >= end {
                break;
            }
            shared.apply_batch(end)?;
        }
        let tree = shared.applied_state.lock().tree.clone();
        for (name, ino) in names(&tree) {
            let path = to.join(name);
            let made = match tree.get(ino).map(|inode| &inode.what) {
                Some(InodeKind::Directory(_)) => DirBuilder::new().mode(0o700).create(&path),
                Some(InodeKind::File { size }) => {
                    let path = if self.is_sound(ino, *size) { path.clone() } else { damaged_path(&path) };
                    link_content(shared.storage.path(CopyFile::Object(ino)), *size, &path)
                }
                Some(InodeKind::Symlink(target)) => symlink(OsStr::from_bytes(target), &path),
                _ => Ok(()),
            };
            made.map_err(io_failed(&path))?;
        }
        Ok(())
    }

    fn is_sound(&self, ino: Ino, size: u64) -> bool {
        let mut content = Vec::new();
        self.regions(ino, 0, size).all(|region| {
            let Region::Content { offset, len, .. } = region else { return true };
            self.shared.read_content(ino, &(offset..offset + len.min(MAX_REGION_SIZE)), &mut content).is_ok()
        })
    }
}

fn damaged_path(path: &Path) -> PathBuf {
    const ENDING: &[u8] = b".damaged";
    let name = path.file_name().unwrap_or_default().as_bytes();
    let name = [name.get(..MAX_NAME_LENGTH - ENDING.len()).unwrap_or(name), ENDING].concat();
    path.with_file_name(OsStr::from_bytes(&name))
}

fn io_failed(path: &Path) -> impl FnOnce(io::Error) -> VolumeError + '_ {
    move |source| VolumeError::Io { action: "export data to", place: path.display().to_string(), source }
}

/// Returns the content that an operation writes: the file, the offset and the data. A new file has no data.
fn written<'a>(op: &'a Op<'_>) -> Option<(Ino, u64, &'a [u8])> {
    match op {
        Op::Write { ino, offset, data, .. } => Some((*ino, *offset, &**data)),
        Op::Make { ino, kind: FileKind::File, .. } => Some((*ino, 0, &[])),
        _ => None,
    }
}

/// Returns all names in the volume with their files. A name is a path from the root directory on. Each
/// directory comes before its content.
fn names(tree: &Tree) -> Vec<(PathBuf, Ino)> {
    let mut all = vec![(PathBuf::new(), Ino::ROOT)];
    let mut done = 0;
    while let Some((above, ino)) = all.get(done).cloned() {
        done += 1;
        let entries =
            tree.get(ino).and_then(Inode::directory).into_iter().flat_map(|found| found.entries.iter());
        let below = entries.map(|(name, ino)| (above.join(OsStr::from_bytes(name)), *ino));
        all.extend(below.filter(|(path, _)| path.as_os_str().len() <= MAX_PATH_LENGTH));
    }
    all
}

fn write_piece(path: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    OpenOptions::new().write(true).create(true).truncate(false).open(path)?.write_all_at(data, offset)
}

/// Gives a file's content the name `path`.
fn link_content(object: Option<PathBuf>, size: u64, path: &Path) -> io::Result<()> {
    let object = object.ok_or(io::ErrorKind::Unsupported)?;
    match fs::hard_link(object, path) {
        // Nothing was ever written to this file.
        Err(e) if e.kind() == io::ErrorKind::NotFound => drop(File::create_new(path)?),
        linked => linked?,
    }
    // Zeros at the end of a file may be missing in its stored content.
    OpenOptions::new().write(true).open(path)?.set_len(size)
}
