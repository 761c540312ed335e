//! The figures of the database, for the metrics.

use std::time::Duration;

use super::common::{Cluster, wait_until};
use crate::wait::measure;
use trine_engine_core::ConnectionCounts;
use trine_engine_core::engine::*;
use trine_platform::{BootClock, Clock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn figures_of_a_primary_and_its_standby() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    let before = measure(&*n1.engine).await;
    n1.sql("create table t as select generate_series(1, 10000) i").await.unwrap();
    let client = n1.connect("app", &n1.config.app_password).await.unwrap();
    client.batch_execute("begin; select 1").await.unwrap();
    n2.catch_up(&n1).await;

    // The sessions report their transactions with a delay.
    wait_until("the commit is counted", || async { measure(&*n1.engine).await.commits > before.commits })
        .await;
    let primary = measure(&*n1.engine).await;
    let version = n1.sql("show server_version").await.unwrap();
    assert!(version.starts_with(primary.version.as_deref().unwrap()), "{version}: {primary:?}");
    assert_eq!(primary.started_at, before.started_at);
    let connections = ConnectionCounts { idle_in_transaction: 1, ..ConnectionCounts::default() };
    assert_eq!(primary.connections, Some(connections));
    let maximum = n1.sql("show max_connections").await.unwrap();
    assert_eq!(primary.max_connections.unwrap().to_string(), maximum);
    assert!(primary.log_written.unwrap() > before.log_written.unwrap() + 100_000, "{before:?} {primary:?}");
    assert!(primary.size > Some(1 << 20) && primary.log_size >= Some(16 << 20), "{primary:?}");
    assert!(primary.transaction_ids > Some(0) && primary.cache_hits > Some(0), "{primary:?}");
    assert!(primary.oldest_transaction > Some(Duration::ZERO), "{primary:?}");
    // The copy for the standby began with a checkpoint.
    assert!(primary.checkpoint_age.unwrap() < Duration::from_secs(60), "{primary:?}");
    assert!(primary.unsent_log.as_ref().unwrap().contains_key(&n2.name), "{primary:?}");
    assert!(primary.slots.as_ref().unwrap().contains_key("trine_n2"), "{primary:?}");
    assert_eq!(primary.max_slot_log, Some(4 << 30));

    let standby = measure(&*n2.engine).await;
    assert_eq!(standby.version, primary.version);
    assert_eq!(standby.connections, Some(ConnectionCounts::default()));
    assert_eq!((standby.oldest_transaction, standby.pending_restart), (Some(Duration::ZERO), Some(false)));
    assert!(standby.log_written > before.log_written && standby.size > Some(1 << 20), "{standby:?}");

    n1.sql("alter system set shared_buffers = '20MB'").await.unwrap();
    n1.sql("select pg_reload_conf()").await.unwrap();
    wait_until("a restart is pending", || async { measure(&*n1.engine).await.pending_restart == Some(true) })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_table_holds_up_no_measurement() {
    let cluster = Cluster::new();
    let n1 = cluster.primary("n1").await;
    measure(&*n1.engine).await;
    let client = n1.connect("trine", &n1.config.superuser_password).await.unwrap();
    client.batch_execute("begin; lock pg_database").await.unwrap();
    // A measurement that waits for the lock takes a second. On a busy machine, others may take as long.
    wait_until("a measurement gives up soon", || async {
        let began = BootClock.now();
        assert_eq!(n1.engine.measure().await, None);
        BootClock.now().since(began) < Duration::from_secs(1)
    })
    .await;
    client.batch_execute("rollback").await.unwrap();
    measure(&*n1.engine).await;
}
