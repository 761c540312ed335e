//! Administrators log in over a socket of their own, without a password. Nobody else gets in with their role.

use std::os::unix::fs::MetadataExt;
use std::process::{Command, Output};
use std::time::Duration;

use super::common::{Background, Cluster, Node, bin_dir, wait_until};
use tokio::time::timeout;
use trine_engine_core::ProcessState;
use trine_engine_core::engine::*;

/// The arguments of `runuser` for a statement that this user of the machine runs.
fn arguments(node: &Node, user: &str, statement: &str) -> Vec<String> {
    let program = bin_dir().join("psql").display().to_string();
    let socket = node.dir.join("run/sql").display().to_string();
    let port = node.config.port.to_string();
    let login = ["-h", &socket, "-p", &port, "-U", "trine_admin", "-d", "postgres"];
    let words = [["-u", user, "--", &program, "-XAtw", "-c", statement].as_slice(), &login].concat();
    words.into_iter().map(str::to_owned).collect()
}

fn run_as(node: &Node, user: &str, statement: &str) -> Output {
    Command::new("runuser").args(arguments(node, user, statement)).current_dir("/").output().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_databases_user_comes_in_without_a_password() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    for (node, role) in [(&n1, "f"), (&n2, "t")] {
        let output = run_as(node, "postgres", "select current_user, pg_is_in_recovery()");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("trine_admin|{role}\n"), "{said}");
        assert_eq!(std::fs::metadata(node.dir.join("run/sql")).unwrap().mode() & 0o7777, 0o700);
    }
    // Clients of the endpoints arrive as the agent's user, which is root here, and over the agent's socket.
    let refused = run_as(&n1, "root", "select 1");
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");
    let password = &n1.config.superuser_password;
    let error = n1.connect("trine_admin", password).await.map(drop).unwrap_err();
    assert_eq!(error.code().unwrap().code(), "28000", "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_session_does_not_hold_up_a_switchover() {
    let cluster = Cluster::new();
    let node = cluster.primary("n1").await;
    node.sql("create table t (i int)").await.unwrap();
    let arguments = arguments(&node, "postgres", "begin; lock table t; select pg_sleep(600)");
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let _session = Background::start("runuser".as_ref(), &[], &arguments);
    wait_until("the session sleeps", || async {
        let sleeps = "select count(*) from pg_stat_activity where usename = 'trine_admin' and \
            wait_event = 'PgSleep'";
        node.sql(sleeps).await.unwrap() == "1"
    })
    .await;
    timeout(Duration::from_secs(30), node.engine.hand_over()).await.expect("the session ends").unwrap();
    assert_eq!(*node.engine.process().borrow(), ProcessState::Stopped);
}
