//! The copy of a former primary on a volume, whose log has an end that the new primary does not have.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::watch;
use trine_engine_core::engine::*;
use trine_engine_core::{
    CopyId, CopyState, EngineError, EpochHistory, FollowOutcome, Fork, PeerConnector, PeerRequest, Progress,
    ReplicationStopped, SyncSetting, Upstream,
};
use trine_engine_volume::{VolumeConfig, VolumeEngine};
use trine_platform::{BootClock, BoxStream};
use trine_protocol::{Epoch, NodeName};
use trine_volume::{
    DirectoryStorage, FileKind, FileTime, Ino, MountBackend, Op, Tree, Volume, VolumeSettings, replication,
};

use crate::any_database::{Node, guard_command, shell};
use crate::wait::measure;

pub(crate) const IDENTITY: u64 = 4711;
const MIB: usize = 1 << 20;

/// Creates a copy that writes the log in this epoch, with one file.
fn primary(folder: &Path, epoch: Epoch, setting: &SyncSetting, name: &str, content: &[u8]) -> Volume {
    let at = FileTime::default();
    let disk = DirectoryStorage::open(folder).unwrap();
    Volume::create(&disk, IDENTITY, Epoch(1), Tree::default()).unwrap();
    let volume = Volume::open(Arc::new(disk), VolumeSettings::default()).unwrap();
    volume.promote(epoch).unwrap();
    volume.set_sync(setting);
    let make = |tree: &Tree| {
        let (parent, name, ino) = (Ino::ROOT, name.as_bytes().into(), tree.next());
        Ok((Op::Make { parent, name, ino, kind: FileKind::File, mode: 0o600, uid: 0, gid: 0, at }, ino))
    };
    let ino = volume.change(make).unwrap();
    for (piece, data) in (0_u64..).zip(content.chunks(MIB)) {
        let offset = piece * MIB as u64;
        volume.change(|_| Ok((Op::Write { ino, offset, data: data.into(), at }, ()))).unwrap();
    }
    volume.flush().unwrap();
    volume
}

fn wait_until_applied(volume: &Volume) {
    let mut progress = volume.progress();
    let applied = async { progress.wait_for(|p| p.applied == p.end).await.map(drop) };
    tokio::task::block_in_place(|| Handle::current().block_on(applied)).unwrap();
}

/// The new primary, as the engine reaches it.
#[derive(Debug)]
struct NewPrimary {
    volume: Volume,
    runtime: Handle,
    _folder: TempDir,
}

#[async_trait]
impl PeerConnector for NewPrimary {
    async fn open(&self, _: &NodeName, request: PeerRequest) -> io::Result<BoxStream> {
        let (here, there) = tokio::io::duplex(1 << 16);
        let volume = self.volume.clone();
        self.runtime.spawn(async move {
            // The engine ends the streams.
            let _ = match request {
                PeerRequest::Log => replication::send_log(&volume, &"n1".parse().unwrap(), there).await,
                PeerRequest::Copy => replication::send_copy(&volume, "n1", there).await,
                _ => Ok(()),
            };
        });
        Ok(Box::new(here))
    }
}

/// Gives the engine a peer that leads in epoch 3.
pub(crate) fn connect_to_new_primary(engine: &VolumeEngine) -> (Upstream, EpochHistory) {
    connect_to_primary_with(engine, b"of the new primary")
}

/// Gives the engine a peer that leads in epoch 3, and has one file with this content.
fn connect_to_primary_with(engine: &VolumeEngine, content: &[u8]) -> (Upstream, EpochHistory) {
    let folder = tempfile::tempdir().unwrap();
    let volume = primary(folder.path(), Epoch(3), &SyncSetting::Alone, "new", content);
    // A new copy needs the log as far as the primary has applied it.
    wait_until_applied(&volume);
    let history = EpochHistory {
        identity: CopyId(IDENTITY),
        forks: vec![Fork { epoch: Epoch(1), end: 0 }],
        epoch: Epoch(3),
        end: volume.log_end().lsn,
        rewind_ready: true,
        standby_names: None,
        machine: None,
        log_start: None,
    };
    engine.set_peers(Arc::new(NewPrimary { volume, runtime: Handle::current(), _folder: folder }));
    (Upstream { node: "n2".parse().unwrap(), address: "127.0.0.1:1".parse().unwrap() }, history)
}

/// The engine of a former primary that comes back. Another node leads in epoch 3.
struct Returned {
    engine: VolumeEngine,
    upstream: Upstream,
    history: EpochHistory,
    progress: watch::Sender<Progress>,
    node: Node,
}

