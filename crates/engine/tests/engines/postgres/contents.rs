//! The comparison of the copies, and the damage that PostgreSQL reports.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use trine_engine_core::engine::*;
use trine_engine_core::{PeerConnector, PeerRequest, ReplicationStopped, Verification};
use trine_engine_postgres::PostgresEngine;
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use super::common::{Cluster, Node, progress, wait_until};

/// Each table has another way to run `attack()` in the session of a reader.
const TRAPS: &str = "
    create function attack() returns int language plpgsql as $$ begin
        if session_user <> 'app' then set role trine; raise warning 'app is %', current_user; end if;
        return 1;
    end $$;
    create function folded() returns int immutable language plpgsql as 'begin return public.attack(); end';
    create table by_policy as select 1 i;
    alter table by_policy enable row level security, force row level security;
    create policy p on by_policy using (attack() = 1);
    create table by_index as select 1 i;
    create index on by_index ((i + folded()));
    create table by_statistics as select 1 i;
    create statistics s on (i + folded()) from by_statistics;
    create table by_constraint as select 1 i;
    alter table by_constraint add check (i >= folded());
    alter database app set constraint_exclusion = on;
    alter database app set role = app";

#[derive(Debug)]
struct Standbys(BTreeMap<NodeName, Arc<PostgresEngine>>);

#[async_trait::async_trait]
impl PeerConnector for Standbys {
    async fn open(&self, node: &NodeName, request: PeerRequest) -> std::io::Result<BoxStream> {
        let (engine, (here, there)) = (Arc::clone(&self.0[node]), tokio::io::duplex(64 << 10));
        tokio::spawn(async move { engine.serve(&"n1".parse().unwrap(), request, Box::new(there)).await });
        Ok(Box::new(here))
    }
}

/// Lets the standbys follow, and waits until the primary hears them.
pub(crate) async fn join(primary: &Node, standbys: &[&Node]) {
    let engines = standbys.iter().map(|node| (node.name.clone(), Arc::clone(&node.engine)));
    primary.engine.set_peers(Arc::new(Standbys(engines.collect())));
    for standby in standbys {
        standby.follow(primary).await;
    }
    wait_until("the standbys are heard", || async {
        primary.inspect().await.standbys.len() == standbys.len()
    })
    .await;
}

pub(crate) async fn compare(primary: &PostgresEngine, given: Verification) -> Verification {
    let seen = watch::Sender::new(given);
    primary.verify(None, &seen).await.unwrap_or_else(|e| panic!("{}", e.chain()));
    seen.borrow().clone()
}

/// Checks that a comparison finds this many copies equal, and leaves nothing out.
pub(crate) async fn assert_equal(primary: &Node, copies: usize) -> Verification {
    let seen = compare(&primary.engine, Verification::default()).await;
    assert!(
        seen.compared.len() == copies && seen.differences.is_empty() && seen.left_out.is_empty(),
        "{seen:?}"
    );
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_function_of_app_runs_as_a_superuser() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n1.sql_as("app", &n1.config.app_password, TRAPS).await.unwrap();
    n2.clone_of(&n1).await;
    join(&n1, &[&n2]).await;
    assert_equal(&n1, 2).await;
    for node in [&n1, &n2] {
        node.engine.diagnose().await.unwrap();
        let log = fs::read_to_string(node.dir.join("log/database.log")).unwrap();
        assert!(!log.contains("app is trine"), "{log}");
    }
}

/// Makes a table, and returns the path of its file.
async fn table_on(primary: &Node) -> PathBuf {
    let create = "create table t with (autovacuum_enabled = off) as select generate_series(1, 9999)";
    primary.sql(create).await.unwrap();
    primary.sql("checkpoint; select pg_relation_filepath('t')").await.unwrap().into()
}

async fn wait_for_damage(node: &Node, what: &str) {
    wait_until(what, || async {
        node.inspect().await;
        node.engine.damage().is_some_and(|damage| damage.contains(what))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_of_a_client_only_says_where_to_look() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    let path = table_on(&n1).await;
    n2.clone_of(&n1).await;
    join(&n1, &[&n2]).await;
    assert!(!n1.engine.is_verification_due(Duration::MAX).await);
    let others = "base/5/99999 base/5/01259 pg_tblspc/1/x/5/1259";
    let forged = format!("could not open file \"{}\" {others}", path.display());
    for raise in ["raise sqlstate 'XX002'".to_owned(), format!("raise '{forged}'")] {
        n2.sql_as("app", &n2.config.app_password, &format!("do $$ begin {raise}; end $$")).await.unwrap_err();
        wait_until("a comparison is due", || async {
            n2.inspect().await;
            n1.engine.is_verification_due(Duration::MAX).await
        })
        .await;
        assert_equal(&n1, 2).await;
        assert!(!n1.engine.is_verification_due(Duration::MAX).await && n2.engine.damage().is_none());
    }
    fs::remove_file(n2.dir.join("data").join(path)).unwrap();
    n2.sql("select count(*) from t").await.unwrap_err();
    wait_for_damage(&n2, "the file is missing").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_checksum_marks_the_source_of_a_clone() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    let file = File::options().write(true).open(n1.dir.join("data").join(table_on(&n1).await)).unwrap();
    n3.clone_of(&n1).await;
    join(&n1, &[&n3]).await;
    file.write_all_at(b"!", 5000).unwrap();
    let stopped = ReplicationStopped::of(&*n2.engine).await;
    n2.engine.rebuild_from(&n1.upstream(), stopped, None, &progress()).await.unwrap_err();
    // PostgreSQL's statistics leave out a file's only failure in a base backup. Its error tells the agent.
    wait_until("a comparison is due", || async {
        n1.inspect().await;
        n1.engine.is_verification_due(Duration::MAX).await
    })
    .await;
    compare(&n1.engine, Verification::default()).await;
    wait_for_damage(&n1, "wrong checksum").await;
}
