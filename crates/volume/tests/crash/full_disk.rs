//! A mounted volume whose disk is full, or whose files grow too large.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use tempfile::TempDir;
use trine_protocol::{Epoch, SyncSetting};
use trine_volume::{
    CopyFile, DirectoryStorage, Ino, Mount, MountBackend as _, MountOptions, Storage as _, Tree, Volume,
    VolumeSettings,
};

use crate::model::{AT, IDENTITY};
use crate::test_disk::TestDisk;

/// Free space within the reserve, and far above it.
const FULL: u64 = 70 << 20;
const ROOMY: u64 = 1 << 30;

struct Mounted {
    disk: Arc<TestDisk>,
    volume: Volume,
    mount: Mount,
    folder: TempDir,
}

fn wait(what: &str, is_done: impl Fn() -> bool) {
    let found = (0..12_000).any(|_| {
        thread::sleep(Duration::from_millis(5));
        is_done()
    });
    assert!(found, "waiting for {what}");
}

impl Mounted {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let disk = DirectoryStorage::open(folder.path().join("copy")).unwrap();
        Volume::create(&disk, IDENTITY, Epoch(1), Tree::new(0, 0, AT)).unwrap();
        fs::create_dir(folder.path().join("data")).unwrap();
        Self::open(folder, Epoch(2))
    }

    fn open(folder: TempDir, epoch: Epoch) -> Self {
        let disk =
            Arc::new(TestDisk::almost_full(DirectoryStorage::open(folder.path().join("copy")).unwrap()));
        disk.set_free(ROOMY);
        let volume = Volume::open(disk.clone(), VolumeSettings::default()).unwrap();
        volume.promote(epoch).unwrap();
        volume.set_sync(&SyncSetting::Alone);
        let mount =
            Mount::open(Arc::new(volume.clone()), &folder.path().join("data"), &MountOptions::default());
        Self { disk, volume, mount: mount.unwrap(), folder }
    }

    fn remount(self) -> Self {
        self.mount.close().unwrap();
        self.volume.flush().unwrap();
        self.volume.close_cleanly();
        Self::open(self.folder, Epoch(3))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.mount.at().join(name)
    }

    fn set_free(&self, free: u64) {
        self.disk.set_free(free);
        wait("the volume to see it", || (self.volume.usable_space().free == 0) == (free == FULL));
    }
}

mod with_fuse {
    use super::*;

    #[test]
    #[ignore = "needs FUSE"]
    fn each_accepted_byte_outlasts_a_disk_that_is_full_now_and_then() {
        let (it, mut random) = (Mounted::new(), ChaCha8Rng::seed_from_u64(1));
        let files = ["a", "b", "c"].map(|name| File::create(it.path(name)).unwrap());
        let mut expected: [Vec<u8>; 3] = Default::default();
        for _ in 0..3 {
            it.set_free(FULL);
            thread::scope(|scope| {
                scope.spawn(|| {
                    wait("a write to wait", || it.volume.waits_for_space());
                    it.set_free(ROOMY);
                });
                for step in 0..60 {
                    let (which, length) = (random.random_range(0..3), random.random_range(1..200_000));
                    let (content, data) = (&mut expected[which], vec![random.random_range(1..=255); length]);
                    let at =
                        if step % 3 == 1 { random.random_range(0..=content.len()) } else { content.len() };
                    files[which].write_all_at(&data, at as u64).unwrap();
                    content.splice(at..content.len().min(at + length), data);
                    if step % 7 == 6 {
                        files[which].sync_data().unwrap();
                    }
                }
            });
        }
        drop(files);
        let it = it.remount();
        assert!(["a", "b", "c"].map(|name| fs::read(it.path(name)).unwrap()) == expected);
    }

    #[test]
    #[ignore = "needs FUSE"]
    fn a_disk_that_stays_full_is_reported_and_takes_what_has_its_space() {
        let it = Mounted::new();
        let [mut log, table] = ["log", "table"].map(|name| File::create(it.path(name)).unwrap());
        log.write_all(&[b'A'; 8192]).unwrap();
        fallocate(&table, FallocateFlags::empty(), 0, 8 << 20).unwrap();
        log.sync_all().unwrap();
        let object = CopyFile::Object(Ino(table.metadata().unwrap().ino()));
        wait("the reservation", || it.disk.is_allocated(object, 0, 8 << 20));
        it.set_free(FULL);
        table.write_all_at(&[1; 1 << 20], 4 << 20).and_then(|()| table.sync_data()).unwrap();
        log.write_all_at(b"a", 0).and_then(|()| log.sync_data()).unwrap();
        assert_eq!(fallocate(&table, FallocateFlags::empty(), 8 << 20, 64 << 20), Err(Errno::NOSPC));

        log.write_all(&[b'B'; 8192]).unwrap();
        assert_eq!(Errno::from_io_error(&log.sync_data().unwrap_err()), Some(Errno::NOSPC));
        it.set_free(ROOMY);
        log.write_all(&[b'C'; 8192]).and_then(|()| log.sync_data()).unwrap();
        drop((log, table));
        let it = it.remount();
        let expected = [&b"a"[..], &[b'A'; 8191], &[b'B'; 8192], &[b'C'; 8192]].concat();
        assert!(fs::read(it.path("log")).unwrap() == expected);
        let space = rustix::fs::statvfs(it.mount.at()).unwrap();
        assert!(space.f_ffree > 0 && space.f_files - space.f_ffree == 3);
    }

    #[test]
    #[ignore = "needs FUSE"]
    fn a_file_that_no_copy_could_hold_is_refused_before_the_log() {
        let it = Mounted::new();
        let file = File::create(it.path("far")).unwrap();
        let error = file.write_all_at(b"x", 16 << 40).and_then(|()| file.sync_data()).unwrap_err();
        assert_eq!(Errno::from_io_error(&error), Some(Errno::FBIG));
        assert_eq!(rustix::fs::ftruncate(&file, 17 << 40), Err(Errno::FBIG));
        drop(file);
        let it = it.remount();
        assert_eq!(fs::metadata(it.path("far")).unwrap().len(), 0);
        assert_eq!(it.volume.close_reason(), None);
    }
}
