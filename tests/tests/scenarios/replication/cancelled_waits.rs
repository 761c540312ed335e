//! Commits whose wait for the standbys is cut short. Nobody may hear of them before a standby has them.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{DATABASE_PORT, TestDatabase};
use trine_tests::mariadb::NodeSession;
use trine_tests::scenario::wait_event;
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options, checks, scenario, wait_for, wait_until};

use super::sync_rules::freeze_receivers;

const SOON: Duration = Duration::from_secs(30);

fn client(cluster: &Cluster, sql: &str) -> Result<()> {
    checks::select(cluster, &cluster.writers()?, sql, SOON).map(drop)
}

/// Runs `first` while the processes `frozen` acknowledge nothing, and ends its wait with `cancel`. Checks
/// that neither it nor `retry` gets OK before the processes go on, and that the retry then succeeds.
fn is_held(
    cluster: &Cluster,
    frozen: &[u32],
    [first, retry]: [&str; 2],
    cancel: impl FnOnce() -> Result<()>,
) -> Result<()> {
    are_held(cluster, frozen, || client(cluster, first), || client(cluster, retry), cancel)
}

/// Like [`is_held`], with any clients.
pub(crate) fn are_held(
    cluster: &Cluster,
    frozen: &[u32],
    first: impl FnOnce() -> Result<()> + Send,
    retry: impl FnOnce() -> Result<()> + Send,
    cancel: impl FnOnce() -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let first = scope.spawn(first);
        cancel()?;
        let retry = scope.spawn(retry);
        let said = cluster.wait_status("the reason for the silence", SOON, |now| {
            retry.is_finished() || format!("{:?}", now.nodes).contains("whose wait was cancelled")
        });
        let early = (first.is_finished(), retry.is_finished());
        frozen.iter().try_for_each(|pid| cluster.signal(*pid, Signal::CONT))?;
        let (first, retry) = (first.join().unwrap(), retry.join().unwrap());
        let is_early = early.0 && first.is_ok() || early.1;
        ensure!(!is_early, "answered while no standby had the row: {first:?}, {retry:?}");
        said.and(retry)
    })
}

#[test]
fn postgres_holds_the_answer_to_a_retry() {
    holds_the_answer_to_a_retry(
        "cancelled-wait",
        &Options::local().set("engine.parameters.log_min_messages=error"),
    );
}

fn holds_the_answer_to_a_retry(name: &str, options: &Options) {
    scenario(name, options, |s| {
        client(&s.cluster, "create table t (id int primary key)")?;
        let superuser = s.cluster.sql(&s.cluster.primary()?, "app")?;
        for (id, end) in ["pg_cancel_backend", "pg_terminate_backend"].into_iter().enumerate() {
            let insert = format!(
                "set client_min_messages = error; insert into t values ({id}) on conflict do nothing"
            );
            let cancel = format!(
                "select {end}(pid) from pg_stat_activity where wait_event = 'SyncRep' and query like 'set %'"
            );
            is_held(&s.cluster, &freeze_receivers(s)?, [&insert; 2], || {
                wait_until("an insert that waits", SOON, || Ok(superuser.value(&cancel)? == "t"))
            })?;
        }
        Ok(())
    });
}

