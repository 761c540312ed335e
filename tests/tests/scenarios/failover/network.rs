//! Network faults: connections that are cut in both directions, in one direction, or between two nodes only.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{CLIENT, DATABASE_PORT, PEER_PORT};
use trine_tests::health_poller::{HEALTH_PORT, get};
use trine_tests::namespace::{Switch, run};
use trine_tests::scenario::wait_event;
use trine_tests::{Options, Scenario, WriterOptions, chain, scenario, wait_until};

/// A network fault leaves the primary without a majority. Clients elsewhere get a new primary. Clients on the
/// old primary's own machine stay connected to it, but no commit of theirs is acknowledged, and they read
/// nothing that contradicts the new primary.
fn primary_loses_its_network(s: &Scenario, fault: impl Fn(&Switch, &str) -> Result<()>) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().expect("a healthy cluster has a primary");
    let standbys = status.standbys();
    let others: Vec<&str> = standbys.iter().map(String::as_str).collect();
    let writer = s.writer()?;
    let inside = WriterOptions {
        dsn: s.cluster.writer_at(&[&primary])?,
        clients: 2,
        pace_ms: 2,
        reads: true,
        ..WriterOptions::default()
    };
    let inside = s.writer_in(s.cluster.node_namespace(&primary), inside)?;
    let session = WriterOptions {
        dsn: s.cluster.writer_at(&[&primary])?,
        clients: 1,
        pace_ms: 2,
        reconnect: false,
        ..WriterOptions::default()
    };
    let session = s.writer_in(s.cluster.node_namespace(&primary), session)?;
    writer.wait_acked(20)?;
    s.cluster.query_only(&others);
    fault(s.cluster.switch(), &primary)?;
    let next = s.cluster.wait_new_primary(status.epoch)?;
    ensure!(next.primary.as_deref() != Some(&primary), "a primary without a majority leads");
    writer.wait_acked(100)?;
    session.wait_ended()?;
    let ended = session.stop()?.ended;
    println!("the open session on the isolated primary ended with {ended:?}");
    s.cluster.switch().heal()?;
    s.cluster.query_only(&[]);
    s.cluster.wait_healthy()?;
    inside.wait_acked(10)
}

#[test]
fn primaries_lose_their_network() {
    scenario("isolated", &Options::network(), |s| {
        chain!(
            s: primary_isolated_with_a_committing_session_open,
            primary_deaf,
            primary_mute,
            primary_cut_off_with_its_walsenders_alive
        )
    });
}

fn primary_isolated_with_a_committing_session_open(s: &Scenario) -> Result<()> {
    primary_loses_its_network(s, Switch::cut)
}

fn primary_deaf(s: &Scenario) -> Result<()> {
    primary_loses_its_network(s, Switch::drop_incoming)
}

fn primary_mute(s: &Scenario) -> Result<()> {
    primary_loses_its_network(s, Switch::drop_outgoing)
}

fn primary_cut_off_with_its_walsenders_alive(s: &Scenario) -> Result<()> {
    primary_loses_its_network(s, |switch, primary| switch.cut_port(primary, PEER_PORT))
}

/// The agents reach each other, so the primary's lease is renewed. The standbys' databases don't reach the
/// primary's database, so no commit is acknowledged. The primary has written entries that no other node has,
/// but is not elected because of them.
#[test]
fn primary_whose_log_nobody_can_take() {
    scenario("replication-cut", &Options::network(), |s| {
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().expect("a healthy cluster has a primary");
        let writer = s.writer()?;
        writer.wait_acked(20)?;
        // The firewall refuses new connections. A patient standby would wait long for a silent port, and the
        // epoch could end first for a stall that nothing explains yet.
        let refuse = format!("-w -A INPUT -i eth0 -p tcp --syn --dport {DATABASE_PORT} -j REJECT");
        run(s.cluster.node_namespace(&primary).command("iptables".as_ref()).args(refuse.split(' ')))?;
        s.cluster.switch().cut_port(&primary, DATABASE_PORT)?;
        let next = s.cluster.wait_new_primary(status.epoch)?;
        ensure!(
            next.primary.as_deref() != Some(&primary),
            "{primary} leads again, and nobody can take its log"
        );
        ensure!(next.epoch == status.epoch + 1, "epoch {} led to {}", status.epoch, next.epoch);
        writer.wait_acked(100)?;
        let because = wait_event(
            &s.cluster,
            &[&format!("no replication stream from {primary}")],
            Duration::from_secs(5),
        )?;
        println!("replication-cut: {because}");
        s.cluster.switch().heal()?;
        let healed = s.cluster.wait_healthy()?;
        ensure!(healed.epoch == next.epoch, "the cut's end ended epoch {}", next.epoch);
        writer.wait_acked(100)
    });
}

