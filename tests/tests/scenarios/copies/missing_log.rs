//! A node that was away for longer than the primary keeps its log takes this log from the store.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, Options, checks, on_both, scenario, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(90);

on_both!(an_absent_standby_is_killed_while_it_applies_the_log);

fn has_caught_up(cluster: &Cluster, node: &str) -> Result<()> {
    wait_event(
        cluster,
        &[&format!("{node} has fetched the transaction log that the primary no longer has")],
        SOON,
    )?;
    checks::not_rebuilt(cluster)
}

fn standbys(cluster: &Cluster) -> Result<[String; 2]> {
    <[String; 2]>::try_from(cluster.wait_healthy()?.standbys()).ok().context("standbys")
}

fn switch_to(cluster: &Cluster, node: &str) -> Result<()> {
    wait_until("the switchover", SOON, || cluster.trine_ok(&["switchover", "--to", node]).map(|_| true))
}

fn an_absent_standby_is_killed_while_it_applies_the_log(database: TestDatabase) {
    let store = TestStore::create("missing-log").unwrap();
    let options = store.options(Options::network().set("store.interval_ms=200"));
    scenario_on(database, "missing-log", options, |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let [away, other] = standbys(cluster)?;
        let first = NodeSession::of(cluster, &cluster.primary()?)?;
        first.rows("create table app.t (id int primary key, a longblob)")?;
        wait_restorable(cluster)?;
        cluster.kill_node(&away)?;
        first.rows("insert into app.t values (0, 'of the first epoch')")?;
        switch_to(cluster, &other)?;
        // Enough for two rounds. Then a statement that the test can wait for.
        let session = NodeSession::of(cluster, &other)?;
        for id in 1..=5 {
            session.rows(&format!("insert into app.t values ({id}, repeat('x', 9 << 20))"))?;
        }
        session.rows("create table app.later (id int primary key)")?;
        session.rows("insert into app.later values (1)")?;
        wait_restorable(cluster)?;
        session.rows("flush local binary logs")?;
        wait_until("the purge", SOON, || {
            let files = session.rows("show binary logs")?;
            session.rows(&format!("purge binary logs to '{}'", files.last().context("no file")?[0]))?;
            Ok(files.len() == 1)
        })?;

        let channel = cluster.node(&away).data().join("received-restore.000001");
        cluster.start_node(&away)?;
        wait_until("the log from the store", SOON, || Ok(channel.exists()))?;
        cluster.kill_node(&away)?;
        ensure!(channel.with_extension("index").exists(), "the kill came too late");
        cluster.start_node(&away)?;
        has_caught_up(cluster, &away)?;
        ensure!(!channel.exists());

        // The copy is whole, and has the log that the others ask of a primary.
        switch_to(cluster, &away)?;
        writer.wait_acked(5)?;
        let found = NodeSession::of(cluster, &away)?
            .value("select concat(count(*), ' ', sum(length(a))) from app.t, app.later")?;
        ensure!(found == format!("6 {}", 5 * (9 << 20) + 18), "{found}");
        checks::not_rebuilt(cluster)
    });
}

#[test]
fn an_absent_standby_of_a_volume() -> Result<()> {
    let store = TestStore::create("v-missing-log")?;
    let options = Options::local().set("volume.journal_mb=16").set("store.interval_ms=200");
    redis_scenario("v-missing-log", store.options(options), |s| {
        let (cluster, clients) = (&s.cluster, s.clients()?);
        let [away, _] = standbys(cluster)?;
        let ballast = |node: &str| cluster.node(node).data().join("ballast");
        let file = File::create(ballast(&cluster.primary()?))?;
        wait_restorable(cluster)?;
        cluster.kill_node(&away)?;
        // The primary releases log at a checkpoint. The store must have it before.
        for round in 0..100_u8 {
            file.write_all_at(&vec![round; 1 << 20], u64::from(round % 4) << 20)?;
            file.sync_data()?;
            if round % 12 == 0 {
                wait_restorable(cluster)?;
            }
        }
        let expected = std::fs::read(ballast(&cluster.primary()?))?;
        drop(file);
        cluster.start_node(&away)?;
        has_caught_up(cluster, &away)?;
        switch_to(cluster, &away)?;
        clients.wait_acked(5)?;
        ensure!(std::fs::read(ballast(&away))? == expected);
        Ok(())
    });
    Ok(())
}

/// Writes log until no node that runs has the file that is current now.
fn outrun(cluster: &Cluster) -> Result<()> {
    let primary = cluster.primary()?;
    let session = cluster.sql(&primary, "app")?;
    let file = session.value("select pg_walfile_name(pg_switch_wal() + 100)")?;
    wait_until("the end of the old log", SOON, || {
        session.rows("insert into t select generate_series(1, 1000); select pg_switch_wal()")?;
        wait_restorable(cluster)?;
        session.rows("checkpoint")?;
        Ok(!cluster.node(&primary).data().join("pg_wal").join(&file).exists())
    })
}

#[test]
fn an_absent_standby_and_a_former_primary_take_their_log_from_the_store() -> Result<()> {
    let store = TestStore::create("missing-log")?;
    let short = ["wal_keep_size=0", "max_slot_wal_keep_size=48MB", "max_wal_size=32MB", "min_wal_size=32MB"];
    let options =
        short.iter().fold(Options::network(), |all, one| all.set(&format!("engine.parameters.{one}")));
    let options = options.set("store.interval_ms=200").set("engine.parameters.max_prepared_transactions=10");
    scenario("missing-log", &store.options(options), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        cluster.sql(&cluster.primary()?, "app")?.rows("create table t (a int)")?;
        wait_restorable(cluster)?;
        let returns = |node: &str| {
            outrun(cluster)?;
            cluster.start_node(node)?;
            has_caught_up(cluster, node)
        };
        let [away, other] = standbys(cluster)?;
        cluster.kill_node(&away)?;
        // The replay reads this record again at the end of the epoch, in a file that the node never had.
        let prepare = "begin; insert into t values (0); prepare transaction 'open'";
        let first = cluster.sql(&cluster.primary()?, "app")?;
        ["select pg_switch_wal()", prepare]
            .iter()
            .try_for_each(|statement| first.rows(statement).map(drop))?;
        switch_to(cluster, &other)?;
        returns(&away)?;
        cluster.sql(&other, "app")?.rows("commit prepared 'open'")?;

        // The primary writes log that no standby gets, so it needs a rewind, too.
        let status = cluster.wait_healthy()?;
        let session = cluster.sql(&other, "app")?;
        for sender in session.rows("select pid from pg_stat_replication")? {
            cluster.signal(sender[0].parse()?, rustix::process::Signal::STOP)?;
        }
        session.rows("set synchronous_commit = local; insert into t values (-1)")?;
        cluster.kill_node(&other)?;
        cluster.wait_new_primary(status.epoch)?;
        writer.wait_acked(5)?;
        returns(&other)?;
        wait_event(cluster, &[&format!("{other} was rewound")], SOON).map(drop)
    });
    Ok(())
}
