//! A database whose connections are all in use.

use std::time::Duration;

use trine_engine_core::engine::*;
use trine_platform::{BootClock, Clock};

use super::node::{Cluster, PASSWORD};
use super::on_both;

on_both!(a_database_without_a_free_connection_is_alive);

async fn a_database_without_a_free_connection_is_alive(cluster: Cluster) {
    let mut config = cluster.config("n1");
    config.parameters.insert("max_connections".into(), "20".into());
    let n1 = cluster.primary(config).await;
    let (mut clients, mut numbers) = (Vec::new(), Vec::new());
    let began = BootClock.now();
    let mut full_since = None;
    loop {
        assert!(BootClock.now().since(began) < Duration::from_secs(120), "the refusal counts as no answer");
        // Only a superuser gets the last connection.
        while let Ok(mut client) = n1.session("trine", PASSWORD).await {
            numbers.push(client.value("select connection_id()").await);
            clients.push(client);
        }
        let seen = n1.engine.inspect().await;
        let now = BootClock.now();
        if seen.unwell.is_none() {
            // The engine still has connections of its own.
            let others = format!(
                "select group_concat(id) from information_schema.processlist where user = 'trine' and id not \
                 in ({})",
                numbers.join(", ")
            );
            let others = clients[0].value(&others).await;
            for number in others.split(',').filter(|number| !number.is_empty()) {
                // This connection may have ended by itself.
                let _ = clients[0].try_run(&format!("kill {number}")).await;
            }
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