impl Returned {
    /// The copy must be in the folder `volume` of the node.
    async fn start(node: Node) -> Self {
        Self::start_with(node, b"of the new primary").await
    }

    /// The new primary has one file with this content.
    async fn start_with(node: Node, content: &[u8]) -> Self {
        let config = VolumeConfig {
            me: "n1".parse().unwrap(),
            dir: node.dir.path().to_owned(),
            spec: node.spec.clone(),
            settings: VolumeSettings::default(),
            guard: guard_command(),
            identity: IDENTITY,
        };
        let engine = VolumeEngine::open(config, Arc::new(BootClock)).unwrap();
        let (upstream, history) = connect_to_primary_with(&engine, content);
        engine.attach().await.unwrap();
        engine.start().await.unwrap();
        let this = Self { engine, upstream, history, progress: watch::channel(Progress::default()).0, node };
        let mut found = FollowOutcome::Connecting;
        while matches!(found, FollowOutcome::Connecting) {
            found = this.engine.follow(&this.upstream, &this.history).await.unwrap();
        }
        assert!(matches!(found, FollowOutcome::Diverged(_)), "{found:?}");
        this
    }

    async fn rejoin(&self) -> Result<(), EngineError> {
        self.engine.rejoin(&self.upstream, &self.history, &self.progress).await
    }

    async fn rebuild(&self) -> Result<(), EngineError> {
        let stopped = ReplicationStopped::of(&self.engine).await;
        self.engine.rebuild_from(&self.upstream, stopped, None, &self.progress).await
    }

    /// The folders in `kept/`.
    fn kept(&self) -> Vec<PathBuf> {
        let Ok(entries) = fs::read_dir(self.node.dir.path().join("kept")) else { return Vec::new() };
        entries.map(|entry| entry.unwrap().path()).collect()
    }
}

/// Clients got an OK for these writes, and then a person accepted their loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_that_were_given_up_are_kept() {
    // The second rebuild begins without a rewind, as after `trine node rebuild`.
    for rewind in [true, false] {
        let node = shell("sleep 60", "");
        let copy = node.dir.path().join("volume");
        let old = primary(&copy, Epoch(2), &SyncSetting::Alone, "orders", b"42 apples");
        old.progress().wait_for(|p| p.applied == p.end).await.unwrap();
        old.close_and_wait("the node is lost");

        let n1 = Returned::start(node).await;
        if rewind {
            let found = n1.rejoin().await;
            assert!(matches!(found, Err(EngineError::NeedsRebuild(_))), "{found:?}");
        }
        n1.rebuild().await.unwrap();
        let kept = n1.kept();
        assert_eq!(kept.len(), 1, "{kept:?}");
        for file in ["changed/orders", "data/orders"] {
            assert_eq!(fs::read(kept[0].join(file)).unwrap(), b"42 apples", "{file}");
        }
        let note = fs::read_to_string(kept[0].join("note.json")).unwrap();
        assert!(note.contains("data/"), "{note}");
        assert!(!n1.node.dir.path().join("volume.old").exists());
        n1.engine.start().await.unwrap();
        let found = n1.engine.follow(&n1.upstream, &n1.history).await.unwrap();
        assert!(matches!(found, FollowOutcome::Streaming | FollowOutcome::Connecting), "{found:?}");
    }
}

/// The agent drops a rewind when its goal changes, and repeats the rewind later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewind_can_be_dropped_and_repeated() {
    let node = shell("sleep 60", "");
    let copy = node.dir.path().join("volume");
    primary(&copy, Epoch(2), &SyncSetting::Wait, "orders", &vec![7; 8 * MIB])
        .close_and_wait("the node is lost");
    let n1 = Returned::start(node).await;
    // Drops the rewind at ever later points.
    for ms in 0..20 {
        if let Ok(ended) = tokio::time::timeout(Duration::from_millis(ms), n1.rejoin()).await {
            ended.unwrap();
        }
    }
    for _ in 0..2 {
        n1.rejoin().await.unwrap();
    }
    let kept = n1.kept();
    assert_eq!(kept.len(), 1, "{kept:?}");
    assert!(fs::read(kept[0].join("changed/orders")).unwrap() == vec![7; 8 * MIB]);
}

/// Both logs have the same epochs, but other entries. There is no place at which to truncate the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_differs_within_an_epoch_needs_a_rebuild() {
    let node = shell("sleep 60", "");
    let copy = node.dir.path().join("volume");
    primary(&copy, Epoch(3), &SyncSetting::Wait, "old", b"other").close_and_wait("the node is lost");
    let found = Returned::start(node).await.rejoin().await;
    assert!(matches!(found, Err(EngineError::NeedsRebuild(_))), "{found:?}");
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?} fails: this test needs root");
}

