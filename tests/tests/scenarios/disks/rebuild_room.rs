//! Rebuilds on a disk that has room for only one copy.

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use trine_tests::scenario::wait_event;
use trine_tests::{DiskKind, Options, scenario};

#[test]
fn a_sound_copy_stays_and_a_useless_one_makes_room() {
    scenario(
        "one-copy",
        &Options { disks: vec![("n3", DiskKind::Small(1000))], ..Options::network() },
        |s| {
            let cluster = &s.cluster;
            cluster.wait_healthy()?;
            let (node, receiver) = (cluster.node("n3"), cluster.backend("n3", "walreceiver")?);
            fs::write(node.data().join("large"), vec![0; 520 << 20])?;
            let refusal = format!("{:?}", cluster.trine_ok(&["node", "rebuild", "n3"]));
            ensure!(refusal.contains("a second copy needs about"), "{refusal}");
            ensure!(cluster.backend("n3", "walreceiver")? == receiver, "the standby was taken out");
            let nothing = format!("{:?}", cluster.trine_ok(&["cancel"]));
            ensure!(nothing.contains("no rebuild, switchover or failover is under way"), "{nothing}");

            cluster.kill_node("n3")?;
            fs::write(node.dir.join("rewind.incomplete"), "")?;
            cluster.start_node("n3")?;
            wait_event(cluster, &["n3 has deleted its old copy"], Duration::from_secs(60)).map(drop)
        },
    );
}
