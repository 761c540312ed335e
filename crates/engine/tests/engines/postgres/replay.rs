//! A standby that receives the log and does not apply it.

use trine_engine_core::engine::*;

use super::common::{Cluster, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_replay_is_an_alarm_until_it_goes_on() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n2.catch_up(&n1).await;
    assert_eq!(n2.inspect().await.alarm, None);
    n2.sql("select pg_wal_replay_pause()").await.unwrap();
    n1.sql("create table t as select 1 i").await.unwrap();
    wait_until("the alarm", || async {
        n2.inspect().await.alarm.is_some_and(|alarm| alarm.contains("pg_wal_replay_resume()"))
    })
    .await;
    let found = n2.engine.diagnose().await.unwrap();
    let is_named = |place: &String| place.contains("the replay is paused");
    assert!(found.iter().any(|finding| finding.places.iter().any(is_named)), "{found:?}");
    n2.sql("select pg_wal_replay_resume()").await.unwrap();
    n2.catch_up(&n1).await;
    assert_eq!(n2.inspect().await.alarm, None);
}
