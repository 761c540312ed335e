//! The disks of a node: whether each one is there, and is the right one. All of this blocks the thread.
//!
//! A disk of its own has a marker at its root, and the node's folder has a [`KnownDisk`] with the same
//! identity. So an empty mount point differs from an empty disk. The marker moves with the files, unlike the
//! UUID of a file system. A plain folder has neither: it can't be absent while the node's folder is there.

mod aside;
mod marker;
mod nesting;
pub(crate) mod probe;
mod problem;
#[cfg(test)]
mod tests;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use trine_config::Config;
use trine_engine_core::common::safe_fs;
use trine_platform::{DiskRole, KnownDisk};

pub(crate) use aside::move_aside;
use marker::DiskMarker;
pub use problem::{DiskFault, DiskProblem};

/// The roles whose disks have an identity. That for temporary files may come back empty.
pub const DURABLE: [DiskRole; 3] = [DiskRole::Data, DiskRole::Log, DiskRole::State];

/// What is at the place of a disk that the node can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLayout {
    /// No disk of its own.
    Plain,
    /// A disk that the node takes at its next start.
    New,
    /// A data disk with the database's files at its root, as earlier versions need it.
    Flat,
    /// The disk that the node knows.
    Marked,
}

/// The disk that a node has for one role.
#[derive(Clone, Debug)]
pub struct NodeDisk {
    /// What the node keeps there.
    pub role: DiskRole,
    dir: PathBuf,
    /// The usual place in `dir`.
    place: &'static str,
    /// Names the role, the node and its cluster.
    owner: String,
}

impl NodeDisk {
    /// Reads nothing.
    #[must_use]
    pub fn of(config: &Config, role: DiskRole) -> Self {
        let place = if role == DiskRole::Data && config.volume.is_some() { "volume" } else { role.place() };
        let owner = format!("the {role} disk of {} in the cluster {}", config.node, config.cluster_id);
        Self { role, dir: config.dir.clone(), place, owner }
    }

