//! Disks that hang: every operation that changes a file waits, and a waiting process can't be killed.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::figures::measure;
use trine_tests::scenario::scenario_with;
use trine_tests::{Cluster, DiskKind, Options, StatusOutput, WriterOptions, now_ns, wait_until};

const SOON: Duration = Duration::from_secs(20);

/// The aim for the pause of writes, in seconds. A disk has to hang for 5 s before it counts as hung, the
/// writes that test the disk come every second, and the rest is for a failover on a busy machine.
const PAUSE_S: f64 = 12.0;

fn n1_on_a_disk_that_can_hang() -> Options {
    Options { disks: vec![("n1", DiskKind::Freezable)], ..Options::network() }.with_unequal_disks()
}

/// Makes this node the primary, and returns the epoch.
pub(crate) fn led_by(cluster: &Cluster, node: &str) -> Result<u64> {
    if cluster.wait_healthy()?.primary.as_deref() != Some(node) {
        cluster.trine_ok(&["switchover", "--to", node])?;
    }
    let leads = |now: &StatusOutput| now.is_healthy() && now.primary.as_deref() == Some(node);
    Ok(cluster.wait_status(&format!("{node} to lead a healthy cluster"), SOON, leads)?.epoch)
}

/// Checks that n1, whose disk hangs, says so. Then lets the disk go on.
pub(crate) fn check_fenced_and_thaw(cluster: &Cluster) -> Result<()> {
    // The agent itself does not wait for the disk, so it still answers.
    cluster.query_only(&["n1"]);
    wait_until("n1 to say that it has stopped serving", SOON, || {
        let told: StatusOutput = serde_json::from_str(&cluster.trine_ok(&["status", "--json"])?)?;
        Ok(told.node("n1").is_some_and(|n| n.state == "fenced"))
    })?;
    cluster.query_only(&[]);
    cluster.disk().thaw()?;
    let status = cluster.wait_healthy()?;
    ensure!(status.primary.as_deref() != Some("n1"), "the node whose disk hung took the lead back");
    Ok(())
}

#[test]
fn a_primary_whose_disk_hangs_is_replaced_and_rejoins_when_it_goes_on() {
    let hung = Cell::new(0);
    scenario_with(
        "disk-hangs",
        &n1_on_a_disk_that_can_hang(),
        |s| {
            let epoch = led_by(&s.cluster, "n1")?;
            let writer = s.writer()?;
            // Some clients know only the endpoint of the node whose disk hangs, and also read.
            s.writer_with(WriterOptions {
                dsn: s.cluster.writer_at(&["n1"])?,
                reads: true,
                ..WriterOptions::default()
            })?;
            writer.wait_acked(50)?;
            hung.set(now_ns());
            s.cluster.disk().freeze()?;
            let status = s.cluster.wait_new_primary(epoch)?;
            ensure!(status.primary.as_deref() != Some("n1"), "a node whose disk hangs leads");
            writer.wait_acked(200)?;
            check_fenced_and_thaw(&s.cluster)
        },
        |_, reports| {
            let gap = reports[0].longest_gap_after(hung.get());
            measure("pause when the primary's disk hangs, s", gap, PAUSE_S);
            Ok(())
        },
    );
}

#[test]
fn a_standby_whose_disk_hangs_costs_no_commit() {
    let hung = Cell::new(0);
    scenario_with(
        "standby-disk-hangs",
        &n1_on_a_disk_that_can_hang(),
        |s| {
            // n1 was the first node of the cluster, so it is most likely still the leader of consensus.
            let epoch = led_by(&s.cluster, "n2")?;
            let writer = s.writer()?;
            writer.wait_acked(50)?;
            hung.set(now_ns());
            s.cluster.disk().freeze()?;
            s.cluster.query_only(&["n2", "n3"]);
            writer.wait_acked(50)?;
            ensure!(s.cluster.status()?.sync.standbys.len() == 2, "commits have waited for a new sync rule");
            // The sync rule drops n1 after a grace period. This needs a leader of consensus that can write.
            // (If n1 was the leader, the grace period begins again with the next leader.)
            s.cluster
                .wait_status("the sync rule to do without n1", SOON * 3, |s| s.sync.standbys == ["n3"])?;
            writer.wait_acked(200)?;
            s.cluster.disk().thaw()?;
            s.cluster.query_only(&[]);
            let status = s.cluster.wait_healthy()?;
            ensure!(status.epoch == epoch, "a standby's disk that hung ended epoch {epoch}");
            Ok(())
        },
        |_, reports| {
            let gap = reports[0].longest_gap_after(hung.get());
            measure("pause when a standby's disk hangs, s", gap, 2.0);
            Ok(())
        },
    );
}
