//! A failover does not wait for the replay of the standby that is behind.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::scenario::scenario_without_rebuild;
use trine_tests::{Cluster, Options, process, wait_until};

const SOON: Duration = Duration::from_secs(60);

/// More log than the standby's own receiver is left with.
const MUCH_LOG: &str =
    "select pg_logical_emit_message(true, 'test', repeat('x', 1000000)) from generate_series(1, 60)";

/// Stops a standby's replay, and kills the primary after much more log. Returns the two nodes and the replay.
fn fail_over_without_replay(cluster: &Cluster) -> Result<(String, String, u32)> {
    let (before, primary) = (cluster.wait_healthy()?, cluster.primary()?);
    let behind = before.standbys().remove(0);
    let replay = cluster.backend(&behind, "startup")?;
    cluster.signal(replay, Signal::STOP)?;
    let sql = cluster.sql(&primary, "app")?;
    sql.rows(MUCH_LOG)?;
    let lacks = "select max(pg_current_wal_flush_lsn() - flush_lsn) from pg_stat_replication";
    wait_until("both standbys to have the log", SOON, || Ok(sql.value(lacks)? == "0"))?;
    cluster.kill_node(&primary)?;
    let after = cluster.wait_new_primary(before.epoch)?;
    ensure!(after.primary != Some(behind.clone()), "the standby that is behind leads");
    Ok((primary, behind, replay))
}

fn receives_early(cluster: &Cluster, node: &str) -> bool {
    let folder = cluster.node(node).data().display().to_string();
    process::all().iter().any(|p| p.title.contains("pg_receivewal") && p.title.contains(&folder))
}

#[test]
fn it_acknowledges_before_its_replay_and_keeps_what_it_has_acknowledged() {
    scenario_without_rebuild("lagging", &Options::local(), |s| {
        let cluster = &s.cluster;
        s.light_writer()?.stop()?;
        let (lost, behind, _) = fail_over_without_replay(cluster)?;
        let writer = s.writer()?;
        writer.wait_acked(100)?;
        ensure!(receives_early(cluster, &behind));

        // Only the early log of this standby has the last commits.
        let (second, epoch) = (cluster.primary()?, cluster.status()?.epoch);
        writer.stop()?;
        cluster.kill_nodes(&[&second, &behind])?;
        [&lost, &behind].into_iter().try_for_each(|node| cluster.start_node(node))?;
        ensure!(cluster.wait_new_primary(epoch)?.primary == Some(behind));
        cluster.start_node(&second)
    });
}

#[test]
fn it_changes_to_its_own_receiver_after_its_replay() {
    scenario_without_rebuild("lagging-returns", &Options::local(), |s| {
        let cluster = &s.cluster;
        s.light_writer()?.stop()?;
        let (lost, behind, replay) = fail_over_without_replay(cluster)?;
        let writer = s.writer()?;
        cluster.sql(&cluster.primary()?, "app")?.rows(MUCH_LOG)?;
        cluster.signal(replay, Signal::CONT)?;
        wait_until("the standby's own receiver", SOON, || {
            Ok(cluster.backend(&behind, "walreceiver").is_ok())
        })?;
        writer.wait_acked(100)?;
        let runs = cluster.node(&behind).agent_log().matches("pg_receivewal acknowledges").count();
        ensure!(runs == 2 && !receives_early(cluster, &behind), "{runs} early receivers");
        cluster.start_node(&lost)
    });
}
