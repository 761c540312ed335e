//! A node heals when the small files that trine has written are damaged.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::wait_event;
use trine_tests::{Cluster, Options, scenario, wait_for};

const SOON: Duration = Duration::from_secs(60);

fn spoil(file: &Path) -> Result<()> {
    Ok(fs::write(file, vec![0xA5; fs::read(file)?.len().max(8)])?)
}

#[test]
fn a_node_with_damaged_bookkeeping_votes_and_follows_again() {
    scenario("own-files", &Options::local(), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        cluster.trine_ok(&["set", "engine.parameters.work_mem=7MB", "--yes"])?;
        let standby = cluster.wait_healthy()?.standbys().remove(0);
        let node = cluster.node(&standby);
        cluster.kill_node(&standby)?;
        for folder in ["state", "conf"] {
            for file in fs::read_dir(node.dir.join(folder))? {
                let file = file?.path();
                if file.is_file() && !file.ends_with("promise.json") {
                    spoil(&file)?;
                }
            }
        }
        fs::write(node.dir.join("copy.id"), "1\n")?;
        cluster.start_node(&standby)?;
        wait_event(cluster, &[&standby, "damaged consensus log", "new identity"], SOON)?;
        cluster.wait_healthy()?;
        ensure!(fs::read_to_string(node.dir.join("state/specification.json"))?.contains("7MB"));

        cluster.kill_node(&standby)?;
        fs::remove_file(node.data().join("global/pg_control"))?;
        cluster.start_node(&standby)?;
        wait_event(cluster, &[&standby, "needs a whole new copy"], SOON)?;
        cluster.wait_healthy()?;

        // The two nodes that remain need the new vote.
        let primary = cluster.primary()?;
        cluster.kill_node(&primary)?;
        spoil(&cluster.node(&primary).data().join("global/pg_control"))?;
        writer.wait_acked(10)?;
        cluster.start_node(&primary)
    });
}

#[test]
fn a_single_node_with_a_damaged_consensus_log_begins_a_new_group() -> Result<()> {
    let (_lock, options) = (lock_machine()?, Options::local());
    Cluster::create_single("own-files-alone", &options)?.watched(|cluster| {
        cluster.trine_ok(&["local", "up", "--nodes", "1"])?;
        cluster.sql("n1", "app")?.rows("create table kept as select 42 n")?;
        let dir = &cluster.node("n1").dir;
        cluster.kill_node("n1")?;
        spoil(&dir.join("state/consensus.redb"))?;
        let said = String::from_utf8(cluster.run_agent("n1")?.stderr)?;
        ensure!(said.contains("emergencies.md") && dir.join("state/consensus.redb").exists(), "{said}");
        // The steps of the manual.
        fs::rename(dir.join("state"), dir.join("state.damaged"))?;
        fs::write(dir.join("seed"), "")?;
        cluster.start_node("n1")?;
        let write = || cluster.sql("n1", "app")?.value("update kept set n = n returning n::text");
        ensure!(wait_for("a write", SOON, || write().map(Some))? == "42");
        Ok(())
    })
}
