//! Events, triggers and functions of users work before and after a failover.

use trine_engine_core::SyncSetting;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

use super::node::{APP_PASSWORD, Cluster, wait_until};
use super::on_both;

on_both!(events_triggers_and_functions_work_on_the_primary);

/// MySQL 8.4 no longer lets a server ignore the character set of the handshake.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb_takes_no_name_for_sql_if_it_forces_its_character_set() {
    let cluster = Cluster::new(trine_engine_mysql::Dialect::MariaDb);
    let mut config = cluster.config("n1");
    config.parameters.insert("character_set_server".into(), "gbk".into());
    config.parameters.insert("character_set_client_handshake".into(), "OFF".into());
    let node = cluster.primary(config).await;
    let mut app = node.session("app", APP_PASSWORD).await.unwrap();
    app.run("set names utf8mb4").await;
    app.run(r"create event app.`中\'` on schedule every 1 day disable do select 1").await;
    let recorded = "select count(*) from trine.event where hex(name) = 'E4B8AD5C27'";
    wait_until("the event is recorded", || async { node.root().await.value(recorded).await == "1" }).await;
}

async fn events_triggers_and_functions_work_on_the_primary(cluster: Cluster) {
    let mut config = cluster.config("n1");
    config.parameters.insert("event_scheduler".into(), "ON".into());
    let first = cluster.primary(config).await;
    let mut app = first.session("app", APP_PASSWORD).await.unwrap();
    for statement in [
        "create table app.t (i int primary key auto_increment, server int)",
        "create trigger app.doubles before insert on app.t for each row set new.server = @@server_id",
        "create function app.two() returns int return 2",
        "set names latin1 collate latin1_german2_ci",
        "create event app.ticks on schedule every 1 second do insert into app.t values ()",
        "create event app.off on schedule every 1 second disable do insert into app.t values ()",
    ] {
        app.run(statement).await;
    }
    app.run("xa recover").await;
    let ticks = async |node: &super::node::Node| {
        let there = format!("select count(*) from app.t where server = {}", node.config.server_id);
        wait_until("the event runs", || async { node.root().await.value(&there).await != "0" }).await;
    };
    ticks(&first).await;
    let mut config = cluster.config("n2");
    config.parameters.insert("event_scheduler".into(), "ON".into());
    let second = cluster.standby_as(config, &first).await;
    let scheduler = "select @@global.event_scheduler";
    assert_eq!(second.root().await.value(scheduler).await, "OFF", "a standby runs events");
    first.kill_and_wait().await;
    let sealed = second.engine.seal().await.unwrap();
    second.engine.set_sync(&SyncSetting::Alone).await.unwrap();
    second.engine.promote(Epoch(3), &[].into(), sealed).await.unwrap();
    second.pass_barrier(3).await;
    ticks(&second).await;
    let mut root = second.root().await;
    let off = "select status from information_schema.events where event_name = 'off'";
    assert_eq!(root.value(off).await, "DISABLED");
    let definers = "select group_concat(distinct definer) from information_schema.events";
    assert_eq!(root.value(definers).await, "app@%");
    let charsets = "select group_concat(distinct character_set_client, ' ', collation_connection) \
        from information_schema.events";
    assert_eq!(root.value(charsets).await, "latin1 latin1_german2_ci");
    // The former primary returns as a standby. Its events are unchanged and do not run.
    first.engine.start().await.unwrap();
    assert_eq!(first.root().await.value(scheduler).await, "OFF", "a standby runs events");
}
