//! HAProxy in front of the cluster, with the configuration that Patroni ships.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::Node;
use trine_tests::haproxy::Haproxy;
use trine_tests::health_poller::{contradictions, get, poll_primary};
use trine_tests::round::dose;
use trine_tests::{Cluster, Options, WriterOptions, scenario, wait_until};

/// The port of each node to which HAProxy leads: the instance endpoint. If HAProxy chose a standby, nobody
/// could write.
const NODE_PORT: u16 = 6434;

/// HAProxy's own ports in Patroni's configuration: for clients, and for its statistics.
const CLIENT_PORT: u16 = 5000;
const STATISTICS_PORT: u16 = 7000;

/// The file that `scripts/install.sh patroni` gets: `TRINE_TEST_PATRONI`, or the script's default.
fn patronis_configuration() -> Result<String> {
    let folder = std::env::var_os("TRINE_TEST_PATRONI")
        .map_or_else(|| PathBuf::from("/var/cache/trine-patroni"), PathBuf::from);
    fs::read_to_string(folder.join("haproxy.cfg"))
        .context("Patroni's haproxy.cfg is not here (scripts/install.sh patroni)")
}

/// Replaces the servers in the configuration by these nodes. Everything else stays, also the options of the
/// servers.
fn with_servers(configuration: &str, nodes: &[Node]) -> Result<String> {
    let is_server = |line: &&str| line.trim_start().starts_with("server ");
    let server = configuration.lines().find(is_server).context("the configuration has no server")?;
    let options: Vec<&str> = server.split_whitespace().skip(3).collect();
    let options = options.join(" ");
    ensure!(options.ends_with("check port 8008"), "the first server has other options: {server}");
    let others = configuration.lines().filter(|line| !is_server(line)).map(str::to_owned);
    let servers = nodes.iter().map(|n| format!("    server {} {}:{NODE_PORT} {options}", n.name, n.address));
    Ok(others.chain(servers).collect::<Vec<_>>().join("\n") + "\n")
}

/// The nodes to which HAProxy leads clients, from its statistics.
fn targets(cluster: &Cluster) -> Result<Vec<String>> {
    let text = cluster
        .client_namespace()
        .enter(|| get(SocketAddr::from(([127, 0, 0, 1], STATISTICS_PORT)), "/;csv"))?;
    let mut table = text.lines().skip_while(|line| !line.starts_with("# ")).map(|line| line.split(','));
    let mut titles = table.next().context("no statistics")?;
    let status = titles.position(|title| title == "status").context("no column 'status'")?;
    let names = table.filter_map(|mut row| {
        let name = row.nth(1)?;
        let is_up = row.nth(status.checked_sub(2)?)?.starts_with("UP");
        (is_up && cluster.nodes().iter().any(|n| n.name == name)).then(|| name.to_owned())
    });
    Ok(names.collect())
}

#[test]
fn haproxy_with_patronis_configuration_leads_to_the_primary() {
    let configuration = patronis_configuration().unwrap();
    scenario("haproxy", &Options::local(), |s| {
        let path = s.cluster.dir().join("haproxy.cfg");
        fs::write(&path, with_servers(&configuration, s.cluster.nodes())?)?;
        let _haproxy = Haproxy::start(s.cluster.client_namespace(), &path)?;
        let poller = poll_primary(&s.cluster)?;
        let leads_to = |primary: &str| {
            wait_until(&format!("HAProxy to lead to {primary} only"), Duration::from_secs(60), || {
                Ok(targets(&s.cluster)? == [primary])
            })
        };
        leads_to(&s.cluster.primary()?)?;
        // HAProxy listens on all addresses, also on that of n1.
        let dsn = s.cluster.writer_at(&["n1"])?.replace(":6432", &format!(":{CLIENT_PORT}"));
        let writer = s.writer_with(WriterOptions { dsn, ..WriterOptions::default() })?;
        for number in 0..dose(3_usize, 20) {
            let status = s.cluster.wait_healthy()?;
            let old = status.primary.context("a healthy cluster has a primary")?;
            match number % 3 {
                0 => s.cluster.kill_node(&old)?,
                1 => s.cluster.signal_node(&old, Signal::STOP)?,
                _ => s.cluster.signal(s.cluster.postmaster(&old)?, Signal::KILL)?,
            }
            s.cluster.wait_new_primary(status.epoch)?;
            match number % 3 {
                0 => s.cluster.start_node(&old)?,
                // The old primary still has its last lease in memory.
                1 => s.cluster.signal_node(&old, Signal::CONT)?,
                _ => {}
            }
            let status = s.cluster.wait_healthy()?;
            leads_to(&status.primary.context("a healthy cluster has a primary")?)?;
            writer.wait_acked(20)?;
        }
        // HAProxy ends before the scenario does.
        writer.stop()?;
        let answers = poller.finish()?;
        let wrong = contradictions(&answers);
        ensure!(wrong.is_empty(), "two nodes were the primary at the same time:\n{}", wrong.join("\n"));
        for (node, answers) in &answers {
            let yes = answers.iter().filter(|a| a.is_primary).count();
            println!("{node}: asked {} times, {yes} times the primary", answers.len());
        }
        Ok(())
    });
}
