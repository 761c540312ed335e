//! Causes the faults of a plan, and repairs them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::process::Signal;

use super::effects::{self, FaultEvidence, Victims};
use super::kind::{FaultKind, FaultTarget};
use super::plan::{PlannedFault, TortureStep};
use super::{foreign_replica, user_faults};
use crate::cluster::{Cluster, DATABASE_PORT, PEER_PORT, TestDatabase};
use crate::disks::MountedDisk;
use crate::process::{self, Process};
use crate::status::StatusOutput;
use crate::wait::wait_until;

/// How long a slow disk hangs, and how long it works in between.
const SLOW: (Duration, Duration) = (Duration::from_millis(250), Duration::from_millis(100));

/// The ways in which a link half works, with their rules for iptables.
const HALF_LINKS: [(&str, &str); 5] = [
    ("connections dropped", "--dports PORTS -j DROP"),
    ("connections reset", "--dports PORTS -j REJECT --reject-with tcp-reset"),
    ("new connections dropped", "--dports PORTS -m tcp --syn -j DROP"),
    ("new connections rejected", "--dports PORTS -m tcp --syn -j REJECT"),
    ("large packets dropped", "--ports PORTS -m length --length 1001: -j DROP"),
];

/// The nodes that a step affects. They are determined when the step begins, because they depend on who is the
/// primary.
#[derive(Clone, Debug)]
pub struct AffectedNodes {
    /// The node that the faults affect. If they affect all nodes: the primary.
    pub node: String,
    /// The other two nodes.
    pub others: [String; 2],
    /// The primary when the step began.
    pub primary: String,
    /// The epoch when the step began.
    pub epoch: u64,
}

impl AffectedNodes {
    /// Determines the nodes of a step from the status of the cluster.
    ///
    /// # Errors
    /// There is no primary, or not three nodes.
    pub fn of(step: &TortureStep, status: &StatusOutput) -> Result<Self> {
        let primary = status.primary.clone().context("there is no primary")?;
        let standbys = status.standbys();
        let node = match step.on {
            FaultTarget::Primary | FaultTarget::Cluster => primary.clone(),
            FaultTarget::Standby => {
                standbys.get(step.salt as usize % 2).context("there is no standby")?.clone()
            }
            FaultTarget::Shipper => {
                let shipper = status.more.get("store").and_then(|store| store["shipper"].as_str());
                shipper.context("there is no shipper")?.to_owned()
            }
        };
        let mut others = status.nodes.iter().map(|n| n.name.clone()).filter(|n| *n != node);
        let (Some(a), Some(b)) = (others.next(), others.next()) else {
            bail!("a cluster of three is needed")
        };
        Ok(Self { node, others: [a, b], primary, epoch: status.epoch })
    }

    fn other(&self, salt: u32) -> &str {
        &self.others[salt as usize % 2]
    }
}

/// The damage of a step that has to be repaired.
#[derive(Debug, Default)]
pub struct Damage {
    /// Nodes whose processes were all killed.
    lost: BTreeSet<String>,
    /// Nodes of which only the agent was killed.
    agents: BTreeSet<String>,
    /// Nodes whose disk hangs. Every process that changes a file there waits, this process included.
    hung: BTreeSet<String>,
    /// Nodes with a network fault. Their commits may wait.
    cut: BTreeSet<String>,
}

/// The path of the file that fills a disk.
fn filler(disk: &MountedDisk) -> PathBuf {
    disk.at().join("filler")
}

/// The file systems of a node's directory, its data and its log, as far as it has them.
pub(super) fn disks_of<'a>(cluster: &'a Cluster, node: &str) -> Vec<&'a MountedDisk> {
    let places = ["", "/data", "/volume", "/wal"];
    places.iter().filter_map(|place| cluster.disk_of(&format!("{node}{place}"))).collect()
}

fn disk<'a>(cluster: &'a Cluster, node: &str, salt: u32) -> Result<&'a MountedDisk> {
    let disks = disks_of(cluster, node);
    let chosen = disks.get(salt as usize % disks.len().max(1));
    chosen.copied().with_context(|| format!("{node} has no file system of its own"))
}

/// Returns a process of the database, but never its first process. The process that holds the database's
/// container counts, too.
fn database_process(cluster: &Cluster, node: &str, salt: u32) -> Result<Process> {
    let first = cluster.database(node)?;
    let mut found: Vec<Process> = process::tree(first).into_iter().filter(|p| p.pid != first).collect();
    if cluster.is_on_volume() {
        found.extend(cluster.guarded(node).ok().filter(|p| p.pid != first));
    }
    found.sort_by_key(|p| p.pid);
    let at = salt as usize % found.len().max(1);
    if found.is_empty() {
        bail!("{node}'s database has no processes of its own")
    } else {
        Ok(found.swap_remove(at))
    }
}

