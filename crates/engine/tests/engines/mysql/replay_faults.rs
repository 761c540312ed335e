//! A standby whose applier stops.

use trine_engine_core::FollowOutcome;
use trine_engine_core::engine::*;

use super::node::{Cluster, wait_until};
use super::on_both;

on_both!(other_rows_are_told_from_other_errors);

async fn other_rows_are_told_from_other_errors(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut root = primary.root().await;
    root.run("create table app.t (i int primary key); insert into app.t values (1), (2)").await;
    let mut standbys = Vec::new();
    for (name, change, rows_differ) in [
        ("n2", "insert into app.t values (3)", true),
        ("n3", "delete from app.t where i = 2", true),
        ("n4", "drop table app.t", false),
    ] {
        let standby = cluster.standby(name, &primary).await;
        standby.unlogged_session().await.run(change).await;
        standbys.push((standby, rows_differ));
    }
    root.run("create table app.before (i int)").await;
    let history = primary.engine.history().await.unwrap();
    root.run("update app.t set i = 3 where i = 2; insert into app.t values (9)").await;
    for (standby, rows_differ) in standbys {
        wait_until("the applier stops", || async {
            matches!(
                standby.engine.follow(&primary.upstream(), &history).await,
                Ok(FollowOutcome::Diverged(_))
            )
        })
        .await;
        let fault = standby.engine.replay_fault().expect("it is known without an inspection");
        assert_eq!((fault.log.start, fault.rows_differ), (history.end, rows_differ), "{fault:?}");
        standby.engine.inspect().await;
        assert_eq!(standby.engine.replay_fault(), Some(fault));
        // Now the error is met in the relay log that the start applies.
        standby.kill_and_wait().await;
        assert!(standby.engine.start().await.is_err());
        let fault = standby.engine.replay_fault().unwrap();
        assert_eq!((fault.log.start, fault.rows_differ), (history.end, rows_differ), "{fault:?}");
    }
}
