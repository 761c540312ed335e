//! The old copy stays usable until a new copy is complete.

use std::os::unix::fs::PermissionsExt;

use super::common::{Cluster, Node, list, progress, run, timed, wait_until};
use trine_engine_core::engine::*;
use trine_engine_core::{CopyId, CopyState, DataOrigin, EngineError, ReplicationStopped};

async fn clone(node: &Node, primary: &Node) -> Result<(), EngineError> {
    node.engine
        .rebuild_from(&primary.upstream(), ReplicationStopped::of(&*node.engine).await, None, &progress())
        .await
}

/// A node's folder that is a separate file system of limited size.
struct SmallFileSystem(String);

impl SmallFileSystem {
    fn mount(cluster: &Cluster, name: &str, megabytes: u32) -> Self {
        let path = cluster.dir.path().join(name);
        std::fs::create_dir_all(&path).unwrap();
        let path = path.to_str().unwrap().to_owned();
        run("mount", &["-t", "tmpfs", "-o", &format!("size={megabytes}m,mode=0711"), "tmpfs", &path]);
        Self(path)
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").args(["-l", &self.0]).status();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_leaves_the_old_copy() {
    let cluster = Cluster::new();
    let n1 = cluster.primary("n1").await;
    let _small = SmallFileSystem::mount(&cluster, "n2", 110);
    let n2 = cluster.node("n2");
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    let before = n2.engine.seal().await.unwrap();
    n1.sql("create table t as select repeat(md5(i::text), 30) from generate_series(1, 50000) i")
        .await
        .unwrap();
    let found = clone(&n2, &n1).await;
    assert!(matches!(found, Err(EngineError::DiskFull { .. })), "{found:?}");
    // The old copy still works, and no part of the new copy is left.
    assert_eq!(n2.engine.seal().await.unwrap(), before);
    assert!(!n2.dir.join("data.new").exists());
    n2.engine.stop().await.unwrap();
    n2.engine.start().await.unwrap();
    assert_eq!(n2.engine.seal().await.unwrap(), before);

    // The same for the first copy of a cluster, and for the first copy of a node.
    let _tiny = SmallFileSystem::mount(&cluster, "n3", 20);
    let n3 = cluster.node("n3");
    let found = n3.engine.bootstrap().await;
    assert!(matches!(found, Err(EngineError::DiskFull { .. })), "{found:?}");
    assert_eq!(n3.inspect().await.copy, CopyState::Missing);
    let found = clone(&n3, &n1).await;
    assert!(matches!(found, Err(EngineError::DiskFull { .. })), "{found:?}");
    assert_eq!(n3.inspect().await.copy, CopyState::Missing);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_that_breaks_off_leaves_the_old_copy() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    let before = n2.engine.seal().await.unwrap();
    n1.sql("create table t as select repeat(md5(i::text), 30) from generate_series(1, 50000) i")
        .await
        .unwrap();

    // The agent cancels the copy in the middle.
    let (sender, mut receiver) = tokio::sync::watch::channel(trine_engine_core::Progress::default());
    {
        let (engine, upstream) = (n2.engine.clone(), n1.upstream());
        let stopped_replication = ReplicationStopped::of(&*engine).await;
        let task =
            tokio::spawn(
                async move { engine.rebuild_from(&upstream, stopped_replication, None, &sender).await },
            );
        receiver.wait_for(|p| p.phase == "copying").await.unwrap();
        task.abort();
        let _ = task.await;
    }
    assert_eq!(n2.engine.seal().await.unwrap(), before);
    wait_until("the tool has gone", || async {
        n1.sql("select count(*) from pg_stat_replication").await.unwrap() == "0"
    })
    .await;

    // The agent dies while it replaces the old copy with the new one.
    let again = n2.reopen().await;
    assert!(!n2.dir.join("data.new").exists());
    again.engine.stop().await.unwrap();
    let name = |n: &str| n2.dir.join(n);
    run("cp", &["-a", name("data").to_str().unwrap(), name("data.new").to_str().unwrap()]);
    std::fs::rename(name("data"), name("data.old")).unwrap();
    std::fs::write(name("data.new/new"), "").unwrap();
    let third = again.reopen().await;
    assert!(name("data/new").exists());
    assert_eq!(list(&n2.dir).iter().filter(|n| n.starts_with("data")).count(), 1);
    third.engine.start().await.unwrap();
    assert_eq!(third.engine.seal().await.unwrap(), before);

    // Data of another cluster is refused.
    let stopped_replication = ReplicationStopped::of(&*third.engine).await;
    let found =
        third.engine.rebuild_from(&n1.upstream(), stopped_replication, Some(CopyId(1)), &progress()).await;
    assert!(matches!(found, Err(EngineError::OtherCluster { .. })), "{found:?}");
    assert_eq!(third.engine.seal().await.unwrap(), before);
    // The primary can't be reached.
    n1.engine.stop().await.unwrap();
    let found = clone(&third, &n1).await;
    assert!(matches!(found, Err(EngineError::Tool { .. })), "{found:?}");
    n1.engine.start().await.unwrap();
    n1.promote_in(3).await;
    timed("clone over an old copy", clone(&third, &n1)).await.unwrap();
    third.engine.start().await.unwrap();
    assert_eq!(third.sql("select count(*) from t").await.unwrap(), "50000");
}

/// A data directory that was in use before trine.
fn foreign_data_directory(cluster: &Cluster) -> String {
    let path = cluster.dir.path().join("theirs");
    std::fs::create_dir(&path).unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o700)).unwrap();
    let path = path.to_str().unwrap().to_owned();
    run("chown", &["postgres", &path]);
    let bin = super::common::bin_dir();
    let bin = bin.display();
    let socket = format!("{path}.sock");
    std::fs::create_dir(&socket).unwrap();
    run("chown", &["postgres", &socket]);
    let script = format!(
        "cd / && {bin}/initdb -D {path} -U boss -N >/dev/null && echo \
         'max_connections = 40' >> {path}/postgresql.conf && echo \
         \"listen_addresses = ''\" >> {path}/postgresql.conf && {bin}/pg_ctl -D {path} -w -o '-k {socket}' \
         -l {path}.sock/log start >/dev/null && psql -h {socket} -U boss -d postgres -c 'create role trine; \
         create table theirs as select 42 i' && psql -h {socket} -U boss -d postgres -c \"alter system set \
         port = 1\" && psql -h {socket} -U boss -d postgres -c \"alter system set work_mem = '7MB'\" && \
         {bin}/pg_ctl -D {path} -w -m fast stop"
    );
    run("setpriv", &["--reuid=postgres", "--regid=postgres", "--clear-groups", "sh", "-c", &script]);
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_directory_is_adopted() {
    let cluster = Cluster::new();
    let directory = foreign_data_directory(&cluster);
    let path = std::path::Path::new(&directory);
    let node = cluster.node("n1");
    let refusal = async || match node.engine.adopt(path, DataOrigin::Restore).await {
        Err(EngineError::AdoptRefused { why, .. }) => why,
        other => panic!("{other:?}"),
    };
    std::fs::write(path.join("postmaster.pid"), "1\n").unwrap();
    assert!(refusal().await.contains("stop it first"));
    std::fs::remove_file(path.join("postmaster.pid")).unwrap();
    let version = std::fs::read(path.join("PG_VERSION")).unwrap();
    for (other, why) in [("99\n", "99"), ("9\n", "upgrade it first"), ("x", "not a data directory")] {
        std::fs::write(path.join("PG_VERSION"), other).unwrap();
        let said = refusal().await;
        assert!(said.contains(why), "{said}");
    }
    std::fs::write(path.join("PG_VERSION"), version).unwrap();
    std::fs::write(path.join("standby.signal"), "").unwrap();
    assert!(refusal().await.contains("adopt the primary"));
    std::fs::remove_file(path.join("standby.signal")).unwrap();

    let adopted = timed("adopt", node.engine.adopt(path, DataOrigin::Restore)).await.unwrap();
    assert_eq!(adopted.timeline, 1);
    assert!(adopted.notes.iter().any(|n| n.contains("max_connections = 40")), "{:?}", adopted.notes);
    assert!(!path.exists());
    assert!(refusal().await.contains("has data already"));
    node.engine.start().await.unwrap();
    node.promote_in(2).await;
    assert_eq!(node.sql("select i from theirs").await.unwrap(), "42");
    let theirs = "select rolsuper from pg_roles where rolname ~ '^former_trine_'";
    assert_eq!(node.sql(theirs).await.unwrap(), "f", "their role trine has got no rights");
    assert_eq!(node.sql("show work_mem").await.unwrap(), "7MB");
    assert_eq!(node.sql("show port").await.unwrap(), node.config.port.to_string());
    node.sql_as("app", "app-secret", "create table mine (i int)").await.unwrap();
    let n2 = cluster.node("n2");
    n2.clone_of(&node).await;
    n2.follow(&node).await;
    n2.catch_up(&node).await;
    assert_eq!(n2.sql("select i from theirs").await.unwrap(), "42");
}
