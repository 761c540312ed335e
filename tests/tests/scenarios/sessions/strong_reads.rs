//! By default, a reader sees each acknowledged commit, or gets an error.

use std::net::SocketAddr;
use std::thread;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::error::Elapsed;
use trine_tests::cluster::TestDatabase;
use trine_tests::health_poller::{HEALTH_PORT, get};
use trine_tests::mariadb::NodeSession;
use trine_tests::torture::session::Failure;
use trine_tests::{Cluster, Options, Scenario, chain, scenario, wait_until};

use super::application::Application;
use super::client::{LONG, READER, Session, WRITER, cancel, server_of, server_sql, sleep_and_cancel_texts};
use super::drivers::is_postgres;
use super::{COUNT, NODES, create_tables, in_turn, switch_over};

const READ: &str = "select concat(n) from counter";
/// Requests that end a transaction, and read in the next one.
const BOUNDARIES: [&[&str]; 3] =
    [&["commit; select concat(n) from counter"], &["commit and chain", READ], &["commit", READ]];
/// With this limit, a starved machine moves no session.
const PATIENT: &str = "endpoint.reader_wait_ms=30000";
const FAILED_WAITS: &str = "trine_reader_waits_failed_total";

#[test]
fn postgres() {
    scenario("strong", &Options::network(), |s| {
        on_each_engine(s)?;
        chain!(s: an_unfinished_record_is_not_waited_for, django_finds_what_it_has_saved)
    });
}

#[test]
fn mariadb() {
    scenario("m-strong", &Options::network().with(TestDatabase::Mariadb), on_each_engine);
}

/// Positions count one domain, so neither readers nor elections would know of a commit in another.
#[test]
fn a_superuser_of_mariadb_stays_in_the_gtid_domain() {
    let options = Options::network().with(TestDatabase::Mariadb);
    scenario("m-domain", &options, |s| {
        let (cluster, [primary, late, _]) = (&s.cluster, in_turn(&s.cluster)?);
        create_tables(cluster)?.run("create table brake (n int primary key)")?;
        let mut reader = Session::open_reader(cluster, late, late)?;
        reader.run(READ)?;
        let (superuser, standby) = (NodeSession::of(cluster, primary)?, NodeSession::of(cluster, late)?);
        standby.rows("lock tables app.brake read")?;
        for sql in ["set gtid_domain_id = 7", "insert app.brake values (1)", "update app.counter set n = 77"]
        {
            superuser.rows(sql)?;
        }
        expect(reader.run(READ), "77")?;
        standby.rows("unlock tables").map(drop)
    });
}

#[test]
fn mysql() {
    scenario("y-strong", &Options::network().with(TestDatabase::Mysql), on_each_engine);
}

fn on_each_engine(s: &Scenario) -> Result<()> {
    create_tables(&s.cluster)?.run("create table brake (id serial primary key, n int)")?;
    chain!(
        s: standbys_have_each_write,
        only_new_transactions_wait,
        a_late_standby_is_left,
        a_former_primary_gives_no_answer,
        a_cut_off_standby_gives_no_answer
    )
}

fn set(cluster: &Cluster, setting: &str) -> Result<()> {
    cluster.trine_ok(&["set", setting, "--yes"]).map(drop)
}

/// Raises the counter, and returns its new value. The commit is the last step.
fn write(writer: &mut Session) -> Result<String> {
    let next = writer.run("select n + 1 from counter")?;
    writer.run(COUNT).map(|_| next)
}

fn expect(read: Result<String>, written: &str) -> Result<()> {
    let read = read?;
    ensure!(read == written, "an OLD answer: {read:?} after the commit of {written}");
    Ok(())
}

fn expect_on(cluster: &Cluster, reader: &mut Session, node: &str) -> Result<()> {
    let server = reader.run(&format!("select {}", server_sql(cluster)))?;
    ensure!(server == server_of(cluster, node)?, "{server} has answered, not {node}");
    Ok(())
}

fn expect_try_again(read: Result<String>) -> Result<()> {
    let Err(error) = &read else { bail!("an answer from a standby that is behind: {read:?}") };
    let (code, text) = (Failure::of_connecting(error).kind, format!("{error:#}"));
    ensure!(matches!(code.as_str(), "57P01" | "1927") && text.contains("try again"), "{code}: {text}");
    Ok(())
}

/// The sum over all nodes and labels.
fn metric(cluster: &Cluster, name: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in cluster.nodes() {
        let address = SocketAddr::new(node.address.parse()?, HEALTH_PORT);
        let metrics = cluster.node_namespace(&node.name).enter(move || get(address, "/metrics"))?;
        for line in metrics.lines().filter(|line| line.starts_with(name)) {
            sum += line.rsplit(' ').next().context("no value")?.parse::<f64>()?;
        }
    }
    Ok(sum)
}

