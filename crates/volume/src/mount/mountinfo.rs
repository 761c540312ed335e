//! Finds and ends mounts through the system's table of them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use trine_platform::{MountEntry, mount_table};

use super::{MountError, device};

/// Returns the topmost mount at a path, which must not contain symbolic links. `None` if nothing is mounted
/// there.
pub(super) fn topmost_mount(at: &Path) -> Option<MountEntry> {
    mount_table().into_iter().rfind(|entry| entry.at == at)
}

/// Ends a volume that another process serves: calls that hang in the mount fail. This is needed if that
/// process is stopped, and the processes that wait for it must end. Never waits for the mount itself. The
/// mount stays in place, but is dead. Returns false if no volume is mounted there.
///
/// # Errors
/// The mount can't be ended.
pub fn abort_mount(at: &Path) -> io::Result<bool> {
    let Some(entry) = resolve_mount_point(at)
        .and_then(|real| topmost_mount(&real))
        .filter(|entry| entry.kind == "fuse.trine")
    else {
        return Ok(false);
    };
    end_connection(entry.minor).or_else(|_| device::abort(&entry.at))?;
    Ok(true)
}

/// Ends a mount in all mount namespaces. Not every machine has the file for this.
pub(super) fn end_connection(minor: u32) -> io::Result<()> {
    fs::write(format!("/sys/fs/fuse/connections/{minor}/abort"), "1")
}

/// Returns a mount point's path without symbolic links. Does not access the mount itself, because the mount
/// can be dead or hang.
fn resolve_mount_point(at: &Path) -> Option<PathBuf> {
    Some(fs::canonicalize(at.parent()?).ok()?.join(at.file_name()?))
}

/// Detaches mounts that a dead process has left at this path ("Transport endpoint is not connected"). Mounts
/// that are still served stay.
///
/// # Errors
/// The mount can't be detached.
pub fn detach_stale_mounts(at: &Path) -> Result<(), MountError> {
    // The path of a dead mount can't be resolved, but the path of its parent directory can.
    let real = fs::canonicalize(at).ok().or_else(|| resolve_mount_point(at));
    let Some(real) = real else { return Ok(()) };
    while let Some(entry) = topmost_mount(&real) {
        if !entry.kind.starts_with("fuse") || !is_dead(&real) {
            break;
        }
        tracing::warn!(at = %real.display(), kind = entry.kind, "detaching the mount of a dead process");
        device::detach(&real).map_err(|error| MountError::Stuck { at: real.clone(), error })?;
    }
    Ok(())
}

/// Whether no process serves the mount any more. A mount that does not answer may still be served.
fn is_dead(at: &Path) -> bool {
    let (answer, wait) = mpsc::channel();
    let at = at.to_owned();
    // A call to a mount hangs if the serving process is stopped. So the call runs on its own thread, which
    // may hang.
    let asked = thread::Builder::new().name("trine-stale".into()).spawn(move || {
        answer.send(rustix::fs::statfs(&at).err()).ok();
    });
    asked.is_ok()
        && matches!(wait.recv_timeout(Duration::from_secs(2)), Ok(Some(Errno::NOTCONN | Errno::CONNABORTED)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_mounted_is_found() {
        assert!(topmost_mount(Path::new("/proc")).is_some());
        assert_eq!(topmost_mount(Path::new("/proc/self")), None);
    }
}
