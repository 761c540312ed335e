//! Where the disks of a node are. Only the node's folder is read for this, never one of these disks, so the
//! paths stay the same while a disk is not mounted or fails.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, fs, io};

use crate::missing_file::if_found;

/// What a node keeps on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskRole {
    /// The copy of the data.
    Data,
    /// The database's log of changes.
    Log,
    /// The database's temporary files.
    Temp,
    /// The agent's own state.
    State,
}

impl DiskRole {
    /// Every role.
    pub const ALL: [Self; 4] = [Self::Data, Self::Log, Self::Temp, Self::State];

    /// The name that people see and type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Log => "log",
            Self::Temp => "temp",
            Self::State => "state",
        }
    }

    /// Where such a disk is mounted or linked in a node's folder. The data of a volume is at `volume`.
    #[must_use]
    pub const fn place(self) -> &'static str {
        match self {
            Self::Log => "wal",
            Self::Temp => "tmp",
            Self::Data | Self::State => self.name(),
        }
    }
}

impl fmt::Display for DiskRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for DiskRole {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|role| role.name() == text).ok_or("must be data, log, temp or state")
    }
}

/// A node's note that it has a disk of its own for a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownDisk {
    /// The identity in the disk's marker. `None`: the disk has no marker, because the database's files are
    /// right at its root.
    pub id: Option<String>,
    /// The root of the disk: absolute, or relative to the node's folder.
    pub path: PathBuf,
}

impl KnownDisk {
    /// The folder of these notes in a node's folder. Each file has the name of its role.
    pub const FOLDER: &str = "disks";

    /// The file with the identity of a disk, at its root.
    pub const MARKER: &str = "trine-disk";

    /// Reads the note in the node's folder `dir`.
    ///
    /// # Errors
    /// There is a note, and it can't be read.
    pub fn read(dir: &Path, role: DiskRole) -> io::Result<Option<Self>> {
        let file = dir.join(Self::FOLDER).join(role.name());
        let Some(text) = if_found(fs::read_to_string(&file))? else { return Ok(None) };
        let damaged = || io::Error::other(format!("{} is damaged", file.display()));
        let (id, path) = text.lines().next().and_then(|line| line.split_once(' ')).ok_or_else(damaged)?;
        Ok(Some(Self { id: (id != "-").then(|| id.to_owned()), path: path.into() }))
    }
}

impl fmt::Display for KnownDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}", self.id.as_deref().unwrap_or("-"), self.path.display())
    }
}

/// The folder that has the copy of the node in `dir`, and all that is renamed to or from this copy: the root
/// of its data disk, or else `dir` itself.
#[must_use]
pub fn data_home(dir: &Path) -> PathBuf {
    marked_root(dir, DiskRole::Data).unwrap_or_else(|| dir.to_owned())
}

/// The root of the disk for the log of the node in `dir`. `None`: the log is with the data.
#[must_use]
pub fn log_disk(dir: &Path) -> Option<PathBuf> {
    // The agent does not take a folder that has somebody else's files.
    let has_run = dir.join(KnownDisk::FOLDER).exists();
    if has_run { marked_root(dir, DiskRole::Log) } else { existing_place(dir, DiskRole::Log) }
}

/// The root of the disk for the temporary files of the node in `dir`. `None`: it has no such disk.
#[must_use]
pub fn temp_disk(dir: &Path) -> Option<PathBuf> {
    existing_place(dir, DiskRole::Temp)
}

/// No database is started or copied while a note can't be read, so the error is of no use here.
fn marked_root(dir: &Path, role: DiskRole) -> Option<PathBuf> {
    let known = KnownDisk::read(dir, role).ok()??;
    known.id.map(|_| dir.join(known.path))
}

fn existing_place(dir: &Path, role: DiskRole) -> Option<PathBuf> {
    fs::read_dir(dir)
        .ok()?
        .flatten()
        .find(|entry| entry.file_name() == role.place())
        .map(|entry| entry.path())
}
