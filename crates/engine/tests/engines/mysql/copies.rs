//! Copies data directories that contain more than databases.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::time::Duration;

use trine_engine_core::engine::*;
use trine_engine_core::{EngineError, FollowOutcome, ProcessState, SyncSetting};
use trine_engine_mysql::Dialect;

use super::node::{Cluster, wait_until};
use super::on_both;

on_both!(
    a_rebuild_keeps_what_only_the_old_copy_has,
    a_restored_backup_is_not_replaced,
    a_rebuild_begins_while_commits_wait
);

async fn a_rebuild_keeps_what_only_the_old_copy_has(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    let second = cluster.standby("n2", &first).await;
    assert!(!first.config.dir.join("kept").exists() && !second.config.dir.join("kept").exists());
    let mut root = first.root().await;
    root.run("create table app.t (i int primary key, a varchar(20))").await;
    wait_until("the standby has the table", || async {
        let tables = "select count(*) from information_schema.tables where table_schema = 'app'";
        second.root().await.value(tables).await == "1"
    })
    .await;
    let _ = second.engine.seal().await.unwrap();
    root.run("insert into app.t values (1, 'only on n1')").await;
    // After a second, the commit is on disk: the next start does not cut it off.
    tokio::time::sleep(Duration::from_secs(2)).await;
    first.kill_and_wait().await;
    second.promote_in(3).await;
    first.engine.start().await.unwrap();
    let history = second.engine.history().await.unwrap();
    let found = first.engine.follow(&second.upstream(), &history).await.unwrap();
    assert!(matches!(found, FollowOutcome::Diverged(_)), "{found:?}");
    first.copy(&second).await.unwrap();

    let kept: Vec<_> =
        fs::read_dir(first.config.dir.join("kept")).unwrap().map(|e| e.unwrap().path()).collect();
    assert_eq!(kept.len(), 1, "{kept:?}");
    assert!(kept[0].join("note.json").exists());
    let has_row = |file: fs::DirEntry| {
        let is_log = file.file_name().to_string_lossy().starts_with("binlog.");
        is_log && fs::read(file.path()).unwrap().windows(10).any(|text| text == b"only on n1")
    };
    assert!(fs::read_dir(&kept[0]).unwrap().any(|file| has_row(file.unwrap())));
}

/// The first standby's copy begins at once. When the second one needs a copy too, nobody can acknowledge.
async fn a_rebuild_begins_while_commits_wait(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    let (second, third) = (cluster.standby("n2", &first).await, cluster.standby("n3", &first).await);
    for standby in [&second, &third] {
        let _ = standby.engine.seal().await.unwrap();
    }
    let standbys = [second.config.me.clone(), third.config.me.clone()].into();
    first.engine.set_sync(&SyncSetting::Any { acks: 1, standbys }).await.unwrap();
    let mut root = first.root().await;
    root.run("set sql_log_bin = 0; create table app.t (i int primary key); set sql_log_bin = 1").await;
    let commit = tokio::spawn(async move { root.try_run("insert into app.t values (1)").await });
    let count = async |of: &str| first.root().await.value(&format!("select count(*) from {of}")).await != "0";
    let threads = "information_schema.processlist where id <> connection_id() and";
    let (waits, copies) = (
        format!("{threads} state like '%semi-sync ACK%'"),
        format!("{threads} (command = 'clone' or info like 'BACKUP STAGE%')"),
    );
    wait_until("the commit waits", || count(&waits)).await;
    // The time for a standby's return never ends.
    first.clock.stop();
    let then_the_other = async {
        wait_until("the copy begins", || count(&copies)).await;
        third.copy(&first).await
    };
    let ended = tokio::join!(second.copy(&first), then_the_other);
    assert!(matches!(ended, (Err(_), Err(EngineError::Peer { .. }))), "{ended:?}");
    assert!(commit.await.unwrap().is_err());
    first.engine.process().wait_for(|state| *state == ProcessState::Stopped).await.unwrap();
    first.engine.start().await.unwrap();
    first.promote_in(3).await;
    let copied = tokio::time::timeout(crate::wait::LIMIT, second.copy(&first)).await;
    copied.expect("the abandoned clone is in the way").unwrap();
    second.engine.start().await.unwrap();
    assert_eq!(second.root().await.value("select count(*) from app.t").await, "1");
}

async fn a_restored_backup_is_not_replaced(cluster: Cluster) {
    let first = cluster.primary(cluster.config("n1")).await;
    let second = cluster.open(cluster.config("n2"));
    let data = second.config.dir.join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("ibdata1"), "of a backup").unwrap();
    let refused = second.copy(&first).await;
    assert!(matches!(refused, Err(EngineError::ForeignData { .. })), "{refused:?}");
    assert_eq!(fs::read(data.join("ibdata1")).unwrap(), b"of a backup");
    fs::rename(&data, second.config.dir.join("aside")).unwrap();
    second.copy(&first).await.unwrap();
}

/// A new copy would not have the files of such a table. MySQL accepts them only in a folder of
/// `innodb_directories`, a setting that is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_has_no_tables_elsewhere() {
    let cluster = Cluster::new(Dialect::MySql);
    let primary = cluster.primary(cluster.config("n1")).await;
    let far = primary.config.dir.join("far");
    fs::create_dir(&far).unwrap();
    let owner = std::os::unix::fs::MetadataExt::uid(&fs::metadata(primary.config.dir.join("data")).unwrap());
    chown(&far, Some(owner), None).unwrap();
    let mut root = primary.root().await;
    let create = format!("create table app.far (i int primary key) data directory = '{}'", far.display());
    let refused = root.try_run(&create).await.unwrap_err().to_string();
    assert!(refused.contains("DATA DIRECTORY"), "{refused}");
    assert_eq!(fs::read_dir(&far).unwrap().count(), 0);
}

/// `lost+found` is a folder in the root directory of a file system. Only root can read it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folders_that_are_no_databases_and_tables_elsewhere() {
    let cluster = Cluster::new(Dialect::MariaDb);
    let primary = cluster.primary(cluster.config("n1")).await;
    let data = primary.config.dir.join("data");
    let for_root = |name: &str| fs::DirBuilder::new().mode(0o700).create(data.join(name)).unwrap();
    for_root("lost+found");
    fs::create_dir_all(data.join(".snapshot/hourly")).unwrap();
    // The file of this table is outside the data directory. The standby is on the same machine and must not
    // use the primary's file.
    let far = primary.config.dir.join("far");
    fs::create_dir(&far).unwrap();
    let owner = std::os::unix::fs::MetadataExt::uid(&fs::metadata(&data).unwrap());
    chown(&far, Some(owner), None).unwrap();
    let mut root = primary.root().await;
    root.run(&format!("create table app.far (i int primary key) data directory = '{}'", far.display())).await;
    root.run("insert into app.far values (1)").await;
    // A folder that can't be copied is reported to the node that needs the copy.
    for_root(".private");
    let wanted = cluster.open(cluster.config("n2"));
    let failed = wanted.copy(&primary).await.unwrap_err().chain();
    assert!(failed.contains("on n1") && failed.contains(".private"), "{failed}");
    fs::remove_dir(data.join(".private")).unwrap();
    drop(wanted);
    let standby = cluster.standby("n2", &primary).await;
    root.run("insert into app.far values (2)").await;
    wait_until("the standby has both rows", || async {
        standby.root().await.value("select count(*) from app.far").await == "2"
    })
    .await;
    assert_eq!(root.value("select count(*) from app.far").await, "2");
    let copied = standby.config.dir.join("data");
    assert!(copied.join("app/far.ibd").exists() && !copied.join("lost+found").exists());
}
