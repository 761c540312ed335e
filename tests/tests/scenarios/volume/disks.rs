//! Disks under a replicated volume that hang or are full. The database is Redis.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::machine_lock::lock_machine;
use trine_tests::volume::{VolumeScenario, redis_scenario};
use trine_tests::{Cluster, DiskKind, Options, StatusOutput};

use crate::disks::hanging::{check_fenced_and_thaw, led_by};

const SOON: Duration = Duration::from_secs(20);

fn n1_on(disk: DiskKind) -> Options {
    Options { disks: vec![("n1", disk)], ..Options::network() }.with_unequal_disks()
}

#[test]
fn a_primary_whose_disk_hangs_is_replaced() {
    redis_scenario("v-disk-hangs", n1_on(DiskKind::Freezable), |s| {
        let epoch = led_by(&s.cluster, "n1")?;
        let clients = s.clients()?;
        clients.wait_acked(50)?;
        s.cluster.disk().freeze()?;
        let status = s.cluster.wait_new_primary(epoch)?;
        ensure!(status.primary.as_deref() != Some("n1"), "a node whose disk hangs leads");
        clients.wait_acked(200)?;
        check_fenced_and_thaw(&s.cluster)
    });
}

/// The stopped database writes nothing. So it can be killed while a thread of the mount waits for the disk.
#[test]
fn a_mount_that_waits_for_a_hanging_disk_ends_with_the_hang() -> Result<()> {
    /// An unmount waits 2 s for the threads of the mount.
    const HANG: Duration = Duration::from_secs(4);
    let _lock = lock_machine()?;
    let cluster = Cluster::up("v-mount-hangs", &n1_on(DiskKind::Freezable).volume("redis"))?;
    let (epoch, folder) = (cluster.wait_healthy()?.epoch, cluster.node("n1").data().join("new"));
    ensure!(cluster.primary()? == "n1");
    cluster.signal(cluster.database("n1")?, Signal::STOP)?;
    cluster.disk().freeze()?;
    std::thread::spawn(|| fs::create_dir(folder));
    cluster.wait_new_primary(epoch)?;
    std::thread::sleep(HANG);
    cluster.disk().thaw()?;
    cluster.wait_healthy().with_context(|| cluster.describe()).map(drop)
}

#[test]
fn a_standby_whose_disk_hangs_costs_no_write() {
    redis_scenario("v-standby-hangs", n1_on(DiskKind::Freezable), |s| {
        let epoch = led_by(&s.cluster, "n2")?;
        let clients = s.clients()?;
        s.cluster.disk().freeze()?;
        s.cluster.query_only(&["n2", "n3"]);
        s.cluster.wait_status("the sync rule to do without n1", SOON * 3, |s| s.sync.standbys == ["n3"])?;
        clients.wait_acked(200)?;
        s.cluster.disk().thaw()?;
        s.cluster.query_only(&[]);
        let status = s.cluster.wait_healthy()?;
        ensure!(status.epoch == epoch, "a standby's disk that hung ended epoch {epoch}");
        Ok(())
    });
}

/// Fills a node's disk except for a few MiB, as another program might. Dropping the value frees the space
/// again.
struct Filler(PathBuf);

