//! Tests commits that wait for a standby.

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;
use trine_engine_core::engine::*;
use trine_engine_core::{ProcessState, SyncSetting};
use trine_protocol::NodeName;

use super::node::{APP_PASSWORD, Cluster, Node, wait_until};
use super::on_both;
use crate::wait::LIMIT;

on_both!(
    a_commit_that_all_others_wait_for_is_named,
    a_standby_that_counts_late_acknowledges_what_it_has,
    a_foreign_replica_that_acknowledges_is_ended,
    a_standby_that_must_not_acknowledge_is_named
);

/// The standby's database is stopped, as if it needed a long time for a transaction of some hundred
/// megabytes.
async fn a_commit_that_all_others_wait_for_is_named(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    let second = cluster.standby("n2", &first).await;
    first.engine.set_sync(&counts("n2")).await.unwrap();
    first.session("app", APP_PASSWORD).await.unwrap().run("create table app.t (i int primary key)").await;
    let database = second.engine.inspect().await.database_pid.unwrap();
    signal(database, Signal::STOP);
    let mut app = first.session("app", APP_PASSWORD).await.unwrap();
    let commit = tokio::spawn(async move { app.run("insert into app.t values (1)").await });
    let alarm = || async { first.engine.inspect().await.alarm };
    wait_until("it is named", || async { alarm().await.is_some_and(|a| a.contains("insert into app.t")) })
        .await;
    signal(database, Signal::CONT);
    commit.await.unwrap();
    wait_until("it is over", || async { alarm().await.is_none() }).await;
}

fn signal(process: u32, signal: Signal) {
    kill_process(Pid::from_raw(i32::try_from(process).unwrap()).unwrap(), signal).unwrap();
}

fn counts(standby: &str) -> SyncSetting {
    SyncSetting::Any { acks: 1, standbys: [standby.parse::<NodeName>().unwrap()].into() }
}

/// The standby has received the waiting commits on a connection that did not count for the sync rule. They
/// are not sent again.
async fn a_standby_that_counts_late_acknowledges_what_it_has(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    first.session("app", APP_PASSWORD).await.unwrap().run("create table app.t (i int primary key)").await;
    let second = cluster.standby("n2", &first).await;
    first.engine.set_sync(&SyncSetting::Wait).await.unwrap();
    let mut commits = Vec::new();
    // The first commit waits for its acknowledgement. The second one is already in the log. The third one
    // can't be written to the log before the first one is acknowledged.
    for i in 0..3 {
        let mut app = first.session("app", APP_PASSWORD).await.unwrap();
        let before = end(&second).await;
        commits.push(tokio::spawn(async move { app.run(&format!("insert into app.t values ({i})")).await }));
        if i < 2 {
            // There is no pause between two questions. So the standby counts before it has reported that it
            // has this commit.
            let received = async { while end(&second).await <= before {} };
            timeout(LIMIT, received).await.expect("the standby receives the commit");
        }
    }
    first.engine.set_sync(&counts("n2")).await.unwrap();
    let database = first.engine.inspect().await.database_pid;
    for commit in commits {
        timeout(LIMIT, commit).await.expect("the commit is acknowledged").unwrap();
    }
    let seen = first.engine.inspect().await;
    assert_eq!((seen.process, seen.database_pid), (ProcessState::Running, database), "the primary was ended");
    let rows = || async { second.root().await.value("select count(*) from app.t").await };
    wait_until("the standby has applied all", || async { rows().await == "3" }).await;
}

/// The end of the log that the standby has received.
async fn end(standby: &Node) -> u64 {
    standby.engine.inspect().await.received.unwrap_or_default()
}

async fn a_foreign_replica_that_acknowledges_is_ended(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    create_users(&first, &["reports", "archive"]).await;
    first.engine.set_sync(&SyncSetting::Wait).await.unwrap();
    let mut acknowledges = foreign_replica(&cluster, &first, "reports", true).await;
    let _asynchronous = foreign_replica(&cluster, &first, "archive", false).await;
    wait_until("it is named", || async {
        first.engine.inspect().await.alarm.is_some_and(|a| a.contains("reports"))
    })
    .await;
    // The database closes the connection. An error counts as closed, too.
    let _ = acknowledges.read_to_end(&mut Vec::new()).await;
    let alarm = first.engine.inspect().await.alarm.unwrap();
    assert!(!alarm.contains("archive") && reads_log(&first, "archive").await, "{alarm}");
}

