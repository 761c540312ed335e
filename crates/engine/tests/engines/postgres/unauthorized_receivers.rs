//! A program that receives the log under a standby's name does not count as the standby.

use super::common::{Background, Cluster, Node, any, bin_dir, wait_until};
use trine_engine_core::SyncSetting;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

/// Starts a program that receives the whole log, as a backup tool does.
fn receive(n1: &Node, name: &str) -> Background {
    let (socket, port) = (n1.dir.join("run/db").display().to_string(), n1.config.port.to_string());
    let folder = n1.dir.join(format!("received-{name}"));
    std::fs::create_dir_all(&folder).unwrap();
    let folder = folder.display().to_string();
    let args = ["-h", &socket, "-p", &port, "-U", "tool", "-D", &folder, "--synchronous"];
    Background::start(&bin_dir().join("pg_receivewal"), &[("PGAPPNAME", name), ("PGPASSWORD", "tool")], &args)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_standby_acknowledges() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.hba.push("local replication tool scram-sha-256".into());
    config.parameters.insert("wal_level".into(), "logical".into());
    let (n1, n2) = (cluster.primary_with(config).await, cluster.node("n2"));
    n1.sql("create table t (i int); create role tool superuser replication login password 'tool'")
        .await
        .unwrap();
    n1.sql("create publication p for table t").await.unwrap();
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    n1.sql("insert into t values (1)").await.unwrap();

    // The standby is cut off. A backup tool, a change data capture tool and another cluster's subscription
    // use the standby's name.
    let _ = n2.engine.seal().await.unwrap();
    let (socket, port) = (n1.dir.join("run/db").display().to_string(), n1.config.port.to_string());
    let _whole = receive(&n1, "n2");
    let changes = n1.dir.join("changes").display().to_string();
    let mut args =
        vec!["-h", &socket, "-p", &port, "-U", "tool", "-d", "postgres", "--slot", "cdc", "-f", &changes];
    args.extend([
        "-P",
        "test_decoding",
        "--create-slot",
        "--start",
        "--fsync-interval=1",
        "--status-interval=1",
    ]);
    let _changes = Background::start(
        &bin_dir().join("pg_recvlogical"),
        &[("PGAPPNAME", "n2"), ("PGPASSWORD", "tool")],
        &args,
    );
    let other = cluster.primary("n3").await;
    other.sql("create table t (i int)").await.unwrap();
    let dsn =
        format!("host={socket} port={port} user=tool password=tool dbname=postgres application_name=n2");
    other
        .sql(&format!("create subscription s connection '{dsn}' publication p with (copy_data = false)"))
        .await
        .unwrap();
    wait_until("all three stream", || async {
        let streams =
            "select count(*) from pg_stat_replication where application_name = 'n2' and state = 'streaming'";
        n1.sql(streams).await.unwrap() == "3"
    })
    .await;
    n1.assert_commit_waits("insert into t values (2)").await;
    assert!(n1.inspect().await.standbys.is_empty());
    assert_eq!(n1.inspect().await.alarm, None, "they do no harm");
    n1.assert_commit_waits("insert into t values (3)").await;

    // A new agent takes over the running database and keeps the standbys' names, so the waiting commits
    // succeed.
    n2.follow(&n1).await;
    let again = n1.reopen().await;
    again.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    again.engine.barrier(Epoch(2)).await.unwrap();
    wait_until("all three rows", || async { n1.sql("select count(*) from t").await.unwrap() == "3" }).await;
    assert!(again.inspect().await.standbys.contains_key(&n2.name));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_takes_a_standbys_name_on_purpose_is_ended_and_named() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.hba.push("local replication tool scram-sha-256".into());
    let (n1, n2) = (cluster.primary_with(config).await, cluster.node("n2"));
    n1.sql("create role tool replication login password 'tool'").await.unwrap();
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    let rule = n1.sql("show synchronous_standby_names").await.unwrap();
    let name = rule.split('"').nth(1).unwrap().to_uppercase();
    let _thief = receive(&n1, &name);
    wait_until("it is named", || async { n1.inspect().await.alarm.is_some_and(|a| a.contains("tool")) })
        .await;
    assert!(n1.inspect().await.standbys.is_empty());
    let found = n1.engine.diagnose().await.unwrap();
    assert!(found.iter().any(|f| f.places.iter().any(|p| p.contains("\"tool\""))), "{found:?}");
    // The program does not prevent a change of the sync rule either.
    n1.engine.set_sync(&SyncSetting::Alone).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_can_have_the_name_in_the_rule_without_standbys() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.hba.push("local replication tool scram-sha-256".into());
    let n1 = cluster.primary_with(config).await;
    n1.sql("create role tool replication login password 'tool'").await.unwrap();
    n1.engine.set_sync(&SyncSetting::Wait).await.unwrap();
    let rule = n1.sql("show synchronous_standby_names").await.unwrap();
    let _thief = receive(&n1, rule.split(['(', ')']).nth(1).unwrap());
    let priority = "select sync_priority from pg_stat_replication where state = 'streaming'";
    wait_until("the tool streams", || async { !n1.sql(priority).await.unwrap().is_empty() }).await;
    assert_eq!(n1.sql(priority).await.unwrap(), "0");
    n1.assert_commit_waits("create table t (i int)").await;
}
