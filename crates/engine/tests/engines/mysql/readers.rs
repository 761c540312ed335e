//! Sessions that read from a standby do not delay a failover, and do not hold up the applier unnoticed.

use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

use super::node::{APP_PASSWORD, Cluster, wait_until};
use super::on_both;
use crate::logs::assert_warned;
use crate::postgres::common::timed;
use crate::wait::LIMIT;

on_both!(readers_of_a_table_that_changes_give_way);

/// One session has locked the table. Another one has read the table in an open transaction. Both are idle.
async fn readers_of_a_table_that_changes_give_way(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut app = primary.session("app", APP_PASSWORD).await.unwrap();
    app.run("create table app.t (i int primary key)").await;
    let standby = cluster.standby("n2", &primary).await;
    let mut locks = standby.session("app", APP_PASSWORD).await.unwrap();
    locks.run("lock tables app.t read").await;
    let mut reads = standby.session("app", APP_PASSWORD).await.unwrap();
    reads.run("begin").await;
    reads.run("select * from app.t").await;
    let readers = [locks.value("select connection_id()").await, reads.value("select connection_id()").await];
    app.run("alter table app.t add column j int").await;
    app.run("insert into app.t values (1, 2)").await;
    let end = primary.engine.history().await.unwrap().end;
    wait_until("the standby has received all", || async {
        let seen = standby.engine.inspect().await;
        seen.received.is_some_and(|r| r >= end) && seen.replayed.is_some_and(|r| r < end)
    })
    .await;
    assert_eq!(standby.engine.inspect().await.alarm, None, "a short wait is no problem");
    wait_until("the alarm", || async {
        standby.clock.skip(Duration::from_secs(1));
        standby.engine.inspect().await.alarm.is_some_and(|alarm| alarm.contains("waits for a lock"))
    })
    .await;
    let found = timeout(LIMIT, standby.engine.diagnose()).await.expect("the readers hold it up").unwrap();
    let is_named = |place: &String| place.contains("the applier waits for a lock");
    assert!(found.iter().any(|finding| finding.places.iter().any(is_named)), "{found:?}");
    let sealed = timeout(Duration::from_secs(10), timed("seal over readers", standby.engine.seal()));
    let sealed = sealed.await.expect("the readers hold it up");
    let sealed = sealed.unwrap();
    assert_eq!(sealed.position().offset, end);
    assert!(locks.try_run("do 1").await.is_err() && reads.try_run("do 1").await.is_err());
    for id in readers {
        assert_warned(&["ended client sessions", &format!("{id} of app")]);
    }
    assert_eq!(standby.engine.inspect().await.alarm, None);
    // The engine's own sessions still work.
    standby.engine.set_sync(&trine_engine_core::SyncSetting::Alone).await.unwrap();
    standby.engine.promote(Epoch(3), &[].into(), sealed).await.unwrap();
    standby.pass_barrier(3).await;
    assert_eq!(standby.root().await.value("select j from app.t").await, "2");
}
