//! Caution, a pause for a time, an avoided zone and the observer, while a client writes.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use trine_tests::notification_receiver::NotificationReceiver;
use trine_tests::scenario::wait_event;
use trine_tests::{Options, scenario};

const SOON: Duration = Duration::from_secs(60);

#[test]
fn changes_wait_and_writes_do_not() {
    let options = Options::network().set(&NotificationReceiver::observer_setting("10.77.0.10"));
    scenario("caution", &options.set("caution.end_after_s=3600").set("sync.grace_ms=2000"), |s| {
        let (cluster, writer) = (&s.cluster, s.writer()?);
        let trine = |command: &str| cluster.trine_ok(&command.split(' ').collect::<Vec<_>>());
        let observer = NotificationReceiver::start(cluster)?;
        wait_event(cluster, &["feature level 4:"], SOON)?;

        trine("pause --for 1s")?;
        wait_event(cluster, &["the time of the pause is over"], SOON)?;

        for _ in 0..3 {
            cluster.wait_healthy()?;
            trine("failover")?;
        }
        cluster.wait_status("caution", SOON, |s| s.is_healthy() && s.more.contains_key("caution"))?;
        let plan = trine("set timing.lease_ms=3s --dry-run --json")?;
        ensure!(plan.contains("cautious") && plan.contains("trine resume"), "{plan}");

        let primary = cluster.primary()?;
        let zones = [("n1", "a"), ("n2", "b"), ("n3", "c")];
        let zone = zones.iter().find(|(node, _)| *node == primary).context("no zone")?.1;
        ensure!(trine(&format!("zone avoid {zone} --for 4h"))?.contains("is avoided until"));
        ensure!(cluster.primary()? != primary);
        trine(&format!("zone allow {zone}"))?;
        trine("resume")?;
        wait_event(cluster, &["caution ends: a person"], SOON)?;

        *observer.verdict.lock().unwrap() = "hold: a storm".to_owned();
        let standbys = cluster.wait_healthy()?.standbys();
        let (lost, other) = (&standbys[0], &standbys[1]);
        cluster.kill_node(lost)?;
        // The reports do not show the loss yet.
        let refused = cluster.trine(&["node", "rebuild", other])?;
        let why = String::from_utf8_lossy(&refused.stderr);
        ensure!(refused.status.code() == Some(3) && why.contains("can't be spared"), "{refused:?}");
        ensure!(trine("switchover --dry-run")?.contains("warning: Writes wait until"));
        ensure!(trine(&format!("node rebuild {other} --force"))?.contains("has a fresh copy"));
        std::fs::remove_dir_all(cluster.node(lost).data())?;
        cluster.start_node(lost)?;
        cluster.wait_status("the hold", SOON, |s| {
            s.more.get("held_repairs").is_some_and(|held| held.to_string().contains("a storm"))
        })?;
        ensure!(!cluster.node(lost).data().join("PG_VERSION").exists());
        // Now writes wait for the held copy.
        cluster.kill_node(other)?;
        wait_event(cluster, &["over: the observer holds"], SOON)?;
        writer.wait_acked(50)?;
        cluster.start_node(other)
    });
}