impl Filler {
    fn but_for(s: &VolumeScenario, node: &str, mib: u64) -> Result<Self> {
        let path = s.cluster.node(node).dir.join("somebody-elses");
        let file = File::create(&path)?;
        let room = rustix::fs::statvfs(&path)?;
        let most = room.f_bavail * room.f_frsize;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, most - (mib << 20))?;
        Ok(Self(path))
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Files of another program on a node's disk, so many that only a few more can be created there. Dropping the
/// value removes the files.
struct ManyFiles(PathBuf);

impl ManyFiles {
    fn but_for(s: &VolumeScenario, node: &str, left: u64) -> Result<Self> {
        let files = Self(s.cluster.node(node).dir.join("somebody-elses"));
        fs::create_dir(&files.0)?;
        let mut number = 0;
        while rustix::fs::statvfs(&files.0)?.f_favail > left {
            File::create(files.0.join(format!("{number}")))?;
            number += 1;
        }
        Ok(files)
    }
}

impl Drop for ManyFiles {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The same as [`a_full_disk_costs_no_write`], for a disk that has room, but no inodes.
#[test]
fn a_disk_without_inodes_costs_no_write() {
    let options = n1_on(DiskKind::FewFiles(4000)).set("volume.journal_mb=16").set("sync.grace_ms=2000");
    redis_scenario("v-inodes", options, |s| {
        let epoch = led_by(&s.cluster, "n2")?;
        let clients = s.clients()?;
        let files = ManyFiles::but_for(s, "n1", 60)?;
        s.cluster.wait_status("the sync rule to do without n1", SOON, |s| {
            let problem = s.node("n1").and_then(|n| n.problem.as_deref()).unwrap_or_default();
            s.sync.standbys == ["n3"] && problem.contains("inodes")
        })?;
        clients.wait_acked(100)?;
        drop(files);
        let status = s.cluster.wait_healthy()?;
        ensure!(status.epoch == epoch, "a standby without inodes ended epoch {epoch}");

        // A primary hands over before it has no inodes.
        let epoch = led_by(&s.cluster, "n1")?;
        let files = ManyFiles::but_for(s, "n1", 400)?;
        let status = s.cluster.wait_new_primary(epoch)?;
        ensure!(status.primary.as_deref() != Some("n1"), "a node without inodes leads");
        clients.wait_acked(100)?;
        drop(files);
        s.cluster.wait_healthy().map(drop)
    });
}

/// A full disk costs no write while other nodes have room, whatever has filled the disk. Its node comes back
/// by itself.
#[test]
fn a_full_disk_costs_no_write() {
    let options = n1_on(DiskKind::Small(400)).set("volume.journal_mb=16").set("sync.grace_ms=2000");
    redis_scenario("v-full", options, |s| {
        let epoch = led_by(&s.cluster, "n2")?;
        let clients = s.clients()?;
        let n1_leaves = |s: &StatusOutput| {
            let problem = s.node("n1").and_then(|n| n.problem.as_deref()).unwrap_or_default();
            s.sync.standbys == ["n3"] && problem.contains("full") && !s.is_healthy()
        };
        // The agent needs a little room for its own state.
        let filler = Filler::but_for(s, "n1", 8)?;
        s.cluster.wait_status("the sync rule to do without n1", SOON, n1_leaves)?;
        clients.wait_acked(100)?;
        drop(filler);
        s.cluster.wait_healthy()?;

        // This is more than n1 can ever hold. After the file is removed, n1 gets rid of its part of the file
        // only by removing its whole old copy.
        let ballast = s.cluster.node("n2").data().join("ballast");
        let file = File::create(&ballast)?;
        for mib in 0..450 {
            let written =
                file.write_all_at(&vec![mib as u8; 1 << 20], mib << 20).and_then(|()| file.sync_data());
            written.with_context(|| format!("after {mib} MiB"))?;
        }
        s.cluster.wait_status("the sync rule to do without n1", SOON, n1_leaves)?;
        clients.wait_acked(100)?;
        drop(file);
        fs::remove_file(&ballast)?;
        let status = s.cluster.wait_healthy()?;
        ensure!(status.epoch == epoch, "a standby's full disk ended epoch {epoch}");

        // A primary hands over before its disk is full.
        let epoch = led_by(&s.cluster, "n1")?;
        let filler = Filler::but_for(s, "n1", 110)?;
        let status = s.cluster.wait_new_primary(epoch)?;
        ensure!(status.primary.as_deref() != Some("n1"), "a node whose disk is full leads");
        clients.wait_acked(100)?;
        drop(filler);
        s.cluster.wait_healthy().map(drop)
    });
}
