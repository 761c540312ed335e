//! Notifications of a real cluster, at a receiver on the clients' machine.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trine_platform::FreeSpace;
use trine_tests::notification_receiver::{ALARM_BEGINS, ALARM_OVER, NotificationReceiver};
use trine_tests::scenario::wait_event;
use trine_tests::{DiskKind, Options, scenario, wait_until};

/// An alarm that begins at once when the disk of n3 is nearly full.
const DISK_SPACE: &str = "disk-space/n3";

/// The size of the disk of n3, in MiB.
const DISK_SIZE: u32 = 1024;

const SOON: Duration = Duration::from_secs(50);

/// The leader of consensus is killed after an alarm has arrived, and before consensus knows this. Later, a
/// node is cut off from the others, but not from the receiver.
#[test]
fn each_alarm_arrives_and_ends_and_no_number_is_missing() {
    let options = Options { disks: vec![("n3", DiskKind::Small(DISK_SIZE))], ..Options::network() };
    scenario("notifications", &options.set(&NotificationReceiver::setting("10.77.0.10")), |s| {
        let cluster = &s.cluster;
        let receiver = NotificationReceiver::start(cluster)?;
        if cluster.primary()? == "n3" {
            cluster.trine_ok(&["switchover"])?;
            cluster.wait_healthy()?;
        }
        // From this event on, consensus records what was delivered.
        let first = wait_event(cluster, &["now uses feature level"], SOON)?;
        let first = first["number"].as_u64().context("an event without a number")?;
        let answers = cluster.trine_ok(&["notify", "test"])?;
        ensure!(answers == "test: accepted\n", "{answers}");

        let held = receiver.answers.lock().unwrap();
        let free = u32::try_from(FreeSpace::at(&cluster.node("n3").dir)?.free >> 20)?;
        cluster.disk().resize(DISK_SIZE - free + 100)?;
        let alarm = receiver.wait(ALARM_BEGINS, DISK_SPACE)?;
        let status = cluster.status()?;
        let leader = status.more.get("leader").and_then(Value::as_str).context("no leader of consensus")?;
        cluster.kill_node(leader)?;
        drop(held);
        wait_until("the next leader to repeat the alarm", SOON, || {
            let repeated = receiver.find(ALARM_BEGINS, DISK_SPACE);
            Ok(repeated.len() > 1 && repeated.iter().all(|n| *n == alarm))
        })?;
        cluster.disk().resize(DISK_SIZE)?;
        cluster.start_node(leader)?;
        let status = cluster.wait_healthy()?;

        let alone = status.standbys().into_iter().find(|n| n != "n3").context("no other standby")?;
        let others: Vec<&str> =
            cluster.nodes().iter().map(|n| n.name.as_str()).filter(|n| *n != alone).collect();
        cluster.query_only(&others);
        others.iter().try_for_each(|other| cluster.switch().cut_pair(&alone, other))?;
        let alarm = receiver.wait(ALARM_BEGINS, "no-majority")?;
        ensure!(alarm.to_string().contains(&format!("{alone} is cut off")), "{alarm}");
        cluster.switch().heal()?;
        cluster.query_only(&[]);
        receiver.wait(ALARM_OVER, "no-majority")?;
        receiver.wait(ALARM_OVER, DISK_SPACE)?;

        let last =
            cluster.events()?.iter().filter_map(|e| e["number"].as_u64()).max().context("no events")?;
        wait_until("a notification for each event", SOON, || {
            let numbers = receiver.numbers();
            Ok((first + 1..=last).all(|number| numbers.contains(&number)))
        })
    });
}
