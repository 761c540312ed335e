//! The agent runs as root, and the database's user puts links into its own folders at any moment. Through
//! these links the agent must neither read what only root can read nor change what only root can change.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, thread};

use rustix::fs::{CWD, Gid, RenameFlags, Uid, renameat_with};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use tokio::time::timeout;
use trine_engine_core::engine::*;
use trine_engine_core::{
    EngineError, EpochHistory, ProcessState, Progress, ReplicationStopped, SyncSetting, Upstream,
};
use trine_engine_mysql::Dialect;
use trine_engine_volume::{VolumeConfig, VolumeEngine};
use trine_platform::BootClock;
use trine_protocol::Epoch;
use trine_volume::VolumeSettings;

use crate::volume_copies::{IDENTITY, connect_to_new_primary};
use crate::{any_database, mysql, postgres};

const SECRET: &str = "only-root-may-read-this-7f3a91";
const FIXED: &str = "only root may write this";

/// How often each of the four databases is restarted and rebuilt.
fn rounds() -> usize {
    if std::env::var("NEXTEST_PROFILE").is_ok_and(|profile| profile == "soak") { 50 } else { 2 }
}

/// The folders in which the attack replaces each file for a moment.
const FOLDERS: [&str; 8] = [
    "data",
    "data/pg_wal",
    "data/.trine-received",
    "data.new",
    "data.new/pg_wal",
    "run/db",
    "run/sql",
    "run/tools",
];

/// Folders, and files in other folders, that the attack replaces for a moment.
const OTHERS: [&str; 4] =
    ["data/pg_wal", "data/pg_wal/archive_status", "data/global/pg_control", "data/.trine-received"];

/// Files and a folder of root.
struct OfRoot(tempfile::TempDir);

impl OfRoot {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text, mode) in [("secret", SECRET, 0o600), ("fixed", FIXED, 0o644)] {
            fs::write(folder.path().join(name), text).unwrap();
            fs::set_permissions(folder.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
        Self(folder)
    }

    fn targets(&self) -> [PathBuf; 3] {
        [self.0.path().join("secret"), self.0.path().join("fixed"), self.0.path().to_owned()]
    }

    fn check_unchanged(&self) {
        let [secret, fixed, folder] = self.targets();
        assert_eq!(fs::read_to_string(&secret).unwrap(), SECRET);
        assert_eq!(fs::read_to_string(&fixed).unwrap(), FIXED);
        for (path, mode) in [(&secret, 0o600), (&fixed, 0o644), (&folder, 0o755)] {
            let seen = fs::metadata(path).unwrap();
            assert_eq!((seen.uid(), seen.mode() & 0o7777), (0, mode), "{}", path.display());
        }
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 2, "something was created in root's folder");
    }
}

/// A thread that runs as the database's user until this value is dropped.
struct Attack {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Attack {
    fn start(node: &Path, targets: [PathBuf; 3], (uid, gid): (u32, u32)) -> Self {
        // What is replaced is kept here, and is searched with the rest of the node's folder.
        let aside = node.join("aside");
        fs::create_dir(&aside).unwrap();
        chown(&aside, Some(uid), Some(gid)).unwrap();
        let over = Arc::new(AtomicBool::new(false));
        let (node, stop) = (node.to_owned(), Arc::clone(&over));
        let thread = thread::spawn(move || {
            // These calls change only this thread.
            set_thread_groups(&[]).unwrap();
            set_thread_gid(Gid::from_raw(gid)).unwrap();
            set_thread_uid(Uid::from_raw(uid)).unwrap();
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                for place in places(&node) {
                    for target in &targets {
                        count += 1;
                        replace_for_a_moment(&place, target, &aside.join(count.to_string()));
                    }
                }
                thread::sleep(Duration::from_millis(20));
            }
        });
        Self { over, thread: Some(thread) }
    }
}

impl Drop for Attack {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(thread::panicking() || matches!(ended, Some(Ok(()))), "the attack has failed");
    }
}

