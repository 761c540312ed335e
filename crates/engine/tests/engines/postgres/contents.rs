//! The comparison of the copies gives the owner of a table no rights of a superuser.

use std::sync::Arc;

use tokio::sync::watch;
use trine_engine::postgres::PostgresEngine;
use trine_engine::{Engine, PeerConnector, PeerRequest, Verification};
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use super::common::{Cluster, wait_until};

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
    create table long_row as select repeat('x', 17000000);
    alter table long_row force row level security;
    create table by_view as select 1 i;
    create view spare as select '(0,1)'::tid ctid, attack();
    alter database app set constraint_exclusion = on;
    alter database app set role = app";

/// Lets the view and the table change places.
const SWAP: &str =
    "alter table by_view rename to x; alter table spare rename to by_view; alter table x rename to spare";

#[derive(Debug)]
struct Standby(Arc<PostgresEngine>);

#[async_trait::async_trait]
impl PeerConnector for Standby {
    async fn open(&self, _: &NodeName, request: PeerRequest) -> std::io::Result<BoxStream> {
        let (engine, (here, there)) = (Arc::clone(&self.0), tokio::io::duplex(64 << 10));
        tokio::spawn(async move { engine.serve(&"n1".parse().unwrap(), request, Box::new(there)).await });
        Ok(Box::new(here))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_function_of_app_runs_as_a_superuser() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    let app = n1.connect("app", &n1.config.app_password).await.unwrap();
    app.batch_execute(TRAPS).await.unwrap();
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_peers(Arc::new(Standby(Arc::clone(&n2.engine))));
    wait_until("the standby is heard", || async { !n1.inspect().await.standbys.is_empty() }).await;
    // In the second round, the agents can't log in as `app`.
    for _ in 0..2 {
        let (seen, mut progress) = watch::channel(Verification::default());
        let swap = async {
            drop(progress.wait_for(|v| v.total > 0).await);
            app.batch_execute(SWAP).await.unwrap();
        };
        tokio::join!(async { n1.engine.verify(None, &seen).await.unwrap() }, swap);
        for node in [&n1, &n2] {
            node.engine.diagnose().await.unwrap();
            let log = std::fs::read_to_string(node.dir.join("log/database.log")).unwrap();
            assert!(!log.contains("app is trine"), "{log}");
        }
        let seen = seen.borrow().clone();
        assert!(seen.copies == Some(2) && seen.differences.is_empty(), "{seen:?}");
        let left_out: Vec<_> = seen.left_out.iter().filter(|table| !table.contains("by_view")).collect();
        assert!(left_out.len() == 1 && left_out[0].contains("long_row"), "{seen:?}");
        app.batch_execute(&format!("{SWAP}; alter role app password 'changed'")).await.unwrap();
    }
}
