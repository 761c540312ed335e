//! Administrators log in with a file that the database's client reads. They can't harm a standby, and hold up
//! no switchover.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::engine::*;

use super::node::{APP_PASSWORD, Cluster, Node, PASSWORD, wait_until};
use super::on_both;

on_both!(a_standby_can_only_be_read, a_forgotten_session_does_not_hold_up_a_switchover);

/// Runs a statement with the database's client, as an administrator.
fn run(node: &Node, statement: &str) -> Output {
    let program = match &node.config.bin_dir {
        Some(folder) => folder.join("mysql"),
        None => PathBuf::from("mariadb"),
    };
    let file = node.config.dir.join("run/sql/client.cnf");
    let login = format!("--defaults-file={}", file.display());
    Command::new(program).args([login.as_str(), "-NBe", statement]).output().unwrap()
}

fn succeeds(node: &Node, statement: &str) -> String {
    let output = run(node, statement);
    assert!(output.status.success(), "{statement}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

async fn a_standby_can_only_be_read(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let standby = cluster.standby("n2", &primary).await;
    assert_eq!(succeeds(&primary, "select @@session.sql_log_bin"), "1");
    succeeds(&primary, "create table app.t (i int primary key); insert into app.t values (1)");
    wait_until("the standby has the row", || async {
        run(&standby, "select count(*) from app.t").stdout == b"1\n"
    })
    .await;
    let refused = run(&standby, "insert into app.t values (2)");
    let said = String::from_utf8_lossy(&refused.stderr).to_lowercase().replace('-', " ");
    assert!(!refused.status.success() && said.contains("read only"), "{said}");
    // The database logs this statement even while it is read-only. If it did so here, the copy would have to
    // be rebuilt. (MySQL may refuse the statement.)
    run(&standby, "analyze table app.t");
    let _sealed = standby.engine.seal().await.unwrap();
}

async fn a_forgotten_session_does_not_hold_up_a_switchover(cluster: Cluster) {
    // The ages of transactions do not depend on the time zone of sessions. No system has this time zone.
    let mut config = cluster.config("n1");
    config.parameters.insert("default_time_zone".into(), "+05:37".into());
    let node = cluster.primary(config).await;
    node.root().await.run("create table app.t (i int primary key)").await;
    let mut forgotten = node.session("trine_admin", PASSWORD).await.unwrap();
    let mut client = node.session("app", APP_PASSWORD).await.unwrap();
    for (session, row) in [(&mut forgotten, 1), (&mut client, 2)] {
        session.run("begin").await;
        session.run(&format!("insert into app.t values ({row})")).await;
    }
    // The oldest transaction is named first, but never that of an administrator.
    wait_until("the client's transaction counts as long", || async {
        let blocker = node.engine.switchover_blocker().await.unwrap();
        blocker.is_some_and(|said| said.contains("of app has had a transaction open"))
    })
    .await;
    let said = node.engine.switchover_blocker().await.unwrap().unwrap_or_default();
    let age_s = said.split("open for ").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    assert!(age_s.is_some_and(|age_s| (5..600).contains(&age_s)), "{said}");
    // The client waits for the administrator's row, and could wait for hours.
    let _client = tokio::spawn(async move { client.try_run("insert into app.t values (1)").await });
    wait_until("the client no longer counts", || async {
        // The database renews its list of transactions only if nobody has read the list for 0.1 s.
        tokio::time::sleep(Duration::from_millis(200)).await;
        node.engine.switchover_blocker().await.unwrap().is_none()
    })
    .await;
    let ended = timeout(Duration::from_secs(30), node.engine.hand_over()).await;
    assert!(ended.is_ok(), "the administrator's session holds it up");
}