fn places(node: &Path) -> Vec<PathBuf> {
    let entries = FOLDERS.iter().filter_map(|f| fs::read_dir(node.join(f)).ok()).flatten().flatten();
    let files = entries.filter(|e| e.file_type().is_ok_and(|t| !t.is_dir())).map(|e| e.path());
    files.chain(OTHERS.iter().map(|name| node.join(name)).filter(|path| path.exists())).collect()
}

fn replace_for_a_moment(place: &Path, target: &Path, aside: &Path) {
    if place.is_symlink() {
        return;
    }
    symlink(target, aside).unwrap();
    let exchange = || renameat_with(CWD, aside, CWD, place, RenameFlags::EXCHANGE);
    if exchange().is_ok() {
        thread::sleep(Duration::from_micros(200));
        let _ = exchange();
    }
    if aside.is_symlink() {
        let _ = fs::remove_file(aside);
    }
    thread::sleep(Duration::from_millis(1));
}

/// The files below `folder` that contain the secret. Links are not followed.
fn files_with_secret(folder: &Path) -> String {
    let found = Command::new("grep").args(["-rlF", SECRET]).arg(folder).output().unwrap();
    String::from_utf8_lossy(&found.stdout).into_owned()
}

/// Waits for an operation, which may fail. Returns whether it succeeded.
async fn succeeds<T>(what: &str, operation: impl Future<Output = Result<T, EngineError>>) -> bool {
    match timeout(Duration::from_secs(6), operation).await {
        Ok(Ok(_)) => return true,
        Ok(Err(e)) => {
            let said = e.chain();
            assert!(!said.contains(SECRET), "{what}: {said}");
            eprintln!("{what}: {said}");
        }
        Err(_) => eprintln!("{what}: no result in time"),
    }
    false
}

async fn end(engine: &dyn Engine) {
    engine.kill();
    let mut process = engine.process();
    let _ = timeout(Duration::from_secs(5), process.wait_for(|p| *p == ProcessState::Stopped)).await;
}

async fn rebuild(engine: &dyn Engine, upstream: &Upstream) -> bool {
    let stopped = ReplicationStopped::of(engine).await;
    let progress = tokio::sync::watch::channel(Progress::default()).0;
    succeeds("copy", engine.rebuild_from(upstream, stopped, None, &progress)).await
}

