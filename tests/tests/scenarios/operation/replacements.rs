//! Volumes and machines are replaced without a person, while clients write.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{Cluster, TestDatabase};
use trine_tests::scenario::{Scenario, scenario_mut, wait_event};
use trine_tests::{DiskKind, Options, wait_until};

const SOON: Duration = Duration::from_secs(120);

const TMPFS: DiskKind = DiskKind::Small(1024);

fn with_spare() -> Options {
    let disks = vec![("n1-spare", TMPFS)];
    Options { disks, ..Options::network() }.set("sync.grace_ms=2000").set("replace.failed_after_s=0")
}

/// Restarts a node with more keys in `[replace]`, and new disks. `DIR` stands for the cluster's directory.
fn configure(cluster: &mut Cluster, node: &str, keys: &str, disks: &[(&str, DiskKind)]) -> Result<()> {
    let keys: toml::Table = keys.replace("DIR", &cluster.dir().display().to_string()).parse()?;
    cluster.edit_config(node, |file| file["replace"].as_table_mut().unwrap().extend(keys))?;
    if cluster.primary()? == node {
        cluster.trine_ok(&["switchover"])?;
        cluster.wait_healthy()?;
    }
    cluster.kill_node(node)?;
    disks.iter().try_for_each(|(path, kind)| cluster.add_disk(path, *kind))?;
    cluster.start_node(node)?;
    cluster.wait_healthy().map(drop)
}

fn wait_told(cluster: &Cluster, words: &str) -> Result<()> {
    wait_until(&format!("the status to say {words:?}"), SOON, || {
        Ok(String::from_utf8_lossy(&cluster.trine(&["status", "--json"])?.stdout).contains(words))
    })
}

/// The faults of the set-up, or of a busy machine, may have made the cluster cautious.
fn wait_resumed(cluster: &Cluster, words: &str) -> Result<()> {
    wait_until(&format!("an event with {words:?}"), SOON, || {
        cluster.trine(&["resume"])?;
        Ok(wait_event(cluster, &[words], Duration::from_secs(2)).is_ok())
    })
}

fn from_a_spare(s: &mut Scenario, path: &str, kind: DiskKind) -> Result<()> {
    configure(&mut s.cluster, "n1", "spares = ['DIR/n2', 'DIR/n1-spare']", &[(path, kind)])?;
    let cluster = &s.cluster;
    cluster.trine_ok(&["switchover", "--to", "n1"])?;
    let epoch = cluster.wait_healthy()?.epoch;
    let writer = s.writer()?;
    writer.wait_acked(50)?;
    let disk = cluster.disk_of(path).context("no disk")?;
    if kind == TMPFS {
        // The database's open files stay writable, so only the agent's probe can notice this.
        ensure!(Command::new("mount").args(["-o", "bind,ro"]).args([disk.at(); 2]).status()?.success());
        wait_event(cluster, &["refused 3 small writes", "read-only"], SOON)?;
    } else {
        disk.fail()?;
    }
    cluster.wait_new_primary(epoch)?;
    let mount = format!("mounted at {}", disk.at().display());
    wait_told(cluster, &mount)?;
    cluster.trine_ok(&["set", "replace.failed_after_s=1", "--yes"])?;
    wait_resumed(cluster, "n1 streams again")?;
    wait_event(cluster, &["n1-spare takes the place", "is kept", &mount], SOON)?;
    ensure!(kind != TMPFS || Command::new("umount").arg("-l").arg(disk.at()).status()?.success());
    cluster.wait_healthy()?;
    cluster.trine_ok(&["switchover", "--to", "n1"])?;
    writer.wait_acked(50)
}

#[test]
fn the_failed_volume_of_a_primary_is_replaced_from_a_spare() {
    scenario_mut("spare", &with_spare(), |s| from_a_spare(s, "n1/data", TMPFS));
}

#[test]
fn mariadb_gets_a_spare() {
    scenario_mut("m-spare", &with_spare().with(TestDatabase::Mariadb), |s| {
        from_a_spare(s, "n1/data", DiskKind::Ext4)
    });
}

#[test]
fn mysql_gets_a_spare_for_its_log() {
    scenario_mut("y-spare", &with_spare().with(TestDatabase::Mysql), |s| {
        from_a_spare(s, "n1/wal", DiskKind::Ext4)
    });
}