/// Runs `body` while `standby` receives the log, but applies nothing.
fn without_replay<T>(cluster: &Cluster, standby: &str, body: impl FnOnce() -> Result<T>) -> Result<T> {
    if is_postgres(cluster) {
        let sql = cluster.sql(standby, "app")?;
        sql.rows("select pg_wal_replay_pause()")?;
        let state = "select pg_get_wal_replay_pause_state()";
        wait_until("the replay to pause", LONG, || Ok(sql.value(state)? == "paused"))?;
        let outcome = body()?;
        return sql.rows("select pg_wal_replay_resume()").map(|_| outcome);
    }
    // A lock on the counter itself could block its readers, and so hide an old answer.
    let sql = NodeSession::of(cluster, standby)?;
    sql.rows("lock tables app.brake read")?;
    Session::open(cluster, "n1", WRITER)?.run("insert into brake (n) values (1)")?;
    let outcome = body()?;
    sql.rows("unlock tables").map(|_| outcome)
}

fn standbys_have_each_write(s: &Scenario) -> Result<()> {
    let (cluster, [primary, one, other]) = (&s.cluster, in_turn(&s.cluster)?);
    let mut writer = Session::open(cluster, primary, WRITER)?;
    // These sessions are older than the strong reads.
    set(cluster, "endpoint.reader_consistency=eventual")?;
    let readers = NODES.map(|node| Session::open_reader(cluster, node, one));
    set(cluster, PATIENT)?;
    cluster.trine_ok(&["unset", "endpoint.reader_consistency", "--yes"])?;
    let newer = (Session::open_reader(cluster, primary, other), other);
    for (reader, standby) in readers.into_iter().map(|reader| (reader, one)).chain([newer]) {
        let mut reader = reader?;
        for turn in 0..100 {
            let written = write(&mut writer)?;
            expect(if turn < 50 { reader.run(READ) } else { reader.run_prepared(READ) }, &written)?;
        }
        for requests in BOUNDARIES {
            reader.pipeline(&["begin", READ])?;
            let written = write(&mut writer)?;
            expect(reader.pipeline(requests), &written).with_context(|| format!("{requests:?}"))?;
            reader.run("rollback")?;
        }
        expect_on(cluster, &mut reader, standby)?;
    }
    ensure!(metric(cluster, FAILED_WAITS)? < 1.0, "a wait has failed");
    wait_until("the waits' metric", LONG, || Ok(metric(cluster, "trine_reader_wait_seconds_count")? >= 400.0))
}

fn only_new_transactions_wait(s: &Scenario) -> Result<()> {
    let (cluster, [primary, late, other]) = (&s.cluster, in_turn(&s.cluster)?);
    let mut writer = Session::open(cluster, primary, WRITER)?;
    for node in [late, other] {
        let open = || Session::open_reader(cluster, node, late);
        let [mut busy, mut cancelled, mut patient] = [open()?, open()?, open()?];
        let before = busy.pipeline(&["begin", READ])?;
        let key = cancelled.cancel_key();
        let (reader, victim) = (&mut patient, &mut cancelled);
        thread::scope(|scope| {
            let (read, written) = without_replay(cluster, late, || {
                let written = write(&mut writer)?;
                let read = scope.spawn(move || reader.run(READ));
                let given_up = scope.spawn(move || victim.run(READ));
                ensure!(busy.run(READ)? == before && busy.run_prepared(READ)? == before, "replay goes on");
                // A cancel that overtakes its request does nothing.
                wait_until("the end of the cancelled read", LONG, || {
                    Ok(given_up.is_finished()
                        || cancel(cluster, node, READER, key.clone()).map(|()| false)?)
                })?;
                let answer = format!("{:?}", given_up.join().unwrap());
                ensure!(answer.contains(sleep_and_cancel_texts(cluster).1), "after a cancel: {answer}");
                ensure!(!read.is_finished(), "a read has not waited: {:?}", read.join());
                Ok((read, written))
            })?;
            expect(read.join().unwrap(), &written)
        })?;
        expect_on(cluster, &mut patient, late)?;
        wait_until("the cancelled session", LONG, || {
            expect_on(cluster, &mut cancelled, late).map(|()| true)
        })?;
    }
    Ok(())
}

