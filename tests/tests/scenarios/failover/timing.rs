//! The timing profiles.

use anyhow::{Context as _, ensure};
use trine_tests::{Options, scenario};

#[test]
fn a_cluster_changes_to_fast_and_loses_the_primary_that_leads_consensus() {
    scenario("timing", &Options::local().set("timing.profile=wan"), |s| {
        let (cluster, writer) = (&s.cluster, s.writer()?);
        ensure!(cluster.trine_ok(&["status", "--json"])?.contains("\"lease_ms\":3000"));
        let former = cluster.primary()?;
        cluster.trine_ok(&["set", "timing.profile=fast", "--yes"])?;
        ensure!(cluster.status()?.sync.standbys.contains(&former), "{former} is not back");
        let status = cluster.wait_healthy()?;
        ensure!(cluster.trine_ok(&["status", "--json"])?.contains("\"lease_ms\":400"));

        let leader = status.more.get("leader").and_then(|name| name.as_str()).context("no leader")?;
        if cluster.primary()? != leader {
            cluster.trine_ok(&["switchover", "--to", leader])?;
        }
        let epoch = cluster.wait_healthy()?.epoch;
        cluster.kill_node(leader)?;
        cluster.wait_new_primary(epoch)?;
        writer.wait_acked(20)?;
        cluster.start_node(leader)
    });
}