/// Kills every process of these nodes, as a power failure would. A process that waits for a hanging disk ends
/// only when the disk works again.
fn kill_everything(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    let there: Vec<Process> = nodes.iter().flat_map(|n| cluster.node(n).processes()).collect();
    process::kill_all(&there)?;
    // Also kills the processes that have been started in the meantime.
    let there: Vec<Process> = nodes.iter().flat_map(|n| cluster.node(n).processes()).collect();
    process::kill_all(&there)
}

/// Ends these nodes at once. Their disks lose all that was not flushed, and are mounted again as at a boot.
/// Returns whether a write was really lost.
fn cut_power(cluster: &Cluster, nodes: &[&str]) -> Result<bool> {
    let unflushed = cluster.node(nodes[0]).dir.join("unflushed");
    fs::write(&unflushed, "written")?;
    // No process may react to the errors of a disk that has gone before it.
    let running: Vec<Process> = nodes.iter().flat_map(|n| cluster.node(n).processes()).collect();
    running.iter().for_each(|p| drop(process::signal(p.pid, Signal::STOP)));
    let disks: Vec<&MountedDisk> = nodes.iter().flat_map(|n| disks_of(cluster, n)).collect();
    let mounts: Vec<PathBuf> = nodes.iter().map(|n| cluster.node(n).data()).collect();
    disks.iter().rev().try_for_each(|disk| disk.fail())?;
    process::kill_all(&running)?;
    cluster.kill_nodes(nodes)?;
    if cluster.is_on_volume() {
        mounts.iter().for_each(|at| drop(trine_volume::detach_stale_mounts(at)));
    }
    // A node's other disks are mounted within its first one.
    disks.iter().rev().try_for_each(|disk| disk.unmount())?;
    disks.iter().try_for_each(|disk| disk.mount_again())?;
    let is_lost = !fs::read(&unflushed).is_ok_and(|left| left == b"written");
    let _ = fs::remove_file(unflushed);
    Ok(is_lost)
}

