//! Tests the sync rule in the running database, and the barrier.

use super::common::{Cluster, any, hangs, processes_titled, signal, timed, wait_until};
use rustix::process::Signal;
use trine_engine_core::engine::*;
use trine_engine_core::{EngineError, SyncSetting};
use trine_protocol::Epoch;

const WAITING: &str = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_barrier_waits_for_a_standby_and_nothing_else() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    timed("set_sync alone -> any", n1.engine.set_sync(&any(1, &[&n2]))).await.unwrap();
    // The barrier is requested again after its future was dropped. This leaves one waiting commit, not one
    // for each request. (`set_sync` has left another one, from its test that commits wait.)
    let before: u32 = n1.sql(WAITING).await.unwrap().parse().unwrap();
    for _ in 0..3 {
        assert!(hangs(n1.engine.barrier(Epoch(2))).await);
    }
    let after: u32 = n1.sql(WAITING).await.unwrap().parse().unwrap();
    assert_eq!(after, before + 1);
    n2.follow(&n1).await;
    timed("barrier", n1.engine.barrier(Epoch(2))).await.unwrap();
    // Sessions that the same acknowledgement has released may be shown as waiting for a moment.
    wait_until("nobody waits", || async { n1.sql(WAITING).await.unwrap() == "0" }).await;

    // If somebody cancels the wait, the barrier proves nothing.
    let _ = n2.engine.seal().await.unwrap();
    let barrier = {
        let engine = n1.engine.clone();
        tokio::spawn(async move { engine.barrier(Epoch(2)).await })
    };
    wait_until("it waits", || async { n1.sql(WAITING).await.unwrap() == "1" }).await;
    n1.sql("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'").await.unwrap();
    let found = barrier.await.unwrap();
    assert!(matches!(found, Err(EngineError::BarrierCancelled(Epoch(2)))), "{found:?}");

    // The primary commits alone again.
    timed("set_sync any -> alone", n1.engine.set_sync(&SyncSetting::Alone)).await.unwrap();
    n1.engine.barrier(Epoch(2)).await.unwrap();
}

/// The stream of the log is frozen, as if the standby needed a long time for a row of some hundred megabytes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_write_that_all_commits_wait_for_is_named() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    let connect = || async { n1.connect("app", "app-secret").await.unwrap() };
    let (forgotten, large, small) = (connect().await, connect().await, connect().await);
    large.batch_execute("create table t (v text); alter table t alter v set storage external").await.unwrap();
    let pid: i32 = large.query_one("select pg_backend_pid()", &[]).await.unwrap().get(0);
    // This transaction is older, but writes nothing any more.
    forgotten.batch_execute("begin; insert into t values ('forgotten')").await.unwrap();
    // Both ends are frozen, so that neither gives up the connection.
    let stream = [processes_titled(&n1, "walsender")[0], processes_titled(&n2, "walreceiver")[0]];
    for process in stream {
        signal(process, Signal::STOP);
    }
    let row = "insert into t values (repeat('x', 8 << 20))";
    let large = tokio::spawn(async move { large.batch_execute(row).await });
    let waits = format!("{WAITING} and pid = {pid}");
    wait_until("the large row waits", || async { n1.sql(&waits).await.unwrap() == "1" }).await;
    let small = tokio::spawn(async move { small.batch_execute("insert into t values ('small')").await });
    wait_until("the alarm", || async { n1.inspect().await.alarm.is_some() }).await;
    let alarm = n1.inspect().await.alarm.unwrap();
    let is_named = alarm.contains(&format!("process {pid} (role \"app\", database \"app\""));
    assert!(alarm.starts_with("all commits wait") && is_named, "{alarm}");
    for process in stream {
        signal(process, Signal::CONT);
    }
    for commit in [large, small] {
        commit.await.unwrap().unwrap();
    }
    wait_until("it is over", || async { n1.inspect().await.alarm.is_none() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_barrier_from_before_a_change_of_the_rule_is_not_joined() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    assert!(hangs(n1.engine.barrier(Epoch(2))).await);
    // The rule changes to n3 and back to n2. Commits that only n3 has acknowledged in between come after the
    // first barrier, so the first barrier does not cover them.
    n1.engine.set_sync(&any(1, &[&n3])).await.unwrap();
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    assert!(hangs(n1.engine.barrier(Epoch(2))).await);
    let barriers = format!("{WAITING} and query like '%pg_logical_emit_message%$1%'");
    assert_eq!(n1.sql(&barriers).await.unwrap(), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_counts_only_when_every_process_has_it() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    // The walsender process for n2 is frozen, and still counts the acknowledgements of n2.
    let sender = processes_titled(&n1, "walsender")[0];
    signal(sender, Signal::STOP);
    assert!(hangs(n1.engine.set_sync(&any(1, &[&n3]))).await);
    signal(sender, Signal::CONT);
    timed("set_sync any -> any", n1.engine.set_sync(&any(1, &[&n3]))).await.unwrap();
    n1.assert_commit_waits("create table t (i int)").await;

    // The checkpointer process, which turns on the waiting for standbys, is frozen.
    n1.engine.set_sync(&SyncSetting::Alone).await.unwrap();
    wait_until("none waits", || async { n1.sql(WAITING).await.unwrap() == "0" }).await;
    let checkpointer = processes_titled(&n1, "checkpointer")[0];
    signal(checkpointer, Signal::STOP);
    for _ in 0..2 {
        assert!(hangs(n1.engine.set_sync(&any(1, &[&n3]))).await);
    }
    signal(checkpointer, Signal::CONT);
    n1.engine.set_sync(&any(1, &[&n3])).await.unwrap();
    n1.assert_commit_waits("create table u (i int)").await;

    // `ALTER SYSTEM` does not change the sync rule.
    n1.sql("alter system set synchronous_standby_names = ''").await.unwrap();
    n1.engine.set_sync(&any(1, &[&n2, &n3])).await.unwrap();
    let suffix = std::fs::read_to_string(n1.dir.join("conf/standby-names")).unwrap();
    let names = format!("(\"n2_{0}\", \"n3_{0}\")", suffix.trim());
    assert_eq!(n1.sql("show synchronous_standby_names").await.unwrap(), format!("ANY 1 {names}"));
    n1.engine.set_sync(&any(2, &[&n2, &n3])).await.unwrap();
    assert_eq!(n1.sql("show synchronous_standby_names").await.unwrap(), format!("ANY 2 {names}"));
    assert!(hangs(n1.engine.barrier(Epoch(2))).await);
    n1.engine.set_sync(&any(1, &[&n2, &n3])).await.unwrap();
    n1.engine.barrier(Epoch(2)).await.unwrap();
}
