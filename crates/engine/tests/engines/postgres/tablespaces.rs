//! Tests tablespaces: folders outside the data directory. Each copy has its own folders.

use std::path::{Path, PathBuf};

use super::common::{Cluster, Node, list, members, progress, run, wait_until};
use trine_engine_core::engine::*;
use trine_engine_core::{CopyId, EngineError, EpochHistory, FollowOutcome, ReplicationStopped, SyncSetting};
use trine_protocol::Epoch;

/// Makes a folder in which the database can create a tablespace.
fn folder(cluster: &Cluster, name: &str) -> String {
    let path = cluster.dir.path().join(name);
    std::fs::create_dir(&path).unwrap();
    let path = path.to_str().unwrap().to_owned();
    run("chown", &["postgres", &path]);
    path
}

/// The folder of the node's only tablespace.
fn space(node: &Node) -> PathBuf {
    let links = node.dir.join("data/pg_tblspc");
    let names = list(&links);
    assert_eq!(names.len(), 1, "{names:?}");
    std::fs::read_link(links.join(&names[0])).unwrap()
}

async fn copy(node: &Node, primary: &Node) -> Result<(), EngineError> {
    node.engine
        .rebuild_from(&primary.upstream(), ReplicationStopped::of(&*node.engine).await, None, &progress())
        .await
}

async fn follow_and_count(node: &Node, primary: &Node, rows: &str) {
    node.follow(primary).await;
    node.catch_up(primary).await;
    assert_eq!(node.sql("select count(*) from t").await.unwrap(), rows);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_copy_has_its_own() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    let theirs = folder(&cluster, "a=b c");
    n1.sql(&format!("create tablespace fast location '{theirs}'")).await.unwrap();
    n1.sql("create table t tablespace fast as select generate_series(1, 1000) i").await.unwrap();
    for node in [&n2, &n3] {
        node.clone_of(&n1).await;
        follow_and_count(node, &n1, "1000").await;
        assert!(space(node).starts_with(node.dir.join("spaces")), "{}", space(node).display());
    }
    assert_eq!(space(&n1), Path::new(&theirs));
    let found = n1.engine.diagnose().await.unwrap();
    assert!(found.iter().any(|f| f.places == [theirs.clone()]), "{found:?}");
    let found = n2.engine.diagnose().await.unwrap();
    assert!(!found.iter().any(|f| f.what.contains("tablespace")), "{found:?}");

    // A new copy replaces the old copy and the old copy's tablespaces. A copy that fails leaves nothing.
    let before = space(&n2);
    let stopped_replication = ReplicationStopped::of(&*n2.engine).await;
    let other =
        n2.engine.rebuild_from(&n1.upstream(), stopped_replication, Some(CopyId(1)), &progress()).await;
    assert!(matches!(other, Err(EngineError::OtherCluster { .. })), "{other:?}");
    assert_eq!(list(&n2.dir.join("spaces")).len(), 1);
    copy(&n2, &n1).await.unwrap();
    assert!(space(&n2) != before && !before.exists());
    assert_eq!(list(&n2.dir.join("spaces")).len(), 1);
    n2.engine.start().await.unwrap();
    follow_and_count(&n2, &n1, "1000").await;

    // The agent ends in the middle of a copy, or while it replaces the old copy.
    n2.engine.stop().await.unwrap();
    let left = n2.dir.join("spaces/1");
    std::fs::create_dir_all(left.join("16384")).unwrap();
    std::fs::write(left.join("unfinished"), "").unwrap();
    let swapped = n2.dir.join("spaces/2");
    std::fs::create_dir_all(swapped.join("16384")).unwrap();
    std::fs::create_dir_all(n2.dir.join("data.new/pg_tblspc")).unwrap();
    std::os::unix::fs::symlink(swapped.join("16384"), n2.dir.join("data.new/pg_tblspc/16384")).unwrap();
    let n2 = n2.reopen().await;
    assert_eq!(list(&n2.dir.join("spaces")).len(), 1);
    assert!(!n2.dir.join("data.new").exists());

    // n2 becomes the primary, and the former primary undoes the changes that no other node has.
    n2.engine.start().await.unwrap();
    let _ = n2.engine.seal().await.unwrap();
    n1.sql("insert into t select -1 from generate_series(1, 1000)").await.unwrap();
    n1.engine.kill();
    n1.wait_until_stopped().await;
    n2.promote_in(3).await;
    n2.sql("insert into t values (1001)").await.unwrap();
    wait_until("its checkpoint", || async { n2.engine.history().await.unwrap().rewind_ready }).await;
    let history = n2.engine.history().await.unwrap();
    n1.engine.start().await.unwrap();
    n1.engine.rejoin(&n2.upstream(), &history, &progress()).await.unwrap();
    follow_and_count(&n1, &n2, "1001").await;
    assert_eq!(space(&n1), Path::new(&theirs));
}

/// Follows the primary as if the primary were on another machine.
async fn follow_remote(node: &Node, primary: &Node) -> EpochHistory {
    let history = EpochHistory { machine: Some("another".into()), ..primary.engine.history().await.unwrap() };
    wait_until("it streams", || async {
        node.engine.follow(&primary.upstream(), &history).await.unwrap() == FollowOutcome::Streaming
    })
    .await;
    history
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_can_not_have_it_where_the_primary_has_gets_it_by_a_copy() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    for node in [&n2, &n3] {
        node.clone_of(&n1).await;
    }
    // n2 is on the primary's machine, so both would write into the same files. n3 acts as another machine,
    // and has such a folder.
    n2.follow(&n1).await;
    follow_remote(&n3, &n1).await;
    let theirs = folder(&cluster, "fast");
    n1.sql(&format!("create tablespace fast location '{theirs}'")).await.unwrap();
    n3.catch_up(&n1).await;
    assert_eq!(space(&n3), Path::new(&theirs));
    n3.engine.stop().await.unwrap();
    n2.wait_until_stopped().await;
    let failed = n2.engine.start().await;
    assert!(matches!(&failed, Err(EngineError::NeedsRebuild(why)) if why.contains(&theirs)), "{failed:?}");
    n1.sql("create table t tablespace fast as select generate_series(1, 1000) i").await.unwrap();
    n2.clone_of(&n1).await;
    follow_and_count(&n2, &n1, "1000").await;

    // n2 can create tablespaces after it has become the primary.
    let sealed = n2.engine.seal().await.unwrap();
    n1.engine.kill();
    n1.wait_until_stopped().await;
    n2.engine.promote(Epoch(3), &members(), sealed).await.unwrap();
    n2.engine.set_sync(&SyncSetting::Alone).await.unwrap();
    let more = folder(&cluster, "more");
    n2.sql(&format!("create tablespace more location '{more}'")).await.unwrap();

    // On another machine the folder may be missing.
    n3.clone_of(&n2).await;
    follow_remote(&n3, &n2).await;
    let gone = folder(&cluster, "gone");
    n2.sql(&format!("create tablespace gone location '{gone}'")).await.unwrap();
    n3.catch_up(&n2).await;
    n3.engine.kill();
    n3.wait_until_stopped().await;
    std::fs::rename(&gone, format!("{gone}.aside")).unwrap();
    let failed = n3.engine.start().await;
    assert!(matches!(&failed, Err(EngineError::NeedsRebuild(why)) if why.contains(&gone)), "{failed:?}");
    std::fs::rename(format!("{gone}.aside"), &gone).unwrap();
    n3.clone_of(&n2).await;
    follow_and_count(&n3, &n2, "1000").await;
}