    /// Where the disk is mounted or linked.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.dir.join(self.known().map_or_else(|| self.place.into(), |known| known.path))
    }

    /// The node's note of this disk, if there is one that can be read.
    #[must_use]
    pub fn known(&self) -> Option<KnownDisk> {
        KnownDisk::read(&self.dir, self.role).ok().flatten()
    }

    /// Checks that the disk is there. Only reads.
    ///
    /// # Errors
    /// [`DiskProblem`] says what is wrong, and what to do.
    pub fn check(&self) -> Result<(), DiskProblem> {
        self.layout().map(drop)
    }

    /// Like [`check`](Self::check), and says what is there.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    pub fn layout(&self) -> Result<DiskLayout, DiskProblem> {
        self.at(&self.path(), |root| self.examine(root))
    }

    /// Whether the disk has nothing that an agent or a database has written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match content(&self.path()) {
            Ok(names) => names.is_empty(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// Gives a new disk its identity, and completes what a crash has interrupted. The database must not run.
    ///
    /// # Errors
    /// As [`check`](Self::check), or the disk can't be written.
    pub fn settle(&self) -> Result<(), DiskProblem> {
        self.at(&self.path(), |root| match self.examine(root)? {
            DiskLayout::Plain => Ok(()),
            DiskLayout::Marked => {
                // The files may have moved to another disk. One that can't be written is left to the probes.
                let _ = self.own_root(root);
                Ok(())
            }
            DiskLayout::New | DiskLayout::Flat if self.stays_flat(root)? => self.keep_flat(root),
            DiskLayout::New | DiskLayout::Flat => self.take(root),
        })
    }

    /// Makes the empty directory `new` this disk. Leaves the old disk alone. A running agent then restarts.
    ///
    /// # Errors
    /// The directory is not there, is not empty, or can't be written.
    pub fn point_at(&self, new: &Path) -> Result<(), DiskProblem> {
        self.at(new, |root| match content(root)?.first() {
            Some(name) => Err(DiskFault::has_other_files(name)),
            None => self.take(root),
        })
    }

    /// Checks what [`accept`](Self::accept) needs. Returns whether `root` has files for the node.
    ///
    /// # Errors
    /// The directory can't be read, or has somebody else's files.
    pub fn check_acceptable(&self, root: &Path) -> Result<bool, DiskProblem> {
        self.at(root, |root| {
            self.check_takeable(root)?;
            Ok(!content(root)?.is_empty())
        })
    }

    /// Makes `root` this disk, whichever disk the node has had before.
    ///
    /// # Errors
    /// As [`check_acceptable`](Self::check_acceptable), or the directory can't be written.
    pub fn accept(&self, root: &Path) -> Result<(), DiskProblem> {
        self.at(root, |root| self.take(root))
    }

    /// The place in the node's folder that counts after [`forget`](Self::forget).
    #[must_use]
    pub fn usual_path(&self) -> PathBuf {
        self.dir.join(self.place)
    }

    /// Lets the node do without this disk.
    ///
    /// # Errors
    /// The note can't be removed.
    pub fn forget(&self) -> Result<(), DiskProblem> {
        self.at(&self.notes(), |notes| match fs::remove_file(notes.join(self.role.name())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => Ok(removed.and_then(|()| sync(notes))?),
        })
    }

    fn at<T>(&self, path: &Path, work: impl FnOnce(&Path) -> Result<T, DiskFault>) -> Result<T, DiskProblem> {
        work(path).map_err(|fault| DiskProblem { role: self.role, path: path.to_owned(), fault })
    }

    fn examine(&self, root: &Path) -> Result<DiskLayout, DiskFault> {
        let known = KnownDisk::read(&self.dir, self.role)?;
        // A clone mounts its own files in the place of the copy.
        let is_clone = self.role == DiskRole::Data && known.is_none() && self.dir.join("clone").exists();
        if is_clone || self.role == DiskRole::Temp {
            return Ok(DiskLayout::Plain);
        }
        let is_empty = match content(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let is_expected = known.is_some() || root.is_symlink();
                return if is_expected { Err(DiskFault::Absent) } else { Ok(DiskLayout::Plain) };
            }
            names => names?.is_empty(),
        };
        match (known.map(|known| known.id), DiskMarker::read(root)?) {
            (Some(Some(id)), Some(marker)) if marker.id == id => Ok(DiskLayout::Marked),
            (Some(Some(_)), Some(marker)) if marker.owner == self.owner => {
                Err(DiskFault::Foreign("it is a disk that this node has used earlier".to_owned()))
            }
            (_, Some(_)) => self.check_takeable(root).map(|()| DiskLayout::New),
            (Some(None), None) if is_mount_or_link(root) && nesting::has_copy(root)? => {
                self.check_takeable(root).map(|()| DiskLayout::Flat)
            }
            (Some(_), None) => Err(DiskFault::Absent),
            // People have had a folder of this name before it had a meaning.
            (None, None) if self.role == DiskRole::Log => {
                Ok(if is_empty { DiskLayout::New } else { DiskLayout::Plain })
            }
            (None, None) if is_mount_or_link(root) => self.check_takeable(root).map(|()| DiskLayout::New),
            (None, None) => Ok(DiskLayout::Plain),
        }
    }

    fn check_takeable(&self, root: &Path) -> Result<(), DiskFault> {
        let owner = match DiskMarker::read(root)? {
            Some(marker) => {
                // The database's user could otherwise make the agent work among that user's links.
                let user = root.join(KnownDisk::MARKER).symlink_metadata()?.uid();
                if ![0, self.agent_user()?.0].contains(&user) {
                    let why = format!("its file {} does not belong to the agent's user", KnownDisk::MARKER);
                    return Err(DiskFault::Foreign(why));
                }
                Some(marker.owner)
            }
            None if self.role == DiskRole::State => None,
            None if self.role == DiskRole::Data && nesting::has_copy(root)? => nesting::flat_owner(root),
            None => {
                return content(root)?.first().map_or(Ok(()), |name| Err(DiskFault::has_other_files(name)));
            }
        };
        let other = owner.filter(|owner| *owner != self.owner);
        other.map_or(Ok(()), |other| Err(DiskFault::Foreign(format!("it is {other}"))))
    }

    /// The note comes last, so after a crash the disk is still new, and each step is repeated.
    fn take(&self, root: &Path) -> Result<(), DiskFault> {
        self.check_takeable(root)?;
        let (marker, user) = (DiskMarker::read(root)?, self.give_to()?);
        let is_flat = self.role == DiskRole::Data && marker.is_none() && nesting::has_copy(root)?;
        if is_flat {
            nesting::begin(root)?;
        }
        self.own_root(root)?;
        if is_flat {
            nesting::gather(root)?;
        }
        let marker = marker.map_or_else(|| DiskMarker::create(root, &self.owner, user), Ok)?;
        nesting::finish(root, self.place)?;
        tracing::info!(role = %self.role, path = %root.display(), "this node has a new disk");
        Ok(self.remember(root, Some(marker.id))?)
    }

    /// The database's user may only pass through.
    fn own_root(&self, root: &Path) -> io::Result<()> {
        let mode = if self.role == DiskRole::State { 0o700 } else { 0o711 };
        safe_fs::make_folder(root, mode, self.give_to()?)
    }

    fn remember(&self, root: &Path, id: Option<String>) -> io::Result<()> {
        let path = root.strip_prefix(&self.dir).unwrap_or(root).to_owned();
        self.write_note(self.role.name(), &KnownDisk { id, path }.to_string())
    }

    fn write_note(&self, name: &str, text: &str) -> io::Result<()> {
        let user = self.give_to()?;
        safe_fs::make_folder(&self.notes(), 0o755, user)?;
        safe_fs::write(&self.notes().join(name), text.as_bytes(), 0o644, user, true)?;
        sync(&self.dir)
    }

    fn notes(&self) -> PathBuf {
        self.dir.join(KnownDisk::FOLDER)
    }

    /// The user and group of the folder `run`, which only the agent creates. Before that, this process's.
    fn agent_user(&self) -> io::Result<(u32, u32)> {
        match fs::metadata(self.dir.join("run")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok((rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw()))
            }
            run => run.map(|run| (run.uid(), run.gid())),
        }
    }

    /// Root may accept a disk for an agent that runs as another user.
    fn give_to(&self) -> io::Result<safe_fs::Owner> {
        rustix::process::geteuid().is_root().then(|| self.agent_user()).transpose()
    }
}

