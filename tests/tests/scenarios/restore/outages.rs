//! Restores to a time at which the cluster had no primary.

use anyhow::{Context as _, Result, ensure};
use trine_platform::{BootClock, Clock};
use trine_tests::Options;
use trine_tests::store::{StoreOutage, wait_restorable};

use super::{commit_step, with_cluster};

const STEPS: &str = "select string_agg(step, '' order by step) from steps";

/// A time shortly before the lease of a primary that has just failed runs out, as an argument for `--to`.
fn before_the_next_epoch() -> Result<String> {
    Ok(jiff::Timestamp::from_millisecond((BootClock.wall_ms() + 900).try_into()?)?.to_string())
}

#[test]
fn a_time_after_the_last_commit_has_it_or_is_refused_with_both_sides() -> Result<()> {
    with_cluster("outage-times", Options::local(), |cluster, store| {
        let (primary, epoch) = (cluster.primary()?, cluster.wait_healthy()?.epoch);
        commit_step(cluster, "a")?;
        cluster.kill_node(&primary)?;
        let time = before_the_next_epoch()?;
        cluster.wait_new_primary(epoch)?;
        cluster.start_node(&primary)?;
        let epoch = cluster.wait_healthy()?.epoch;
        wait_restorable(cluster)?;
        ensure!(store.restored_value(cluster, &time, STEPS)? == "a");

        // The marks of this commit are only in memory when the power fails.
        let outage = StoreOutage::begin(store, store.objects())?;
        commit_step(cluster, "b")?;
        cluster.kill_nodes(&["n1", "n2", "n3"])?;
        let time = before_the_next_epoch()?;
        drop(outage);
        cluster.nodes().iter().try_for_each(|node| cluster.start_node(&node.name))?;
        cluster.wait_new_primary(epoch)?;
        wait_restorable(cluster)?;
        let refused = store.trine(cluster, &["restore", "--dry-run", "--to", &time])?;
        let said = String::from_utf8_lossy(&refused.stderr);
        println!("{said}");
        ensure!(refused.status.code() == Some(3), "{}: {said}", refused.status);
        let mut sides = said.split("--to ").skip(1).filter_map(|rest| rest.split_whitespace().next());
        for steps in ["ab", "a"] {
            let side = sides.next().context("a side is not named")?;
            ensure!(store.restored_value(cluster, side, STEPS)? == steps, "{side} does not have {steps}");
        }
        Ok(())
    })
}
