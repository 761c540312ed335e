//! Tests for single cases that once failed.

use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use trine_protocol::{Epoch, SyncSetting};
use trine_volume::steps::{self, SteppedVolume};
use trine_volume::{
    CopyFile, DirectoryStorage, FileKind, Folder, Ino, MountBackend, Storage, Tree, Tuning, Volume,
    VolumeError, VolumeSettings,
};

use crate::check::{SETTINGS, TUNING, check_recovery, check_unchanged, open};
use crate::model::{AT, IDENTITY, make, write};
use crate::primary::{Step, TestPrimary, script};
use crate::sim::{Fault, Sim};
use crate::test_disk::TestDisk;

#[test]
fn an_operation_that_no_log_takes_changes_nothing() {
    let mut primary = TestPrimary::new(2);
    primary.change(&make(2, "a", FileKind::File)).unwrap();
    assert_eq!(primary.change(&write(2, 0, 1, 5 << 20)), Err(Errno::TOOBIG));
    check_unchanged(&primary);
    primary.change(&write(2, 0, 1, 5)).unwrap();
    assert!(primary.sync());
    check_recovery(primary.sim.shown(), &primary.history, usize::MAX - 1, 9);
}

#[test]
fn a_full_disk_is_reported_and_the_volume_stays_open() {
    let mut primary = TestPrimary::new(2);
    primary.change(&make(2, "a", FileKind::File)).unwrap();
    primary.sim.fail(Some(Fault::FullFrom(0)));
    while primary.change(&write(2, 0, 1, 100)).is_ok() {}
    assert_eq!(primary.change(&write(2, 0, 2, 1000)), Err(Errno::NOSPC));
    primary.steps.maintain_log().unwrap();
    check_unchanged(&primary);
    primary.sim.fail(None);
    primary.change(&write(2, 0, 3, 1000)).unwrap();
    assert!(primary.sync());
    check_recovery(primary.sim.shown(), &primary.history, usize::MAX - 1, 9);
}

#[test]
fn a_leader_takes_nothing_back() {
    let mut primary = TestPrimary::new(2);
    let begun = primary.steps.volume.log_end();
    primary.steps.volume.set_sync(&SyncSetting::Wait);
    primary.change(&make(2, "a", FileKind::File)).unwrap();
    let end = primary.steps.volume.log_end();
    assert!(matches!(primary.steps.volume.truncate(begun.lsn), Err(VolumeError::Invalid(_))));
    assert_eq!(primary.steps.volume.log_end(), end, "it was refused after it was done");
    check_recovery(primary.sim.shown(), &primary.history, usize::MAX - 1, 9);
}

#[test]
fn what_was_applied_before_a_restart_is_not_taken_back() {
    let mut primary = TestPrimary::new(2);
    primary.change(&make(2, "a", FileKind::File)).unwrap();
    primary.sync();
    let before = primary.steps.volume.log_end().lsn;
    primary.run(&[Step::Op(write(2, 0, 1, 500)), Step::Sync, Step::Apply]);
    // The process was killed, and the checkpoint is far behind.
    let again = open(&primary.sim);
    let refused = again.volume.truncate(before);
    assert!(matches!(refused, Err(VolumeError::AlreadyApplied { .. })), "{refused:?}");
}

#[test]
fn no_checkpoint_says_more_than_the_disk_has_confirmed() {
    for later in 0..4 {
        let mut primary = TestPrimary::new(2);
        primary.run(&script()[..14]);
        primary.run(&[Step::Sync, Step::Apply, Step::BeginCheckpoint]);
        let from = primary.sim.counts().1;
        primary.sim.fail(Some(Fault::Sync(from + later)));
        primary.run(&[Step::WriteCheckpoint]);
        primary.sim.fail(None);
        assert!(primary.steps.volume.close_reason().is_some());
        primary.steps.volume.close_cleanly();
        primary.run(&[Step::Sync]);
        let mut random = crate::power_loss::Random(5);
        crate::power_loss::power_loss_states(&primary.sim.disk(), 5, 20, &mut random, |image| {
            check_recovery(image, &primary.history, usize::MAX - 1, 9);
        });
    }
}

/// A volume with several segments of log after its checkpoint.
fn long() -> TestPrimary {
    let mut primary = TestPrimary::new(2);
    primary.run(&script()[..10]);
    primary.run(&[Step::Sync, Step::Apply, Step::MaintainLog]);
    for round in 0..6 {
        primary.run(&[Step::Op(write(4, 0, round, 500)), Step::Sync, Step::Apply]);
    }
    primary
}

fn try_open(sim: &Sim) -> Result<SteppedVolume, VolumeError> {
    SteppedVolume::open(Arc::new(sim.clone()), SETTINGS, TUNING)
}

#[test]
fn a_damaged_log_is_noticed() {
    let end = long().history.end.lsn;
    assert!(end > 4 * TUNING.segment_size);
    for lsn in (0..end).step_by(61) {
        let primary = long();
        primary.sim.flip(
            CopyFile::Segment(lsn / TUNING.segment_size),
            usize::try_from(lsn % TUNING.segment_size).unwrap(),
        );
        let opened = try_open(&primary.sim);
        assert!(matches!(opened, Err(VolumeError::Damaged { .. })), "byte {lsn} of {end}: {opened:?}");
    }
    for number in 0..end / TUNING.segment_size {
        let primary = long();
        primary.sim.remove(CopyFile::Segment(number)).unwrap();
        let opened = try_open(&primary.sim);
        assert!(matches!(opened, Err(VolumeError::Damaged { .. })), "file {number}: {opened:?}");
        let primary = long();
        primary.sim.shorten(CopyFile::Segment(number), 100).unwrap();
        let opened = try_open(&primary.sim);
        assert!(matches!(opened, Err(VolumeError::Damaged { .. })), "file {number}: {opened:?}");
    }
}

