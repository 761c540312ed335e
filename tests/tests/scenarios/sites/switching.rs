//! A second site follows through the store, and the two take turns.

use std::fs;
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::health_poller::{HEALTH_PORT, get};
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::Writer;
use trine_tests::store::{StoreOutage, TestStore, verify_deep, wait_restorable};
use trine_tests::wait::{now_ns, seconds_between};
use trine_tests::writer::{WriterOptions, rows_sql};
use trine_tests::{Cluster, Options, checks, wait_until};

pub(crate) const SOON: Duration = Duration::from_secs(90);
pub(crate) const ALL: [&str; 3] = ["n1", "n2", "n3"];

pub(crate) fn writer(site: &Cluster, first_id: i64) -> Result<Writer> {
    let options = WriterOptions { dsn: site.writers()?, pace_ms: 60, first_id, ..WriterOptions::default() };
    let writer = Writer::start(site.client_namespace(), options)?;
    writer.wait_acked(5).map(|()| writer)
}

/// Unlike the cluster of a scenario, a site need not lead at the end.
pub(crate) fn first_site(name: &str, options: &Options, body: impl FnOnce(&Cluster) -> Result<()>) {
    let _lock = lock_machine().unwrap();
    Cluster::up(name, options).and_then(|site| site.watched(body)).unwrap();
}

pub(crate) fn with_two_sites(
    database: TestDatabase,
    body: impl FnOnce(&Cluster, &Cluster, Writer, &TestStore) -> Result<()>,
) {
    with_two_sites_of(&Options::network().with(database), body);
}

pub(crate) fn with_two_sites_of(
    plain: &Options,
    body: impl FnOnce(&Cluster, &Cluster, Writer, &TestStore) -> Result<()>,
) {
    let store = TestStore::create("sites").unwrap();
    first_site("site-a", &store.options(plain.clone().set("store.interval_ms=200")), |first| {
        let writer = writer(first, 0)?;
        wait_restorable(first)?;
        first.trine_ok(&["follow", "--allow"])?;
        Cluster::create("site-b", plain)?.watched(|second| {
            second.follow(plain, &[&store.url, "--key-file", &store.key_file().to_string_lossy()])?;
            second.wait_site("is_well", true)?;
            let (ours, theirs) = (first.writers()?, second.writers()?);
            ensure!(ours.split('@').next() == theirs.split('@').next(), "the passwords differ");
            let refusal = second.trine(&["promote", "--wait", "0s"])?;
            ensure!(refusal.status.code() == Some(3), "{refusal:?}");
            body(first, second, writer, &store)
        })
    });
}

pub(crate) fn switch(from: &Cluster, to: &Cluster) -> Result<()> {
    to.wait_site("is_well", true)?;
    from.wait_healthy()?;
    std::thread::scope(|threads| {
        let promotion = threads.spawn(|| to.trine_ok(&["promote", "--wait", "90s"]));
        from.trine_ok(&["demote", "--wait", "60s"]).and(promotion.join().unwrap()).map(drop)
    })
}

fn new_copies(site: &Cluster) -> Result<usize> {
    let is_copy = |text: String| ["has made its copy", "new copy"].iter().any(|words| text.contains(words));
    Ok(site.events()?.iter().filter(|event| is_copy(event.to_string())).count())
}

/// The readers of a following site get what the leading one has.
fn wait_readable(site: &Cluster, writer: &Writer) -> Result<()> {
    let (reader, acked) = (site.endpoints()?.reader, writer.progress().acked);
    wait_until("the rows at the other site", SOON, || {
        Ok(site.is_on_volume()
            || checks::select(site, &reader, &rows_sql(&reader, "ledger"), SOON)?.len() as u64 >= acked)
    })
}

fn there_and_back(database: TestDatabase) {
    with_two_sites(database, |first, second, here, _| {
        // A following site takes part in no failover of the other.
        first.trine_ok(&["switchover"])?;
        here.wait_acked(20)?;
        wait_readable(second, &here)?;
        let (site, word) = if first.is_on_volume() { (first, "volume") } else { (second, "follows") };
        let strong = site.trine_ok(&["set", "endpoint.reader_consistency=strong", "--yes"]);
        ensure!(strong.as_ref().is_err_and(|refusal| refusal.to_string().contains(word)), "{strong:?}");
        let address = SocketAddr::new(second.node("n1").address.parse()?, HEALTH_PORT);
        wait_until("the metrics of a following site", SOON, || {
            let metrics = second.node_namespace("n1").enter(move || get(address, "/metrics"))?;
            let follows = |line: &str| line.starts_with("trine_following{") && line.ends_with(" 1.0");
            Ok(metrics.contains("trine_source_lag_seconds{") && metrics.lines().any(follows))
        })?;
        switch(first, second)?;
        let there = writer(second, 1 << 32)?;
        wait_readable(first, &there)?;
        second.wait_healthy()?;
        let back_ns = now_ns();
        switch(second, first)?;
        here.wait_acked(20)?;
        second.wait_site("is_well", true)?;
        let reports = [here.stop()?, there.stop()?];
        let last = reports[1].acks.iter().map(|ack| ack.acked_ns).max().unwrap();
        let next = reports[0].acks.iter().map(|ack| ack.acked_ns).filter(|ns| *ns > back_ns).min().unwrap();
        ensure!(last < next, "both sites have taken writes");
        println!("the switch has paused the writes for {:.1} s", seconds_between(last, next));
        ensure!((new_copies(first)?, new_copies(second)?) == (0, 3), "a switch has needed a new copy");
        first.wait_healthy()?;
        verify_deep(first)?;
        checks::nothing_lost(first, &reports)?;
        checks::copies_consistent(first, &[])
    });
}

