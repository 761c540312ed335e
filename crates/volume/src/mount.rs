//! The volume as a directory. The directory is mounted by FUSE, and each change is an operation of the
//! [`MountBackend`].
//!
//! The kernel caches data that is written and read (its writeback cache), and asks only for data that it does
//! not have. Nobody else changes the volume, so the cached data stays valid for a long time. The kernel sends
//! written data whenever it decides to, but at the latest before the `fsync` for this data. An `fsync` is
//! answered once the backend has acknowledged everything before it. `O_SYNC`, `O_DSYNC`, `msync` and the
//! `fsync` of a directory work in the same way.
//!
//! `syncfs` and `sync` are different. The kernel sends the written data, but reports these calls only to FUSE
//! mounts of block devices and of virtual machines. So they make nothing durable here.
//!
//! During an `fsync`, the kernel lets no other process `fsync` or write the same file. These processes wait
//! for the acknowledgement, too.
//!
//! A process that serves a volume must not map a file of this volume, because unmapping blocks the process's
//! memory until the written data is sent. Such a process must not wait for its own volume in any other way
//! either.

mod attr;
mod content;
mod device;
mod directories;
mod error;
mod mounted;
mod mountinfo;
mod names;
mod open_directories;
mod open_files;
mod read_pool;
mod removed;
mod requests;
mod symlinks;
mod xattrs;

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fuser::{Config, Filesystem, Session, SessionACL};
use tokio::sync::watch;

pub use error::MountError;
pub use mountinfo::{abort_mount, detach_stale_mounts};
pub use symlinks::points_outside;

use crate::MountBackend;

use mounted::MountedVolume;

/// The options of a mount.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountOptions {
    /// The source that the system's table of mounts shows.
    pub source: String,
    /// Whether other users can access the mount (as far as permissions allow). `None`: only if this process
    /// runs as root. A process of another user can set this only if `/etc/fuse.conf` contains
    /// `user_allow_other`.
    pub allow_other: Option<bool>,
    /// The number of threads that take the kernel's requests. There are at least 2, so that a read from a
    /// slow disk does not block other requests. The kernel wakes the threads in turn, each on another
    /// processor. With 3 or 4 threads, a request often takes 35 µs instead of 7 µs.
    pub threads: usize,
    /// The number of additional threads for reads, used when the other threads are busy.
    pub readers: usize,
}

impl Default for MountOptions {
    fn default() -> Self {
        Self { source: "trine".into(), allow_other: None, threads: 2, readers: 4 }
    }
}

/// A mounted volume. When this value is dropped, the mount is aborted: see [`Mount::abort`].
#[derive(Debug)]
pub struct Mount {
    at: PathBuf,
    /// The minor number of the mount's device. The major number is 0.
    minor: u32,
    ended: watch::Receiver<bool>,
}

impl Mount {
    /// Mounts the volume. If a dead process has left a mount at this path, removes that mount first. Blocks
    /// for some milliseconds.
    ///
    /// # Errors
    /// See [`MountError`]. Nothing is mounted then.
    pub fn open<S: MountBackend>(
        backend: Arc<S>,
        at: &Path,
        options: &MountOptions,
    ) -> Result<Self, MountError> {
        Self::open_filesystem(|at| MountedVolume::new(backend, at, options), at, options)
    }

    /// Like [`Mount::open`], for any file system. `create` gets the path without symbolic links.
    ///
    /// # Errors
    /// See [`MountError`]. Nothing is mounted then.
    pub fn open_filesystem<F: Filesystem>(
        create: impl FnOnce(&Path) -> io::Result<F>,
        at: &Path,
        options: &MountOptions,
    ) -> Result<Self, MountError> {
        detach_stale_mounts(at)?;
        let at = mount_point(at)?;
        let allow_other = options.allow_other.unwrap_or_else(|| rustix::process::geteuid().is_root());
        let mounted = create(&at).map_err(|error| MountError::threads(&at, error))?;
        let device = device::mount(&at, &options.source, allow_other)?;
        // From here on, every error closes the device, which ends the mount.
        let opened = mountinfo::topmost_mount(&at).ok_or_else(|| MountError::Gone { at: at.clone() });
        let mount = opened
            .and_then(|entry| Self::start(mounted, device, &at, entry.minor, allow_other, options.threads));
        if mount.is_err() {
            device::detach(&at).ok();
        }
        mount
    }

