//! A database in a container: which processes belong to it, and how they are killed without the container
//! daemon.
//!
//! The daemon (Docker, Podman) is the parent of a container's processes. It may hang or be gone when the
//! lease ends, so the guard does not ask it for anything. Two mechanisms still make sure that no process of
//! the container runs or will ever run:
//!
//! 1. **The processes are in cgroups whose names contain the container's id.** The daemon assigns the id when
//!    it *creates* the container, before the start. The guard finds the processes in `/proc/*/cgroup` from
//!    the first moment on: a container runtime moves the first process of a new container there before that
//!    process can do anything. SIGKILL to the first process of a PID namespace kills all processes of the
//!    namespace.
//! 2. **A gate stops a start that is under way** (the start was requested, and the daemon hangs or is slow).
//!    The gate is an empty folder that is mounted into the container and that the guard removes. If the start
//!    already has its process in the cgroup, the guard finds that process after it has removed the gate.
//!    Otherwise the start has not reached its mounts yet, and fails there for good. The gate does not depend
//!    on the image (a waiting entry point would need a program in the image), nor on the daemon (pausing a
//!    container that was just started would leave a gap).

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use rustix::time::Timespec;
use serde::{Deserialize, Serialize};

use super::process_tree::{all_processes, pid};

/// The pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A container that was created on this node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GuardedContainer {
    /// The id that the daemon has assigned: 64 hexadecimal digits.
    pub id: String,
    /// The folder without which the container can't be started.
    pub gate: PathBuf,
}

impl GuardedContainer {
    /// Whether a process is in one of the container's cgroups.
    pub fn contains(&self, process: u32) -> bool {
        let Ok(groups) = fs::read_to_string(format!("/proc/{process}/cgroup")) else { return false };
        groups.lines().any(|line| is_cgroup_of(line, &self.id))
    }

    /// Makes it impossible to start the container from now on.
    fn prevent_start(&self) -> bool {
        match fs::remove_dir(&self.gate) {
            Ok(()) => true,
            Err(e) => e.kind() == io::ErrorKind::NotFound,
        }
    }
}

/// Finds and kills the processes of a container.
///
/// A process that was seen once is remembered until it is gone. With cgroup v1, a process that exits leaves
/// all cgroups *before* it closes its files and sockets. The end of the first process shows that all
/// processes of its namespace are gone.
#[derive(Debug)]
pub struct ContainerProcesses {
    container: GuardedContainer,
    known: Mutex<BTreeMap<u32, OwnedFd>>,
}

impl ContainerProcesses {
    /// Knows no process yet.
    pub fn new(container: GuardedContainer) -> Self {
        Self { container, known: Mutex::default() }
    }

    /// The current processes of the container, including those that have not completely ended.
    pub fn list(&self) -> Vec<u32> {
        self.refresh().keys().copied().collect()
    }

    /// Sends SIGKILL to all processes of the container, without waiting. Returns their numbers.
    pub fn kill(&self) -> Vec<u32> {
        let seen = self.refresh();
        for (&process, fd) in seen.iter() {
            let _ = pidfd_send_signal(fd, Signal::KILL);
            thaw(process);
        }
        seen.keys().copied().collect()
    }

    /// Ends the container for good: when this method returns, no process of the container is left, and the
    /// container can't be started any more. Blocks. After `timeout` it returns an error with the processes
    /// that are left. The error lists none when only the gate could not be removed.
    pub fn terminate(&self, timeout: Duration) -> Result<usize, Vec<u32>> {
        let (mut ended, mut waited) = (0, Duration::ZERO);
        loop {
            // The running processes are killed first: the gate may be on a disk that hangs.
            ended = ended.max(self.kill().len());
            let shut = self.container.prevent_start();
            let left = self.kill();
            if shut && left.is_empty() {
                return Ok(ended);
            }
            if waited >= timeout {
                return Err(left);
            }
            std::thread::sleep(POLL_INTERVAL);
            waited += POLL_INTERVAL;
        }
    }