/// Attacks a standby. `written` are files that the agent writes anew at each start.
async fn check(
    engine: &dyn Engine,
    node: &Path,
    upstream: &Upstream,
    history: &EpochHistory,
    written: &[&str],
) {
    let owner = fs::metadata(node.join("data")).unwrap();
    let user = (owner.uid(), owner.gid());
    assert!(rustix::process::geteuid().is_root() && user.0 != 0, "this needs root and another user");
    let of_root = OfRoot::new();
    let targets = of_root.targets();
    assert_eq!(files_with_secret(&targets[2]).trim(), targets[0].to_str().unwrap(), "grep finds the secret");
    let attack = Attack::start(node, of_root.targets(), user);
    for round in 0..rounds() {
        if !succeeds("stop", engine.stop()).await {
            end(engine).await;
        }
        for name in written {
            let _ = fs::remove_file(node.join(name));
            if symlink(&targets[round % 2], node.join(name)).is_ok() {
                let _ = lchown(node.join(name), Some(user.0), Some(user.1));
            }
        }
        let started = succeeds("start", engine.start()).await;
        drop(engine.inspect().await);
        succeeds("identity", engine.identity()).await;
        succeeds("follow", engine.follow(upstream, history)).await;
        succeeds("seal", engine.seal()).await;
        // A copy removes the old files, so they are searched before.
        assert_eq!(files_with_secret(node), "", "round {round}");
        let rebuilt = rebuild(engine, upstream).await;
        eprintln!("round {round} is over, started: {started}, rebuilt: {rebuilt}");
    }
    end(engine).await;
    drop(attack);
    assert_eq!(files_with_secret(node), "");
    of_root.check_unchanged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_agent_follows_no_planted_link() {
    let cluster = postgres::common::Cluster::new();
    let (n1, n2) = (cluster.primary("n1").await, cluster.node("n2"));
    n2.clone_of(&n1).await;
    let history = n1.engine.history().await.unwrap();
    let written = ["data/standby.signal", "run/db/ca.pem", "run/db/node.pem", "run/db/node.key"];
    check(&*n2.engine, &n2.dir, &n1.upstream(), &history, &written).await;
}

async fn check_mysql(dialect: Dialect) {
    let cluster = mysql::node::Cluster::new(dialect);
    let n1 = cluster.primary(cluster.config("n1")).await;
    let n2 = cluster.standby("n2", &n1).await;
    let history = n1.engine.history().await.unwrap();
    let written = ["run/db/trine.cnf", "run/db/accounts.sql", "run/sql/client.cnf"];
    check(&n2.engine, &n2.config.dir, &n1.upstream(), &history, &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb_agent_follows_no_planted_link() {
    check_mysql(Dialect::MariaDb).await;
}

/// The database itself plants links, too: in place of a file that the agent writes, and in the volume, where
/// the agent removes a file before each start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_agent_follows_no_planted_link() {
    let of_root = OfRoot::new();
    let [secret, fixed, _] = of_root.targets().map(|path| path.display().to_string());
    let script = format!("ln -sfn {fixed} {{data}}/old.pid; ln -sfn {secret} {{run}}/b.conf; exec sleep 60");
    let rest = "remove = ['old.pid']\nfiles = { 'a.conf' = 'a', 'b.conf' = 'b' }\n\
                ready = { command = ['test', '-L', '{run}/b.conf'] }\nhealth = { command = ['true'] }";
    let node = any_database::shell(&script, rest);
    let dir = node.dir.path();
    let config = VolumeConfig {
        me: "n1".parse().unwrap(),
        dir: dir.to_owned(),
        spec: node.spec.clone(),
        settings: VolumeSettings::default(),
        guard: any_database::guard_command(),
        identity: IDENTITY,
    };
    let engine = VolumeEngine::open(config, Arc::new(BootClock)).unwrap();
    let (upstream, history) = connect_to_new_primary(&engine);
    engine.attach().await.unwrap();
    assert!(engine.diagnose().await.is_err(), "a volume that is not open is not examined");
    engine.bootstrap().await.unwrap();
    let lead = async |epoch| {
        engine.start().await?;
        let sealed = engine.seal().await?;
        engine.promote(Epoch(epoch), &[].into(), sealed).await?;
        engine.set_sync(&SyncSetting::Alone).await?;
        engine.barrier(Epoch(epoch)).await
    };
    lead(2).await.map_err(|e| panic!("{}", e.chain())).unwrap();
    let owner = fs::metadata(dir.join("run/db")).unwrap();
    assert!(rustix::process::geteuid().is_root() && owner.uid() != 0, "this needs root and another user");
    let attack = Attack::start(dir, of_root.targets(), (owner.uid(), owner.gid()));
    for (round, epoch) in (4..).take(rounds()).enumerate() {
        // Every other end is clean.
        let stop = async || {
            if round % 2 == 0 || !succeeds("stop", engine.stop()).await {
                end(&engine).await;
            }
        };
        stop().await;
        let started = succeeds("lead", lead(epoch)).await;
        assert_eq!(files_with_secret(dir), "", "round {round}");
        // The copy has diverged, so the rebuild saves its files and links in kept/.
        stop().await;
        succeeds("start", engine.start()).await;
        succeeds("follow", engine.follow(&upstream, &history)).await;
        let rebuilt = rebuild(&engine, &upstream).await;
        eprintln!("round {round} is over, started: {started}, rebuilt: {rebuilt}");
    }
    end(&engine).await;
    drop(attack);
    assert_eq!(files_with_secret(dir), "");
    of_root.check_unchanged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_agent_follows_no_planted_link() {
    check_mysql(Dialect::MySql).await;
}