/// Somebody has switched acknowledgements on at a standby that does not count for the sync rule.
async fn a_standby_that_must_not_acknowledge_is_named(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    create_users(&first, &["archive"]).await;
    let second = cluster.standby("n2", &first).await;
    first.engine.set_sync(&SyncSetting::Wait).await.unwrap();
    let _asynchronous = foreign_replica(&cluster, &first, "archive", false).await;
    let statements = if cluster.is_mysql() {
        ["set global rpl_semi_sync_replica_enabled = ON", "stop replica io_thread", "start replica io_thread"]
    } else {
        ["set global rpl_semi_sync_slave_enabled = ON", "stop slave io_thread", "start slave io_thread"]
    };
    for statement in statements {
        second.root().await.run(statement).await;
    }
    wait_until("it is named", || async {
        first.engine.diagnose().await.unwrap().iter().any(|found| found.places == ["n2"])
    })
    .await;
    wait_until("it receives the log", || async { second.engine.inspect().await.streaming }).await;
    let schema = if cluster.is_mysql() { "performance_schema" } else { "information_schema" };
    let clients = format!(
        "select variable_value from {schema}.global_status where variable_name like 'rpl_semi_sync_%_clients'"
    );
    assert_eq!(first.root().await.value(&clients).await, "0");
    assert_eq!(first.engine.inspect().await.alarm, None);
    assert!(reads_log(&first, "archive").await);
}

/// Creates users for replicas outside the cluster. They have no passwords.
async fn create_users(node: &Node, names: &[&str]) {
    let mut root = node.root().await;
    for name in names {
        root.run(&format!("create user {name}@localhost identified by ''")).await;
        root.run(&format!("grant replication slave on *.* to {name}@localhost")).await;
    }
}

/// Connects to the database as a replica outside the cluster does, without an endpoint. Returns once the
/// database sends the log.
async fn foreign_replica(cluster: &Cluster, node: &Node, user: &str, acknowledges: bool) -> UnixStream {
    let plugin: &[u8] =
        if cluster.is_mysql() { b"caching_sha2_password\0" } else { b"mysql_native_password\0" };
    let mut replica = UnixStream::connect(node.config.dir.join("run/db/mysqld.sock")).await.unwrap();
    receive(&mut replica).await;
    // The protocol of version 4.1, with the name of a plugin. The password is empty.
    let flags = (1_u32 | 1 << 9 | 1 << 15 | 1 << 19).to_le_bytes();
    let login = [&flags[..], &[0, 0, 0, 1, 45], &[0; 23], user.as_bytes(), &[0], &[0], plugin].concat();
    send(&mut replica, 1, &login).await;
    assert_eq!(receive(&mut replica).await.first(), Some(&0), "the login fails");
    let on = u8::from(acknowledges);
    let variables = format!(
        "\x03set @rpl_semi_sync_slave = {on}, @rpl_semi_sync_replica = {on}, \
         @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4"
    );
    send(&mut replica, 0, variables.as_bytes()).await;
    assert_eq!(receive(&mut replica).await.first(), Some(&0), "the variables are refused");
    // The log from its first file on. Two replicas must not have the same server id.
    send(&mut replica, 0, &[0x12, 4, 0, 0, 0, 0, 0, 98 + on, 0, 0, 0]).await;
    wait_until("it reads the log", || reads_log(node, user)).await;
    replica
}

/// Returns whether the database sends the log to this user.
async fn reads_log(node: &Node, user: &str) -> bool {
    let count = format!(
        "select count(*) from information_schema.processlist where user = '{user}' and command like 'Binlog \
         Dump%'"
    );
    node.root().await.value(&count).await == "1"
}

async fn send(to: &mut UnixStream, sequence: u8, body: &[u8]) {
    let [a, b, c, _] = u32::try_from(body.len()).unwrap().to_le_bytes();
    to.write_all(&[&[a, b, c, sequence], body].concat()).await.unwrap();
}

async fn receive(from: &mut UnixStream) -> Vec<u8> {
    let mut header = [0; 4];
    from.read_exact(&mut header).await.unwrap();
    let [a, b, c, _] = header;
    let mut body = vec![0; usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16];
    from.read_exact(&mut body).await.unwrap();
    body
}
