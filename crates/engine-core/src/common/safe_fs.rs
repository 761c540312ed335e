//! Access to files in folders that the database's user can write to, safe for an agent that runs as root.
//!
//! The database's user can replace any of its files and folders with a link, at any moment. The functions of
//! this module therefore never pass a whole path to the kernel. They open one folder after the other, follow
//! only links that root or the agent itself has created, and then work with the open folder or file. An
//! existing file is never opened for writing: a new file replaces it.

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{self, AtFlags, CWD, FileType, Gid, Mode, OFlags, RenameFlags, Uid};
use rustix::io::Errno;

/// A path with more links than this is taken for a loop.
const MAX_LINKS: usize = 40;

/// The names of temporary files contain this text.
const TEMPORARY: &str = ".trine-new-";

/// The user and group that a file is given to. `None`: the file stays with the agent's user.
pub type Owner = Option<(u32, u32)>;

/// Opens a folder for reading.
pub fn open_folder(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut here = fs::openat(
        CWD,
        if path.is_absolute() { "/" } else { "." },
        flags | OFlags::DIRECTORY,
        Mode::empty(),
    )?;
    let mut rest: VecDeque<OsString> = components(path).collect();
    let mut links = 0;
    while let Some(name) = rest.pop_front() {
        let next = fs::openat(&here, &name, flags, Mode::empty())?;
        let seen = fs::fstat(&next)?;
        if FileType::from_raw_mode(seen.st_mode) != FileType::Symlink {
            here = next;
            continue;
        }
        links += 1;
        if links > MAX_LINKS || !is_trusted(seen.st_uid) {
            return Err(untrusted_link(&name));
        }
        let to = fs::readlinkat(&next, "", Vec::new())?;
        let to = Path::new(OsStr::from_bytes(to.as_bytes()));
        if to.is_absolute() {
            here = fs::openat(CWD, "/", flags | OFlags::DIRECTORY, Mode::empty())?;
        }
        components(to).rev().for_each(|name| rest.push_front(name));
    }
    // `here` was opened with `O_PATH` and can't be read, so the folder is opened again.
    Ok(fs::openat(&here, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

fn components(path: &Path) -> impl DoubleEndedIterator<Item = OsString> {
    path.components().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        Component::RootDir | Component::CurDir | Component::Prefix(_) => None,
    })
}

fn is_trusted(owner: u32) -> bool {
    owner == 0 || owner == rustix::process::geteuid().as_raw()
}

fn untrusted_link(name: &OsStr) -> io::Error {
    io::Error::other(format!("{} is a link that another user has made: it is not followed", name.display()))
}

/// Opens the folder that contains `path`, and returns it with the last component of the path.
fn open_parent(path: &Path) -> io::Result<(OwnedFd, &OsStr)> {
    let name = path.file_name().ok_or(Errno::INVAL)?;
    Ok((open_folder(path.parent().unwrap_or(Path::new("")))?, name))
}

/// Creates a folder with this mode, and its missing parent folders. The mode and the owner of an existing
/// folder are corrected.
pub fn make_folder(path: &Path, mode: u32, owner: Owner) -> io::Result<()> {
    let (above, name) = match open_parent(path) {
        Err(e)
            if e.kind() == io::ErrorKind::NotFound
                && path.parent().is_some_and(|p| p.file_name().is_some()) =>
        {
            make_folder(path.parent().unwrap_or(path), 0o755, None)?;
            open_parent(path)?
        }
        other => other?,
    };
    match fs::mkdirat(&above, name, Mode::from_raw_mode(0o700)) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(e) => return Err(e.into()),
    }
    let folder =
        match fs::openat(&above, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
        {
            Ok(folder) => folder,
            // A link is followed when root or the agent has created it.
            Err(Errno::NOTDIR | Errno::LOOP) => open_folder(path)?,
            Err(e) => return Err(e.into()),
        };
    fs::fchmod(&folder, Mode::from_raw_mode(mode))?;
    chown(&folder, owner)
}

fn chown(file: &OwnedFd, owner: Owner) -> io::Result<()> {
    match owner {
        Some((uid, gid)) => Ok(fs::fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?),
        None => Ok(()),
    }
}

/// Creates a new file, open for writing. An existing file is replaced.
///
/// For a moment, the file belongs to the agent's user. So a running database must not look for this name.
pub fn create(path: &Path, mode: u32, owner: Owner) -> io::Result<File> {
    let (folder, name) = open_parent(path)?;
    create_in(&folder, name, mode, owner)
}

fn create_in(folder: &OwnedFd, name: &OsStr, mode: u32, owner: Owner) -> io::Result<File> {
    match fs::unlinkat(folder, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(e) => return Err(e.into()),
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::openat(folder, name, flags, Mode::from_raw_mode(0o600))?;
    fs::fchmod(&file, Mode::from_raw_mode(mode))?;
    chown(&file, owner)?;
    Ok(file.into())
}

/// Returns a name beside `name` that no other call gets: the same file may be written twice at the same time.
fn temporary_name(name: &OsStr) -> OsString {
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    let mut fresh = name.to_owned();
    let number = COUNTER.fetch_add(1, Ordering::Relaxed);
    fresh.push(format!("{TEMPORARY}{}-{number}", std::process::id()));
    fresh
}

/// Removes the temporary files that a crash has left in a folder. Such a file may still belong to root. No
/// other call may write to the folder meanwhile.
pub fn remove_temporary_files(path: &Path) -> io::Result<()> {
    let folder = open_folder(path)?;
    for entry in fs::Dir::read_from(&folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().contains(TEMPORARY) {
            fs::unlinkat(&folder, entry.file_name(), AtFlags::empty())?;
        }
    }
    Ok(())
}

/// Writes a whole file atomically: whatever happens, the file has either the old or the new content. If
/// `durable` is set, the new content survives a power loss.
pub fn write(path: &Path, content: &[u8], mode: u32, owner: Owner, durable: bool) -> io::Result<()> {
    let (folder, name) = open_parent(path)?;
    let fresh = temporary_name(name);
    let done = (|| {
        let mut file = create_in(&folder, &fresh, mode, owner)?;
        file.write_all(content)?;
        if durable {
            file.sync_all()?;
        }
        Ok(fs::renameat(&folder, &fresh, &folder, name)?)
    })();
    if done.is_err() {
        // The unfinished file may be what fills the disk.
        let _ = fs::unlinkat(&folder, &fresh, AtFlags::empty());
    } else if durable {
        fs::fsync(&folder)?;
    }
    done
}

/// Opens a regular file for reading. Refuses everything else, such as a pipe, on which a reader could wait
/// forever.
pub fn open(path: &Path) -> io::Result<File> {
    Opener::default().open(path)
}

/// Opens many files. It keeps the last folder open, because the walk to a folder costs more than a small
/// file.
#[derive(Debug, Default)]
pub struct Opener(Option<(PathBuf, OwnedFd)>);

impl Opener {
    /// Like [`open`]. If the folder is replaced meanwhile, the files are still those of the old one.
    pub fn open(&mut self, path: &Path) -> io::Result<File> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
        let last = match self.0.take().filter(|(last, _)| last == parent) {
            Some(last) => last,
            None => (parent.to_owned(), open_folder(parent)?),
        };
        open_regular(&self.0.insert(last).1, name, OFlags::RDONLY)
    }
}

/// Like [`open`], for writing into the file as it is.
pub fn open_for_update(path: &Path) -> io::Result<File> {
    let (folder, name) = open_parent(path)?;
    let file = open_regular(&folder, name, OFlags::WRONLY)?;
    // Its other name may be that of a file which the folder's owner must not change.
    if fs::fstat(&file)?.st_nlink > 1 {
        return Err(io::Error::other(format!("{} has several names", path.display())));
    }
    Ok(file)
}

fn open_regular(folder: &OwnedFd, name: &OsStr, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = fs::openat(folder, name, flags, Mode::empty()).map_err(|e| match e {
        Errno::LOOP => untrusted_link(name),
        other => other.into(),
    })?;
    match FileType::from_raw_mode(fs::fstat(&file)?.st_mode) {
        FileType::RegularFile => Ok(file.into()),
        _ => Err(io::Error::other(format!("{} is not a regular file", name.display()))),
    }
}

/// Reads a whole file.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    open(path)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Reads a whole text file.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    open(path)?.read_to_string(&mut text)?;
    Ok(text)
}

