//! Clients reach the databases through the endpoints, and their sessions move at a switchover or a restart.

pub(crate) mod application;
mod cancels;
pub(crate) mod client;
mod dns;
pub(crate) mod drivers;
mod early_logins;
mod endings;
mod instance;
mod load_balancer;
pub(crate) mod one_server;
mod printed_uris;
mod second_connections;
mod strong_reads;
mod top;

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::process::Process;
use trine_tests::{Cluster, Options, scenario, wait_until};

use application::Application;
use client::{LONG, Received, Session, WRITER, server_of, server_sql};
use trine_tests::round::dose;

pub(crate) const NODES: [&str; 3] = ["n1", "n2", "n3"];
pub(crate) const COUNT: &str = "update counter set n = n + 1";

/// Returns a session of the writer endpoint.
pub(crate) fn create_tables(cluster: &Cluster) -> Result<Session> {
    let mut session = Session::open(cluster, "n1", WRITER)?;
    // The numbers have no unique key, so an insert that runs twice leaves two rows.
    session.run("create table moves (id serial primary key, driver text, number int)")?;
    session.run("create table counter (id int primary key, n int)")?;
    session.run("insert into counter values (1, 0)")?;
    Ok(session)
}

/// The nodes, beginning with the primary. After three switchovers to the second one, each node has been the
/// old primary, the new one, and neither.
pub(crate) fn in_turn(cluster: &Cluster) -> Result<[&'static str; 3]> {
    let (mut nodes, primary) = (NODES, cluster.wait_healthy()?.primary);
    nodes.rotate_left(NODES.iter().position(|node| primary.as_deref() == Some(*node)).context("no primary")?);
    Ok(nodes)
}

/// Returns the new primary.
pub(crate) fn switch_over(cluster: &Cluster) -> Result<&'static str> {
    let [_, next, _] = in_turn(cluster)?;
    print!("{}", cluster.trine_ok(&["switchover", "--to", next])?);
    Ok(next)
}

/// Clients that read the counter again and again.
struct Readers(Vec<Arc<Received>>);

impl Readers {
    /// Starts a reader on `standby` through each of these nodes.
    fn start(cluster: &Cluster, nodes: &[&str], standby: &str) -> Result<Self> {
        let read = format!("select concat(n, ' on ', {}) from counter", server_sql(cluster));
        let mut readers = Vec::new();
        for node in nodes {
            let reader = Session::open_reader(cluster, node, standby)?.repeat(read.clone());
            reader.wait_more("the first read")?;
            readers.push(reader);
        }
        Ok(Self(readers))
    }

    /// Checks that each reader has left its first database without an error or a step back in time.
    fn expect_moved(&self) -> Result<()> {
        let parse = |read: &str| {
            let (count, server) = read.split_once(" on ").expect("two values");
            (count.parse::<u64>().expect("a count"), server.to_owned())
        };
        for reader in &self.0 {
            reader.wait("a higher count from another database", |reads| {
                let first = parse(&reads[0]);
                reads
                    .iter()
                    .map(|read| parse(read))
                    .any(|(count, server)| count > first.0 && server != first.1)
            })?;
            let reads = reader.wait_more("another read")?;
            let back = reads.windows(2).find(|pair| parse(&pair[0]).0 > parse(&pair[1]).0);
            ensure!(back.is_none(), "a reader has gone back in time: {back:?}");
        }
        Ok(())
    }
}

