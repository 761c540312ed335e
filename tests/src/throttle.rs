//! Limits the disks, the processor or the memory of a node, with a control group of version 1 or 2.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::cluster::{Cluster, Node};
use crate::namespace::{PREFIX, is_stale};
use crate::process::{self, Process};
use crate::wait::wait_until;

const ROOT: &str = "/sys/fs/cgroup";
/// The controllers, by their names in version 1.
const DISK: &str = "blkio";
const PROCESSOR: &str = "cpu";
const MEMORY: &str = "memory";

impl Cluster {
    /// Limits the writes of a node's processes to each ext4 of the cluster.
    ///
    /// # Errors
    /// There is no such disk, or the system refuses.
    pub fn slow_disk(&self, node: &str, writes_a_second: u32) -> Result<Throttle> {
        Throttle::of_disks(&self.devices(), writes_a_second)?.hold(self.node(node), |_| true)
    }

    /// Like [`Self::slow_disk`], for one disk of [`Options::disks`](crate::Options::disks).
    ///
    /// # Errors
    /// There is no such disk, or the system refuses.
    pub fn slow_disk_at(&self, node: &str, path: &str, writes_a_second: u32) -> Result<Throttle> {
        let device = self.disk_of(path).with_context(|| format!("{path} is no disk"))?.device()?;
        Throttle::of_disks(&[device], writes_a_second)?.hold(self.node(node), |_| true)
    }

    /// Like [`Self::slow_disk`], but the agent's own writes stay fast. These include all writes to a volume.
    ///
    /// # Errors
    /// There is no such disk, or the system refuses.
    pub fn slow_database_disk(&self, node: &str, writes_a_second: u32) -> Result<Throttle> {
        Throttle::of_disks(&self.devices(), writes_a_second)?.hold(self.node(node), |p| !is_agent(p))
    }

    /// Limits the processor time of a node in each 100 ms. The kernel exempts real-time threads.
    ///
    /// # Errors
    /// The system refuses.
    pub fn starve(&self, node: &str, percent_of_a_core: u32) -> Result<Throttle> {
        let throttle = Throttle::create(PROCESSOR)?;
        let file = if is_version_2() { "cpu.max" } else { "cpu.cfs_quota_us" };
        throttle.set(file, &(percent_of_a_core * 1000).to_string())?;
        throttle.hold(self.node(node), |_| true)
    }

    /// Limits the memory that a node's database takes from now on.
    ///
    /// # Errors
    /// The system refuses.
    pub fn limit_memory(&self, node: &str, bytes: u64) -> Result<Throttle> {
        let throttle = Throttle::create(MEMORY)?;
        throttle.limit_bytes(bytes)?;
        throttle.hold(self.node(node), |p| !is_agent(p) && !p.title.contains(" guard "))
    }

    /// Like [`Self::limit_memory`], with the agent in the same control group, as under systemd.
    ///
    /// # Errors
    /// The system refuses.
    pub fn limit_node_memory(&self, node: &str, bytes: u64) -> Result<Throttle> {
        let throttle = Throttle::create(MEMORY)?;
        throttle.limit_bytes(bytes)?;
        throttle.hold(self.node(node), |_| true)
    }
}

fn is_agent(process: &Process) -> bool {
    process.title.contains(" agent ")
}

