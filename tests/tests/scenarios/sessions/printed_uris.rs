//! Real drivers use what `trine endpoints` prints, unchanged: the URI, and the configuration for HAProxy.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{CLIENT, TestDatabase};
use trine_tests::figures::measure;
use trine_tests::haproxy::Haproxy;
use trine_tests::namespace::run;
use trine_tests::{Cluster, Options, wait_until};

use super::drivers::{is_postgres, program, url};

const LONG: Duration = Duration::from_secs(60);

/// A run of `stages.py`. A client that hangs is ended, long before the kernel would free it.
struct Client {
    way: &'static str,
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Client {
    /// Starts one for each way, and waits until all are ready.
    fn start_all(cluster: &Cluster, stage: &str, ways: &[(&'static str, String)]) -> Result<Vec<Self>> {
        let start = |(way, url): &(&'static str, String)| {
            let mut command = program(cluster, "stages.py", 90);
            let mut child =
                command.args([stage, url]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            Ok(Self { way, output: BufReader::new(child.stdout.take().context("no stdout")?), child })
        };
        let mut all = ways.iter().map(start).collect::<Result<Vec<_>>>()?;
        for client in &mut all {
            ensure!(
                client.output.read_line(&mut String::new())? > 0,
                "{}: the client has failed",
                client.way
            );
        }
        Ok(all)
    }

    fn go_on(&mut self) -> Result<()> {
        Ok(self.child.stdin.take().context("no stdin")?.write_all(b"\n")?)
    }

    fn finish(mut self, fault: &str) -> Result<()> {
        for line in self.output.lines() {
            let line = line?;
            let (who, seconds) = line.split_once('=').context("no figure")?;
            let aim = if self.way == "HAProxy" { 2.0 } else { 5.0 };
            measure(&format!("{fault}, {}: seconds of {who}", self.way), seconds.parse()?, aim);
        }
        ensure!(self.child.wait()?.success(), "{fault}, {}: a client was not served", self.way);
        Ok(())
    }
}

fn with_haproxy(name: &str, options: &Options, body: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let _lock = trine_tests::machine_lock::lock_machine()?;
    let cluster = Cluster::up(name, options)?;
    let _haproxy = Haproxy::as_printed(&cluster)?;
    body(&cluster).inspect_err(|_| eprintln!("{}", cluster.describe()))
}

fn through_haproxy(cluster: &Cluster) -> Result<(&'static str, String)> {
    let driver = if is_postgres(cluster) { "libpq" } else { "sqlalchemy" };
    Ok(("HAProxy", url(cluster, driver, &["--host", Haproxy::WRITER])?))
}

fn printed(cluster: &Cluster) -> Result<(&'static str, String)> {
    let text = cluster.trine_ok(&["endpoints"])?;
    Ok(("the printed URI", text.split_whitespace().nth(1).context("no URI")?.to_owned()))
}

/// The fault hits the primary. It is the first node of the URI, and HAProxy's first choice.
fn clients_get_away(
    cluster: &Cluster,
    ways: &[(&'static str, String)],
    name: &str,
    fault: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    let primary = cluster.wait_healthy()?.primary.context("no primary")?;
    let mut command = program(cluster, "query.py", 60);
    let driver = if is_postgres(cluster) { "psycopg2" } else { "sqlalchemy" };
    let create = "create table if not exists served (n int)";
    let create = if is_postgres(cluster) { &format!("{create}; commit") } else { create };
    run(command.args([driver, create, &ways[0].1]))?;
    let mut clients = Client::start_all(cluster, "silence", ways)?;
    clients.iter_mut().try_for_each(Client::go_on)?;
    fault(&primary)?;
    clients.into_iter().try_for_each(|client| client.finish(name))
}

/// The clients lose the node first, so that its last words can't reach them.
fn silence(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.switch().cut_pair(node, CLIENT)?;
    cluster.switch().cut(node)
}

#[test]
fn postgres_clients_leave_a_silent_node() -> Result<()> {
    with_haproxy("printed-silent", &Options::network(), |cluster| {
        let ways = [printed(cluster)?, through_haproxy(cluster)?];
        clients_get_away(cluster, &ways, "a silent primary", |node| silence(cluster, node))
    })
}

#[test]
fn mariadb_clients_leave_a_silent_node_without_a_health_port() -> Result<()> {
    let options = Options::network().with(TestDatabase::Mariadb).set("ports.health=0");
    with_haproxy("printed-mariadb", &options.set("endpoint.proxy_protocol=true"), |cluster| {
        clients_get_away(cluster, &[through_haproxy(cluster)?], "a silent primary", |node| {
            silence(cluster, node)
        })
    })
}

#[test]
fn clients_outlast_a_lock_and_a_slow_switchover() -> Result<()> {
    with_haproxy("printed-patience", &Options::network(), |cluster| {
        let mut clients =
            Client::start_all(cluster, "patience", &[printed(cluster)?, through_haproxy(cluster)?])?;
        let primary = cluster.primary()?;
        let next = cluster.nodes().iter().find(|node| node.name != primary).context("no standby")?;
        // The new primary opens only when a standby has logged in. Its port stays open, or it would be left.
        let mut iptables = cluster.node_namespace(&next.name).command("iptables".as_ref());
        run(iptables.args("-w -A INPUT -p tcp --dport 6500 --tcp-flags PSH PSH -j DROP".split(' ')))?;
        std::thread::scope(|scope| {
            let switchover = scope.spawn(|| cluster.trine(&["switchover", "--to", &next.name]));
            wait_until("a primary that is not open", LONG, || {
                let status = cluster.status()?;
                Ok(status.primary.as_ref() == Some(&next.name) && status.health == "unavailable")
            })?;
            clients.iter_mut().try_for_each(Client::go_on)?;
            // The length of the fault: more than the checks and `tcp_user_timeout` need.
            std::thread::sleep(Duration::from_secs(4));
            cluster.switch().heal()?;
            switchover.join().unwrap()
        })?;
        clients.into_iter().try_for_each(|client| client.finish("a slow switchover"))
    })
}

#[test]
fn haproxy_leaves_a_frozen_agent_an_isolated_node_and_a_closed_port() -> Result<()> {
    with_haproxy("printed-others", &Options::network(), |cluster| {
        let (ways, switch) = ([through_haproxy(cluster)?], cluster.switch());
        let agent = cluster.agent(&cluster.primary()?)?;
        clients_get_away(cluster, &ways, "a frozen agent", |_| cluster.signal(agent, Signal::STOP))?;
        cluster.signal(agent, Signal::CONT)?;
        clients_get_away(cluster, &ways, "a primary without peers", |node| {
            let mut peers = cluster.nodes().iter().filter(|peer| peer.name != node);
            peers.try_for_each(|peer| switch.cut_pair(node, &peer.name))
        })?;
        switch.heal()?;
        clients_get_away(cluster, &ways, "a closed writer port", |node| switch.cut_port(node, 6432))
    })
}

#[test]
fn redis_clients_leave_a_silent_node() -> Result<()> {
    with_haproxy("printed-redis", &Options::network().volume("redis"), |cluster| {
        let uri = cluster.endpoints()?.writer;
        let uri = format!("{}@{}", uri.rsplit_once('@').context("no user")?.0, Haproxy::WRITER);
        let ask = |words: &[&str]| {
            let mut command = cluster.client_namespace().command("timeout".as_ref());
            command.args(["50", "redis-cli", "-u", &uri, "--cacert"]).arg(cluster.dir().join("ca/ca.pem"));
            run(command.args(words))
        };
        ensure!(ask(&["set", "a", "kept"])?.trim() == "OK");
        silence(cluster, &cluster.primary()?)?;
        wait_until("an answer", LONG, || Ok(ask(&["get", "a"])?.trim() == "kept"))
    })
}
