//! What `trine local up` switches on, and how a person finds it.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result, ensure};
use trine_tests::dns::ask;
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run;
use trine_tests::{Cluster, Options, scenario};

/// The port for DNS questions on each node of a local cluster.
const LOCAL_DNS_PORT: u16 = 6453;

#[test]
fn each_call_on_a_running_cluster_prints_a_new_link_to_the_console() {
    scenario("local-up", &Options::local(), |s| {
        let link = || -> Result<String> {
            let mut up = s.cluster.command();
            up.args(["local", "up", "--json", "--dir"]).arg(s.cluster.dir());
            let printed: serde_json::Value = serde_json::from_str(&run(&mut up)?)?;
            printed["console"].as_str().map(str::to_owned).context("no link to the console")
        };
        let (first, second) = (link()?, link()?);
        ensure!(first != second, "the second person can't log in with {first}");
        // In the output for people, two spaces come first.
        let fits = first.contains(":6400/#login=") && first.len() <= 78;
        ensure!(fits, "this does not fit into 80 columns: {first}");
        let found = s
            .cluster
            .client_namespace()
            .enter(|| ask((Ipv4Addr::LOCALHOST, LOCAL_DNS_PORT).into(), "n2.trine.test"))?;
        ensure!(found == [IpAddr::from([127, 0, 0, 2])], "n2 has the addresses {found:?}");
        Ok(())
    });
}

mod volume {
    use super::*;

    #[test]
    fn a_stopped_cluster_keeps_no_mount_of_a_killed_node() -> Result<()> {
        let _lock = lock_machine()?;
        let cluster = Cluster::up("down-mount", &Options::local().volume("redis"))?;
        let primary = cluster.primary()?;
        let list = || std::fs::read_dir(cluster.node(&primary).data()).map(Iterator::count);
        cluster.kill_nodes(&[&primary])?;
        ensure!(list().is_err(), "the kill has left no dead mount");
        cluster.trine_ok(&["local", "down"])?;
        ensure!(list()? == 0, "the volume is still mounted");
        Ok(())
    }
}