/// A limit for a node's processes, also for those that start later. A node can have one at a time.
#[derive(Debug)]
#[must_use = "the limit ends when the value is dropped"]
pub struct Throttle {
    controller: &'static str,
    group: PathBuf,
    devices: Vec<String>,
    /// The thread that looks for new processes. It ends when the sender is dropped.
    watcher: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Throttle {
    fn create(controller: &'static str) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let group = parent(controller).join(format!("{PREFIX}-{}-{number}", process::own_id()));
        fs::create_dir(&group).with_context(|| format!("making the control group {}", group.display()))?;
        Ok(Self { controller, group, devices: Vec::new(), watcher: None })
    }

    fn of_disks(devices: &[String], writes_a_second: u32) -> Result<Self> {
        ensure!(!devices.is_empty(), "only an ext4 can be slow: add one to Options::disks");
        let mut throttle = Self::create(DISK)?;
        throttle.devices = devices.to_vec();
        throttle.limit_writes(writes_a_second)?;
        Ok(throttle)
    }

    fn limit_writes(&self, a_second: u32) -> Result<()> {
        let (file, key) =
            if is_version_2() { ("io.max", "wiops=") } else { ("blkio.throttle.write_iops_device", "") };
        self.devices.iter().try_for_each(|device| self.set(file, &format!("{device} {key}{a_second}")))
    }

    /// Changes a limit of memory.
    ///
    /// # Errors
    /// The system refuses.
    pub fn limit_bytes(&self, bytes: u64) -> Result<()> {
        self.set(if is_version_2() { "memory.max" } else { "memory.limit_in_bytes" }, &bytes.to_string())
    }

    fn set(&self, file: &str, value: &str) -> Result<()> {
        let path = self.group.join(file);
        fs::write(&path, value)
            .with_context(|| format!("writing {value} to {} (is its controller enabled?)", path.display()))
    }

    fn hold(mut self, node: &Node, is_meant: fn(&Process) -> bool) -> Result<Self> {
        let (node, list, mut seen) = (node.clone(), members(&self.group), BTreeSet::new());
        let mut catch = move || {
            // The test's own commands name the node's directory, too.
            let is_command = |p: &Process| p.parent == process::own_id() && !is_agent(p);
            for process in node.processes().iter().filter(|p| is_meant(p) && !is_command(p)) {
                for id in member_ids(process.pid).into_iter().filter(|id| seen.insert(id.clone())) {
                    // It may have ended, or be a real-time thread.
                    let _ = fs::write(&list, id);
                }
            }
        };
        catch();
        let (stop, stopped) = mpsc::channel::<()>();
        let watcher = thread::Builder::new().spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                catch();
            }
        })?;
        self.watcher = Some((stop, watcher));
        Ok(self)
    }

    /// The number of writes that have met the limit, or how often processor time or memory ran out.
    ///
    /// # Errors
    /// The group's counters can't be read.
    pub fn hits(&self) -> Result<u64> {
        let (file, key) = match self.controller {
            PROCESSOR => ("cpu.stat", "nr_throttled "),
            MEMORY if is_version_2() => ("memory.events", "max "),
            MEMORY => ("memory.failcnt", ""),
            _ if is_version_2() => ("io.stat", "wios="),
            _ => ("blkio.throttle.io_serviced", "Write "),
        };
        let text = fs::read_to_string(self.group.join(file))?;
        let lines = text.lines().filter(|line| {
            self.devices.is_empty() || self.devices.iter().any(|d| line.starts_with(&format!("{d} ")))
        });
        Ok(lines.filter_map(|line| line.split_once(key)?.1.split(' ').next()?.parse::<u64>().ok()).sum())
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // Lets the writes go that wait already.
        let _ = self.limit_writes(u32::MAX);
        if let Some((stop, watcher)) = self.watcher.take() {
            drop(stop);
            let _ = watcher.join();
        }
        remove(self.controller, &self.group);
    }
}

fn is_version_2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// The group of this process.
fn home(controller: &str) -> PathBuf {
    let controller = if is_version_2() { "" } else { controller };
    let root = Path::new(ROOT).join(controller);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let own = groups.lines().find_map(|line| {
        let (names, path) = line.split_once(':')?.1.split_once(":/")?;
        names.split(',').any(|name| name == controller).then(|| root.join(path))
    });
    // A container may see its own group as the root.
    own.filter(|own| own.exists()).unwrap_or(root)
}

/// Where the tests make their groups. In version 2, only the root has both processes and limited children.
fn parent(controller: &str) -> PathBuf {
    if is_version_2() { PathBuf::from(ROOT) } else { home(controller) }
}

/// The list of a group's members. In version 1 they are threads, because it would refuse a whole process for
/// one real-time thread.
fn members(group: &Path) -> PathBuf {
    group.join(if is_version_2() { "cgroup.procs" } else { "tasks" })
}

fn member_ids(pid: u32) -> Vec<String> {
    if is_version_2() {
        return vec![pid.to_string()];
    }
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| thread.file_name().into_string().ok()).collect()
}

fn remove(controller: &str, group: &Path) {
    let outside = members(&home(controller));
    let _ = wait_until("a control group to be empty", Duration::from_secs(10), || {
        for id in fs::read_to_string(members(group)).unwrap_or_default().lines() {
            let _ = fs::write(&outside, id);
        }
        Ok(fs::remove_dir(group).is_ok() || !group.exists())
    });
}

/// Removes the groups that killed test runs have left.
pub fn remove_stale() {
    for controller in [DISK, PROCESSOR, MEMORY] {
        for group in fs::read_dir(parent(controller)).into_iter().flatten().flatten() {
            if is_stale(&group.file_name().to_string_lossy()) {
                remove(controller, &group.path());
            }
        }
    }
}
