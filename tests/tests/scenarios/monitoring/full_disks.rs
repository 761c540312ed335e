//! A disk that fills is announced before it is full, with what fills it.

use anyhow::{Result, ensure};
use trine_tests::{Cluster, DiskKind, Options, Scenario, chain, scenario};

use super::incidents::{as_superuser, wait_said};
use crate::sessions::NODES;
use crate::sessions::client::{Session, WRITER};

const DISK_MIB: u32 = 8000;

/// Shrinks the primary's disk until this share is in use. With under 128 MiB left, it would hand over.
fn fill_to(cluster: &Cluster, percent: u64) -> Result<()> {
    let disk = cluster.disk_of(&cluster.primary()?).unwrap();
    let space = rustix::fs::statvfs(disk.at())?;
    let used = ((space.f_blocks - space.f_bfree) * space.f_frsize) >> 20;
    ensure!(used * (100 - percent) / percent > 140, "{used} MiB are too few");
    disk.resize(u32::try_from(used * 100 / percent)?)
}

fn enlarge(cluster: &Cluster) -> Result<()> {
    cluster.disk_of(&cluster.primary()?).unwrap().resize(DISK_MIB)
}

fn write_wal(cluster: &Cluster, segments: usize) -> Result<()> {
    let switch = "select pg_logical_emit_message(true, 'test', ''); select pg_switch_wal()";
    (0..segments).try_for_each(|_| as_superuser(cluster, switch))
}

fn a_slot_is_forgotten(s: &Scenario) -> Result<()> {
    as_superuser(&s.cluster, "select pg_create_physical_replication_slot('forgotten', true)")?;
    write_wal(&s.cluster, 6)?;
    wait_said(&s.cluster, &["WAL for the replication slot forgotten", "Its consumer is away"])?;
    as_superuser(&s.cluster, "select pg_drop_replication_slot('forgotten')")
}

fn a_query_writes_temporary_files(s: &Scenario) -> Result<()> {
    let mut session = Session::open(&s.cluster, "n1", WRITER)?;
    let pid = session.run("select pg_backend_pid()")?;
    session.run(
        "begin; declare large scroll cursor for \
        select g, repeat('x', 1000) from (select generate_series(1, 1400000) g) s; move all large",
    )?;
    fill_to(&s.cluster, 91)?;
    let consumer = format!("GB of temporary files, mostly of the session {pid};");
    wait_said(&s.cluster, &["A disk is filling up", "the data disk: 9", &consumer])?;
    enlarge(&s.cluster)
}

#[test]
fn the_consumer_is_named() {
    let disks = NODES.map(|node| (node, DiskKind::Small(DISK_MIB))).into();
    let options =
        Options { disks, ..Options::network() }.set("engine.parameters.max_slot_wal_keep_size=160MB");
    scenario("full-disks", &options, |s| {
        let epoch = s.cluster.wait_healthy()?.epoch;
        let done: Result<()> = chain!(s: a_slot_is_forgotten, a_query_writes_temporary_files);
        done?;
        ensure!(s.cluster.status()?.epoch == epoch, "a warning has moved the primary");
        Ok(())
    });
}

#[test]
fn an_archive_fails() {
    let disks = NODES.map(|node| (node, DiskKind::Small(DISK_MIB))).into();
    let options = Options { disks, ..Options::network() };
    let options =
        options.set("engine.parameters.archive_mode=on").set("engine.parameters.archive_command='false'");
    scenario("full-archive", &options, |s| {
        let cluster = &s.cluster;
        write_wal(cluster, 10)?;
        // Nobody runs `trine doctor`.
        wait_said(cluster, &["An urgent finding", "WAL is not being archived"])?;
        let filler = std::fs::File::create(cluster.node(&cluster.primary()?).dir.join("filler"))?;
        rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, 6 << 30)?;
        fill_to(cluster, 97)?;
        let consumers = ["GB of other files", "MB of WAL that waits for a failing archive_command"];
        wait_said(cluster, &[&["degraded", "A disk is nearly full"], &consumers[..]].concat())?;
        Ok(filler.set_len(0)?)
    });
}