    fn refresh(&self) -> MutexGuard<'_, BTreeMap<u32, OwnedFd>> {
        let mut seen = self.known.lock();
        seen.retain(|_, fd| !has_ended(fd));
        for process in all_processes() {
            if seen.contains_key(&process) || !self.container.contains(process) {
                continue;
            }
            let Some(fd) = pid(process).and_then(|p| pidfd_open(p, PidfdFlags::empty()).ok()) else {
                continue;
            };
            // The second check is needed because another process may have got the number before the
            // descriptor was opened.
            if self.container.contains(process) && !has_ended(&fd) {
                seen.insert(process, fd);
            }
        }
        seen
    }
}

/// Whether a process has completely ended: its last thread has released all resources.
fn has_ended(process: &OwnedFd) -> bool {
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    matches!(poll(&mut [PollFd::new(process, PollFlags::IN)], Some(&at_once)), Ok(1..))
}

/// Creates a gate with a new name below `/run` (for an ordinary user: below `XDG_RUNTIME_DIR`). These folders
/// are in memory, so a disk that hangs can't keep the guard from removing the gate. The gate is created in
/// `otherwise` when there is no such folder.
pub fn new_gate(otherwise: &Path) -> io::Result<PathBuf> {
    let root = rustix::process::geteuid().is_root();
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").filter(|_| !root).map(PathBuf::from);
    let memory = if root { Some(PathBuf::from("/run")) } else { runtime };
    let places = memory.into_iter().chain([otherwise.to_owned()]).map(|p| p.join("trine-gates"));
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for place in places {
        let t = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let gate = place.join(format!("{}-{}-{}", std::process::id(), t.tv_sec, t.tv_nsec));
        match fs::create_dir_all(&place).and_then(|()| fs::create_dir(&gate)) {
            Ok(()) => return Ok(gate),
            Err(e) => last = e,
        }
    }
    Err(last)
}

/// Whether the cgroup in this line is the container's: `…/ID`, `…/docker-ID.scope`,
/// `…/libpod-ID.scope/container`. The cgroup of Podman's own process for the container,
/// `libpod-conmon-ID.scope`, does not count.
fn is_cgroup_of(line: &str, id: &str) -> bool {
    id.len() >= 32 && line.split('/').any(|part| part.contains(id) && !part.contains("conmon"))
}

/// Resumes a process of a paused container. With cgroup v1, such a process does not even react to SIGKILL.
fn thaw(process: u32) {
    let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap_or_default();
    let path = |l: &str| l.split_once(":freezer:").map(|(_, path)| path.to_owned());
    if let Some(path) = groups.lines().find_map(path) {
        let _ = fs::write(format!("/sys/fs/cgroup/freezer{path}/freezer.state"), "THAWED");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroups_of_docker_and_podman_are_known_and_no_others() {
        let id = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
        for line in
            ["4:memory:/docker/ID", "0::/system.slice/docker-ID.scope", "0::/x/libpod-ID.scope/container"]
        {
            assert!(is_cgroup_of(&line.replace("ID", id), id), "{line}");
        }
        for line in ["0::/", "0::/x/libpod-conmon-ID.scope", "0::/docker/0123"] {
            assert!(!is_cgroup_of(&line.replace("ID", id), id), "{line}");
        }
        assert!(!is_cgroup_of("0::/docker/abc", ""), "a container without a number holds nobody");
    }

    #[test]
    fn a_gate_is_shut_once_and_for_all() {
        let dir = tempfile::tempdir().unwrap();
        let gate = new_gate(dir.path()).unwrap();
        let processes = ContainerProcesses::new(GuardedContainer { id: "f".repeat(64), gate: gate.clone() });
        assert_eq!(processes.terminate(Duration::ZERO), Ok(0));
        assert!(!gate.exists());
        assert_eq!(processes.terminate(Duration::ZERO), Ok(0));
    }
}
