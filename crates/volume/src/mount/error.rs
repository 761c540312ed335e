//! The errors of mounting and unmounting.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Why a volume can't be mounted or unmounted.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The mount point does not exist.
    #[error("can't mount the volume at {}: there is no such directory; make it first", at.display())]
    Missing {
        /// The mount point.
        at: PathBuf,
    },
    /// The mount point is not a directory.
    #[error("can't mount the volume at {}: it is not a directory", at.display())]
    NoDirectory {
        /// The mount point.
        at: PathBuf,
    },
    /// The mount point can't be read.
    #[error("can't mount the volume at {}: {error}", at.display())]
    Unreadable {
        /// The mount point.
        at: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// The mount point is not empty, so the mount would hide files.
    #[error(
        "can't mount the volume at {}: the directory is not empty (it contains {}), and the mount \
         would hide its files; move them away, or use another directory",
        at.display(), found.display()
    )]
    NotEmpty {
        /// The mount point.
        at: PathBuf,
        /// The name of a file in the directory.
        found: OsString,
    },
    /// Another file system is mounted at the mount point.
    #[error(
        "can't mount the volume at {}: a file system ({by}) is mounted there already; unmount it (umount {}) \
         if nothing needs it, or use another directory", at.display(), at.display()
    )]
    InUse {
        /// The mount point.
        at: PathBuf,
        /// The type of that file system.
        by: String,
    },
    /// FUSE is not available.
    #[error(
        "can't mount the volume at {}: /dev/fuse: {error}; load the kernel module (modprobe fuse), \
         and in a container pass the device (--device /dev/fuse)", at.display()
    )]
    NoDevice {
        /// The mount point.
        at: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// This process has no permission to mount.
    #[error(
        "can't mount the volume at {}: {why}; run as root (in a container, with --cap-add SYS_ADMIN and \
         --device /dev/fuse), or install fusermount3 (package fuse3) and let every user access /dev/fuse \
         (chmod 666 /dev/fuse)", at.display()
    )]
    NotPermitted {
        /// The mount point.
        at: PathBuf,
        /// The reason.
        why: String,
    },
    /// The mount failed for another reason, for example because the kernel refused it.
    #[error("can't mount the volume at {}: {error}", at.display())]
    Refused {
        /// The mount point.
        at: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// Somebody unmounted the volume while it was being mounted.
    #[error("can't mount the volume at {}: it was unmounted during the mount", at.display())]
    Gone {
        /// The mount point.
        at: PathBuf,
    },
    /// A process uses the mount.
    #[error(
        "can't unmount the volume at {}: a process has an open file or its working directory there; \
         `fuser -vm {}` shows the process",
        at.display(), at.display()
    )]
    Busy {
        /// The mount point.
        at: PathBuf,
    },
    /// The volume can't be unmounted.
    #[error("can't unmount the volume at {}: {error}", at.display())]
    Stuck {
        /// The mount point.
        at: PathBuf,
        /// The reason.
        error: io::Error,
    },
}

impl MountError {
    pub(super) fn threads(at: &Path, error: io::Error) -> Self {
        let error = io::Error::new(error.kind(), format!("no thread can be started: {error}"));
        Self::Refused { at: at.to_owned(), error }
    }

    pub(super) fn handshake(at: &Path, error: io::Error) -> Self {
        let error =
            io::Error::new(error.kind(), format!("the FUSE handshake with the kernel failed: {error}"));
        Self::Refused { at: at.to_owned(), error }
    }
}