#[test]
fn standbys_and_then_all_nodes_are_cut_off() {
    scenario(
        "cuts",
        &Options::network(),
        |s| chain!(s: pair_cut_changes_no_primary, standby_isolated_and_back, all_cut_from_each_other),
    );
}

/// A primary that can't reach one standby stays the primary, whichever node leads consensus.
fn pair_cut_changes_no_primary(s: &Scenario) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().expect("a healthy cluster has a primary");
    let writer =
        s.writer_with(WriterOptions { dsn: s.cluster.writer_at(&[&primary])?, ..WriterOptions::default() })?;
    for standby in status.standbys() {
        s.cluster.switch().cut_pair(&primary, &standby)?;
        writer.wait_acked(500)?;
        s.cluster.switch().heal()?;
        wait_renewal(s, &primary, &standby)?;
        let now = s.cluster.wait_healthy()?;
        ensure!(
            now.epoch == status.epoch,
            "cutting {primary} from {standby} alone ended epoch {}",
            status.epoch
        );
    }
    Ok(())
}

/// Waits until `voter` renews the lease again. A short cut can end before the status shows it, and to cut the
/// other voter before this one has a new connection would leave the primary alone.
fn wait_renewal(s: &Scenario, primary: &str, voter: &str) -> Result<()> {
    let address = SocketAddr::new(s.cluster.node(primary).address.parse()?, HEALTH_PORT);
    let renewals = || -> Result<u64> {
        let metrics = s.cluster.node_namespace(primary).enter(move || get(address, "/metrics"))?;
        let mut counts = metrics.lines().filter(|l| l.starts_with("trine_lease_renewal_seconds_count"));
        let line = counts.find(|line| line.contains(&format!("peer=\"{voter}\"")));
        Ok(line
            .and_then(|line| line.rsplit(' ').next())
            .with_context(|| format!("no count of renewals: {metrics}"))?
            .parse()?)
    };
    let before = renewals()?;
    wait_until("a renewal of the lease", Duration::from_secs(20), || Ok(renewals()? > before + 1))
}

fn standby_isolated_and_back(s: &Scenario) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let standbys = status.standbys();
    // Such a URI was printed while this standby was the primary.
    let dsn = s.cluster.writer_at(&[&standbys[0], &standbys[1], &s.cluster.primary()?])?;
    let writer = s.writer_with(WriterOptions { dsn, ..WriterOptions::default() })?;
    s.cluster.switch().cut(&standbys[0])?;
    writer.wait_acked(500)?;
    s.cluster.switch().heal()?;
    let now = s.cluster.wait_healthy()?;
    ensure!(now.epoch == status.epoch, "isolating the standby {} ended epoch {}", standbys[0], status.epoch);
    Ok(())
}

/// All nodes are cut off from each other, so no node may accept writes. After the network is repaired, one
/// node leads.
fn all_cut_from_each_other(s: &Scenario) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let writer = s.writer()?;
    for node in s.cluster.nodes() {
        isolate(s, &node.name)?;
    }
    let primary = status.primary.as_deref().expect("a healthy cluster has a primary");
    // The lease can't be renewed. So the guard must have ended the database, although no other node can
    // take over.
    wait_until("the isolated primary to be fenced", Duration::from_secs(20), || {
        Ok(s.cluster.postmaster(primary).is_err()
            || s.cluster.sql(primary, "app")?.value("select pg_is_in_recovery()")? == "t")
    })?;
    let before = writer.progress().acked;
    s.cluster.switch().heal()?;
    s.cluster.wait_healthy()?;
    writer.wait_acked(50)?;
    println!("all-cut: {before} acknowledged before the heal");
    Ok(())
}

/// Cuts a node off from the other nodes. Clients still reach the node.
fn isolate(s: &Scenario, node: &str) -> Result<()> {
    let others: Vec<_> = s.cluster.nodes().iter().map(|n| n.name.clone()).filter(|n| n != node).collect();
    assert!(!others.iter().any(|o| o == CLIENT));
    others.iter().try_for_each(|other| s.cluster.switch().cut_one_way(other, node))
}