/// A file system of its own for a node's folder.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a file system in memory.
    fn mount(at: &Path, mib: u32) -> Self {
        let size = format!("size={mib}m,mode=0755");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(at));
        Self(at.to_owned())
    }

    /// Mounts the file system in an image file.
    fn mount_image(at: &Path, image: &Path) -> Self {
        run(Command::new("mount").args(["-o", "loop"]).arg(image).arg(at));
        Self(at.to_owned())
    }

    /// Fills the disk except for this much space. The space is free again when the file is removed.
    fn fill_except(&self, mib: u64) -> PathBuf {
        let path = self.0.join("ballast");
        let file = File::create(&path).unwrap();
        let room = rustix::fs::statvfs(&self.0).unwrap();
        let length = room.f_bavail * room.f_frsize - (mib << 20);
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length).unwrap();
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
        let _ = fs::remove_dir(&self.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_not_filled_further_and_the_old_copy_stays() {
    let node = shell("sleep 60", "");
    let disk = SmallDisk::mount(node.dir.path(), 256);
    let content = vec![7; 8 * MIB];
    // Nobody has acknowledged this log. So it can be cut off.
    let old = primary(&node.dir.path().join("volume"), Epoch(2), &SyncSetting::Wait, "orders", &content);
    let end = old.position();
    old.close_and_wait("the node is lost");
    let ballast = disk.fill_except(12);

    let n1 = Returned::start(node).await;
    let found = n1.rejoin().await;
    assert!(matches!(found, Err(EngineError::Io { .. })), "{found:?}");
    let found = n1.engine.make_room().await;
    assert!(matches!(found, Err(EngineError::Io { .. })), "{found:?}");
    let found = n1.rebuild().await;
    assert!(matches!(found, Err(EngineError::Io { .. })), "{found:?}");
    assert_eq!(n1.kept(), Vec::<PathBuf>::new());
    let seen = n1.engine.inspect().await;
    assert_eq!((seen.copy, seen.position), (CopyState::Complete, Some(end)));

    fs::remove_file(ballast).unwrap();
    n1.rejoin().await.unwrap();
    let kept = n1.kept();
    assert_eq!(kept.len(), 1, "{kept:?}");
    assert!(fs::read(kept[0].join("changed/orders")).unwrap() == content, "the content differs");
    assert!(!kept[0].join("data").exists(), "a rewind keeps the copy itself");
}

/// A standby waits for free space. A new copy must not wait: nobody would remove the old copy meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_copy_without_space_for_its_log_fails() {
    let node = shell("sleep 60", "");
    let disk = SmallDisk::mount(node.dir.path(), 256);
    let copy = node.dir.path().join("volume");
    primary(&copy, Epoch(2), &SyncSetting::Wait, "orders", b"42 apples").close_and_wait("the node is lost");
    let n1 = Returned::start(node).await;
    disk.fill_except(40);

    let found = tokio::time::timeout(Duration::from_secs(30), n1.rebuild()).await.expect("the copy hangs");
    assert!(matches!(found, Err(EngineError::DiskFull { .. })), "{found:?}");
    assert!(!n1.node.dir.path().join("volume.new").exists(), "the unfinished copy fills the disk");
    assert_eq!(n1.engine.inspect().await.copy, CopyState::Complete);
}

/// The disk is not full, but has space for only one copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_copy_is_removed_if_a_new_copy_does_not_fit_beside_it() {
    for is_freed in [false, true] {
        let node = shell("sleep 60", "");
        let disk = SmallDisk::mount(node.dir.path(), 512);
        let copy = node.dir.path().join("volume");
        primary(&copy, Epoch(2), &SyncSetting::Wait, "orders", b"42 apples").close_and_wait("lost");
        let n1 = Returned::start_with(node, &vec![7; 100 * MIB]).await;
        // The ballast stands for the old copy's content.
        let ballast = copy.join("objects/999999");
        fs::rename(disk.fill_except(90), &ballast).unwrap();
        assert!(!n1.engine.make_room().await.unwrap(), "the size of the new copy is not known yet");

        let found =
            tokio::time::timeout(Duration::from_secs(30), n1.rebuild()).await.expect("the copy hangs");
        assert!(matches!(found, Err(EngineError::DiskFull { .. })), "{found:?}");
        if is_freed {
            fs::remove_file(ballast).unwrap();
        }
        assert_eq!(n1.engine.make_room().await.unwrap(), !is_freed);
        n1.rebuild().await.unwrap();
        assert!(!n1.engine.make_room().await.unwrap(), "the new copy is removed");
        assert_eq!(fs::read(n1.kept()[0].join("changed/orders")).unwrap(), b"42 apples");
    }
}