#[test]
fn postgres_gets_a_spare_for_its_log() {
    scenario_mut("log-spare", &with_spare(), |s| from_a_spare(s, "n1/wal", DiskKind::Ext4));
}

#[test]
fn a_replicated_volume_gets_a_spare() {
    scenario_mut("v-spare", &with_spare().volume("postgres"), |s| {
        from_a_spare(s, "n1/volume", DiskKind::Ext4)
    });
}

#[test]
fn a_program_that_fails_and_hangs_and_is_killed_provides_one_volume() {
    scenario_mut("by-program", &with_spare().set("replace.timeout_s=3"), |s| {
        let command = "cd DIR; echo $TRINE_ID $TRINE_ZONE $TRINE_REASON >> runs; . ./program";
        let keys = format!("volume = ['/bin/sh', '-c', '{command}']");
        configure(&mut s.cluster, "n1", &keys, &[("n1/data", DiskKind::Ext4)])?;
        let (cluster, writer) = (&s.cluster, s.writer()?);
        let program = |text: &str| fs::write(cluster.dir().join("program"), text);
        program("echo no quota >&2; exit 1")?;
        cluster.trine_ok(&["set", "replace.failed_after_s=1", "--yes"])?;
        cluster.disk_of("n1/data").context("no disk")?.make_read_only()?;
        wait_resumed(cluster, "no quota")?;
        program("sleep 100")?;
        wait_told(cluster, "has not finished within 3 s")?;
        program("kill -9 $PPID")?;
        wait_until("the end of the agent", SOON, || Ok(cluster.agent("n1").is_err()))?;
        program("echo attached; echo $PWD/n1-spare")?;
        cluster.start_node("n1")?;
        wait_resumed(cluster, "n1 streams again")?;
        let runs = fs::read_to_string(cluster.dir().join("runs"))?;
        ensure!(runs.lines().all(|run| run.ends_with("-n1-data-1 a failed")), "{runs}");
        ensure!(cluster.dir().join("n1/data/data/PG_VERSION").exists(), "the old copy is gone");
        writer.wait_acked(50)
    });
}

#[test]
fn a_slow_volume_is_replaced() {
    scenario_mut("slow-spare", &with_spare().with_measured_strain().set("replace.slow_after_s=5"), |s| {
        configure(&mut s.cluster, "n1", "spares = ['DIR/n1-spare']", &[("n1/data", DiskKind::Ext4)])?;
        let writer = s.writer()?;
        let _slow = s.cluster.slow_disk_at("n1", "n1/data", 10)?;
        wait_resumed(&s.cluster, "the slow data volume of n1 is replaced")?;
        writer.wait_acked(50)
    });
}

#[test]
fn a_machine_whose_only_disk_is_read_only_is_named_and_replaced() {
    let options =
        Options { disks: vec![("n1", DiskKind::Freezable)], ..Options::network() }.with_unequal_disks();
    scenario_mut("machine", &options.set("replace.failed_after_s=5"), |s| {
        let keys = "ca_dir = 'DIR/ca'\nmachine = ['/bin/sh', '-c', 'cat > DIR/$TRINE_ACTION']";
        ["n2", "n3"].iter().try_for_each(|node| configure(&mut s.cluster, node, keys, &[]))?;
        let cluster = &s.cluster;
        let writer = s.writer()?;
        writer.wait_acked(50)?;
        cluster.disk().make_read_only()?;
        cluster.query_only(&["n2", "n3"]);
        wait_event(cluster, &["read-only file system", "/dev/loop", "trine node replace n1"], SOON)?;
        wait_resumed(cluster, "takes the place of the failed machine of n1")?;
        wait_told(cluster, "has to join")?;
        cluster.kill_node("n1")?;
        cluster.disk().mount_empty()?;
        let mut join = cluster.command();
        join.args(["node", "join", "--no-start"]).arg(cluster.dir().join("deliver"));
        ensure!(join.status()?.success());
        cluster.start_node("n1")?;
        wait_event(cluster, &["n1 streams again"], SOON)?;
        writer.wait_acked(50)
    });
}
