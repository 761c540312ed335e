//! Nodes that half work: some of their ports are closed, a further disk hangs, or the agent is frozen.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::figures::measure;
use trine_tests::mariadb::NodeSession;
use trine_tests::namespace::run;
use trine_tests::scenario::wait_event;
use trine_tests::volume::redis_scenario;
use trine_tests::writer::WriterOptions;
use trine_tests::{
    Cluster, DiskKind, Options, StatusOutput, now_ns, postgres, scenario, scenario_on, wait_for, wait_until,
};

const SOON: Duration = Duration::from_secs(60);

fn seconds_since(began_ns: u64) -> f64 {
    Duration::from_nanos(now_ns() - began_ns).as_secs_f64()
}

/// Causes a fault of the primary, and waits until another node has taken over for the reason `because`.
/// Returns the former primary.
fn fails_over(cluster: &Cluster, because: &str, fault: impl FnOnce(&str) -> Result<()>) -> Result<String> {
    let before = cluster.wait_healthy()?;
    let (primary, standbys) = (cluster.primary()?, before.standbys());
    cluster.query_only(&standbys.iter().map(String::as_str).collect::<Vec<_>>());
    let began = now_ns();
    fault(&primary)?;
    let next = cluster.wait_new_primary(before.epoch)?;
    measure(&format!("time to the next primary ({because}), s"), seconds_since(began), 10.0);
    ensure!(next.primary.as_ref() != Some(&primary) && next.epoch == before.epoch + 1, "{next:#?}");
    wait_event(cluster, &[because, &primary], SOON)?;
    Ok(primary)
}

/// Drops the packets that arrive at `node` and match.
fn close(cluster: &Cluster, node: &str, matching: &str) -> Result<()> {
    let rule = format!("-w -A INPUT -i eth0 -p tcp {matching} -j DROP");
    run(cluster.node_namespace(node).command("iptables".as_ref()).args(rule.split(' '))).map(drop)
}

fn heal(cluster: &Cluster) -> Result<StatusOutput> {
    cluster.switch().heal()?;
    cluster.query_only(&[]);
    cluster.wait_healthy()
}

fn wait_problem(cluster: &Cluster, node: &str, words: &str) -> Result<()> {
    let says = |status: &StatusOutput| status.node(node).and_then(|n| n.problem.clone()).unwrap_or_default();
    let found = cluster.wait_status(words, SOON, |status| says(status).contains(words))?;
    ensure!(found.health == "degraded", "{found:#?}");
    Ok(())
}

/// Returns the error of a login through the endpoint of `node` alone.
fn login_error(cluster: &Cluster, node: &str) -> Result<String> {
    let mut psql = cluster.client_namespace().command("psql".as_ref());
    let output = psql.args([&cluster.writer_at(&[node])?, "-c", "select 1"]).output()?;
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn a_primary_that_only_calls_out_is_replaced_and_sends_its_clients_on() {
    scenario("calls-out", &Options::network(), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let old =
            fails_over(cluster, "can reach", |node| close(cluster, node, "-m multiport --dports 6401,6500"))?;
        writer.wait_acked(20)?;
        // On a busy machine the node is patient, and may hold the first login for as long as psql waits.
        let error = wait_for("a login that is not held", SOON, || {
            Ok(Some(login_error(cluster, &old)?).filter(|error| !error.contains("timeout expired")))
        })?;
        // A login that was held to the endpoint's limit would say for how long.
        ensure!(error.contains("no available database now") && error.contains("is cut off"), "{error}");
        heal(cluster)?;
        wait_until("the node to serve again", SOON, || Ok(login_error(cluster, &old)?.is_empty()))
    });
}

#[test]
fn each_primary_whose_peer_port_closes_is_replaced() {
    scenario("peer-closed", &Options::network(), |s| {
        for _ in 0..3 {
            // The same controller must see all faults, so the primary must not lead consensus.
            s.cluster.wait_healthy()?;
            let status: serde_json::Value =
                serde_json::from_str(&s.cluster.trine_ok(&["status", "--json"])?)?;
            if status["leader"] == status["primary"] {
                s.cluster.trine_ok(&["switchover"])?;
            }
            // The clients on the primary's own node would hardly notice.
            let dsn = s.cluster.writer_at(&[&s.cluster.wait_healthy()?.standbys()[0]])?;
            let writer = s.writer_with(WriterOptions { dsn, pace_ms: 60, ..WriterOptions::default() })?;
            let began = now_ns();
            fails_over(&s.cluster, "could open no session", |node| close(&s.cluster, node, "--dport 6401"))?;
            writer.wait_acked(20)?;
            let pause = Duration::from_nanos(writer.stop()?.longest_pause_after_ns(began));
            measure("pause behind a closed peer port, s", pause.as_secs_f64(), 10.0);
            heal(&s.cluster)?;
        }
        Ok(())
    });
}

