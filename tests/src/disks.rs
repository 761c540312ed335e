//! File systems for the directories of single nodes. Tests make them too small, hang, fail or go missing.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::namespace::run;
use crate::wait::{now_ns, wait_until};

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
    /// The same with `lost+found`, as a new disk has.
    Ext4,
}

/// The file system of one node. Dropping the value thaws and unmounts the file system.
#[derive(Debug)]
pub struct MountedDisk {
    at: PathBuf,
    kind: DiskKind,
    /// The file below an ext4. It has no name, so it ends with the test and the mount.
    image: Mutex<Option<File>>,
}

impl MountedDisk {
    /// Creates a file system, and mounts it at `at`.
    ///
    /// # Errors
    /// The system refuses.
    pub fn mount(kind: DiskKind, at: &Path) -> Result<Self> {
        fs::create_dir_all(at)?;
        let made = Self { at: at.canonicalize()?, kind, image: Mutex::default() };
        made.format()?;
        Ok(made)
    }

    fn format(&self) -> Result<()> {
        let options = match self.kind {
            DiskKind::Small(mib) => format!("size={mib}m,mode=755"),
            DiskKind::FewFiles(most) => format!("size=1024m,nr_inodes={most},mode=755"),
            DiskKind::Freezable | DiskKind::Ext4 => {
                self.mount_image(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]))?;
                if self.kind == DiskKind::Freezable {
                    fs::remove_dir(self.at.join("lost+found"))?;
                }
                return Ok(());
            }
        };
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &options, "trinetest"]).arg(&self.at)).map(drop)
    }

    /// Mounts a new image. `fill` gets its path as the last argument.
    fn mount_image(&self, fill: &mut Command) -> Result<()> {
        // Beside the mount point, it could be on another disk of the test, and share that disk's faults.
        let root = crate::cluster::test_root();
        fs::create_dir_all(&root)?;
        let path = root.join(format!("{}-{}.img", std::process::id(), now_ns()));
        let image = File::create(&path).with_context(|| format!("making {}", path.display()))?;
        image.set_len(8 << 30)?;
        let mounted = run(fill.arg(&path))
            .and_then(|_| run(Command::new("mount").args(["-o", "loop"]).args([&path, &self.at])));
        // The loop device keeps the file open. The system removes the device with the last mount.
        fs::remove_file(&path)?;
        *self.image.lock().unwrap() = Some(image);
        mounted.map(drop)
    }

    /// The mount point, for a fault. Without the mount, the fault would hit the machine's own file system.
    fn mounted(&self) -> Result<&Path> {
        ensure!(mount_points().contains(&self.at), "{} is not mounted", self.at.display());
        Ok(&self.at)
    }

    /// The numbers of the loop device, as `MAJOR:MINOR`.
    pub(crate) fn device(&self) -> Result<String> {
        ensure!(self.image.lock().unwrap().is_some(), "{} is no ext4", self.at.display());
        let device = rustix::fs::stat(self.mounted()?)?.st_dev;
        Ok(format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device)))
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
    /// after `meanwhile`, which must end the processes that use it.
    ///
    /// # Errors
    /// The system refuses.
    pub fn cut_power(&self, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
        self.fail()?;
        meanwhile()?;
        self.mount_again()
    }

    /// Makes an ext4 answer with I/O errors. All is lost that was not flushed.
    ///
    /// # Errors
    /// The system refuses.
    pub fn fail(&self) -> Result<()> {
        // EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH.
        let script = "import fcntl, os, struct, sys\n\
                      fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, struct.pack('I', 2))";
        run(Command::new("python3").args(["-c", script]).arg(self.mounted()?)).map(drop)
    }

    /// Turns an ext4 read-only as an error does, even if files are open for writing.
    ///
    /// # Errors
    /// The system refuses.
    pub fn make_read_only(&self) -> Result<()> {
        run(Command::new("mount").args(["-o", "remount,abort"]).arg(self.mounted()?)).map(drop)
    }

    /// Leaves the bare mount point, as after a boot without the disk. No process should use the disk.
    ///
    /// # Errors
    /// The system refuses.
    pub fn unmount(&self) -> Result<()> {
        if let Ok(at) = self.mounted() {
            // `umount` flushes nothing while another mount namespace has the file system. A failed one can't
            // be flushed.
            let _ = run(Command::new("sync").arg("-f").arg(at));
            unmount(at);
        }
        ensure!(self.mounted().is_err(), "{} is still mounted", self.at.display());
        Ok(())
    }

    /// Mounts the file system anew, as a boot does. An ext4 works again, and a tmpfs is empty.
    ///
    /// # Errors
    /// The system refuses.
    pub fn mount_again(&self) -> Result<()> {
        self.unmount()?;
        let Some(old) = self.image.lock().unwrap().take() else { return self.format() };
        // Another mount namespace may still have the old file system, and `mount` would use its device again.
        let path = format!("/proc/{}/fd/{}", std::process::id(), old.as_raw_fd());
        self.mount_image(Command::new("cp").args(["--sparse=always", &path]))
    }

    /// Puts a new, empty file system in the place of this one.
    ///
    /// # Errors
    /// The system refuses.
    pub fn mount_empty(&self) -> Result<()> {
        self.unmount()?;
        self.format()
    }

    /// Makes the file system hang.
    ///
    /// # Errors
    /// The system refuses.
    pub fn freeze(&self) -> Result<()> {
        run(Command::new("fsfreeze").arg("-f").arg(self.mounted()?)).map(drop)
    }

    /// Ends the hang. Operations that waited go on.
    ///
    /// # Errors
    /// The file system did not hang.
    pub fn thaw(&self) -> Result<()> {
        thaw(self.mounted()?)
    }
}

impl Drop for MountedDisk {
    fn drop(&mut self) {
        unmount(&self.at);
    }
}

fn thaw(at: &Path) -> Result<()> {
    run(Command::new("fsfreeze").arg("-u").arg(at)).map(drop)
}

/// Thaws and unmounts a file system. It can't be unmounted while a process waits for it.
fn unmount(at: &Path) {
    if !mount_points().iter().any(|point| point == at) {
        return;
    }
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
    mount_points().iter().rev().filter(|point| point.starts_with(below)).for_each(|point| unmount(point));
}

/// All mount points, the oldest first.
fn mount_points() -> Vec<PathBuf> {
    trine_platform::mount_table().into_iter().map(|mount| mount.at).collect()
}
