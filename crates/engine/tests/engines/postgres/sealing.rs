//! A seal cuts replication permanently, and only then reads the position of the data.

use std::time::Duration;

use super::common::{Cluster, Node, any, list, processes_titled, signal, timed, wait_until};
use crate::logs::assert_warned;
use rustix::process::Signal;
use trine_engine_core::SyncSetting;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_cut_stays_cut() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    n1.sql("create table t (i int)").await.unwrap();
    let acknowledged = n1.engine.history().await.unwrap().end;
    let position = timed("seal a streaming standby", n2.engine.seal()).await.unwrap().position();
    assert!(position.offset >= acknowledged);
    assert_eq!(position.epoch, Epoch(2));
    n1.assert_commit_waits("insert into t values (1)").await;
    // The standby does not reconnect, even if the database reloads its settings.
    n2.sql("select pg_reload_conf()").await.unwrap();
    n1.assert_commit_waits("insert into t values (2)").await;
    assert_eq!(n1.sql("select count(*) from pg_stat_replication").await.unwrap(), "0");
    assert_eq!(n2.engine.seal().await.unwrap().position(), position);
    assert_eq!(list(&n2.dir.join("run/db")).iter().filter(|n| n.starts_with("link-")).count(), 0);
    // The standby follows again when it is told to, and the waiting commits succeed.
    n2.follow(&n1).await;
    n1.engine.barrier(Epoch(2)).await.unwrap();
    assert_eq!(n1.sql("select count(*) from t").await.unwrap(), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_receiver_and_a_frozen_replay_are_cut_too() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    signal(processes_titled(&n2, "walreceiver")[0], Signal::STOP);
    n1.sql("create table t (i int)").await.unwrap();
    let _ = timed("seal with a frozen receiver", n2.engine.seal()).await.unwrap();

    n2.follow(&n1).await;
    let startup = processes_titled(&n2, "startup")[0];
    signal(startup, Signal::STOP);
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    // The WAL receiver still receives the log. What it has acknowledged counts, even if it is not replayed
    // yet.
    n1.sql("insert into t values (1)").await.unwrap();
    let acknowledged = n1.engine.history().await.unwrap().end;
    let sealing = {
        let engine = n2.engine.clone();
        tokio::spawn(async move { engine.seal().await })
    };
    wait_until("it is cut", || async { processes_titled(&n2, "walreceiver").is_empty() }).await;
    // The startup process, which replays the log, has not read the new settings. This must make no
    // difference.
    n1.assert_commit_waits("insert into t values (2)").await;
    assert!(!sealing.is_finished());
    signal(startup, Signal::CONT);
    assert!(sealing.await.unwrap().unwrap().position().offset >= acknowledged);
    n1.assert_commit_waits("insert into t values (3)").await;
    assert_eq!(n2.sql("select count(*) from t").await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_after_a_restart_is_the_end_of_the_log() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    n2.clone_of(&n1).await;
    n3.clone_of(&n1).await;
    n2.follow(&n1).await;
    n3.follow(&n1).await;
    n1.sql("create table t (i int)").await.unwrap();
    n3.catch_up(&n1).await;
    let behind = n3.engine.seal().await.unwrap().position();
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    for i in 0..20 {
        n1.sql(&format!("insert into t values ({i})")).await.unwrap();
    }
    let acknowledged = n1.engine.history().await.unwrap().end;
    // The logs of n2 and n3 end in the same segment, so the start of the segment is the same for both.
    for n in [&n2, &n3] {
        n.engine.kill();
        n.wait_until_stopped().await;
        n.engine.start().await.unwrap();
    }
    let two = n2.engine.seal().await.unwrap().position();
    let three = n3.engine.seal().await.unwrap().position();
    assert!(two.offset >= acknowledged, "{two:?} {acknowledged:X}");
    assert_eq!(three, behind);
    assert!(two > three);
}

/// If the startup process already waits for a reader, it keeps the time limit that was valid when the wait
/// began: here 30 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_that_the_replay_already_waits_for_are_ended() {
    let cluster = Cluster::new();
    // Otherwise the vacuum keeps the reader's rows, if the feedback arrives in time.
    let mut config = cluster.config("n2");
    config.parameters.insert("hot_standby_feedback".into(), "off".into());
    let (n1, n2) = (cluster.primary("n1").await, Node::open(config));
    n1.sql("create table t as select generate_series(1, 1000) i").await.unwrap();
    n2.clone_of(&n1).await;
    let waits = |kind: &'static str| {
        let n2 = &n2;
        let asked =
            format!("select count(*) from pg_stat_activity where backend_type = 'startup' and {kind}");
        wait_until("its replay waits", move || {
            let asked = asked.clone();
            async move { n2.sql(&asked).await.unwrap() == "1" }
        })
    };
    for (name, change, kind) in [
        ("old_snapshot", "delete from t; vacuum t", "wait_event like 'RecoveryConflict%'"),
        ("table_lock", "truncate t", "wait_event_type = 'Lock'"),
    ] {
        n2.follow(&n1).await;
        n2.catch_up(&n1).await;
        let reader = n2.connect("trine", &n2.config.superuser_password).await.unwrap();
        reader.batch_execute(&format!("set application_name = {name}")).await.unwrap();
        reader.batch_execute("begin isolation level repeatable read; select * from t").await.unwrap();
        let idle = n2.connect("app", "app-secret").await.unwrap();
        for statement in change.split("; ") {
            n1.sql(statement).await.unwrap();
        }
        let written = n1.engine.history().await.unwrap().end;
        waits(kind).await;
        let sealed =
            tokio::time::timeout(Duration::from_secs(10), timed("seal over a reader", n2.engine.seal()))
                .await;
        assert!(sealed.expect("the seal waits for the reader").unwrap().position().offset >= written);
        assert!(reader.simple_query("select 1").await.is_err(), "it was in the way");
        assert_warned(&["ended a reader", "role=trine", "database=postgres", &format!("application={name}")]);
        idle.simple_query("select 1").await.expect("it was in nobody's way");
    }

    // A session that does not end when it is terminated is killed with the whole database. The seal succeeds
    // after a restart.
    n2.follow(&n1).await;
    n2.catch_up(&n1).await;
    let reader = n2.connect("trine", &n2.config.superuser_password).await.unwrap();
    let pid: i32 = reader.query_one("select pg_backend_pid()", &[]).await.unwrap().get(0);
    reader.batch_execute("begin isolation level repeatable read; select * from t").await.unwrap();
    signal(u32::try_from(pid).unwrap(), Signal::STOP);
    n1.sql("truncate t").await.unwrap();
    let written = n1.engine.history().await.unwrap().end;
    waits("wait_event_type = 'Lock'").await;
    assert!(n2.engine.seal().await.is_err());
    n2.wait_until_stopped().await;
    n2.engine.start().await.unwrap();
    assert!(n2.engine.seal().await.unwrap().position().offset >= written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_holds_up_the_replay_of_a_sealed_copy() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n1.sql("create table t as select 1 i").await.unwrap();
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n2.catch_up(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    // There is a reader for which the replay of a `drop table` would have to wait, and somebody has paused
    // the replay.
    let reader = n2.connect("trine", &n2.config.superuser_password).await.unwrap();
    reader.batch_execute("begin isolation level repeatable read; select * from t").await.unwrap();
    n2.sql("select pg_wal_replay_pause()").await.unwrap();
    n1.sql("drop table t").await.unwrap();
    n1.sql("create table u as select 1 i").await.unwrap();
    let acknowledged = n1.engine.history().await.unwrap().end;
    let position = timed("seal over a reader and a pause", n2.engine.seal()).await.unwrap().position();
    assert!(position.offset >= acknowledged);
    assert_eq!(n2.sql("select i from u").await.unwrap(), "1");
    n1.engine.set_sync(&SyncSetting::Alone).await.unwrap();
}
