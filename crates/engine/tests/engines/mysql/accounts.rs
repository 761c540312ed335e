//! The accounts of the cluster keep working, whatever a superuser does to them.

use trine_engine_core::SyncSetting;
use trine_engine_core::engine::*;
use trine_protocol::Epoch;

use super::node::{APP_PASSWORD, Cluster, Node, PASSWORD, wait_until};
use super::on_both;

on_both!(
    a_primary_puts_the_accounts_in_order,
    expired_accounts_hold_up_no_promotion,
    a_changed_password_of_clients_is_noticed,
    a_start_puts_the_accounts_in_order
);

/// Statements with which a superuser can break an account.
const BREAKS: [&str; 7] = [
    "alter user {} account lock",
    "alter user {} password expire",
    "alter user {} identified by 'another-Password-1'",
    "alter user {} require ssl",
    "rename user {} to gone_{}",
    "drop user {}",
    "revoke all privileges, grant option from {}",
];

const ACCOUNTS: [&str; 3] = ["trine_replication", "trine_admin", "trine"];

async fn can_log_in(node: &Node, account: &str) -> bool {
    let Ok(mut session) = node.session(account, PASSWORD).await else { return false };
    session.try_run("do 1").await.is_ok()
}

/// The number of accounts that have all the privileges they need.
async fn privileged_accounts(node: &Node) -> String {
    let count = "select count(distinct grantee) from information_schema.user_privileges where \
        (grantee = '''trine''@''localhost''' and privilege_type = 'SUPER' and is_grantable = 'YES') or \
        (grantee = '''trine_replication''@''localhost''' and privilege_type = 'REPLICATION SLAVE')";
    node.root().await.value(count).await
}

async fn a_start_puts_the_accounts_in_order(cluster: Cluster) {
    let mut node = cluster.primary(cluster.config("n1")).await;
    for (number, statement) in (0..).zip(BREAKS) {
        let mut root = node.unlogged_session().await;
        for account in ACCOUNTS {
            root.run(&statement.replace("{}", &format!("{account}@localhost"))).await;
        }
        drop(root);
        if number % 2 == 0 {
            node.kill_and_wait().await;
        } else {
            // The database keeps running and refuses the new agent's login.
            node = cluster.open(node.config.clone());
            node.engine.attach().await.unwrap();
        }
        node.engine.start().await.unwrap_or_else(|e| panic!("{statement}: {}", e.chain()));
        for account in ACCOUNTS {
            assert!(can_log_in(&node, account).await, "{account} after {statement}");
        }
        assert_eq!(privileged_accounts(&node).await, "2", "after {statement}");
    }
}

async fn a_primary_puts_the_accounts_in_order(cluster: Cluster) {
    let node = cluster.primary(cluster.config("n1")).await;
    let mut root = node.root().await;
    root.run("alter user trine_replication@localhost account lock").await;
    root.run("rename user trine@localhost to gone@localhost").await;
    wait_until("both come in again", || async {
        can_log_in(&node, "trine").await && can_log_in(&node, "trine_replication").await
    })
    .await;
    // The renamed account now belongs to the person who renamed it, and stays as it is.
    assert!(can_log_in(&node, "gone").await);
}

async fn expired_accounts_hold_up_no_promotion(cluster: Cluster) {
    let mut config = cluster.config("n1");
    config.parameters.insert("default_password_lifetime".into(), "1".into());
    let node = cluster.primary(config).await;
    let mut root = node.root().await;
    let five_days_ago = if cluster.is_mysql() {
        "update mysql.user set password_last_changed = now() - interval 5 day where user not like 'mysql.%'"
    } else {
        "update mysql.global_priv set priv = json_set(priv, '$.password_last_changed', unix_timestamp() - \
         432000) where user <> 'mariadb.sys'"
    };
    root.run(five_days_ago).await;
    root.run("flush privileges").await;
    assert!(can_log_in(&node, "trine").await && can_log_in(&node, "trine_replication").await);
    assert!(node.session("app", APP_PASSWORD).await.is_ok(), "the password of app has expired");
    node.kill_and_wait().await;
    node.engine.start().await.unwrap();
    // On a running standby, a person may have expired the passwords.
    let mut root = node.unlogged_session().await;
    for account in ACCOUNTS {
        root.run(&format!("alter user {account}@localhost password expire")).await;
    }
    let sealed = node.engine.seal().await.unwrap();
    node.engine.set_sync(&SyncSetting::Alone).await.unwrap();
    node.engine.promote(Epoch(3), &[].into(), sealed).await.unwrap();
    node.pass_barrier(3).await;
    // The accounts are repaired one after the other, and the barrier needs only the first.
    wait_until("the receivers come in", || can_log_in(&node, "trine_replication")).await;
    assert!(can_log_in(&node, "trine").await);
}

async fn a_changed_password_of_clients_is_noticed(cluster: Cluster) {
    let node = cluster.primary(cluster.config("n1")).await;
    assert_eq!(node.engine.client_login_error().await, None);
    node.root().await.run("alter user app@'%' identified by 'another-Password-1'").await;
    let refusal = node.engine.client_login_error().await.unwrap();
    assert!(refusal.contains("app"), "{refusal}");
    let found = node.engine.diagnose().await.unwrap();
    assert!(found.iter().any(|f| f.places.contains(&refusal)), "{found:?}");
}
