//! The instance endpoint of each node leads to this node's own database.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::checks::select;
use trine_tests::cluster::Node;
use trine_tests::torture::user_faults::{block_socket, unblock_start};
use trine_tests::{Options, scenario, wait_until};

/// The time limit for an answer. It is shorter than the time for which other endpoints let clients wait.
const SOON: Duration = Duration::from_secs(10);
/// The time limit for a state, and for a session that somebody has to end.
const LONG: Duration = Duration::from_secs(120);
/// The node whose database answers, and whether this database is a standby.
const ROLE: &str = "select current_setting('cluster_name'), pg_is_in_recovery()";
/// A statement that ends after the test, unless its session is ended.
const SLEEP: &str = "select pg_sleep(60)";
const SLEEPERS: &str = "select pid from pg_stat_activity where wait_event = 'PgSleep'";
const END_SLEEPERS: &str =
    "select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'";

/// A failover ends the sessions of the old and of the new primary. While the old primary has no database, its
/// clients are refused at once.
#[test]
fn each_node_answers_in_its_own_role() {
    scenario("instance", &Options::local(), |s| {
        let cluster = &s.cluster;
        let status = cluster.wait_healthy()?;
        let old = status.primary.clone().context("a healthy cluster has a primary")?;
        let names = cluster.nodes().iter().map(|n| n.name.as_str());
        let uris: BTreeMap<&str, String> = names.zip(cluster.endpoints()?.instances).collect();
        let ask = |node: &str, sql: &str, within: Duration| select(cluster, &uris[node], sql, within);
        let check_role = |node: &Node, primary: &str| -> Result<bool> {
            let is_standby = if node.name == primary { "f" } else { "t" };
            let rows = ask(&node.name, ROLE, SOON)?;
            let expected = [[Some(node.name.clone()), Some(is_standby.to_owned())]];
            ensure!(rows == expected, "{} answers {rows:?}", node.name);
            Ok(true)
        };
        // In a healthy cluster, an endpoint may get its route a moment later, and clients do not wait for it.
        let check_roles = |primary: &str| -> Result<()> {
            let what = "each node to answer in its own role";
            cluster.nodes().iter().try_for_each(|n| wait_until(what, LONG, || check_role(n, primary)))
        };
        check_roles(&old)?;
        std::thread::scope(|scope| {
            let sessions: BTreeMap<&str, _> =
                uris.keys().map(|node| (*node, scope.spawn(move || ask(node, SLEEP, LONG)))).collect();
            for node in uris.keys() {
                let superuser = cluster.sql(node, "app")?;
                wait_until(&format!("a session at {node}"), LONG, || {
                    Ok(superuser.rows(SLEEPERS)?.len() == 1)
                })?;
            }
            block_socket(cluster, &old)?;
            let new = cluster.wait_new_primary(status.epoch)?.primary.context("the new primary")?;
            let refused = ask(&old, ROLE, SOON).err().context("a node without a database answers")?;
            let refused = format!("{refused:#}");
            ensure!(refused.contains("the instance endpoint has no available database now"), "{refused}");
            unblock_start(cluster, &old);
            for (node, session) in sessions {
                if node != old && node != new {
                    // The role of this node is the same as before, and its session may go on.
                    cluster.sql(node, "app")?.rows(END_SLEEPERS)?;
                }
                let ended = session.join().expect("the client").is_err();
                ensure!(ended, "the session at {node} goes on, and {new} leads instead of {old}");
            }
            anyhow::Ok(())
        })?;
        check_roles(&cluster.wait_healthy()?.primary.context("a healthy cluster has a primary")?)
    });
}
