//! The figures of the database, for the metrics.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};
use trine_engine_core::engine::*;
use trine_engine_core::{ConnectionCounts, SyncSetting};

use super::node::{APP_PASSWORD, Cluster, wait_until};
use super::on_both;
use crate::wait::measure;

on_both!(
    figures_of_a_primary_and_its_standby,
    the_wait_of_commits_for_a_standby_is_known,
    a_frozen_database_is_asked_once
);

async fn figures_of_a_primary_and_its_standby(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let standby = cluster.standby("n2", &primary).await;
    let before = measure(&primary.engine).await;
    let mut client = primary.session("app", APP_PASSWORD).await.unwrap();
    client.run("create table app.t (i int primary key, t longtext)").await;
    client.run("insert into app.t values (1, repeat('a', 1000000))").await;
    client.run("begin").await;
    client.run("insert into app.t values (2, '')").await;

    let connections = ConnectionCounts { idle_in_transaction: 1, ..ConnectionCounts::default() };
    wait_until("the open transaction is counted", || async {
        // The database renews its list of transactions only if nobody has read the list for 0.1 s.
        sleep(Duration::from_millis(150)).await;
        measure(&primary.engine).await.connections == Some(connections)
    })
    .await;
    let measured = measure(&primary.engine).await;
    let version = client.value("select @@version").await;
    assert!(version.starts_with(measured.version.as_deref().unwrap()), "{version}: {measured:?}");
    assert_eq!((measured.started_at, measured.max_connections), (before.started_at, Some(500)));
    assert!(measured.started_at > Some(Duration::ZERO), "{measured:?}");
    assert!(measured.commits.unwrap() >= before.commits.unwrap() + 2, "{before:?} {measured:?}");
    assert!(measured.log_written > Some(1_000_000) && measured.log_size > measured.log_written);
    assert!(measured.size > Some(1_000_000) && measured.cache_hits > Some(0), "{measured:?}");
    assert_eq!(measured.deadlocks, Some(0));

    wait_until("the standby has applied the transactions", || async {
        measure(&standby.engine).await.commits >= measured.commits
    })
    .await;
    let applied = measure(&standby.engine).await;
    assert_eq!(applied.connections, Some(ConnectionCounts::default()));
    assert!(applied.log_size > Some(1_000_000) && applied.size > Some(1_000_000), "{applied:?}");
}

async fn the_wait_of_commits_for_a_standby_is_known(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let standby = cluster.standby("n2", &primary).await;
    let standbys = [standby.config.me.clone()].into();
    primary.engine.set_sync(&SyncSetting::Any { acks: 1, standbys }).await.unwrap();
    let mut client = primary.session("app", APP_PASSWORD).await.unwrap();
    client.run("create table app.t (i int auto_increment primary key)").await;
    let client = tokio::sync::Mutex::new(client);
    wait_until("a commit has waited", || async {
        client.lock().await.run("insert into app.t values ()").await;
        primary.engine.commit_times().await.is_some_and(|times| times.replication > Duration::ZERO)
    })
    .await;
    assert_eq!(standby.engine.commit_times().await, None);
    wait_until("both have timed a flush", || async {
        primary.engine.commit_times().await.is_some_and(|times| times.local.is_some())
            && standby.engine.standby_flush_time().await.is_some()
    })
    .await;
}

async fn a_frozen_database_is_asked_once(cluster: Cluster) {
    let node = cluster.primary(cluster.config("n1")).await;
    measure(&node.engine).await;
    let process = node.engine.inspect().await.database_pid.unwrap();
    let process = Pid::from_raw(i32::try_from(process).unwrap()).unwrap();
    kill_process(process, Signal::STOP).unwrap();
    let measured =
        timeout(Duration::from_secs(4), async { [node.engine.measure().await, node.engine.measure().await] });
    let measured = measured.await;
    kill_process(process, Signal::CONT).unwrap();
    assert_eq!(measured.expect("a measurement waits for the database"), [None, None]);
    measure(&node.engine).await;
}