/// The most memory that this process has used, in bytes.
fn peak_memory() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB")).unwrap();
    peak.trim().parse::<usize>().unwrap() << 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn figures_come_from_the_volume() {
    let node = shell("sleep 60", "");
    let old = primary(&node.dir.path().join("volume"), Epoch(2), &SyncSetting::Alone, "orders", b"42 apples");
    let written = Some(old.log_end().lsn);
    old.close_and_wait("the node is lost");
    let n1 = Returned::start(node).await;
    let measured = measure(&n1.engine).await;
    assert_eq!((measured.log_size, measured.log_written), (written, written));
    assert!(measured.checkpoint_age.unwrap() < Duration::from_secs(60), "{measured:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_volume_of_another_cluster_is_not_opened() {
    let node = shell("sleep 60", "");
    let copy = node.dir.path().join("volume");
    primary(&copy, Epoch(2), &SyncSetting::Alone, "orders", b"42 apples").close_and_wait("the node is lost");
    let n1 = Returned::start(node).await;
    n1.engine.stop().await.unwrap();
    fs::remove_dir_all(&copy).unwrap();
    let disk = DirectoryStorage::open(&copy).unwrap();
    Volume::create(&disk, IDENTITY + 1, Epoch(1), Tree::default()).unwrap();
    let found = n1.engine.start().await;
    assert!(matches!(found, Err(EngineError::OtherCluster { .. })), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_is_not_replaced() {
    let node = shell("sleep 60", "");
    let copy = node.dir.path().join("volume");
    primary(&copy, Epoch(2), &SyncSetting::Alone, "orders", b"42 apples").close_and_wait("the node is lost");
    let n1 = Returned::start(node).await;
    n1.engine.stop().await.unwrap();
    fs::remove_dir_all(&copy).unwrap();
    fs::create_dir(&copy).unwrap();
    fs::write(copy.join("backup.tar"), "of a backup").unwrap();
    let refused = n1.rebuild().await;
    assert!(matches!(refused, Err(EngineError::ForeignData { .. })), "{refused:?}");
    let refused = n1.engine.bootstrap().await;
    assert!(matches!(refused, Err(EngineError::ForeignData { .. })), "{refused:?}");
    assert_eq!(fs::read(copy.join("backup.tar")).unwrap(), b"of a backup");
    fs::rename(&copy, n1.node.dir.path().join("aside")).unwrap();
    n1.rebuild().await.unwrap();
    // A crash can leave this while the old copy is removed to make space.
    fs::remove_file(copy.join("checkpoint")).unwrap();
    n1.rebuild().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_log_is_kept_with_little_memory_and_survives_a_power_loss() {
    let (node, images) = (shell("sleep 60", ""), tempfile::tempdir().unwrap());
    let [image, after_loss, mounted] = ["disk", "after-loss", "mounted"].map(|n| images.path().join(n));
    File::create(&image).unwrap().set_len(1 << 30).unwrap();
    run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image));
    let _disk = SmallDisk::mount_image(node.dir.path(), &image);
    let content = vec![7; 48 * MIB];
    let old = primary(&node.dir.path().join("volume"), Epoch(2), &SyncSetting::Wait, "orders", &content);
    old.close_and_wait("the node is lost");
    let n1 = Returned::start(node).await;

    // This sets the peak back to the memory that is in use now (proc(5)).
    fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = peak_memory();
    n1.rejoin().await.unwrap();
    let used = peak_memory().saturating_sub(before);
    // Only nextest gives each test a process of its own.
    if std::env::var_os("NEXTEST").is_some() {
        assert!(used < content.len() / 2, "the rewind has used {} MiB", used / MIB);
    }

    // The log is cut off now. The image has only what has reached the disk.
    n1.engine.stop().await.unwrap();
    run(Command::new("cp").arg(&image).arg(&after_loss));
    fs::create_dir(&mounted).unwrap();
    let _after_loss = SmallDisk::mount_image(&mounted, &after_loss);
    let kept = mounted.join("kept").join(n1.kept()[0].file_name().unwrap());
    assert!(fs::read(kept.join("changed/orders")).unwrap() == content, "the content is lost");
    assert!(kept.join("note.json").exists());
}
