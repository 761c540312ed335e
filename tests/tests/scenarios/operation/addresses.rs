//! Clusters whose nodes have host names or IPv6 addresses.

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{AddressKind, TestDatabase};
use trine_tests::{Options, scenario};

/// A node comes back at another address, as a new pod does. The agents of the other nodes go on running, and
/// follow the node to its new address when it leads.
#[test]
fn a_node_with_a_host_name_comes_back_at_another_address() {
    let options = Options { addresses: AddressKind::Name, ..Options::network() };
    scenario("names", &options, |s| {
        let cluster = &s.cluster;
        let node = cluster.wait_healthy()?.standbys()[0].clone();
        let uri = cluster.endpoints()?.writer;
        ensure!(uri.contains(&format!("{node}.trine.test:6432")), "{uri}");
        let writer = s.writer()?;
        cluster.kill_node(&node)?;
        cluster.change_address(&node, "10.77.0.20")?;
        cluster.start_node(&node)?;
        cluster.wait_healthy()?;
        cluster.trine_ok(&["switchover", "--to", &node])?;
        ensure!(cluster.wait_healthy()?.primary.as_ref() == Some(&node), "{node} does not lead");
        writer.wait_acked(50)
    });
}

fn fail_over_with_ipv6(name: &str, database: TestDatabase) {
    let options = Options { addresses: AddressKind::Ipv6, ..Options::network() }.with(database);
    scenario(name, &options, |s| -> Result<()> {
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().context("a healthy cluster has a primary")?;
        let uri = s.cluster.endpoints()?.writer;
        ensure!(uri.contains("@[fd77::"), "{uri}");
        let writer = s.writer()?;
        s.cluster.kill_node(&primary)?;
        s.cluster.wait_new_primary(status.epoch)?;
        writer.wait_acked(50)?;
        s.cluster.start_node(&primary)
    });
}

#[test]
fn postgres_with_ipv6_addresses() {
    fail_over_with_ipv6("ipv6", TestDatabase::Postgres);
}

#[test]
fn mariadb_with_ipv6_addresses() {
    fail_over_with_ipv6("ipv6-mariadb", TestDatabase::Mariadb);
}
