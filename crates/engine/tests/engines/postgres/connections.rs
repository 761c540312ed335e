//! A database whose connections are all in use.

use std::time::Duration;

use super::common::Cluster;
use trine_engine_core::engine::*;
use trine_platform::{BootClock, Clock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_without_a_free_connection_is_alive() {
    let cluster = Cluster::new();
    let n1 = cluster.primary("n1").await;
    let mut clients = vec![n1.connect("trine", &n1.config.superuser_password).await.unwrap()];
    let began = BootClock.now();
    let mut full_since = None;
    loop {
        assert!(BootClock.now().since(began) < Duration::from_secs(120), "the refusal counts as no answer");
        while let Ok(client) = n1.connect("trine", &n1.config.superuser_password).await {
            clients.push(client);
        }
        let seen = n1.engine.inspect().await;
        let now = BootClock.now();
        if seen.unwell.is_none() {
            // The engine still has connections of its own.
            let end = "select pg_terminate_backend(pid) from pg_stat_activity where application_name = \
                 'trine_agent'";
            clients[0].batch_execute(end).await.unwrap();
            full_since = None;
        } else {
            // If only other answers counted, the database would have been silent since before it was full.
            let full_for = now.since(*full_since.get_or_insert(now));
            if full_for > Duration::from_secs(1) && seen.silent < full_for / 2 {
                break;
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