/// Renames a file, a folder or a link. Replaces a file that already has the new name.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let ((folder, name), (target, new_name)) = (open_parent(from)?, open_parent(to)?);
    Ok(fs::renameat(&folder, name, &target, new_name)?)
}

/// Removes a file, a socket or a link.
pub fn remove(path: &Path) -> io::Result<()> {
    let (folder, name) = open_parent(path)?;
    Ok(fs::unlinkat(&folder, name, AtFlags::empty())?)
}

/// Changes the owner of a file or folder. Refuses a file that has another hard link, because that link may be
/// anywhere.
pub fn change_owner(path: &Path, owner: Owner) -> io::Result<()> {
    let (folder, name) = open_parent(path)?;
    let file = fs::openat(&folder, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    let seen = fs::fstat(&file)?;
    match FileType::from_raw_mode(seen.st_mode) {
        FileType::Directory => {}
        FileType::RegularFile if seen.st_nlink == 1 => {}
        _ => return Err(io::Error::other(format!("{} is a link, or not a regular file", name.display()))),
    }
    let Some((uid, gid)) = owner else { return Ok(()) };
    Ok(fs::chownat(&file, "", Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)), AtFlags::EMPTY_PATH)?)
}

/// Creates an empty file, unless the name already exists.
///
/// The file gets its name only when it has its owner. A running PostgreSQL looks for history files at any
/// moment, and ends if it may not read one.
pub fn create_missing(path: &Path, mode: u32, owner: Owner) -> io::Result<()> {
    let (folder, name) = open_parent(path)?;
    if fs::statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
        return Ok(());
    }
    let fresh = temporary_name(name);
    let done = create_in(&folder, &fresh, mode, owner).and_then(|_| {
        let named = match fs::renameat_with(&folder, &fresh, &folder, name, RenameFlags::NOREPLACE) {
            // NFS and older versions of ZFS do not know the flag. A hard link replaces nothing either.
            Err(Errno::INVAL) => fs::linkat(&folder, &fresh, &folder, name, AtFlags::empty()),
            other => other,
        };
        match named {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(e) => Err(e.into()),
        }
    });
    let _ = fs::unlinkat(&folder, &fresh, AtFlags::empty());
    done
}