/// Begins a fault. Returns a description of what was done, and what shows whether it takes effect.
///
/// # Errors
/// The fault is not possible now, for example because the process does not run.
pub fn inject<'a>(
    cluster: &'a Cluster,
    fault: PlannedFault,
    affected: &'a AffectedNodes,
    damage: &mut Damage,
) -> Result<(String, FaultEvidence<'a>)> {
    let node = affected.node.as_str();
    let other = affected.other(fault.salt);
    let all: Vec<&str> = cluster.nodes().iter().map(|n| n.name.as_str()).collect();
    let at = |what: &str| format!("{node}: {what}");
    let gone = |victims: Victims| FaultEvidence::when(move || Ok(victims.are_gone()));
    let stopped = |victims: Victims| FaultEvidence::when(move || Ok(victims.are_stopped()));
    let known = |has_effect: bool| FaultEvidence::when(move || Ok(has_effect));
    let send = |pid: u32, signal: Signal, what: &str| -> Result<(String, FaultEvidence<'a>)> {
        let victim = Victims::of([pid]);
        cluster.signal(pid, signal)?;
        let (how, evidence) =
            if signal == Signal::KILL { ("killed", gone(victim)) } else { ("frozen", stopped(victim)) };
        Ok((at(&format!("{what} ({pid}) {how}")), evidence))
    };
    let mut lose = |nodes: &[&str]| {
        damage.lost.extend(nodes.iter().map(|n| (*n).to_owned()));
        Victims::of_nodes(cluster, nodes)
    };
    match fault.kind {
        FaultKind::DatabaseKilled => send(cluster.database(node)?, Signal::KILL, "database"),
        FaultKind::DatabaseFrozen => send(cluster.database(node)?, Signal::STOP, "database"),
        FaultKind::GuardKilled => send(cluster.guard(node)?, Signal::KILL, "guard"),
        FaultKind::GuardFrozen => send(cluster.guard(node)?, Signal::STOP, "guard"),
        FaultKind::AgentFrozen => send(cluster.agent(node)?, Signal::STOP, "agent"),
        FaultKind::AgentKilled => {
            damage.agents.insert(node.to_owned());
            send(cluster.agent(node)?, Signal::KILL, "agent")
        }
        FaultKind::ProcessKilled | FaultKind::ProcessFrozen => {
            let signal = if fault.kind == FaultKind::ProcessKilled { Signal::KILL } else { Signal::STOP };
            let process = database_process(cluster, node, fault.salt)?;
            send(process.pid, signal, &process.title)
        }
        FaultKind::NodeFrozen => {
            let victims = Victims::of_nodes(cluster, &[node]);
            cluster.signal_node(node, Signal::STOP)?;
            Ok((at("every process frozen"), stopped(victims)))
        }
        FaultKind::NodeLost => {
            let victims = lose(&[node]);
            kill_everything(cluster, &[node])?;
            Ok((at("every process killed"), gone(victims)))
        }
        FaultKind::NodeSilent => {
            let victims = lose(&[node]);
            let silence = || cluster.silence(node).map(|()| at("silent, and every process killed"));
            let (what, dropped) = effects::with_dropped_packets(cluster, silence)?;
            Ok((what, if victims.are_gone() { dropped } else { known(false) }))
        }
        FaultKind::PowerCut => {
            let victims = lose(&[node]);
            let silence = || cluster.switch().cut(node).map(|()| at("silent, and unflushed writes lost"));
            let (what, dropped) = effects::with_dropped_packets(cluster, silence)?;
            Ok((
                what,
                if cut_power(cluster, &[node])? && victims.are_gone() { dropped } else { known(false) },
            ))
        }
        FaultKind::PowerCutOfAll => {
            let victims = lose(&all);
            let has_effect = cut_power(cluster, &all)? && victims.are_gone();
            Ok(("every node off, and unflushed writes lost".to_owned(), known(has_effect)))
        }
        FaultKind::CopyWiped => {
            let victims = lose(&[node]);
            cluster.kill_nodes(&[node])?;
            let copy = cluster.node(node).home().join(if cluster.is_on_volume() { "volume" } else { "data" });
            let had_files = fs::read_dir(&copy)?.next().is_some();
            fs::remove_dir_all(&copy)?;
            let has_effect = had_files && !copy.exists() && victims.are_gone();
            Ok((at("every process killed, and the copy removed"), known(has_effect)))
        }
        FaultKind::TwoLost => {
            let victims = lose(&[node, other]);
            kill_everything(cluster, &[node, other])?;
            Ok((format!("{node}, {other}: every process killed"), gone(victims)))
        }
        FaultKind::PowerOff => {
            let victims = lose(&all);
            kill_everything(cluster, &all)?;
            Ok(("every process of every node killed".to_owned(), gone(victims)))
        }
        FaultKind::DiskHangs => {
            let disk = disk(cluster, node, fault.salt)?;
            disk.freeze()?;
            damage.hung.insert(node.to_owned());
            Ok((at("disk hangs"), FaultEvidence::when(move || Ok(effects::blocks_writes(disk)))))
        }
        FaultKind::DiskSlow => {
            let disk = disk(cluster, node, fault.salt)?;
            let work = FaultEvidence::of_work(move |stop, has_effect| {
                slow_disk(disk, stop, has_effect);
                Ok(())
            });
            Ok((at("disk slow"), work))
        }
        FaultKind::DiskFull | FaultKind::CantStart | FaultKind::LogReset | FaultKind::LoginsRefused
            if damage.hung.contains(node) =>
        {
            bail!("{node}'s disk hangs")
        }
        FaultKind::DiskFull => {
            let disk = disk(cluster, node, fault.salt)?;
            fill_disk(disk)?;
            Ok((at("disk full"), FaultEvidence::when(move || is_full(disk))))
        }
        FaultKind::MountLost => Ok((at("mount torn off"), known(break_mount(cluster, node)?))),
        FaultKind::CantStart => {
            let failed_start = user_faults::failed_start(cluster, node);
            if cluster.is_on_volume() {
                user_faults::block_run_folder(cluster, node)?;
                return Ok((at("database killed, and its folder run/db made immutable"), failed_start));
            }
            user_faults::block_socket(cluster, node)?;
            Ok((at("database killed, and its socket's place taken"), failed_start))
        }
        // When the log is reset, the database acknowledges all commits that wait (docs/mariadb.md).
        FaultKind::LogReset if damage.cut.contains(node) => bail!("{node}'s commits wait for the network"),
        FaultKind::LogReset => {
            let newest = user_faults::reset_log(cluster, node)?;
            Ok((at("log reset"), FaultEvidence::when(move || Ok(newest.metadata()?.nlink() == 0))))
        }
        FaultKind::LoginsRefused => {
            let database = cluster.database(node)?;
            user_faults::refuse_logins(cluster, node)?;
            let is_refused =
                move || Ok(user_faults::is_login_refused(cluster, node) && Process::alive(database));
            Ok((at("logins refused"), FaultEvidence::when(is_refused)))
        }
        FaultKind::WaitsCancelled => {
            let work =
                FaultEvidence::of_work(move |stop, hit| user_faults::cancel_waits(cluster, node, stop, hit));
            Ok((at(fault.kind.description()), work))
        }
        FaultKind::ReaderInTheWay => {
            let work =
                FaultEvidence::of_work(move |stop, hit| user_faults::block_replay(cluster, node, stop, hit));
            Ok((at(fault.kind.description()), work))
        }
        FaultKind::FalseStandby => {
            let work = FaultEvidence::of_work(move |stop, hit| match cluster.test_database() {
                TestDatabase::Postgres => user_faults::receive_log(cluster, node, other, stop, hit),
                _ => foreign_replica::acknowledge_log(cluster, node, stop, hit),
            });
            Ok((at(fault.kind.description()), work))
        }
        FaultKind::Isolated
        | FaultKind::CutFromNodes
        | FaultKind::Deaf
        | FaultKind::Mute
        | FaultKind::PairCut
        | FaultKind::HalfPairCut
        | FaultKind::PeersCut
        | FaultKind::ReplicationCut
        | FaultKind::PacketLoss
        | FaultKind::LinkHalfWorks
        | FaultKind::AllCut => {
            damage.cut.insert(node.to_owned());
            effects::with_dropped_packets(cluster, || cut(cluster, fault, affected))
        }
        // These get their evidence from `commands`, `hardware`, `lying_disk` and the step itself.
        FaultKind::Switchover
        | FaultKind::Failover
        | FaultKind::Rebuild
        | FaultKind::RollingRestart
        | FaultKind::BaseBackup
        | FaultKind::Change
        | FaultKind::DiskFails
        | FaultKind::DiskThrottled
        | FaultKind::DiskMissing
        | FaultKind::LinksBad
        | FaultKind::DiskReadOnly
        | FaultKind::Starved
        | FaultKind::MemoryShort
        | FaultKind::DiskLies
        | FaultKind::StoreAway => bail!("{:?} is caused in another way", fault.kind),
    }
}

