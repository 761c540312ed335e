//! Hardware that gets slow, fails or goes missing while its node runs. Each of these faults has a step of its
//! own, which fails unless the fault has had an effect.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;

use super::faults::disks_of;
use super::kind::FaultKind;
use super::plan::PlannedFault;
use super::workload::Workload;
use crate::cluster::{Cluster, HEALTHY_WITHIN, Options, TestDatabase};
use crate::disks::{DiskKind, MountedDisk};
use crate::throttle::Throttle;
use crate::wait::wait_until;

/// How many steps of a plan are faults of hardware, outages, or lying disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum HardwareShare {
    /// No step
    #[default]
    None,
    /// Every fifth to tenth step
    Some,
    /// Every step
    All,
}

impl HardwareShare {
    /// Adds the disks that these faults need: one for each node's data, and on two nodes one for the log of a
    /// database with its own replication.
    #[must_use]
    pub fn options(self, mut options: Options) -> Options {
        let paths: &[&'static str] = match options.database {
            _ if self == Self::None => &[],
            TestDatabase::Volume(_) => &["n1/volume", "n2/volume", "n3/volume"],
            _ => &["n1/data", "n2/data", "n3/data", "n1/wal", "n2/wal"],
        };
        options.disks.extend(paths.iter().map(|path| (*path, DiskKind::Ext4)));
        options
    }
}

/// Causes a fault, keeps it up for `hold` after its first effect, and ends it. Returns what was done.
pub(super) fn cause(
    cluster: &Cluster,
    workload: &Workload,
    fault: PlannedFault,
    node: &str,
    hold: Duration,
) -> Result<String> {
    let pick = |from: [u32; 3]| from[fault.salt as usize % 3];
    let keep_up = |throttle: Throttle| {
        wait_until("the limit to be met", HEALTHY_WITHIN, || Ok(throttle.hits()? > 0))?;
        thread::sleep(hold);
        throttle.hits()
    };
    match fault.kind {
        FaultKind::DiskThrottled => {
            let (limit, is_alone) =
                (pick([10, 20, 40]), fault.salt.is_multiple_of(2) && !cluster.is_on_volume());
            let slow = if is_alone { Cluster::slow_database_disk } else { Cluster::slow_disk };
            let writes = keep_up(slow(cluster, node, limit)?)?;
            let whose = if is_alone { "database" } else { "node" };
            Ok(format!("{node}: {writes} writes of the {whose} at {limit} a second"))
        }
        FaultKind::Starved => {
            // A standby needs little, and would not notice a higher limit.
            let stops = keep_up(cluster.starve(node, 2)?)?;
            Ok(format!("{node}: out of processor time {stops} times"))
        }
        FaultKind::MemoryShort => {
            let refusals = keep_up(cluster.limit_memory(node, 256 << 10)?)?;
            Ok(format!("{node}: out of memory {refusals} times"))
        }
        FaultKind::LinksBad => {
            let (switch, delay) = (cluster.switch(), Duration::from_millis(pick([40, 15, 2]).into()));
            let per_mille = pick([20, 100, 300]);
            switch.delay(node, delay, delay / 2)?;
            switch.lose_packets(node, per_mille)?;
            wait_until("a lost packet", HEALTHY_WITHIN, || Ok(switch.dropped_packets()? > 0))?;
            thread::sleep(hold);
            let lost = switch.dropped_packets()?;
            switch.heal()?;
            Ok(format!("{node}: packets {delay:?} late, and {lost} lost ({per_mille} of 1000)"))
        }
        _ => {
            let mut disks = disks_of(cluster, node);
            disks.retain(|disk| !disk.at().ends_with(node));
            let disk = disks.get(fault.salt as usize % disks.len().max(1)).context("no disk for the data")?;
            lose_disk(cluster, workload, fault.kind, node, disk, hold)?;
            let name = disk.at().file_name().unwrap_or_default().display();
            Ok(format!("{node}/{name}: {}", fault.kind.description()))
        }
    }
}

/// The cluster must name the disk and work without it, and the node must put nothing in its place.
fn lose_disk(
    cluster: &Cluster,
    workload: &Workload,
    kind: FaultKind,
    node: &str,
    disk: &MountedDisk,
    hold: Duration,
) -> Result<()> {
    let switch_off = || {
        cluster.kill_nodes(&[node])?;
        let _ = trine_volume::detach_stale_mounts(&cluster.node(node).data());
        disk.unmount()
    };
    match kind {
        FaultKind::DiskFails => disk.fail()?,
        FaultKind::DiskReadOnly => disk.make_read_only()?,
        FaultKind::DiskMissing => switch_off().and_then(|()| cluster.start_node(node))?,
        _ => bail!("{kind:?} is not a fault of hardware"),
    }
    let path = disk.at().to_string_lossy();
    cluster.wait_status(&format!("a degraded cluster that names {path}"), HEALTHY_WITHIN, |s| {
        let problem = s.node(node).and_then(|n| n.problem.as_ref());
        s.health == "degraded"
            && s.primary.as_deref().is_some_and(|primary| primary != node)
            && s.alarms.iter().chain(problem).any(|text| text.contains(&*path))
    })?;
    workload.wait_acknowledged(20).context("writes do not get through without the disk")?;
    thread::sleep(hold);
    // A failed file system needs a boot. One that was missing is mounted under the running agent.
    let needs_boot = kind != FaultKind::DiskMissing;
    if needs_boot {
        switch_off()?;
    }
    let mut strays = names_in(&cluster.node(node).dir)?;
    strays.retain(|name| name.starts_with("data.") || name.starts_with("volume."));
    strays.extend(names_in(disk.at())?);
    ensure!(strays.is_empty(), "without {path}, {node} has written {strays:?} to its root disk");
    disk.mount_again()?;
    if needs_boot { cluster.start_node(node) } else { Ok(()) }
}

fn names_in(dir: &Path) -> Result<Vec<String>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