#[test]
fn a_command_that_starts_an_agent_does_not_take_the_report_of_the_former_one() {
    scenario("former-agent", &Options::local(), |s| {
        let cluster = &s.cluster;
        for start in [&["local", "start-node", "n3", "--wait"][..], &["local", "up"]].repeat(2) {
            cluster.wait_healthy()?;
            cluster.kill_node("n3")?;
            cluster.trine_ok(start)?;
            let status = cluster.status()?;
            let shown = status.node("n3").context("no n3")?;
            ensure!(shown.agent_pid == Some(cluster.agent("n3")?) && shown.state == "running", "{shown:#?}");
        }
        Ok(())
    });
}

#[test]
fn the_cluster_does_not_return_to_a_node_whose_log_nobody_can_take() {
    scenario("log-closed", &Options::network(), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let old = fails_over(cluster, "can reach", |node| close(cluster, node, "--dport 6500"))?;
        cluster.wait_status("the node to stream", SOON, |status| status.sync.standbys.contains(&old))?;
        is_refused(cluster, &["switchover", "--to", &old], &old)?;
        // A node shows its own finding before the controller has it. So wait for the findings of both nodes.
        let others: Vec<&str> =
            cluster.nodes().iter().map(|n| n.name.as_str()).filter(|n| *n != old).collect();
        wait_problem(cluster, &old, &format!("{} can't connect to port 6500", others.join(", ")))?;
        cluster.trine_ok(&["switchover"])?;
        ensure!(cluster.primary()? != old, "a switchover went to {old}");
        writer.wait_acked(20)?;

        // The controller chooses before any node has noticed these ports.
        let before = heal(cluster)?;
        before.standbys().iter().try_for_each(|node| close(cluster, node, "--dport 6500"))?;
        is_refused(cluster, &["switchover"], "")?;
        writer.wait_acked(20)?;
        ensure!(heal(cluster)?.epoch == before.epoch, "a refused switchover has ended the epoch");
        Ok(())
    });
}

/// Checks that the primary's own new connection to the database of `node` stops a switchover.
fn is_refused(cluster: &Cluster, switchover: &[&str], node: &str) -> Result<()> {
    let refused = cluster.trine(switchover)?;
    let said = String::from_utf8_lossy(&refused.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    let because = format!("no new connection to the database of {node}");
    ensure!(!refused.status.success() && said.contains(&because), "{}: {said}", refused.status);
    Ok(())
}

#[test]
fn a_primary_whose_tablespace_hangs_is_replaced() {
    let options = Options { disks: vec![("space", DiskKind::Freezable)], ..Options::network() };
    scenario("tablespace-hangs", &options, |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        cluster.wait_healthy()?;
        // On one machine, only the primary has the tablespace at this path.
        let folder = cluster.disk().at().join("fast");
        fs::create_dir(&folder)?;
        postgres::chown_to_postgres(&folder)?;
        let sql = cluster.sql(&cluster.primary()?, "app")?;
        sql.rows(&format!("create tablespace fast location '{}'", folder.display()))?;
        sql.rows("create table far tablespace fast as select 1 i")?;
        let has_own =
            |node: &String| Ok::<_, anyhow::Error>(cluster.sql(node, "app")?.value("table far")? == "1");
        for standby in cluster.status()?.standbys() {
            wait_until("a standby to have the table", SOON * 2, || has_own(&standby))?;
        }
        let old = fails_over(cluster, "its disk fails", |_| cluster.disk().freeze())?;
        cluster.sql(&cluster.primary()?, "app")?.rows("insert into far values (2)")?;
        wait_problem(cluster, &old, &folder.display().to_string())?;
        writer.wait_acked(20)?;
        cluster.disk().thaw()?;
        heal(cluster).map(drop)
    });
}

