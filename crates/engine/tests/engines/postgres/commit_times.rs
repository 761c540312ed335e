//! How long commits take.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

use super::common::{Cluster, Node, any, processes_titled, signal, wait_until};

/// A healthy standby on the same machine acknowledges a commit in less time.
const SLOW: Duration = Duration::from_millis(300);

/// A primary whose commits wait for its standby.
async fn pair(cluster: &Cluster) -> (Node, Node) {
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    n1.engine.barrier(Epoch(2)).await.unwrap();
    (n1, n2)
}

/// How long a commit waits for the standby.
async fn replication(primary: &Node) -> Option<Duration> {
    Some(primary.engine.commit_times().await?.replication)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_standby_shows_as_replication() {
    let cluster = Cluster::new();
    let (n1, n2) = pair(&cluster).await;
    wait_until("commits are quick", || async { replication(&n1).await.is_some_and(|wait| wait < SLOW) })
        .await;
    assert_eq!(n2.engine.commit_times().await, None);

    let receiver = processes_titled(&n2, "walreceiver")[0];
    signal(receiver, Signal::STOP);
    // The first call waits for the commit. The others return how long the commit has waited so far.
    let slow = async {
        wait_until("the commit waits", || async { replication(&n1).await >= Some(SLOW) }).await;
        signal(receiver, Signal::CONT);
    };
    tokio::join!(n1.engine.commit_times(), slow);
    wait_until("they are quick again", || async { replication(&n1).await.is_some_and(|wait| wait < SLOW) })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_measured_commit_holds_up_no_stop_and_leaves_no_warning() {
    let cluster = Cluster::new();
    let (n1, n2) = pair(&cluster).await;
    n2.engine.kill();
    n2.wait_until_stopped().await;
    let stop = async {
        let waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'";
        wait_until("the commit waits", || async { n1.sql(waiting).await.unwrap() == "1" }).await;
        n1.engine.stop().await.unwrap();
    };
    tokio::join!(n1.engine.commit_times(), stop);
    let log = fs::read_to_string(n1.dir.join("log/database.log")).unwrap();
    assert!(!log.contains("wait for synchronous replication"), "{log}");
}
