//! Why a node can't use one of its disks.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::{fmt, io};

use trine_platform::{DiskRole, strip_os_error_codes};

/// Why a node can't use one of its disks. The text says what to do.
#[derive(Debug)]
pub struct DiskProblem {
    /// What the disk is for.
    pub role: DiskRole,
    /// Where it is expected.
    pub path: PathBuf,
    /// What is wrong.
    pub fault: DiskFault,
}

/// What is wrong with a disk.
#[derive(Debug)]
pub enum DiskFault {
    /// It is not mounted, a link leads nowhere, or an empty disk is in its place.
    Absent,
    /// Something else is in its place. The text says what.
    Foreign(String),
    /// The database's files are at its root, and can't be moved into a folder. The text says why.
    Unmovable(String),
    /// It can't be read or written.
    Io(io::Error),
}

impl DiskFault {
    pub(super) fn has_other_files(name: &OsStr) -> Self {
        Self::Foreign(format!("it has other files, such as {}", name.display()))
    }
}

impl From<io::Error> for DiskFault {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl fmt::Display for DiskProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (role, path) = (self.role, self.path.display());
        match &self.fault {
            DiskFault::Absent => write!(f, "the {role} disk is not at {path}: mount it"),
            DiskFault::Foreign(what) => {
                write!(f, "{path} is not this node's {role} disk ({what}): mount the right one")
            }
            DiskFault::Unmovable(why) => {
                return write!(f, "the files in {path} must move into a directory on that disk, but {why}");
            }
            DiskFault::Io(error) => {
                let error = strip_os_error_codes(&error.to_string());
                write!(f, "can't use the {role} disk at {path} ({error}): repair it")
            }
        }?;
        write!(f, ", or put an empty disk there and run `trine disk accept {role}` on that machine")
    }
}

impl std::error::Error for DiskProblem {}