#[test]
fn the_locks_of_a_session_through_a_frozen_standby_go() {
    scenario("frozen-relay", &Options::local(), |s| {
        let cluster = &s.cluster;
        let before = cluster.wait_healthy()?;
        let (sql, standby) = (cluster.sql(&cluster.primary()?, "app")?, before.standbys().remove(0));
        sql.rows("create table stock as select 1 n; grant all on stock to app")?;
        let mut psql = cluster.client_namespace().command("psql".as_ref());
        let mut psql = psql.arg(cluster.writer_at(&[&standby])?).stdin(Stdio::piped()).spawn()?;
        writeln!(psql.stdin.as_ref().context("no input")?, "begin; update stock set n = 100;")?;
        let holders = "select count(*) from pg_stat_activity where state = 'idle in transaction' and \
                       backend_xid is not null";
        wait_until("the row to be locked", SOON, || Ok(sql.value(holders)? == "1"))?;
        let (agent, began) = (cluster.agent(&standby)?, now_ns());
        cluster.signal(agent, Signal::STOP)?;
        let updated = sql.value("update stock set n = n + 1 returning n");
        measure("wait for the locks of a frozen standby's session, s", seconds_since(began), 10.0);
        cluster.signal(agent, Signal::CONT)?;
        psql.kill().and_then(|()| psql.wait())?;
        ensure!(updated? == "2" && cluster.wait_healthy()?.epoch == before.epoch);
        Ok(())
    });
}

/// The log goes on through the open connections, and so do the sessions on the primary's own node.
fn replaces_a_primary_that_takes_no_new_connection(cluster: &Cluster) -> Result<()> {
    fails_over(cluster, "could open no session", |node| close(cluster, node, "--dport 6401 --syn"))?;
    heal(cluster).map(drop)
}

#[test]
fn mariadb_and_mysql_leave_a_primary_that_takes_no_new_connection() {
    for database in [TestDatabase::Mariadb, TestDatabase::Mysql] {
        scenario_on(database, "no-new", Options::network(), |s| {
            s.light_writer()?.wait_acked(20)?;
            replaces_a_primary_that_takes_no_new_connection(&s.cluster)
        });
    }
}

#[test]
fn a_volume_leaves_a_primary_that_takes_no_new_connection() {
    redis_scenario("v-no-new", Options::network(), |s| {
        s.clients()?;
        replaces_a_primary_that_takes_no_new_connection(&s.cluster)
    });
}

#[test]
fn a_primary_whose_port_loses_full_packets_is_replaced() {
    for (port, because) in [(6401, "could open no session"), (6500, "no standby has taken more")] {
        scenario("full-packets", &Options::network(), |s| {
            let (cluster, writer) = (&s.cluster, s.writer()?);
            let standbys = cluster.wait_healthy()?.standbys();
            fails_over(cluster, because, |primary| {
                let from =
                    format!("-s {} --sport {port} -m length --length 1400:", cluster.node(primary).address);
                standbys.iter().try_for_each(|standby| close(cluster, standby, &from))?;
                let large = "select pg_logical_emit_message(false, 'test', repeat('x', 100000))";
                cluster.sql(primary, "app")?.rows(large).map(drop)
            })?;
            writer.wait_acked(20)?;
            heal(cluster).map(drop)
        });
    }
}

#[test]
fn mariadb_leaves_a_primary_whose_outside_table_hangs() {
    let options = Options { disks: vec![("space", DiskKind::Freezable)], ..Options::network() };
    scenario_on(TestDatabase::Mariadb, "outside", options, |s| {
        let (cluster, primary) = (&s.cluster, s.cluster.primary()?);
        let (sql, folder) = (NodeSession::of(cluster, &primary)?, cluster.disk().at());
        run(std::process::Command::new("chmod").arg("777").arg(folder))?;
        // The nodes share one machine, and would share the file.
        let create =
            format!("create table app.far (i int primary key) data directory '{}'", folder.display());
        sql.rows(&format!("set statement sql_log_bin = 0 for {create}"))?;
        fails_over(cluster, "its disk fails", |_| cluster.disk().freeze())?;
        cluster.disk().thaw()?;
        heal(cluster)?;
        cluster.trine_ok(&["node", "rebuild", &primary]).map(drop)
    });
}
