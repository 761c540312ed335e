//! A primary's binary log that somebody resets.

use trine_engine_core::Role;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

use super::node::Cluster;
use super::on_both;

on_both!(a_reset_log_is_reported_and_the_data_is_complete, earlier_gtids_do_not_hide_a_reset);

async fn earlier_gtids_do_not_hide_a_reset(cluster: Cluster) {
    let node = cluster.primary(cluster.config("n1")).await;
    let mut root = node.root().await;
    let (read, set) = if cluster.is_mysql() {
        ("gtid_executed", "gtid_purged")
    } else {
        ("gtid_binlog_state", "gtid_binlog_state")
    };
    root.run("create table app.orders (id int primary key)").await;
    let earlier = root.value(&format!("select @@global.{read}")).await;
    root.run("insert into app.orders values (1)").await;
    let is_renamed = cluster.is_mysql() && !root.value("select version()").await.starts_with("8.0.");
    node.engine.read_offset(Role::Primary).await.unwrap();
    root.run(if is_renamed { "reset binary logs and gtids" } else { "reset master" }).await;
    root.run(&format!("set global {set} = '{earlier}'")).await;
    node.engine.read_offset(Role::Primary).await.unwrap_err();
}

/// Elections rest on two facts. The seal says that the log was reset, because the position no longer shows
/// what the copy has. And the data is complete, whether it was written before or after the reset. So a
/// cluster of one node can go on with this copy.
async fn a_reset_log_is_reported_and_the_data_is_complete(cluster: Cluster) {
    let node = cluster.primary(cluster.config("n1")).await;
    let mut root = node.root().await;
    root.run("create table app.orders (id int primary key)").await;
    root.run("insert into app.orders values (1)").await;
    let is_renamed = cluster.is_mysql() && !root.value("select version()").await.starts_with("8.0.");
    node.engine.read_offset(Role::Primary).await.unwrap();
    root.run(if is_renamed { "reset binary logs and gtids" } else { "reset master" }).await;
    root.run("insert into app.orders values (2)").await;
    // A strong reader would take any standby for one that has both rows.
    node.engine.read_offset(Role::Primary).await.unwrap_err();
    node.kill_and_wait().await;
    node.engine.start().await.unwrap();
    let sealed = node.engine.seal().await.unwrap();
    assert!(sealed.is_log_reset() && sealed.position().epoch < Epoch(2), "{sealed:?}");
    node.promote_in(3).await;
    assert_eq!(node.root().await.value("select count(*) from app.orders").await, "2");
    node.kill_and_wait().await;
    node.engine.start().await.unwrap();
    let sealed = node.engine.seal().await.unwrap();
    assert!(!sealed.is_log_reset() && sealed.position().epoch == Epoch(3), "{sealed:?}");
}
