//! A former primary undoes the changes that no other node has: by a rewind, or else by a new copy.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::common::{
    Cluster, Node, any, list, members, processes_titled, progress, signal, timed, wait_until,
};
use rustix::process::Signal;
use trine_engine_core::engine::*;
use trine_engine_core::{CopyState, EngineError, FollowOutcome, SyncSetting};
use trine_protocol::Epoch;

async fn rejoin(node: &Node, primary: &Node) -> Result<(), EngineError> {
    wait_until("its checkpoint", || async { primary.engine.history().await.unwrap().rewind_ready }).await;
    let history = primary.engine.history().await.unwrap();
    node.engine.rejoin(&primary.upstream(), &history, &progress()).await
}

/// Returns n1 and n2. n2 has become the primary of epoch 3, and n1 has written data that n2 does not have.
async fn diverged(cluster: &Cluster) -> (Node, Node) {
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n1.sql("create table t as select generate_series(1, 1000) i").await.unwrap();
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n2.catch_up(&n1).await;
    let _ = n2.engine.seal().await.unwrap();
    n1.sql("insert into t select -1 from generate_series(1, 1000)").await.unwrap();
    n1.engine.kill();
    n1.wait_until_stopped().await;
    n2.promote_in(3).await;
    n2.sql("insert into t values (1001)").await.unwrap();
    (n1, n2)
}

/// Like [`diverged`], but n1 runs again, and has found that it can't follow n2.
async fn diverged_and_started(cluster: &Cluster) -> (Node, Node) {
    let (n1, n2) = diverged(cluster).await;
    n1.engine.start().await.unwrap();
    let history = n2.engine.history().await.unwrap();
    let found = n1.engine.follow(&n2.upstream(), &history).await.unwrap();
    assert!(matches!(found, FollowOutcome::Diverged(_)), "{found:?}");
    (n1, n2)
}