/// Causes a fault of the network.
fn cut(cluster: &Cluster, fault: PlannedFault, affected: &AffectedNodes) -> Result<String> {
    let (switch, node, other) = (cluster.switch(), affected.node.as_str(), affected.other(fault.salt));
    match fault.kind {
        FaultKind::Isolated => switch.cut(node).map(|()| format!("{node}: cable pulled")),
        FaultKind::Deaf => switch.drop_incoming(node).map(|()| format!("{node}: hears nothing")),
        FaultKind::Mute => switch.drop_outgoing(node).map(|()| format!("{node}: is not heard")),
        FaultKind::CutFromNodes => {
            affected.others.iter().try_for_each(|o| switch.cut_pair(node, o))?;
            Ok(format!("{node}: cut from {}, not from clients", affected.others.join(" and ")))
        }
        FaultKind::PairCut => switch.cut_pair(node, other).map(|()| format!("{node}: cut from {other}")),
        FaultKind::HalfPairCut => {
            switch.cut_one_way(node, other).map(|()| format!("{node}: not heard by {other}"))
        }
        FaultKind::PeersCut => {
            switch.cut_port(node, PEER_PORT).map(|()| format!("{node}: agents don't reach it"))
        }
        FaultKind::ReplicationCut => {
            switch.cut_port(node, DATABASE_PORT).map(|()| format!("{node}: databases don't reach it"))
        }
        FaultKind::LinkHalfWorks => {
            let salt = fault.salt as usize;
            let both = format!("{PEER_PORT},{DATABASE_PORT}");
            // A volume's log uses the agents' port.
            let choice = if cluster.is_on_volume() { 0 } else { salt % 3 };
            let ports = &[PEER_PORT.to_string(), DATABASE_PORT.to_string(), both][choice];
            let ((manner, rule), is_incoming) = (HALF_LINKS[salt % 5], salt.is_multiple_of(2));
            for other in &affected.others {
                let (from, to) = if is_incoming { (other.as_str(), node) } else { (node, other.as_str()) };
                switch.filter(from, to, &format!("-p tcp -m multiport {}", rule.replace("PORTS", ports)))?;
            }
            Ok(format!("{node}: {} {manner} on {ports}", if is_incoming { "incoming" } else { "outgoing" }))
        }
        FaultKind::PacketLoss => {
            let per_mille = [10, 30, 100, 200, 400][fault.salt as usize % 5];
            switch.lose_packets(node, per_mille)?;
            Ok(format!("{node}: {per_mille} of 1000 packets lost"))
        }
        FaultKind::AllCut => {
            let nodes: Vec<&str> = cluster.nodes().iter().map(|n| n.name.as_str()).collect();
            for (at, a) in nodes.iter().enumerate() {
                nodes.iter().skip(at + 1).try_for_each(|b| switch.cut_pair(a, b))?;
            }
            Ok("no node reaches another".to_owned())
        }
        kind => bail!("{kind:?} is not a fault of the network"),
    }
}