#[test]
fn sites_switch_there_and_back_without_a_loss_or_a_new_copy() {
    there_and_back(TestDatabase::Postgres);
}

#[test]
fn a_promoted_site_reads_as_strongly_as_the_one_before() {
    with_two_sites(TestDatabase::Postgres, |first, second, _writer, _| {
        first.trine_ok(&["set", "endpoint.reader_consistency=strong", "--yes"])?;
        switch(first, second)?;
        let read = |site: &Cluster| checks::select(site, &site.endpoints()?.reader, "select 1", SOON);
        ensure!(second.trine_ok(&["settings"])?.contains("strong") && read(second)?.len() == 1);
        ensure!(read(first).is_err(), "a following site has answered a strong read");
        Ok(())
    });
}

#[test]
fn sites_of_mariadb_switch() {
    there_and_back(TestDatabase::Mariadb);
}

#[test]
fn sites_of_mysql_switch() {
    there_and_back(TestDatabase::Mysql);
}

#[test]
fn sites_of_a_volume_switch() {
    there_and_back(TestDatabase::Volume("postgres"));
}

/// Gives a command, cuts the power of the site a moment later, and repeats the command.
fn with_crash(site: &Cluster, command: &str, after: Duration) -> Result<()> {
    site.trine(&[command, "--wait", "60s", "--timeout", "0s"])?;
    sleep(after);
    site.kill_nodes(&ALL)?;
    ALL.iter().try_for_each(|node| site.start_node(node))?;
    wait_until(command, SOON, || site.trine_ok(&[command, "--wait", "60s", "--timeout", "60s"]).map(|_| true))
}

#[test]
fn a_switch_goes_on_after_a_crash_at_any_moment() {
    with_two_sites(TestDatabase::Postgres, |first, second, here, _| {
        let (mut writers, mut sites) = (vec![here], [first, second]);
        for (round, after_ms) in [0, 40, 100, 200, 400, 800].into_iter().enumerate() {
            sites[1].wait_site("is_well", true)?;
            with_crash(sites[0], "demote", Duration::from_millis(after_ms))?;
            with_crash(sites[1], "promote", Duration::from_millis(after_ms))?;
            writers.extend((round == 0).then(|| writer(second, 1 << 32)).transpose()?);
            writers[1 - round % 2].wait_acked(20)?;
            sites[1].wait_healthy()?;
            sites.reverse();
        }
        first.wait_healthy()?;
        verify_deep(first)?;
        checks::nothing_lost(first, &[writers[0].stop()?, writers[1].stop()?])?;
        checks::copies_consistent(first, &[])
    });
}

fn lost_site(database: TestDatabase) {
    with_two_sites(database, |first, second, here, store| {
        // The store never gets these commits.
        let series = fs::read_dir(store.objects())?.flatten().map(|entry| entry.path().join("log"));
        let outage = StoreOutage::begin(store, series.filter(|log| log.is_dir()).last().unwrap())?;
        here.wait_acked(20)?;
        first.kill_nodes(&ALL)?;
        drop(outage);
        let lost_ns = now_ns();
        second.wait_site("is_well", true)?;
        let said = second.trine_ok(&["promote", "--accept-data-loss", "--dry-run"])?;
        ensure!(said.contains("is lost"), "{said}");
        second.trine_ok(&["promote", "--accept-data-loss", "--yes", "--wait", "60s"])?;
        let there = writer(second, 1 << 32)?;

        ALL.iter().try_for_each(|node| first.start_node(node))?;
        first.wait_site("stage", "replaced")?;
        there.wait_acked(50)?;
        let old = here.stop()?;
        ensure!(old.acks.iter().all(|ack| ack.sent_ns < lost_ns), "the old site has taken writes");
        let loss = format!("{:?}", checks::nothing_lost(second, &[old]));
        ensure!(loss.contains("LOST"), "the old site has nothing of its own: {loss}");
        first.trine_ok(&["follow"])?;
        switch(second, first)?;
        let kept = first.nodes().iter().flat_map(|node| fs::read_dir(node.home()).unwrap().flatten());
        let kept = kept.filter(|entry| entry.file_name().to_string_lossy().starts_with("before-follow"));
        ensure!(kept.count() >= 2, "the lost commits are in no copy any more");
        first.wait_healthy()?;
        verify_deep(first)?;
        checks::nothing_lost(first, &[there.stop()?])?;
        checks::copies_consistent(first, &[])
    });
}

#[test]
fn a_lost_site_returns_without_writing_and_keeps_what_only_it_has() {
    lost_site(TestDatabase::Postgres);
}

#[test]
fn a_lost_site_of_mariadb_returns() {
    lost_site(TestDatabase::Mariadb);
}