    fn start(
        mounted: impl Filesystem,
        device: OwnedFd,
        at: &Path,
        minor: u32,
        allow_other: bool,
        threads: usize,
    ) -> Result<Self, MountError> {
        let acl = if allow_other { SessionACL::All } else { SessionACL::Owner };
        let mut config = Config::default();
        config.acl = acl;
        config.n_threads = Some(threads.max(2));
        config.clone_fd = true;
        let handshake = |error| MountError::handshake(at, error);
        // The session must not mount the volume itself. At its end it would unmount whatever is mounted at
        // this path, even a mount of somebody else.
        let session = Session::from_fd(mounted, device, acl, config).map_err(handshake)?;
        let (end, ended) = watch::channel(false);
        let path = at.to_owned();
        thread::Builder::new()
            .name("trine-mount".into())
            .spawn(move || {
                match session.run() {
                    Ok(()) => tracing::debug!(at = %path.display(), "mount has ended"),
                    Err(error) => tracing::error!(at = %path.display(), %error, "mount has failed"),
                }
                end.send_replace(true);
            })
            .map_err(|error| MountError::threads(at, error))?;
        tracing::info!(at = %at.display(), minor, "mounted");
        Ok(Self { at: at.to_owned(), minor, ended })
    }

    /// The path of the mount.
    #[must_use]
    pub fn at(&self) -> &Path {
        &self.at
    }

    /// Waits until the volume is no longer served, because it is closed, aborted, or unmounted by somebody
    /// else.
    pub async fn ended(&self) {
        // An error means that the thread has died. The mount has ended then as well.
        self.ended.clone().wait_for(|ended| *ended).await.ok();
    }

    /// Unmounts the volume. The kernel first sends the data that it has not sent yet, but this data is not
    /// synced. Blocks until this is done.
    ///
    /// # Errors
    /// [`MountError::Busy`]: a process has an open file or its working directory there. The volume stays
    /// mounted.
    pub fn close(&self) -> Result<(), MountError> {
        // While a process is being started, it has copies of this process's file descriptors for a moment.
        let mut tries = 20;
        while self.is_mounted() {
            match device::unmount(&self.at) {
                Err(MountError::Busy { .. }) if tries > 0 => thread::sleep(Duration::from_millis(10)),
                Err(error) => return Err(error),
                Ok(()) => break,
            }
            tries -= 1;
        }
        if self.wait_ended() {
            return Ok(());
        }
        // The volume is still mounted in another mount namespace, for example in a container.
        tracing::warn!(
            at = %self.at.display(),
            "another mount namespace still uses the volume: the mount is aborted"
        );
        self.abort()
    }

    /// Ends the mount at once, even if it is in use. Calls that hang in the mount fail. Data that the kernel
    /// has not sent yet is lost.
    ///
    /// # Errors
    /// [`MountError::Stuck`]: the mount can't be ended.
    pub fn abort(&self) -> Result<(), MountError> {
        // This works in all mount namespaces, but not on every machine.
        let connection = mountinfo::end_connection(self.minor);
        let detached = if self.is_mounted() { device::detach(&self.at) } else { Ok(()) };
        if self.wait_ended() {
            return Ok(());
        }
        let error =
            detached.and(connection).err().unwrap_or_else(|| io::Error::from(io::ErrorKind::TimedOut));
        Err(MountError::Stuck { at: self.at.clone(), error })
    }

    /// Whether this mount is the topmost mount at its path.
    fn is_mounted(&self) -> bool {
        mountinfo::topmost_mount(&self.at).is_some_and(|entry| entry.minor == self.minor)
    }

    /// Waits until the threads have ended. This takes only a moment after the unmount.
    fn wait_ended(&self) -> bool {
        for _ in 0..1000 {
            if *self.ended.borrow() || self.ended.has_changed().is_err() {
                return true;
            }
            thread::sleep(Duration::from_millis(2));
        }
        false
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if !*self.ended.borrow()
            && let Err(error) = self.abort()
        {
            tracing::error!(at = %self.at.display(), %error, "can't end the mount; it stays in place");
        }
    }
}

/// Checks that a volume can be mounted at this path. Returns the path without symbolic links.
fn mount_point(at: &Path) -> Result<PathBuf, MountError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => MountError::Missing { at: at.to_owned() },
        io::ErrorKind::NotADirectory => MountError::NoDirectory { at: at.to_owned() },
        _ => MountError::Unreadable { at: at.to_owned(), error },
    };
    let real = fs::canonicalize(at).map_err(failed)?;
    if let Some(entry) = mountinfo::topmost_mount(&real) {
        return Err(MountError::InUse { at: real, by: entry.kind });
    }
    match fs::read_dir(&real).map_err(failed)?.next() {
        None => Ok(real),
        Some(Ok(entry)) => Err(MountError::NotEmpty { at: real, found: entry.file_name() }),
        Some(Err(error)) => Err(failed(error)),
    }
}