/// Copies a file, durably.
pub fn copy(from: &Path, to: &Path, mode: u32, owner: Owner) -> io::Result<()> {
    let mut source = open(from)?;
    let mut copy = create(to, mode, owner)?;
    io::copy(&mut source, &mut copy)?;
    copy.sync_all()
}

/// Gives a regular file a second name, and makes its content durable. Returns `false` if the file system does
/// not allow this, or the new name is on another file system.
pub fn link(from: &Path, to: &Path) -> io::Result<bool> {
    open(from)?.sync_all()?;
    let ((folder, name), (target, new_name)) = (open_parent(from)?, open_parent(to)?);
    match fs::linkat(&folder, name, &target, new_name, AtFlags::empty()) {
        Ok(()) => Ok(true),
        Err(Errno::XDEV | Errno::PERM | Errno::MLINK | Errno::OPNOTSUPP) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// Copies the first `length` bytes of a file to a new file that only the agent's user can read. The new file
/// has the length of the original, and its rest is empty. Creates the folder of the new file.
pub fn copy_prefix(from: &Path, to: &Path, length: u64) -> io::Result<()> {
    let source = open(from)?;
    let whole = source.metadata()?.len();
    if let Some(folder) = to.parent() {
        make_folder(folder, 0o700, None)?;
    }
    let mut copy = create(to, 0o600, None)?;
    io::copy(&mut source.take(length), &mut copy)?;
    copy.set_len(whole)?;
    copy.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
    use std::path::PathBuf;
    use std::sync::atomic::AtomicBool;

    use super::*;

    const OTHER: u32 = 65534;

    /// A folder of another user beside a folder of root. The folder of root contains a file that the other
    /// user must not get.
    struct Fixture {
        dir: tempfile::TempDir,
        secret: PathBuf,
        theirs: PathBuf,
    }

    impl Fixture {
        fn new() -> Self {
            assert!(rustix::process::geteuid().is_root(), "this needs root, to be more than another user");
            let dir = tempfile::tempdir().unwrap();
            let (secret, theirs) = (dir.path().join("secret"), dir.path().join("theirs"));
            make_folder(&secret, 0o700, None).unwrap();
            std::fs::write(secret.join("f"), "secret").unwrap();
            std::fs::set_permissions(secret.join("f"), PermissionsExt::from_mode(0o600)).unwrap();
            make_folder(&theirs, 0o700, Some((OTHER, OTHER))).unwrap();
            Self { dir, secret, theirs }
        }

        /// Creates a link that belongs to the other user.
        fn link(&self, to: &Path, at: &str) -> PathBuf {
            let link = self.theirs.join(at);
            symlink(to, &link).unwrap();
            std::os::unix::fs::lchown(&link, Some(OTHER), Some(OTHER)).unwrap();
            link
        }

        fn is_untouched(&self) -> bool {
            let names: Vec<_> =
                std::fs::read_dir(&self.secret).unwrap().map(|e| e.unwrap().file_name()).collect();
            let file = std::fs::metadata(self.secret.join("f")).unwrap();
            let folder = std::fs::metadata(&self.secret).unwrap();
            names == ["f"]
                && std::fs::read(self.secret.join("f")).unwrap() == b"secret"
                && (file.uid(), file.mode() & 0o777, folder.uid(), folder.mode() & 0o777)
                    == (0, 0o600, 0, 0o700)
        }
    }

    /// Tries every operation on a path. Returns which of the operations succeeded.
    fn try_all(path: &Path) -> [bool; 6] {
        let owner = Some((OTHER, OTHER));
        let text = read_to_string(path);
        assert!(!matches!(&text, Ok(text) if text == "secret"), "{} was read", path.display());
        [
            text.is_ok(),
            write(path, b"new", 0o644, owner, false).is_ok(),
            change_owner(path, owner).is_ok(),
            create(path, 0o644, owner).and_then(|mut f| f.write_all(b"new")).is_ok(),
            remove(path).is_ok(),
            create_missing(path, 0o644, owner).is_ok(),
        ]
    }

    #[test]
    fn of_a_copied_prefix_the_rest_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("kept/to"));
        std::fs::write(&from, "abcdef").unwrap();
        copy_prefix(&from, &to, 4).unwrap();
        assert_eq!(std::fs::read(&to).unwrap(), b"abcd\0\0");
        assert_eq!(std::fs::metadata(&to).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn an_opener_tells_files_of_the_same_name_apart() {
        let (dir, mut opener) = (tempfile::tempdir().unwrap(), Opener::default());
        for folder in ["a", "b"] {
            std::fs::create_dir(dir.path().join(folder)).unwrap();
            std::fs::write(dir.path().join(folder).join("f"), folder).unwrap();
        }
        let read = |path: &str| opener.open(&dir.path().join(path)).and_then(io::read_to_string).ok();
        let found = ["a/f", "a/g", "a/f", "b/f", "c/f", "a/f"].map(read).map(Option::unwrap_or_default);
        assert_eq!(found, ["a", "", "a", "b", "", "a"]);
    }

    mod as_root {
        use super::*;

        /// The database waits for each name, as a standby waits for the history file of the next timeline.
        #[test]
        #[ignore = "needs root"]
        fn a_missing_file_appears_with_its_owner() {
            const FILES: usize = 2000;
            let site = Fixture::new();
            let at = |number: usize| site.theirs.join(number.to_string());
            let (next, waiting) = std::sync::mpsc::sync_channel(0);
            let owners: Vec<u32> = std::thread::scope(|scope| {
                scope.spawn(|| {
                    for number in waiting {
                        create_missing(&at(number), 0o600, Some((OTHER, OTHER))).unwrap();
                    }
                });
                let first_owner = move |number| {
                    next.send(number).unwrap();
                    loop {
                        match std::fs::metadata(at(number)) {
                            Ok(file) => return file.uid(),
                            Err(_) => std::thread::yield_now(),
                        }
                    }
                };
                (0..FILES).map(first_owner).collect()
            });
            assert_eq!(owners.iter().filter(|owner| **owner != OTHER).count(), 0, "files of another owner");
            std::fs::write(at(0), "written").unwrap();
            create_missing(&at(0), 0o600, Some((OTHER, OTHER))).unwrap();
            assert_eq!(read(&at(0)).unwrap(), b"written");
            let count = || std::fs::read_dir(&site.theirs).unwrap().count();
            assert_eq!(count(), FILES, "a temporary file is left");
            std::fs::write(site.theirs.join(temporary_name("of-a-crash".as_ref())), "").unwrap();
            remove_temporary_files(&site.theirs).unwrap();
            assert_eq!(count(), FILES);
        }

        #[test]
        #[ignore = "needs root"]
        fn links_of_another_user_lead_nowhere() {
            let site = Fixture::new();
            site.link(&site.secret, "folder");
            assert_eq!(try_all(&site.theirs.join("folder/f")), [false; 6]);
            assert!(open_folder(&site.theirs.join("folder")).is_err());
            assert!(make_folder(&site.theirs.join("folder"), 0o777, Some((OTHER, OTHER))).is_err());
            // A link in the place of a file is replaced, and the target of the link stays unchanged.
            let link = site.link(&site.secret.join("f"), "file");
            assert!(read_to_string(&link).is_err() && change_owner(&link, Some((OTHER, OTHER))).is_err());
            assert!(copy_prefix(&link, &site.dir.path().join("kept/f"), 9).is_err());
            assert!(copy(&link, &site.theirs.join("copy"), 0o600, Some((OTHER, OTHER))).is_err());
            assert!(read(&link).is_err() && read(&site.theirs.join("folder/f")).is_err());
            std::fs::write(site.theirs.join("own"), "own").unwrap();
            assert!(rename(&site.theirs.join("own"), &site.theirs.join("folder/own")).is_err());
            assert!(rename(&site.theirs.join("folder/f"), &site.theirs.join("own")).is_err());
            rename(&site.theirs.join("own"), &site.theirs.join("renamed")).unwrap();
            assert_eq!(read(&site.theirs.join("renamed")).unwrap(), b"own");
            write(&link, b"new", 0o600, None, true).unwrap();
            assert!(!link.is_symlink() && site.is_untouched());
            // A second hard link to a file of root.
            std::fs::hard_link(site.secret.join("f"), site.theirs.join("hard")).unwrap();
            assert!(change_owner(&site.theirs.join("hard"), Some((OTHER, OTHER))).is_err());
            write(&site.theirs.join("hard"), b"new", 0o600, Some((OTHER, OTHER)), true).unwrap();
            assert!(site.is_untouched());
            // Nobody ever writes to this pipe: a reader would wait forever.
            fs::mknodat(CWD, site.theirs.join("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
            assert!(open(&site.theirs.join("pipe")).is_err());
            // Links that root has created are followed.
            symlink(&site.theirs, site.dir.path().join("data")).unwrap();
            assert_eq!(try_all(&site.dir.path().join("data/x")), [false, true, true, true, true, true]);
            make_folder(&site.dir.path().join("data"), 0o700, Some((OTHER, OTHER))).unwrap();
            symlink("loop", site.dir.path().join("loop")).unwrap();
            assert!(open_folder(&site.dir.path().join("loop")).is_err());
        }

        /// The other user exchanges its own folder with a link and back, as fast as possible.
        #[test]
        #[ignore = "needs root"]
        fn links_that_come_and_go_lead_nowhere() {
            let site = Fixture::new();
            let at = |name: &str| site.theirs.join(name);
            make_folder(&at("sub"), 0o700, Some((OTHER, OTHER))).unwrap();
            site.link(&site.secret, "link");
            let over = AtomicBool::new(false);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !over.load(Ordering::Relaxed) {
                        fs::renameat_with(CWD, at("sub"), CWD, at("link"), RenameFlags::EXCHANGE).unwrap();
                    }
                });
                // Repeat until both results have occurred often enough.
                let (mut done, mut refused) = (0, 0);
                while done < 1000 || refused < 1000 {
                    for was_done in try_all(&at("sub/f")) {
                        *(if was_done { &mut done } else { &mut refused }) += 1;
                    }
                    let _ = make_folder(&at("sub"), 0o777, Some((OTHER, OTHER)));
                    let _ = make_folder(&at("sub/more"), 0o777, Some((OTHER, OTHER)));
                }
                over.store(true, Ordering::Relaxed);
            });
            assert!(site.is_untouched());
        }
    }
}
