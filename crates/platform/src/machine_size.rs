//! What a machine, or the control group of this process, has for a database.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The resources of a machine, and how many nodes share them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineSize {
    /// The memory in bytes, within the limit of the control group.
    pub memory: u64,
    /// The cores, within the limit of the control group.
    pub cores: u64,
    /// The size of the disk with the database's log, in bytes.
    pub disk: u64,
    /// Equal for all processes that draw on the same memory, also across namespaces.
    pub id: String,
    /// How many nodes of the cluster run here. At least 1.
    pub nodes: u64,
}

impl MachineSize {
    /// A machine for one node.
    #[must_use]
    pub const fn new(memory: u64, cores: u64, disk: u64) -> Self {
        Self { memory, cores, disk, id: String::new(), nodes: 1 }
    }

    /// Measures this machine. `log` is the folder of the database's log, and need not exist yet. Blocks.
    #[must_use]
    pub fn read(log: &Path) -> Self {
        let disk = log.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok());
        let disk = disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        let machine = rustix::system::sysinfo();
        let total = u128::from(machine.totalram) * u128::from(machine.mem_unit);
        let total = u64::try_from(total).unwrap_or(u64::MAX);
        let limit = own_limit(&MEMORY).filter(|(limit, _)| *limit < total);
        let limit = limit.and_then(|(limit, group)| Some((limit, group.metadata().ok()?.ino())));
        let (memory, group) = limit.unwrap_or((total, 0));
        let id = format!("{} {group}", text("/proc/sys/kernel/random/boot_id").trim());
        Self { id, ..Self::new(memory, cores, disk) }
    }

    /// The same machine with this many nodes.
    #[must_use]
    pub fn shared_by(self, nodes: u64) -> Self {
        Self { nodes: nodes.max(1), ..self }
    }
}

/// The memory that the kernel can't reclaim and its limit, in bytes: of the machine, or of this process's
/// control group if that has less left. Blocks.
#[must_use]
pub fn memory_in_use() -> Option<(u64, u64)> {
    let field = |text: &str, name: &str| {
        text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok())
    };
    let info = text("/proc/meminfo");
    let total = field(&info, "MemTotal:")? << 10;
    // ZFS gives its cache back down to `c_min`, but the kernel does not count it as available.
    let arc = text("/proc/spl/kstat/zfs/arcstats");
    let of_arc = |name: &str| {
        arc.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().last()?.parse::<u64>().ok())
    };
    let cache = of_arc("size ").unwrap_or(0).saturating_sub(of_arc("c_min ").unwrap_or(0));
    let machine = (total.saturating_sub((field(&info, "MemAvailable:")? << 10) + cache), total);
    let group = own_limit(&MEMORY).filter(|(limit, _)| *limit <= total).and_then(|(limit, group)| {
        let files = ["memory.current", "memory.usage_in_bytes"];
        let charged = files.into_iter().find_map(|file| field(&text(group.join(file)), ""))?;
        let counts = text(group.join("memory.stat"));
        // In version 1, only the counts with a prefix include the groups below.
        let count = |name: &str| field(&counts, &format!("total_{name}")).or_else(|| field(&counts, name));
        let cache: u64 =
            ["active_file ", "inactive_file ", "slab_reclaimable "].into_iter().filter_map(count).sum();
        Some((charged.saturating_sub(cache), limit))
    });
    group.into_iter().chain([machine]).min_by_key(|(used, limit)| limit.saturating_sub(*used))
}

/// The name and PID of the process with the most private memory, and the bytes of this memory. Blocks.
#[must_use]
pub fn largest_process() -> Option<(String, u64)> {
    let sizes = fs::read_dir("/proc").ok()?.flatten().filter_map(|process| {
        let status = text(process.path().join("status"));
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let kib: u64 = field("RssAnon:")?.trim_end_matches(" kB").parse().ok()?;
        Some((format!("{} (PID {})", field("Name:")?, field("Tgid:")?), kib << 10))
    });
    sizes.max_by_key(|(_, bytes)| *bytes)
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The CPU limit of this process's control group, in millicores. Blocks.
#[must_use]
pub fn cpu_limit() -> Option<u32> {
    own_limit(&CPU).and_then(|(millicores, _)| millicores.try_into().ok())
}

/// A controller of control groups, and how the limit is read from the folder of a group.
struct Controller(&'static str, fn(&Path) -> Option<u64>);

const MEMORY: Controller = Controller("memory", |group| {
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    files.into_iter().filter_map(|file| text(group.join(file)).trim().parse().ok()).min()
});

const CPU: Controller = Controller("cpu", |group| {
    // Version 2 has both numbers in one file.
    let both =
        ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| text(group.join(file))).concat();
    let mut numbers = both.split_whitespace().map(|number| number.parse::<u64>().ok());
    numbers.next()??.saturating_mul(1000).checked_div(numbers.next()??)
});

fn own_limit(controller: &Controller) -> Option<(u64, PathBuf)> {
    let groups = text("/proc/self/cgroup");
    // `ip netns exec` mounts a /sys without the control groups.
    let mounts = ["/sys/fs/cgroup", "/proc/1/root/sys/fs/cgroup"].map(Path::new);
    mounts.into_iter().find_map(|mount| lowest_limit(controller, mount, &groups))
}

/// The lowest limit of a process's control group and of those above it, with the folder of the group that
/// sets it. `groups` is the text of `/proc/PID/cgroup`. A container sees its own group at the root of
/// `mount`.
fn lowest_limit(Controller(name, read): &Controller, mount: &Path, groups: &str) -> Option<(u64, PathBuf)> {
    let mut limits = Vec::new();
    for (controllers, path) in groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let root = match controllers {
            "" => mount.to_owned(),
            _ if controllers.split(',').any(|other| other == *name) => mount.join(name),
            _ => continue,
        };
        let above = Path::new(path.trim_start_matches('/')).ancestors().map(|path| root.join(path));
        limits.extend(above.filter_map(|group| Some((read(&group)?, group))));
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_above_a_process_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "2000\n"),
            ("pod/db/memory.max", "max\n"),
            ("pod/db/memory.high", "3000\n"),
            ("other/memory.max", "1\n"),
            ("memory/memory.limit_in_bytes", "4000\n"),
            ("pod/cpu.max", "50000 200000\n"),
            ("pod/db/cpu.max", "max 100000\n"),
            ("cpu/cpu.cfs_quota_us", "-1\n"),
            ("cpu/cpu.cfs_period_us", "100000\n"),
            ("cpu/other/cpu.cfs_quota_us", "150000\n"),
            ("cpu/other/cpu.cfs_period_us", "100000\n"),
        ] {
            let path = mount.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, limit).unwrap();
        }
        let limit = |groups| lowest_limit(&MEMORY, mount.path(), groups);
        assert_eq!(limit("0::/pod/db\n"), Some((2000, mount.path().join("pod"))));
        assert_eq!(limit("5:cpu:/other\n4:memory:/docker/1234\n").unwrap().0, 4000);
        assert_eq!(limit("0::/\n"), None);
        let cpu = |groups| lowest_limit(&CPU, mount.path(), groups).map(|(millicores, _)| millicores);
        assert_eq!(["0::/pod/db", "5:cpu,cpuacct:/other", "5:cpu:/"].map(cpu), [Some(250), Some(1500), None]);
    }
}