/// Checks all disks of a node.
///
/// # Errors
/// The first problem.
pub fn check_all(config: &Config) -> Result<(), DiskProblem> {
    DURABLE.into_iter().try_for_each(|role| NodeDisk::of(config, role).check())
}

/// Settles all disks of a node, before its engine is created.
///
/// # Errors
/// A problem of the state's disk, or else of another one.
pub fn settle_all(config: &Config) -> Result<(), DiskProblem> {
    let [data, log, state] = DURABLE.map(|role| NodeDisk::of(config, role).settle());
    state.and(data).and(log)?;
    let notes = config.dir.join(KnownDisk::FOLDER);
    if config.dir.exists() && !notes.exists() {
        // The folder says that this version has run here. A full disk must not keep the agent from starting.
        let _ = safe_fs::make_folder(&notes, 0o755, None);
    }
    Ok(())
}

/// Like [`settle_all`], before a copy is made or moved.
///
/// # Errors
/// As [`settle_all`], or the files of a [`DiskLayout::Flat`] can't be moved.
pub fn settle_for_new_copy(config: &Config) -> Result<(), DiskProblem> {
    NodeDisk::of(config, DiskRole::Data).order_nesting()?;
    settle_all(config)
}

/// Whether `path` leads to another place than the folder above it.
#[must_use]
pub fn is_mount_or_link(path: &Path) -> bool {
    path.is_symlink() || is_mount_point(path)
}

/// Whether an entry of a new node's folder is only a disk that waits for the node.
#[must_use]
pub fn is_empty_disk(path: &Path) -> bool {
    let mut places = DiskRole::ALL.into_iter().map(DiskRole::place).chain(["volume"]);
    places.any(|place| path.ends_with(place))
        && is_mount_or_link(path)
        && content(path).is_ok_and(|names| names.is_empty())
}

pub(crate) fn is_mount_point(path: &Path) -> bool {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    // Linux has the attribute since 5.8. Only the attribute shows a bind mount within one file system.
    let devices = path.symlink_metadata().ok().zip(path.parent().and_then(|above| above.metadata().ok()));
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        || devices.is_some_and(|(own, above)| own.is_dir() && own.dev() != above.dev())
}

/// The names at the root of a disk, without the files that an empty disk may have.
fn content(root: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name();
        let text = name.to_string_lossy();
        // A folder may be a MySQL database of any name.
        let is_own =
            (text.starts_with("probe") || text.contains(KnownDisk::MARKER)) && !entry.path().is_dir();
        if !is_own && name != "lost+found" {
            names.push(name);
        }
    }
    Ok(names)
}

fn sync(folder: &Path) -> io::Result<()> {
    fs::File::open(folder)?.sync_all()
}
