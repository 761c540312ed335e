//! The clients' role can do no harm, and the cluster's own roles are repaired after somebody has changed
//! them.

use super::common::{Cluster, Node, members, wait_until};
use trine_engine_core::Sealed;
use trine_engine_core::engine::*;
use trine_protocol::{Epoch, Position};

const ATTRIBUTES: &str = "select concat(rolsuper, rolcreaterole, rolcreatedb, rolreplication) from pg_roles \
    where rolname = 'app'";

async fn refused(node: &Node, statement: &str) {
    let error = node.sql_as("app", "app-secret", statement).await.expect_err(statement);
    assert_eq!(error.code().unwrap().code(), "42501", "{statement}: {error}");
}

/// Runs statements as a superuser. They produce the roles of an older version, or the changes of a person.
async fn change(node: &Node, statements: &str) {
    node.sql_as("dba", "dba-secret", statements).await.unwrap_or_else(|e| panic!("{statements}: {e:?}"));
}

/// Promotes the primary once more in its epoch. This repairs the roles.
async fn promote_again(node: &Node) {
    let sealed = Sealed::at(Position::default());
    node.engine.promote(Epoch(2), &members(), sealed).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clients_role_can_do_nothing_outside_its_database() {
    let cluster = Cluster::new();
    let node = cluster.primary("n1").await;
    node.sql("create role dba superuser login password 'dba-secret'").await.unwrap();
    let attack = async || {
        for statement in [
            "create role evil",
            "create database evil",
            "grant pg_execute_server_program to app",
            "alter role trine_replication rename to gone",
            "copy (select 1) to program 'true'",
            "copy (select 1) to '/tmp/evil'",
            "set role trine_replication",
            "select pg_read_file('/etc/passwd')",
        ] {
            refused(&node, statement).await;
        }
    };
    attack().await;
    // An application needs these statements.
    let own = "create schema s; create table s.t (i int); create extension pgcrypto; \
        create function s.f() returns trigger language plpgsql as 'begin return new; end'; \
        create trigger t before insert on s.t for each row execute function s.f()";
    node.sql_as("app", "app-secret", own).await.unwrap();
    // The role `app` has the attributes that older versions gave it, and further rights that were granted
    // later.
    change(
        &node,
        "alter role app createrole createdb superuser replication; grant trine_replication to app with admin \
         option; grant pg_execute_server_program, pg_read_server_files, pg_write_server_files to app",
    )
    .await;
    promote_again(&node).await;
    assert_eq!(node.sql(ATTRIBUTES).await.unwrap(), "ffff");
    attack().await;

    // Other roles with such rights are reported. It is also reported if the database refuses clients.
    assert_eq!(node.engine.client_login_error().await, None);
    change(&node, "create role runner in role pg_execute_server_program; alter role app password 'another'")
        .await;
    assert!(node.engine.client_login_error().await.unwrap().contains("password"));
    let places: Vec<String> =
        node.engine.diagnose().await.unwrap().into_iter().flat_map(|f| f.places).collect();
    assert!(places.contains(&"runner".to_owned()), "{places:?}");
    assert!(places.iter().any(|p| p.contains("password authentication failed")), "{places:?}");
}

/// Somebody who may create roles has made this one before the cluster had it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_becomes_a_superuser_by_the_name_of_a_role() {
    let cluster = Cluster::new();
    let node = cluster.primary("n1").await;
    node.sql("create role dba superuser login password 'dba-secret'").await.unwrap();
    change(
        &node,
        "drop role trine_admin; create role trine_admin; grant create on database postgres to trine_admin; \
         set role trine_admin; create schema theirs; create function theirs.is_superuser() returns boolean \
         security definer language sql as 'select rolsuper from pg_roles where rolname = current_user'",
    )
    .await;
    promote_again(&node).await;
    assert_eq!(node.sql("select theirs.is_superuser()").await.unwrap(), "f");
    let admin = "select rolsuper from pg_roles where rolname = 'trine_admin'";
    assert_eq!(node.sql(admin).await.unwrap(), "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clusters_roles_come_back() {
    let cluster = Cluster::new();
    let node = cluster.primary("n1").await;
    let standby = cluster.node("n2");
    node.sql("create role dba superuser login password 'dba-secret'").await.unwrap();
    for change_ in [
        "alter role trine_replication rename to gone",
        "alter role trine_replication nologin",
        "alter role trine_replication connection limit 0",
        "alter role trine_replication noreplication",
        "drop owned by trine_replication; drop role trine_replication",
        "drop role trine_admin",
        "alter role trine_admin nosuperuser",
        "alter role trine rename to boss",
        "alter role trine nologin",
        "alter role trine valid until '2020-01-01'",
    ] {
        change(&node, change_).await;
        promote_again(&node).await;
        assert_eq!(node.sql("select current_user").await.expect(change_), "trine");
        let superusers = "select count(*) from pg_roles where rolname like 'trine%' and rolsuper";
        assert_eq!(node.sql(superusers).await.unwrap(), "2", "{change_}");
    }
    standby.clone_of(&node).await;
    standby.follow(&node).await;
    // No other check notices a changed password. The primary tests its password from time to time, first at
    // the first inspection.
    change(&node, "alter role trine password 'another'").await;
    wait_until("the agent's password is set anew", || async {
        node.inspect().await;
        node.sql("select 1").await.is_ok()
    })
    .await;
}