fn a_late_standby_is_left(s: &Scenario) -> Result<()> {
    let (cluster, [primary, late, other]) = (&s.cluster, in_turn(&s.cluster)?);
    let mut writer = Session::open(cluster, primary, WRITER)?;
    let open = |node: &str| Session::open_reader(cluster, node, late);
    let [mut plain, mut prepared, mut locker] = [open(late)?, open(primary)?, open(other)?];
    prepared.run_prepared(READ)?;
    locker.run(if is_postgres(cluster) {
        "select pg_advisory_lock(1)"
    } else {
        "select get_lock('l', 0)"
    })?;
    let mut batches = vec![(open(late)?, vec!["select '1'", READ])];
    for (node, requests) in NODES.into_iter().zip(BOUNDARIES) {
        let mut reader = open(node)?;
        reader.pipeline(&["begin", READ])?;
        batches.push((reader, requests.to_vec()));
    }
    set(cluster, "endpoint.reader_wait_ms=2000")?;
    without_replay(cluster, late, || {
        let written = write(&mut writer)?;
        expect(plain.run(READ), &written)?;
        expect(prepared.run_prepared(READ), &written)?;
        expect_on(cluster, &mut plain, other)?;
        expect_on(cluster, &mut prepared, other)?;
        expect_try_again(locker.run(READ)).context("with a lock")?;
        for (mut reader, requests) in batches {
            let read = reader.pipeline(&requests);
            let judged = if read.is_ok() { expect(read, &written) } else { expect_try_again(read) };
            judged.with_context(|| format!("{requests:?}"))?;
        }
        // The late standby has the fewest sessions now. The limit is below `endpoint.reader_max_lag_ms`.
        wait_until("a new session that need not move", LONG / 6, || {
            let moved = metric(cluster, "trine_sessions_moved_total")?;
            expect_on(cluster, &mut Session::open(cluster, primary, READER)?, other)?;
            Ok(metric(cluster, "trine_sessions_moved_total")? <= moved)
        })
    })?;
    wait_until("the failed waits' metric", LONG, || Ok(metric(cluster, FAILED_WAITS)? >= 1.0))
}

fn a_former_primary_gives_no_answer(s: &Scenario) -> Result<()> {
    let (cluster, [primary, one, other]) = (&s.cluster, in_turn(&s.cluster)?);
    let mut reader = Session::open_reader(cluster, primary, other)?;
    without_replay(cluster, one, || {
        without_replay(cluster, other, || {
            let written = write(&mut Session::open(cluster, primary, WRITER)?)?;
            expect(reader.run(READ), &written)?;
            expect_on(cluster, &mut reader, primary)
        })
    })?;
    fails_when_cut_off(cluster, reader, primary, [one, other])
}

fn a_cut_off_standby_gives_no_answer(s: &Scenario) -> Result<()> {
    let (cluster, [primary, standby, other]) = (&s.cluster, in_turn(&s.cluster)?);
    fails_when_cut_off(cluster, Session::open_reader(cluster, standby, standby)?, standby, [primary, other])
}

/// The clients still reach `node`.
fn fails_when_cut_off(cluster: &Cluster, mut reader: Session, node: &str, others: [&str; 2]) -> Result<()> {
    let before = cluster.wait_healthy()?;
    cluster.query_only(&others);
    others.iter().try_for_each(|other| cluster.switch().cut_pair(node, other))?;
    if before.primary.as_deref() == Some(node) {
        cluster.wait_new_primary(before.epoch)?;
    }
    wait_until("a commit", LONG, || Session::open(cluster, others[0], WRITER)?.run(COUNT).map(|_| true))?;
    let read = reader.run(READ);
    ensure!(read.as_ref().is_err_and(|error| !error.is::<Elapsed>()), "{node} is cut off: {read:?}");
    cluster.query_only(&[]);
    cluster.switch().heal()
}

/// Without a commit, the primary flushes whole pages. No standby can replay up to the middle of a record.
fn an_unfinished_record_is_not_waited_for(s: &Scenario) -> Result<()> {
    let (cluster, [primary, standby, _]) = (&s.cluster, in_turn(&s.cluster)?);
    let mut reader = Session::open_reader(cluster, standby, standby)?;
    set(cluster, "endpoint.reader_wait_ms=1000")?;
    let (loader, failed) = (cluster.sql(primary, "app")?, metric(cluster, FAILED_WAITS)?);
    loader.rows("begin; create table loaded (filler text)")?;
    for _ in 0..5 {
        wait_until("a flushed log that ends with a page", LONG, || {
            loader.rows("insert into loaded select repeat('x', 1500) from generate_series(1, 100)")?;
            Ok(loader.value("select (pg_current_wal_flush_lsn() - '0/0') % 8192 = 0")? == "t")
        })?;
        expect_on(cluster, &mut reader, standby)?;
    }
    ensure!(metric(cluster, FAILED_WAITS)? <= failed, "a wait has failed");
    loader.rows("rollback").map(drop)
}

fn django_finds_what_it_has_saved(s: &Scenario) -> Result<()> {
    let (cluster, driver) = (&s.cluster, ("django_router", "load.py", "libpq", 1));
    // This program reports only the commits that it has found on a standby.
    let mut django = Application::start(cluster, driver, &cluster.node("n1").address)?;
    django.wait_commits_on(&server_of(cluster, &cluster.primary()?)?)?;
    for _ in NODES {
        django.wait_commits_on(&server_of(cluster, switch_over(cluster)?)?)?;
    }
    django.finish(&mut Session::open(cluster, "n1", WRITER)?)
}