fn drivers_see_no_error(database: TestDatabase) {
    let switchovers: u64 = dose(3, 20);
    scenario(&format!("moves-{database:?}"), &Options::network().with(database), |s| {
        let cluster = &s.cluster;
        let mut writer = create_tables(cluster)?;
        let mut applications = Application::start_all(cluster)?;
        let mut all_commit_on = |node: &str| -> Result<()> {
            let server = server_of(cluster, node)?;
            applications.iter_mut().try_for_each(|application| application.wait_commits_on(&server))
        };
        all_commit_on(&cluster.primary()?)?;
        let ([_, next, _], first_epoch) = (in_turn(cluster)?, cluster.wait_healthy()?.epoch);
        let counter = Session::open(cluster, "n2", WRITER)?.repeat(COUNT.into());
        let readers = Readers::start(cluster, &NODES, next)?;
        let mut reader = Session::open_reader(cluster, "n3", next)?;

        for turn in 1..=switchovers {
            let primary = switch_over(cluster)?;
            let went_on = all_commit_on(primary).and_then(|()| readers.expect_moved());
            went_on.with_context(|| format!("after switchover {turn}"))?;
        }
        ensure!(cluster.wait_healthy()?.epoch == first_epoch + switchovers, "there were other epochs");
        counter.wait_more("another count")?;
        drop((counter, readers));
        applications.into_iter().try_for_each(|application| application.finish(&mut writer))?;
        for node in NODES {
            writer.expect_cancel(cluster, node)?;
            reader.expect_cancel(cluster, node)?;
        }
        top::shows_and_ends_a_blocker(cluster).context("in trine top")?;
        endings::an_agent_stops_between_transactions(cluster).context("at the stop of an agent")?;
        endings::a_pool_that_pings_has_no_error(cluster).context("after a failover")
    });
}

#[test]
fn postgres_drivers_see_no_error() {
    drivers_see_no_error(TestDatabase::Postgres);
}

#[test]
fn mariadb_drivers_see_no_error() {
    drivers_see_no_error(TestDatabase::Mariadb);
}

#[test]
fn mysql_drivers_see_no_error() {
    drivers_see_no_error(TestDatabase::Mysql);
}

/// Runs `changes` while a client of each node notifies, and another one listens.
fn listeners_miss_nothing(cluster: &Cluster, changes: impl FnOnce() -> Result<()>) -> Result<()> {
    let (mut listeners, mut notifiers) = (Vec::new(), Vec::new());
    for node in NODES {
        let mut listener = Session::open(cluster, node, WRITER)?;
        listener.run("listen counted")?;
        listeners.push(listener);
    }
    for node in NODES {
        let notify = format!("{COUNT} returning n, pg_notify('counted', n::text)");
        notifiers.push(Session::open(cluster, node, WRITER)?.repeat(notify));
    }
    changes()?;
    let mut last = String::new();
    for notifier in notifiers {
        last = notifier.wait_more("another notify")?.pop().context("no count")?;
    }
    for (node, listener) in NODES.iter().zip(listeners) {
        let what = format!("notification {last} through {node}");
        let heard = listener.unasked.wait(&what, |heard| heard.contains(&last))?;
        let wrong = heard.iter().zip(1_u64..).find(|(heard, count)| heard.parse::<u64>() != Ok(*count));
        ensure!(wrong.is_none(), "the listener of {node} has heard, and should have heard: {wrong:?}");
    }
    Ok(())
}

fn idle_sessions_move_and_a_lock_does_not(cluster: &Cluster) -> Result<()> {
    // With so many, an endpoint lets go of their backends before the pause.
    const IDLE: usize = 60;
    let [_, _, node] = in_turn(cluster)?;
    let mut idle = Vec::new();
    for index in 0..IDLE {
        let mut session = Session::open(cluster, node, WRITER)?;
        session.run(&format!("set application_name = idle; set app.tenant = {index}"))?;
        session.run("prepare tenant as select current_setting('app.tenant')")?;
        idle.push(session);
    }
    let mut locker = Session::open(cluster, node, WRITER)?;
    locker.run("select pg_advisory_lock(1)")?;

    let primary = cluster.sql(switch_over(cluster)?, "app")?;
    locker.expect_end("it holds a lock")?;
    wait_until("the sessions to be restored without a request", LONG, || {
        Ok(primary.rows("select 1 from pg_stat_activity where application_name = 'idle'")?.len() == IDLE)
    })?;
    for (index, session) in idle.iter_mut().enumerate() {
        let tenant = session.run("execute tenant")?;
        ensure!(tenant == index.to_string(), "session {index} has the state of {tenant}");
    }
    Ok(())
}

