//! Two clusters have one name and one store, and neither has replaced the other.

use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, scenario, wait_until};

const SOON: Duration = Duration::from_secs(90);

fn has_alarm(cluster: &Cluster) -> Result<bool> {
    Ok(String::from_utf8(cluster.trine(&["alarms"])?.stdout)?.contains("two-writers"))
}

#[test]
fn two_writers_of_one_store_both_raise_an_alarm_and_go_on() -> Result<()> {
    let store = TestStore::create("two-sites")?;
    let options = store.options(Options::network().set("store.interval_ms=200"));
    scenario("two-sites", &options, |s| {
        let (old, writer) = (&s.cluster, s.light_writer()?);
        wait_restorable(old)?;
        let new = Cluster::create_single("second-site", &options)?;
        new.init(&options)?;
        new.start_node("n1")?;
        wait_until("the alarm of the new site", SOON, || has_alarm(&new))?;
        wait_until("the alarm of the old site", SOON, || has_alarm(old))?;
        writer.wait_acked(5)?;
        ensure!(String::from_utf8(old.trine(&["status"])?.stdout)?.contains("degraded"));
        ensure!(String::from_utf8(old.trine(&["doctor"])?.stdout)?.contains("(two-writers)"));
        new.kill_node("n1")?;
        wait_until("the end of the alarm", 2 * SOON, || Ok(!has_alarm(old)?))
    });
    Ok(())
}