/// Makes a disk hang and work in turn, until `stop` is set.
fn slow_disk(disk: &MountedDisk, stop: &AtomicBool, has_effect: &mut bool) {
    while !stop.load(Ordering::Relaxed) {
        // Another fault of the same step may have frozen the disk already.
        if disk.freeze().is_ok() {
            *has_effect = *has_effect || effects::blocks_writes(disk);
            thread::sleep(SLOW.0);
            let _ = disk.thaw();
        }
        thread::sleep(SLOW.1);
    }
}

/// Breaks the mount under a node's database, although the mount is in use. The kernel ends a FUSE connection
/// before it checks whether the mount can be removed. The mount can't be removed, because the database has
/// open files. Returns whether the mount has stopped working.
fn break_mount(cluster: &Cluster, node: &str) -> Result<bool> {
    let at = cluster.node(node).data();
    let is_mounted = || trine_platform::mount_table().iter().any(|mount| mount.at == at);
    if !is_mounted() {
        bail!("{node} has nothing mounted");
    }
    // `umount` reports that the mount is busy.
    let _ = Command::new("umount").args(["-i", "-f"]).arg(&at).stdin(Stdio::null()).output()?;
    Ok(fs::read_dir(&at).is_err() || !is_mounted())
}

/// Takes all free space of a node's disk, first in large pieces and then in small pieces.
fn fill_disk(disk: &MountedDisk) -> Result<()> {
    let path = filler(disk);
    let mut file = File::create(&path).with_context(|| format!("making {}", path.display()))?;
    let mut end = 0;
    for piece in [1_u64 << 28, 1 << 20, 1 << 12] {
        while fallocate(&file, FallocateFlags::empty(), end, piece).is_ok() {
            end += piece;
        }
    }
    // Some of the free space can only be taken by writing.
    let _ = file.write_all(&vec![0; 1 << 16]);
    Ok(())
}

/// Whether a write to a filled disk fails for lack of space.
fn is_full(disk: &MountedDisk) -> Result<bool> {
    let written = File::options().append(true).open(filler(disk))?.write_all(&vec![0; 1 << 20]);
    Ok(written.is_err_and(|e| e.kind() == ErrorKind::StorageFull))
}

/// Ends the hang of all nodes' disks.
pub fn thaw(cluster: &Cluster) {
    for n in cluster.nodes() {
        for disk in disks_of(cluster, &n.name) {
            // An error only says that the disk does not hang.
            let _ = disk.thaw();
        }
    }
}

/// Repairs all damage, and starts what was killed, as a service manager would. Returns the nodes whose agent
/// is gone although the step did not kill it.
///
/// # Errors
/// The system refuses, or an agent can't be started.
pub fn repair(cluster: &Cluster, damage: &Damage) -> Result<Vec<String>> {
    thaw(cluster);
    for n in cluster.nodes() {
        disks_of(cluster, &n.name).into_iter().for_each(|disk| drop(fs::remove_file(filler(disk))));
        user_faults::unblock_start(cluster, &n.name);
    }
    cluster.switch().heal()?;
    for n in cluster.nodes() {
        cluster.signal_node(&n.name, Signal::CONT)?;
    }
    let lost: Vec<&str> = damage.lost.iter().map(String::as_str).collect();
    cluster.kill_nodes(&lost)?;
    let mut ended = Vec::new();
    for n in cluster.nodes() {
        if cluster.agent(&n.name).is_ok() {
            continue;
        }
        if !damage.lost.contains(&n.name) && !damage.agents.contains(&n.name) {
            ended.push(n.name.clone());
        }
        wait_until(&format!("{} to start", n.name), Duration::from_secs(10), || {
            cluster.start_node(&n.name).map(|()| true)
        })?;
    }
    Ok(ended)
}