/// A plain server would still have the rows.
fn no_session_finds_its_unlogged_table_empty(cluster: &Cluster) -> Result<()> {
    let mut job = Session::open(cluster, "n1", WRITER)?;
    job.run("create unlogged table staged as select repeat('x', 1000) from generate_series(1, 70000)")?;
    job.run("create unlogged table small as select 1")?;
    cluster.trine_ok(&["switchover", "--force"])?;
    job.expect_end("unlogged")?;
    let mut next = Session::open(cluster, "n1", WRITER)?;
    ensure!(next.run("table small")? == "1", "a large table has cost the rows of a small one");
    next.run("drop table staged, small").map(drop)
}

fn a_forwarded_transaction_is_counted(cluster: &Cluster) -> Result<()> {
    let [_, _, standby] = in_turn(cluster)?;
    let mut late = Session::open(cluster, standby, WRITER)?;
    late.run("begin")?;
    let said = cluster.trine_ok(&["switchover"])?;
    ensure!(said.contains("1 ended because it is in a transaction"), "{said}");
    Ok(())
}

fn readers_outlive_a_rolling_restart(cluster: &Cluster) -> Result<()> {
    let [_, one, other] = in_turn(cluster)?;
    let readers = [Readers::start(cluster, &NODES, one)?, Readers::start(cluster, &NODES, other)?];
    cluster.trine_ok(&["set", "engine.parameters.wal_buffers=1MB", "--yes"])?;
    for node in in_turn(cluster)? {
        ensure!(cluster.parameter(node, "wal_buffers")? == "1MB", "{node} has not restarted");
    }
    readers.iter().try_for_each(Readers::expect_moved)
}

fn readers_of_other_nodes_outlive_an_agent(cluster: &Cluster) -> Result<()> {
    let [primary, stopped, late] = in_turn(cluster)?;
    let counter = Session::open(cluster, primary, WRITER)?.repeat(COUNT.into());
    // Without a wait for this standby, the readers would go back in time.
    cluster.trine_ok(&["set", "endpoint.reader_consistency=eventual", "--yes"])?;
    let superuser = cluster.sql(late, "app")?;
    let delay = |value: &str| {
        superuser.rows(&format!("alter system set recovery_min_apply_delay = {value}"))?;
        superuser.rows("select pg_reload_conf()")
    };
    delay("'700ms'")?;
    let readers = Readers::start(cluster, &[primary, late], stopped)?;
    let agent = cluster.agent(stopped)?;
    cluster.signal(agent, Signal::TERM)?;
    wait_until("the agent to end", LONG, || Ok(!Process::alive(agent)))?;
    readers.expect_moved()?;
    counter.wait_more("another count")?;
    delay("default")?;
    cluster.start_node(stopped)
}

/// Checks that the command ends an idle session on each node.
fn ends_sessions(cluster: &Cluster, command: &[&str]) -> Result<()> {
    let sessions = in_turn(cluster)?.map(|node| Session::open(cluster, node, WRITER));
    cluster.trine_ok(command)?;
    sessions.into_iter().try_for_each(|session| session?.expect_end("57P01"))
}

#[test]
fn postgres_sessions_move_or_end_with_a_reason() {
    // Without strain, a listener has one second for its login at the new primary. Neighbours can use that up.
    scenario("moves", &Options { strain: Some("4"), ..Options::network() }, |s| {
        let cluster = &s.cluster;
        create_tables(cluster)?;
        listeners_miss_nothing(cluster, || {
            idle_sessions_move_and_a_lock_does_not(cluster).context("at a switchover")?;
            readers_outlive_a_rolling_restart(cluster).context("at a rolling restart")
        })?;
        no_session_finds_its_unlogged_table_empty(cluster).context("with an unlogged table")?;
        a_forwarded_transaction_is_counted(cluster).context("with an open transaction")?;
        readers_of_other_nodes_outlive_an_agent(cluster).context("at the stop of an agent")?;
        ends_sessions(cluster, &["failover"]).context("at a failover")?;
        cluster.wait_healthy()?;
        cluster.trine_ok(&["set", "endpoint.move_sessions=false", "--yes"])?;
        ends_sessions(cluster, &["switchover"]).context("without moves")
    });
}
