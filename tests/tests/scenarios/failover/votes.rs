//! Nodes come back with another state than they had.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use trine_tests::namespace::run;
use trine_tests::scenario::wait_event;
use trine_tests::{Options, scenario, wait_until};

const SOON: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["n1", "n2", "n3"];

#[test]
fn a_node_that_has_gone_back_in_time_gets_a_new_vote() {
    scenario("gone-back", &Options::local(), |s| {
        let cluster = &s.cluster;
        let standbys = cluster.wait_healthy()?.standbys();
        let (node, snapshot) = (&standbys[0], cluster.dir().join("snapshot"));
        let state = cluster.node(node).dir.join("state");
        cluster.kill_node(node)?;
        run(Command::new("cp").arg("-a").arg(&state).arg(&snapshot))?;
        cluster.start_node(node)?;
        cluster.wait_healthy()?;
        cluster.trine_ok(&["switchover", "--to", &standbys[1]])?;
        cluster.wait_healthy()?;
        // So the other voters have only their disks to tell.
        cluster.kill_nodes(&NODES)?;
        fs::remove_dir_all(&state)?;
        fs::rename(&snapshot, &state)?;
        let old_vote = fs::read(state.join("consensus.json"))?;
        NODES.into_iter().try_for_each(|node| cluster.start_node(node))?;
        wait_event(cluster, &[node, "gone back in time"], SOON)?;
        ensure!(fs::read(state.join("consensus.json"))? != old_vote, "{node} has its old vote");
        // The two nodes that remain need the new vote.
        cluster.wait_healthy()?;
        cluster.kill_node(&standbys[1])?;
        s.writer()?.wait_acked(10)?;
        cluster.start_node(&standbys[1])
    });
}

#[test]
fn a_second_group_is_named_with_its_cure() {
    scenario("second-group", &Options::network(), |s| {
        let cluster = &s.cluster;
        let dir = &cluster.node("n1").dir;
        let empty_folder = |aside: &str| {
            let aside = cluster.dir().join(aside);
            fs::create_dir(&aside)?;
            for entry in fs::read_dir(dir)? {
                let name = entry?.file_name();
                if !["trine.toml", "secrets.toml", "tls"].iter().any(|kept| name == *kept) {
                    fs::rename(dir.join(&name), aside.join(&name))?;
                }
            }
            anyhow::Ok(())
        };
        cluster.trine_ok(&["switchover", "--to", "n2"])?;
        cluster.wait_healthy()?;
        cluster.kill_nodes(&NODES)?;
        empty_folder("first")?;
        fs::write(dir.join("seed"), "")?;
        cluster.start_node("n1")?;
        wait_until("the second group", SOON, || Ok(!dir.join("seed").exists()))?;
        cluster.start_node("n2")?;
        cluster.start_node("n3")?;
        cluster.query_only(&["n2"]);
        let words = "a second consensus group of this cluster runs on n1,";
        cluster.wait_status("the second group to be named", SOON, |now| {
            now.node("n1").and_then(|n| n.problem.as_ref()).is_some_and(|problem| problem.contains(words))
        })?;
        cluster.kill_node("n1")?;
        empty_folder("second")?;
        cluster.start_node("n1")
    });
}
