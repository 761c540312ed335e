//! Data that somebody has put in the place of a node's copy is left alone.

use std::fs;

use trine_engine_core::engine::*;
use trine_engine_core::{EngineError, ReplicationStopped};

use super::common::{Cluster, progress, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_another_cluster_is_not_started() {
    let cluster = Cluster::new();
    let (n1, n2, other) = (cluster.primary("n1").await, cluster.node("n2"), cluster.node("n3"));
    n2.clone_of(&n1).await;
    let sealed = n2.engine.seal().await.unwrap();
    n2.engine.stop().await.unwrap();
    other.engine.bootstrap().await.unwrap();
    let (data, aside) = (n2.dir.join("data"), n2.dir.join("aside"));
    fs::rename(&data, &aside).unwrap();
    run("cp", &["-a", other.dir.join("data").to_str().unwrap(), data.to_str().unwrap()]);

    // Each file and folder, with its type, size, mode, owner and the times of its last changes.
    let content = || run("find", &[data.to_str().unwrap(), "-printf", "%p %y %s %m %u %T@ %C@\n"]);
    let before = content();
    let again = n2.reopen().await;
    let found = again.engine.start().await;
    assert!(matches!(found, Err(EngineError::OtherCluster { .. })), "{found:?}");
    assert!(matches!(again.engine.seal().await, Err(EngineError::NotRunning)));
    assert_eq!(content(), before);

    // A person puts the right directory back.
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    again.engine.start().await.unwrap();
    assert_eq!(again.engine.seal().await.unwrap(), sealed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_is_not_replaced() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    let data = n2.dir.join("data");
    fs::create_dir(&data).unwrap();
    // A backup in a single file, and one whose restoration is not complete.
    for (file, content) in [("base.tar", "of a backup"), ("PG_VERSION", "15\n")] {
        fs::write(data.join(file), content).unwrap();
        let stopped = ReplicationStopped::of(&*n2.engine).await;
        let refused = n2.engine.rebuild_from(&n1.upstream(), stopped, None, &progress()).await;
        assert!(matches!(refused, Err(EngineError::ForeignData { .. })), "{file}: {refused:?}");
        assert_eq!(fs::read_to_string(data.join(file)).unwrap(), content);
    }
    fs::rename(&data, n2.dir.join("aside")).unwrap();
    n2.clone_of(&n1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_own_copy_is_replaced_without_the_files_that_name_it() {
    let cluster = Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    let rebuild = async || {
        let stopped = ReplicationStopped::of(&*n2.engine).await;
        n2.engine.rebuild_from(&n1.upstream(), stopped, None, &progress()).await
    };
    for (file, content) in [("global/pg_control", None), ("PG_VERSION", Some("95\n"))] {
        n2.engine.start().await.unwrap();
        n2.engine.stop().await.unwrap();
        let path = n2.dir.join("data").join(file);
        content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).unwrap();
        let found = n2.engine.start().await;
        assert!(matches!(found, Err(EngineError::IncompleteCopy { .. })), "{found:?}");
        // The same files as a part of a base backup, and on a node of another cluster.
        for proof in ["data/postmaster.opts", "copy.id"].map(|name| n2.dir.join(name)) {
            fs::rename(&proof, n2.dir.join("aside")).unwrap();
            let refused = rebuild().await;
            assert!(matches!(refused, Err(EngineError::ForeignData { .. })), "{refused:?}");
            fs::rename(n2.dir.join("aside"), &proof).unwrap();
        }
        rebuild().await.unwrap();
    }
    n2.engine.start().await.unwrap();
}
