//! The cluster's own database, which an administrator drops or changes.

use trine_engine_core::engine::*;

use super::node::{Cluster, Node, wait_until};
use super::on_both;

on_both!(a_failover_without_the_table, a_dropped_database_comes_back, deleted_rows_come_back);

const EPOCHS: &str = "select group_concat(epoch order by epoch) from trine.epoch";
const TABLES: &str = "select count(*) from information_schema.tables where table_schema = 'trine'";

async fn wait_until_equal(standby: &Node, primary: &Node) {
    wait_until("the standby has applied everything", || async {
        let (there, here) = (primary.engine.inspect().await, standby.engine.inspect().await);
        there.position.is_some() && there.position == here.position && here.received == here.replayed
    })
    .await;
}

async fn a_dropped_database_comes_back(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let standby = cluster.standby("n2", &primary).await;
    primary.engine.inspect().await;
    primary.root().await.run("drop database trine").await;
    assert_eq!(primary.engine.inspect().await.unwell, None);
    wait_until("the tables are there", || async { primary.root().await.value(TABLES).await == "4" }).await;
    wait_until("the epoch is there", || async { primary.root().await.value(EPOCHS).await == "2" }).await;
    wait_until_equal(&standby, &primary).await;
    assert_eq!(standby.root().await.value(EPOCHS).await, "2");
}

async fn a_failover_without_the_table(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    let second = cluster.standby("n2", &first).await;
    // The nodes remember the epochs when they are inspected.
    first.engine.inspect().await;
    second.engine.inspect().await;
    first.root().await.run("drop database trine").await;
    wait_until_equal(&second, &first).await;
    first.kill_and_wait().await;
    second.promote_in(3).await;
    assert_eq!(second.root().await.value(EPOCHS).await, "2,3");
    first.engine.start().await.unwrap();
    first.follow(&second).await;
    wait_until("the tables are there", || async { first.root().await.value(TABLES).await == "4" }).await;
    wait_until("both epochs are there", || async { first.root().await.value(EPOCHS).await == "2,3" }).await;
}

/// The row of the last epoch is missing, and a row before the one that is left.
async fn deleted_rows_come_back(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    for epoch in [3, 4] {
        primary.kill_and_wait().await;
        primary.engine.start().await.unwrap();
        primary.promote_in(epoch).await;
    }
    // The node remembers the epochs when it is inspected.
    assert_eq!(primary.engine.inspect().await.unwell, None);
    let rows = "select group_concat(epoch, ' ', server, ' ', previous order by epoch) from trine.epoch";
    let before = primary.root().await.value(rows).await;
    primary.root().await.run("delete from trine.epoch where epoch <> 3").await;
    assert_eq!(primary.engine.inspect().await.unwell, None);
    wait_until("the rows are there", || async { primary.root().await.value(rows).await == before }).await;
}