#[test]
fn a_damaged_checkpoint_is_noticed() {
    let primary = long();
    let part = CopyFile::Control("checkpoint");
    let length = primary.sim.length(part).unwrap().unwrap();
    for byte in 0..usize::try_from(length).unwrap() {
        primary.sim.flip(part, byte);
        let opened = try_open(&primary.sim);
        assert!(matches!(opened, Err(VolumeError::Damaged { .. })), "byte {byte}: {opened:?}");
        primary.sim.flip(part, byte);
    }
    try_open(&primary.sim).unwrap();
}

#[test]
fn a_volume_that_is_made_anew_begins_with_nothing() {
    let primary = long();
    primary.sim.remove(CopyFile::Control("checkpoint")).unwrap();
    Volume::create(&primary.sim, IDENTITY, Epoch(1), Tree::new(0, 0, AT)).unwrap();
    let steps = open(&primary.sim);
    assert_eq!(steps.volume.log_end().lsn, 0, "what an older one has left is taken for its log");
    assert_eq!(primary.sim.list(Folder::Objects).unwrap(), [0_u64; 0]);
}

#[test]
fn writing_over_what_is_there_never_fills_a_disk() {
    let folder = tempfile::tempdir().unwrap();
    let disk = DirectoryStorage::open(folder.path()).unwrap();
    Volume::create(&disk, IDENTITY, Epoch(1), Tree::new(0, 0, AT)).unwrap();
    let tuning = Tuning { segment_size: 1 << 20, ..Tuning::default() };
    let disk = Arc::new(TestDisk::almost_full(disk));
    let volume = steps::open_with_tuning(disk, VolumeSettings::default(), tuning).unwrap();
    volume.promote(Epoch(2)).unwrap();
    volume.set_sync(&SyncSetting::Alone);
    volume.change(|_| Ok((make(2, "a", FileKind::File), ()))).unwrap();
    // Writes more than there is space for, without a pause: there is always somebody who waits.
    for round in 0..600 {
        volume
            .change(|_| Ok((write(2, 0, 1, 8192), ())))
            .unwrap_or_else(|e| panic!("{e} after {round} writes"));
        let (tell, told) = std::sync::mpsc::channel();
        volume.sync(Box::new(move |done| tell.send(done).unwrap()));
        told.recv().unwrap().unwrap();
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(volume.read(Ino(2), 0, 1).unwrap(), [1]);
    volume.close_and_wait("done");
}

#[test]
fn a_disk_that_hangs_holds_up_nobody_who_asks_or_closes() {
    let folder = tempfile::tempdir().unwrap();
    let disk = DirectoryStorage::open(folder.path()).unwrap();
    Volume::create(&disk, IDENTITY, Epoch(1), Tree::new(0, 0, AT)).unwrap();
    let disk = Arc::new(TestDisk::almost_full(disk));
    let volume = Volume::open(disk.clone(), VolumeSettings::default()).unwrap();
    volume.promote(Epoch(2)).unwrap();
    volume.set_sync(&SyncSetting::Alone);
    volume.change(|_| Ok((make(2, "a", FileKind::File), ()))).unwrap();
    disk.hang(true);
    let writer = std::thread::spawn({
        let volume = volume.clone();
        move || volume.change(|_| Ok((write(2, 0, 1, 8192), ())))
    });
    disk.wait_hung();
    // An agent makes each of these calls to a primary, on the threads that renew the lease. None of them may
    // wait.
    let (tell, told) = std::sync::mpsc::channel();
    std::thread::spawn({
        let volume = volume.clone();
        move || {
            assert!(volume.primary_epoch().is_some() && volume.close_reason().is_none());
            let _ = (volume.position(), volume.standbys(), volume.is_corrupt(), *volume.progress().borrow());
            volume.with_tree(|tree| assert!(tree.get(Ino(2)).is_some()));
            volume.close("the node is fenced");
            tell.send(()).unwrap();
        }
    });
    let answered = told.recv_timeout(Duration::from_secs(20));
    disk.hang(false);
    answered.expect("it waits for the disk");
    // The write that was under way still reaches the disk, but nobody is told that it is durable.
    writer.join().unwrap().unwrap();
    assert_eq!(volume.change(|_| Ok((write(2, 0, 2, 1), ()))), Err(Errno::IO));
    volume.close_and_wait("done");
}

/// A database may stop writing after it was told that the disk is full. The log does not grow then, but new
/// free space must still be noticed.
#[test]
fn room_that_comes_back_is_noticed_while_nothing_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let disk = DirectoryStorage::open(folder.path()).unwrap();
    Volume::create(&disk, IDENTITY, Epoch(1), Tree::new(0, 0, AT)).unwrap();
    let disk = Arc::new(TestDisk::almost_full(disk));
    disk.set_free(1 << 20);
    let volume = Volume::open(disk.clone(), VolumeSettings::default()).unwrap();
    volume.promote(Epoch(2)).unwrap();
    volume.set_sync(&SyncSetting::Alone);
    let mut progress = volume.progress();
    assert_eq!(volume.change(|_| Ok((make(2, "a", FileKind::File), ()))), Err(Errno::NOSPC));
    // The space is checked once at the opening, and once after the epoch's entry. From here on the log does
    // not grow.
    disk.wait_space_checks(2);
    disk.set_free(1 << 30);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    while volume.usable_space().free == 0 {
        let told = runtime
            .block_on(async { tokio::time::timeout(Duration::from_secs(20), progress.changed()).await });
        told.expect("nobody who waits, a standby's link for one, is told").unwrap();
    }
    volume.change(|_| Ok((make(2, "a", FileKind::File), ()))).unwrap();
    volume.close_and_wait("done");
}