#[test]
fn mariadb_holds_the_answers_after_a_kill() {
    scenario("m-killed-wait", &Options::local().with(TestDatabase::Mariadb), |s| {
        client(&s.cluster, "create table t (id int primary key)")?;
        let superuser = NodeSession::of(&s.cluster, &s.cluster.primary()?)?;
        for (id, what) in ["query", "connection"].into_iter().enumerate() {
            let standbys = s.cluster.wait_healthy()?.standbys();
            let frozen = standbys.iter().map(|node| s.cluster.database(node)).collect::<Result<Vec<_>>>()?;
            frozen.iter().try_for_each(|pid| s.cluster.signal(*pid, Signal::STOP))?;
            let insert = format!("insert into t values ({id})");
            let read = format!("select 1 from app.t where id = {id}");
            // A probe of the agents may wait in front of the insert.
            let waiting = "select id from information_schema.processlist where state like '%semi-sync ACK%' \
                and exists (select 1 from information_schema.processlist \
                where info like '%into t values%' and id <> connection_id())";
            is_held(&s.cluster, &frozen, [&insert, &read], || {
                wait_until("the row", SOON, || {
                    let is_shown = superuser.value(&read)? == "1";
                    for row in superuser.rows(waiting)?.iter().filter(|_| !is_shown) {
                        superuser.rows(&format!("kill {what} {}", row[0]))?;
                    }
                    Ok(is_shown)
                })
            })?;
        }
        let is_slow = s.cluster.events()?.iter().any(|event| event.to_string().contains("are slower"));
        ensure!(!is_slow, "the agent can't read the counter");
        Ok(())
    });
}

#[test]
fn postgres_19_holds_the_answer_with_a_list_of_log_levels() {
    let options = Options::local()
        .set("engine.bin_dir=/var/cache/trine-postgresql-19/bin")
        .set("engine.parameters.log_min_messages=error, backend:log, autovacuum:debug1");
    holds_the_answer_to_a_retry("cancelled-wait-19", &options);
}

/// The postmaster dies while the subscription's commit waits, and the standbys never get this commit.
#[test]
fn a_subscription_loses_no_row() {
    scenario("subscriber", &Options::network(), |s| {
        let source = Cluster::up("publisher", &Options::local().set("engine.parameters.wal_level=logical"))?;
        let from = source.primary()?;
        let (publisher, dir) = (source.sql(&from, "app")?, &source.node(&from).dir);
        let (before, primary) = (s.cluster.wait_healthy()?, s.cluster.primary()?);
        let subscriber = s.cluster.sql(&primary, "app")?;
        publisher.rows("create table t (id int primary key); create publication p for table t")?;
        subscriber.rows("create table t (id int primary key)")?;
        subscriber.rows(&format!(
            "create subscription s connection 'host={}/run/db port={DATABASE_PORT} dbname=app user=trine \
             password={}' publication p with (copy_data = false)",
            dir.display(),
            SecretsFile::read(dir)?.superuser_password
        ))?;
        wait_event(&s.cluster, &["the subscription s", "synchronous_commit = on"], SOON)?;
        publisher.rows("insert into t values (0)")?;
        wait_until("the first row", SOON, || Ok(subscriber.value("table t")? == "0"))?;

        s.cluster.switch().cut_port(&primary, DATABASE_PORT)?;
        publisher.rows("insert into t select generate_series(1, 50)")?;
        let waits = "select 1 from pg_stat_activity where backend_type like 'logical%' and wait_event = \
            'SyncRep'";
        wait_until("a commit that waits", SOON, || Ok(subscriber.value(waits)? == "1"))?;
        // The guard is late, so the other processes have the time to notice.
        let postmaster = s.cluster.postmaster(&primary)?;
        s.cluster.signal(s.cluster.guard(&primary)?, Signal::STOP)?;
        s.cluster.signal(postmaster, Signal::KILL)?;
        s.cluster.wait_status("the next epoch", SOON, |now| now.epoch > before.epoch)?;
        s.cluster.kill_node(&primary)?;
        s.cluster.wait_new_primary(before.epoch)?;
        publisher.rows("insert into t values (51)")?;
        let count = wait_for("the last row", SOON, || {
            let session = s.cluster.sql(&s.cluster.primary()?, "app")?;
            Ok(session.rows("select count(*) from t having max(id) = 51")?.pop())
        })?;
        ensure!(count == ["52"], "{count:?} of 52 rows");
        s.cluster.sql(&s.cluster.primary()?, "app")?.rows("drop subscription s")?;
        s.cluster.switch().heal()?;
        s.cluster.start_node(&primary)
    });
}
