//! File systems for the directories of single nodes. Tests make such a file system too small, or make it
//! hang.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::namespace::run;
use crate::wait::wait_until;

/// The file system under a node's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskKind {
    /// A tmpfs with this size in MiB. Tests can change the size.
    Small(u32),
    /// A tmpfs of 1 GiB with room for this many files (inodes).
    FewFiles(u32),
    /// A sparse ext4 of 8 GiB that tests can make hang. Then every operation that changes a file waits, as on
    /// a disk whose device or network is gone. Processes that wait can't be killed.
    Freezable,
}

/// The file system of one node. Dropping the value thaws and unmounts the file system.
#[derive(Debug)]
pub struct NodeDisk {
    at: PathBuf,
    /// The file below a [`DiskKind::Freezable`].
    image: Option<File>,
}

impl NodeDisk {
    /// Creates a file system, and mounts it at `at`.
    ///
    /// # Errors
    /// The system refuses.
    pub fn mount(kind: DiskKind, at: &Path) -> Result<Self> {
        fs::create_dir_all(at)?;
        let mut mount = Command::new("mount");
        let image = at.with_extension("img");
        match kind {
            DiskKind::Small(mib) => {
                mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m,mode=755"), "trinetest"]);
            }
            DiskKind::FewFiles(most) => {
                let options = format!("size=1024m,nr_inodes={most},mode=755");
                mount.args(["-t", "tmpfs", "-o", &options, "trinetest"]);
            }
            DiskKind::Freezable => {
                File::create(&image)?
                    .set_len(8 << 30)
                    .with_context(|| format!("making {}", image.display()))?;
                run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image))?;
                mount.args(["-o", "loop"]).arg(&image);
            }
        }
        run(mount.arg(at))?;
        let made = Self { at: at.to_owned(), image: File::open(&image).ok() };
        if kind == DiskKind::Freezable {
            // The loop device keeps the file open. The system removes the device when the file system is
            // unmounted.
            fs::remove_file(image)?;
            fs::remove_dir(at.join("lost+found"))?;
        }
        Ok(made)
    }

    /// The mount point.
    #[must_use]
    pub fn at(&self) -> &Path {
        &self.at
    }

    /// Changes the size of a file system of [`DiskKind::Small`].
    ///
    /// # Errors
    /// The system refuses.
    pub fn resize(&self, mib: u32) -> Result<()> {
        run(Command::new("mount").args(["-o", &format!("remount,size={mib}m")]).arg(&self.at)).map(drop)
    }

    /// Shuts the file system down without a write, so that all is lost that was not flushed. Mounts it again
    /// after `meanwhile`, which must end the processes that use it. This is possible once.
    ///
    /// # Errors
    /// The system refuses.
    pub fn cut_power(&self, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
        // EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH.
        let script = "import fcntl, os, struct, sys\n\
                      fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, struct.pack('I', 2))";
        run(Command::new("python3").args(["-c", script]).arg(&self.at))?;
        meanwhile()?;
        unmount(&self.at);
        // Another mount namespace may still have the old file system, and `mount` would use its device again.
        let (old, image) = (self.image.as_ref().context("it is no ext4")?, self.at.with_extension("img"));
        let old = format!("/proc/{}/fd/{}", std::process::id(), old.as_raw_fd());
        run(Command::new("cp").args(["--sparse=always", &old]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).args([&image, &self.at])).map(drop)
    }

    /// Makes the file system hang.
    ///
    /// # Errors
    /// The system refuses.
    pub fn freeze(&self) -> Result<()> {
        run(Command::new("fsfreeze").arg("-f").arg(&self.at)).map(drop)
    }

    /// Ends the hang. Operations that waited go on.
    ///
    /// # Errors
    /// The file system did not hang.
    pub fn thaw(&self) -> Result<()> {
        thaw(&self.at)
    }
}

impl Drop for NodeDisk {
    fn drop(&mut self) {
        unmount(&self.at);
    }
}

fn thaw(at: &Path) -> Result<()> {
    run(Command::new("fsfreeze").arg("-u").arg(at)).map(drop)
}

/// Thaws and unmounts a file system. It can't be unmounted while a process waits for it.
fn unmount(at: &Path) {
    let _ = thaw(at);
    let unmounted = wait_until("a node's file system to be unmounted", Duration::from_secs(5), || {
        run(Command::new("umount").arg(at)).map(|_| true)
    });
    if unmounted.is_err() {
        let _ = run(Command::new("umount").arg("-l").arg(at));
    }
}

/// Unmounts every file system that a killed test run has left below this directory.
pub fn unmount_stale(below: &Path) {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let points = mounts.lines().filter_map(|l| l.split(' ').nth(1)).map(Path::new);
    points.filter(|p| p.starts_with(below)).for_each(unmount);
}