const SUM: &str = "select count(*) || ' ' || sum(i) from t";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_tail_is_rewound_and_kept_aside() {
    let cluster = Cluster::new();
    let (n1, n2) = diverged_and_started(&cluster).await;
    timed("rejoin of a small tail", rejoin(&n1, &n2)).await.unwrap();
    n1.catch_up(&n2).await;
    assert_eq!(n1.sql(SUM).await.unwrap(), "1001 501501");
    assert_eq!(n1.inspect().await.copy, CopyState::Complete);
    n2.engine.set_sync(&any(1, &[&n1])).await.unwrap();
    n2.engine.barrier(Epoch(3)).await.unwrap();

    // The changes that the rewind removed can still be read.
    let kept = n1.dir.join("kept");
    let folder = kept.join(&list(&kept)[0]);
    assert!(list(&folder).contains(&"note.json".to_owned()));
    let note: std::collections::BTreeMap<String, serde_json::Value> =
        serde_json::from_slice(&std::fs::read(folder.join("note.json")).unwrap()).unwrap();
    let word = |k: &str| note[k].as_str().unwrap().to_owned();
    let read = super::common::run(
        super::common::bin_dir().join("pg_waldump").to_str().unwrap(),
        &["-s", &word("from"), "-e", &word("to"), "-t", "2", "-p", folder.to_str().unwrap()],
    );
    assert!(read.contains("desc: INSERT"), "{read}");

    // n1 becomes the primary again. n2 rejoins and has nothing to undo.
    n2.engine.stop().await.unwrap();
    n1.promote_in(6).await;
    assert_eq!(n1.sql(SUM).await.unwrap(), "1001 501501");
    n2.engine.start().await.unwrap();
    rejoin(&n2, &n1).await.unwrap();
    n2.catch_up(&n1).await;
    assert_eq!(list(&kept).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_keeps_the_tail_too() {
    let cluster = Cluster::new();
    let (n1, n2) = diverged_and_started(&cluster).await;
    n1.clone_of(&n2).await;
    let kept = n1.dir.join("kept");
    let saved = list(&kept);
    assert_eq!(saved.len(), 1, "{saved:?}");
    let files = list(&kept.join(&saved[0]));
    assert!(files.contains(&"note.json".to_owned()) && files.len() > 1, "{files:?}");
    // The new copy has nothing that the primary does not have.
    n1.follow(&n2).await;
    n1.catch_up(&n2).await;
    n1.clone_of(&n2).await;
    assert_eq!(list(&kept), saved);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_promotions_from_the_same_place_can_be_told_apart() {
    let cluster = Cluster::new();
    let (n1, n2, n3) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    n1.sql("create table t as select generate_series(1, 10) i").await.unwrap();
    n2.clone_of(&n1).await;
    n3.clone_of(&n1).await;
    for n in [&n2, &n3] {
        n.follow(&n1).await;
        n.catch_up(&n1).await;
        let _ = n.engine.seal().await.unwrap();
    }
    n1.engine.stop().await.unwrap();
    let (two, three) = (n2.engine.seal().await.unwrap(), n3.engine.seal().await.unwrap());
    assert_eq!(two, three);
    // n2 ends before the first checkpoint of its epoch. Its commit still waits for a standby, but is already
    // in its log.
    signal(processes_titled(&n2, "checkpointer")[0], Signal::STOP);
    n2.engine.promote(Epoch(3), &members(), two).await.unwrap();
    n2.assert_commit_waits("insert into t select 100 from generate_series(1, 100)").await;
    assert!(!n2.inspect().await.rewind_ready);
    n2.engine.kill();
    n2.wait_until_stopped().await;
    n3.promote_in(4).await;
    n3.sql("insert into t values (11)").await.unwrap();
    n2.engine.start().await.unwrap();
    assert!(n2.engine.seal().await.unwrap().position() < n3.inspect().await.position.unwrap());
    rejoin(&n2, &n3).await.unwrap();
    n1.engine.start().await.unwrap();
    rejoin(&n1, &n3).await.unwrap();
    for n in [&n1, &n2] {
        n.catch_up(&n3).await;
        assert_eq!(n.sql(SUM).await.unwrap(), "11 66");
        assert_eq!(n.inspect().await.timeline, Some(4));
    }
    n3.engine.set_sync(&any(2, &[&n1, &n2])).await.unwrap();
    n3.engine.barrier(Epoch(4)).await.unwrap();
}

/// Makes a folder with PostgreSQL's programs and another `pg_rewind`.
fn programs_with(dir: &Path, pg_rewind: &str) -> std::path::PathBuf {
    let bin = dir.join("bin");
    std::fs::create_dir_all(&bin).unwrap();
    let theirs = super::common::bin_dir();
    for name in list(&theirs) {
        if name != "pg_rewind" {
            std::os::unix::fs::symlink(theirs.join(&name), bin.join(name)).unwrap();
        }
    }
    std::fs::write(bin.join("pg_rewind"), pg_rewind).unwrap();
    std::fs::set_permissions(bin.join("pg_rewind"), PermissionsExt::from_mode(0o755)).unwrap();
    bin
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_rewind_is_never_used_and_the_copy_made_anew() {
    let cluster = Cluster::new();
    let (n1, n2) = diverged(&cluster).await;
    let mut config = n1.config.clone();

    // A `pg_rewind` that can't connect has changed nothing.
    let nowhere = "#!/bin/sh\necho 'pg_rewind: error: connection to server failed: refused'; exit 1\n";
    config.bin_dir = Some(programs_with(&cluster.dir.path().join("a"), nowhere));
    let one = Node::open(config.clone());
    let found = rejoin(&one, &n2).await;
    assert!(matches!(found, Err(EngineError::Tool { .. })), "{found:?}");
    assert_eq!(one.inspect().await.copy, CopyState::Complete);

    // A `pg_rewind` that is interrupted leaves an unusable copy.
    let broken = "#!/bin/sh\necho 'pg_rewind: servers diverged'; echo 'need to copy 3 MB'; kill -9 $$\n";
    config.bin_dir = Some(programs_with(&cluster.dir.path().join("b"), broken));
    let two = Node::open(config.clone());
    let found = rejoin(&two, &n2).await;
    assert!(matches!(found, Err(EngineError::NeedsRebuild(_))), "{found:?}");
    for node in [&two, &two.reopen().await] {
        assert!(matches!(node.inspect().await.copy, CopyState::Incomplete));
        assert!(matches!(node.engine.start().await, Err(EngineError::IncompleteCopy { .. })));
        assert!(matches!(rejoin(node, &n2).await, Err(EngineError::NeedsRebuild(_))));
    }
    n1.clone_of(&n2).await;
    assert_eq!(n1.inspect().await.copy, CopyState::Complete);
    n1.follow(&n2).await;
    n1.catch_up(&n2).await;
    assert_eq!(n1.sql(SUM).await.unwrap(), "1001 501501");
    n2.engine.set_sync(&SyncSetting::Alone).await.unwrap();
}
