//! Replication slots: those of users on a node that is no longer the primary, and those of members that were
//! away for too long.

use super::common::{Cluster, members, processes_titled, signal, wait_until};
use rustix::process::Signal;
use trine_engine_core::FollowOutcome;
use trine_engine_core::engine::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_primary_keeps_the_log_for_nobody() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.parameters.insert("wal_level".into(), "logical".into());
    let n1 = cluster.primary_with(config).await;
    for epoch in [3, 4] {
        n1.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding')").await.unwrap();
        n1.sql("select pg_create_physical_replication_slot('backup', true)").await.unwrap();
        let found = n1.engine.diagnose().await.unwrap();
        let named: Vec<String> = found.into_iter().flat_map(|f| f.places).collect();
        for slot in ["cdc (database postgres)", "backup (physical)"] {
            assert!(named.iter().any(|place| place.starts_with(slot)), "{named:?}");
        }
        // The node stops cleanly in the first round, and crashes in the second.
        if epoch == 3 {
            n1.engine.stop().await.unwrap();
        } else {
            n1.engine.kill();
            n1.wait_until_stopped().await;
        }
        n1.engine.start().await.unwrap();
        assert_eq!(n1.sql("select count(*) from pg_replication_slots").await.unwrap(), "0");
        let notices = n1.inspect().await.notices;
        let told = |what: &str| notices.iter().any(|n| n.contains(what));
        assert!(notices.len() == 2 && told("cdc of the database postgres") && told("backup"), "{notices:?}");
        n1.promote_in(epoch).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_whose_slot_has_lost_its_log_gets_a_new_copy() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    // The slots must outlast the WAL switches of two clones.
    for (key, value) in [("wal_keep_size", "0"), ("max_slot_wal_keep_size", "128MB")] {
        config.parameters.insert(key.into(), value.into());
    }
    let (n1, n2, n3) = (cluster.primary_with(config).await, cluster.node("n2"), cluster.node("n3"));
    n1.sql("create table t (i int)").await.unwrap();
    for n in [&n2, &n3] {
        n.clone_of(&n1).await;
        n.follow(&n1).await;
        n.catch_up(&n1).await;
    }
    // n2 is sealed, so it has to begin to follow again. n3 never stops to follow, but its receiver is frozen.
    let _ = n2.engine.seal().await.unwrap();
    let receiver = processes_titled(&n3, "walreceiver")[0];
    signal(receiver, Signal::STOP);
    n1.sql("select pg_terminate_backend(pid) from pg_stat_replication").await.unwrap();
    let lost = "select count(*) from pg_replication_slots where wal_status = 'lost'";
    wait_until("both slots lose their log", || async {
        for statement in ["insert into t values (1)", "select pg_switch_wal()", "checkpoint"] {
            n1.sql(statement).await.unwrap();
        }
        n1.sql(lost).await.unwrap() == "2"
    })
    .await;
    n1.engine.set_members(&members()).await.unwrap();
    assert_eq!(n1.sql(lost).await.unwrap(), "0", "the slots are replaced");
    signal(receiver, Signal::CONT);

    for n in [&n2, &n3] {
        wait_until("the standby is too far behind", || async {
            let history = n1.engine.history().await.unwrap();
            match n.engine.follow(&n1.upstream(), &history).await.unwrap() {
                // The primary's files show this, and no message of another program.
                FollowOutcome::TooFarBehind(why) => why.contains("n1 only has the WAL from"),
                FollowOutcome::Diverged(why) => panic!("{why}"),
                FollowOutcome::Streaming | FollowOutcome::Connecting => false,
            }
        })
        .await;
        // The receiver's reports can move its new slot back, so that the next checkpoint invalidates it. The
        // agent replaces such a slot before each attempt to follow.
        let _ = n.engine.seal().await.unwrap();
        n1.sql("checkpoint").await.unwrap();
        n1.engine.set_members(&members()).await.unwrap();
        n.clone_of(&n1).await;
        n.follow(&n1).await;
        n.catch_up(&n1).await;
        let rows = "select count(*) from t";
        assert_eq!(n.sql(rows).await.unwrap(), n1.sql(rows).await.unwrap());
    }
}
