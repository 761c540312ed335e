//! A disk that lies: each fault on each kind of file is noticed, or does no harm.

use std::sync::Arc;

use rustix::io::Errno;
use trine_protocol::{Epoch, Position};
use trine_volume::replication::{receive_copy, send_copy, send_log};
use trine_volume::steps::SteppedVolume;
use trine_volume::{CopyFile, FileKind, Folder, Growth, Ino, MountBackend, Op, Storage, VolumeError};

use crate::check::{SETTINGS, TUNING, check_equal, check_recovery, lead, open};
use crate::model::{Model, clear, make, resize, unlink, write};
use crate::power_loss::{Random, power_loss_states};
use crate::primary::{Step, TestPrimary};
use crate::sim::{Image, Sim};

const FILE: Ino = Ino(2);
const OBJECT: CopyFile = CopyFile::Object(FILE);
const SUMS: CopyFile = CopyFile::Sums(FILE);
const CHECKPOINT: CopyFile = CopyFile::Control("checkpoint");
const SAVE: [Step; 3] = [Step::BeginCheckpoint, Step::WriteCheckpoint, Step::MaintainLog];

#[derive(Clone, Copy, Debug)]
enum Lie {
    Flip,
    Zeros,
    LostWrite,
    Short,
    Older,
    Missing,
}

const LIES: [Lie; 6] = [Lie::Flip, Lie::Zeros, Lie::LostWrite, Lie::Short, Lie::Older, Lie::Missing];

fn bytes_of(sim: &Sim, part: CopyFile) -> Vec<u8> {
    let mut bytes = vec![0; usize::try_from(sim.length(part).unwrap().unwrap_or(0)).unwrap()];
    sim.read(part, 0, &mut bytes).unwrap();
    bytes
}

fn replace(sim: &Sim, part: CopyFile, bytes: &[u8]) {
    sim.remove(part).unwrap();
    sim.write(part, 0, bytes).unwrap();
}

/// Damages a file in its middle. `older` is the same disk at an earlier time.
fn tell(lie: Lie, sim: &Sim, older: &Sim, part: CopyFile) {
    let (mut bytes, mut old) = (bytes_of(sim, part), bytes_of(older, part));
    let middle = bytes.len() / 2;
    let sector = middle / 512 * 512..bytes.len().min(middle / 512 * 512 + 512);
    match lie {
        Lie::Flip => bytes[middle] ^= 4,
        Lie::Zeros => bytes[sector].fill(0),
        Lie::LostWrite => {
            old.resize(bytes.len(), 0);
            bytes[sector.clone()].copy_from_slice(&old[sector]);
        }
        Lie::Short => bytes.truncate(middle),
        Lie::Older => bytes = old,
        Lie::Missing => bytes.clear(),
    }
    replace(sim, part, &bytes);
}

fn apply(primary: &mut TestPrimary, ops: impl IntoIterator<Item = Op<'static>>) {
    for op in ops {
        primary.run(&[Step::Op(op), Step::Sync, Step::Apply]);
    }
}

/// A primary with a file of 12 KiB that was written twice, each time with a checkpoint, and its disk after
/// the first time.
fn written_twice() -> (TestPrimary, Sim) {
    let mut primary = TestPrimary::new(2);
    apply(&mut primary, [make(2, "a", FileKind::File), make(3, "b", FileKind::File), write(3, 0, 9, 600)]);
    let mut fill = |byte| {
        apply(&mut primary, (0..12).map(|number| write(2, number * 1024, byte, 1024)));
        primary.run(&SAVE);
        Sim::new(primary.sim.shown())
    };
    let older = fill(1);
    fill(2);
    (primary, older)
}

fn try_lead(sim: &Sim) -> Result<SteppedVolume, VolumeError> {
    let steps = SteppedVolume::open(Arc::new(sim.clone()), SETTINGS, TUNING)?;
    lead(&steps, 9);
    Ok(steps)
}

/// Reads each sector, and checks that none has a changed byte. Returns the number of I/O errors.
fn unreadable(steps: &SteppedVolume, model: &Model) -> usize {
    let mut errors = 0;
    for (ino, content) in &model.content {
        for (offset, expected) in (0..).step_by(512).zip(content.chunks(512)) {
            match steps.volume.read(*ino, offset, 512) {
                Ok(found) => assert!(found == expected, "{ino:?} has changed bytes at {offset}"),
                Err(error) => errors += usize::from(error == Errno::IO),
            }
        }
    }
    assert_eq!(steps.volume.damage().describe().is_some(), errors > 0);
    errors
}

fn copy(steps: &SteppedVolume, old: Option<&Sim>) -> Result<Sim, VolumeError> {
    let (new, (here, there)) = (Sim::default(), tokio::io::duplex(1 << 16));
    let receive = async { receive_copy(&new, old.map(|old| old as _), here, |_| ()).await.map(drop) };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (sent, received) =
        runtime.block_on(async { tokio::join!(send_copy(&steps.volume, "b", there), receive) });
    sent.and(received).map(|()| new)
}

fn back_up(steps: &SteppedVolume) -> Result<(), VolumeError> {
    let after = Position { offset: 0, ..steps.volume.position() };
    let mut snapshot = steps.volume.snapshot(after, 2048)?.unwrap();
    while snapshot.next_chunk()?.is_some() {}
    Ok(())
}

#[test]
fn no_reader_gets_damaged_content() {
    let (primary, older) = written_twice();
    for lie in LIES {
        // Where both files lie in the same way, they fit each other.
        let both = matches!(lie, Lie::Older | Lie::Missing).then_some(&[OBJECT, SUMS][..]);
        for parts in [&[OBJECT][..], &[SUMS]].into_iter().chain(both) {
            for reader in ["mount", "copy", "backup"] {
                let sim = Sim::new(primary.sim.shown());
                parts.iter().for_each(|part| tell(lie, &sim, &older, *part));
                let steps = try_lead(&sim).unwrap();
                let is_refused = match reader {
                    "mount" => unreadable(&steps, &primary.history.now) > 0,
                    "copy" => copy(&steps, None).is_err(),
                    _ => back_up(&steps).is_err(),
                };
                let is_known = steps.volume.damage().describe().is_some();
                assert!(is_refused && is_known, "{lie:?} in {parts:?}, {reader}");
                assert_eq!(steps.volume.read(Ino(3), 0, 999).unwrap(), [9; 600], "the other file is sound");
            }
        }
    }
}

#[test]
fn a_new_copy_heals_and_has_checksums_at_once() {
    let (primary, older) = written_twice();
    for lie in LIES {
        let old = Sim::new(primary.sim.shown());
        tell(lie, &old, &older, OBJECT);
        let new = copy(&primary.steps, Some(&old)).unwrap();
        let new = Sim::new(new.disk().after(|_| false));
        let steps = try_lead(&new).unwrap();
        check_equal(&steps, &new, &primary.history.now);
        tell(lie, &new, &older, OBJECT);
        assert!(unreadable(&steps, &primary.history.now) > 0, "{lie:?}");
    }
}

#[test]
fn a_fault_in_another_file_is_noticed_or_harmless() {
    let (mut primary, older) = written_twice();
    apply(&mut primary, (0..8).map(|number| write(2, 100 + number * 700, 5, 300)));
    primary.run(&[Step::MaintainLog]);
    let segments = primary.sim.list(Folder::Segments).unwrap().into_iter().map(CopyFile::Segment);
    let notes = ["durable", "applied"].map(CopyFile::Control);
    let mut refused = 0;
    for part in segments.chain(notes).chain([CHECKPOINT, CopyFile::Merges]) {
        for lie in LIES {
            let sim = Sim::new(primary.sim.shown());
            tell(lie, &sim, &older, part);
            match try_lead(&sim) {
                Ok(steps) => {
                    let errors = unreadable(&steps, &primary.history.now);
                    assert!(errors == 0 || part == CopyFile::Merges, "{lie:?} in {part:?}");
                    steps.volume.with_tree(|tree| assert_eq!(*tree, primary.history.now.tree));
                }
                Err(VolumeError::Damaged { .. } | VolumeError::Missing(_)) => refused += 1,
                Err(error) => panic!("{lie:?} in {part:?}: {error}"),
            }
        }
    }
    assert!(refused >= 18, "the checkpoint and two segments are needed: {refused}");
}

#[test]
fn damage_in_old_log_is_not_taken_for_a_fault_of_the_standby() {
    let (mut primary, older) = written_twice();
    apply(&mut primary, [write(2, 0, 3, 1024)]);
    let standby = open(&Sim::new(primary.sim.shown()));
    let end = standby.volume.log_end().lsn;
    apply(&mut primary, [write(2, 0, 4, 1024), write(2, 0, 5, 1024)]);
    tell(Lie::Flip, &primary.sim, &older, CopyFile::Segment(end / TUNING.segment_size + 1));
    let ((here, there), name) = (tokio::io::duplex(1 << 16), "b".parse().unwrap());
    let receive = trine_volume::replication::receive_log(&standby.volume, Epoch(2), here, || ());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (sent, _) =
        runtime.block_on(async { tokio::join!(send_log(&primary.steps.volume, &name, there), receive) });
    assert!(matches!(sent, Err(VolumeError::Damaged { .. })), "{sent:?}");
    assert!(primary.steps.volume.damage().describe().is_some());
}

#[test]
fn a_partial_change_blesses_no_damage_whenever_the_power_fails() {
    for op in
        [write(2, 1100, 7, 50), write(2, 900, 7, 200), clear(2, 1100, 50, Growth::Keeps), resize(2, 1400)]
    {
        let (mut primary, _) = written_twice();
        primary.sim.flip(OBJECT, 1300);
        let (mut disk, first) = (primary.sim.disk(), primary.sim.count());
        apply(&mut primary, [op.clone(), write(2, 1200, 8, 10)]);
        assert!(primary.steps.volume.damage().describe().is_some(), "{op:?}");
        for call in &primary.sim.calls()[first..] {
            disk.call(call);
            power_loss_states(&disk, 6, 10, &mut Random(5), |image| {
                let steps = try_lead(&Sim::new(image)).unwrap();
                assert_eq!(steps.volume.read(FILE, 1300, 1), Err(Errno::IO), "{op:?}");
                assert!(steps.volume.read(FILE, 0, 1024).is_ok(), "{op:?}");
            });
        }
        apply(&mut primary, [write(2, 1024, 9, 512)]);
        assert_eq!(unreadable(&primary.steps, &primary.history.now), 0, "the sector is replaced");
    }
}

#[test]
fn what_a_crash_has_torn_is_no_damage_for_a_copy_that_is_made_at_once() {
    let (mut primary, _) = written_twice();
    apply(&mut primary, [write(2, 0, 3, 1024), write(2, 2000, 4, 100), unlink("b", false)]);
    power_loss_states(&primary.sim.disk(), 0, 20, &mut Random(5), |image| {
        let sim = Sim::new(image);
        let steps = open(&sim);
        // No standby acknowledges, so no log is applied.
        steps.volume.promote(Epoch(3)).unwrap();
        let new = copy(&steps, None).unwrap();
        assert_eq!(steps.volume.damage().describe(), None);
        let standby = open(&new);
        let mut log = vec![0; 1 << 16];
        let length = steps.volume.read_log(standby.volume.log_end().lsn, &mut log).unwrap();
        standby.volume.receive(&log[..length]).unwrap();
        lead(&standby, 9);
        check_equal(&standby, &new, &primary.history.now);
        sim.flip(OBJECT, 5000);
        assert!(copy(&steps, None).is_err());
    });
}

/// The disk as it is if a version without checksums has worked on it since it was `before`.
fn without_checksums(primary: &TestPrimary, before: Option<&Sim>, wrote_checkpoint: bool) -> Image {
    let sim = Sim::new(primary.sim.shown());
    sim.remove(CopyFile::Merges).unwrap();
    for part in [SUMS, CopyFile::Sums(Ino(3))] {
        replace(&sim, part, &before.map(|before| bytes_of(before, part)).unwrap_or_default());
    }
    if wrote_checkpoint {
        // A snapshot has the checkpoint in the form without checksums.
        let after = primary.steps.volume.position();
        let mut snapshot = primary.steps.volume.snapshot(after, 1 << 16).unwrap().unwrap();
        let mut chunks = std::iter::from_fn(|| snapshot.next_chunk().unwrap());
        let chunk = chunks.find(|chunk| matches!(chunk.file, CopyFile::Control(_))).unwrap();
        replace(&sim, CHECKPOINT, &chunk.bytes);
    }
    sim.shown()
}

#[test]
fn checksums_that_an_older_version_has_left_behind_are_no_damage() {
    for wrote_checkpoint in [false, true] {
        let (mut primary, _) = written_twice();
        let before = Sim::new(primary.sim.shown());
        apply(
            &mut primary,
            [write(2, 100, 5, 1500), resize(2, 7000), write(3, 10, 6, 10), write(2, 50, 6, 99)],
        );
        let image = without_checksums(&primary, Some(&before), wrote_checkpoint);
        let (_, sim, history) = check_recovery(image.clone(), &primary.history, usize::MAX - 1, 9);
        let mut disk = image.disk();
        for call in sim.calls() {
            disk.call(&call);
            power_loss_states(&disk, 3, 3, &mut Random(5), |image| {
                let sim = Sim::new(image);
                let steps = open(&sim);
                lead(&steps, 10);
                check_equal(&steps, &sim, &history.now);
            });
        }
    }
}

#[test]
fn an_older_volume_gets_its_checksums_while_it_serves_whenever_the_power_fails() {
    let (mut primary, older) = written_twice();
    let image = without_checksums(&primary, None, true);
    primary.sim = Sim::new(image.clone());
    primary.steps = open(&primary.sim);
    primary.history = primary.history.clone_at(primary.history.end, &primary.history.now);
    primary.lead(3).unwrap();
    let mut steps_done = 0;
    loop {
        apply(&mut primary, [write(2, 300, steps_done, 300), write(3, 512, steps_done, 88)]);
        if !primary.steps.backfill().unwrap() {
            break;
        }
        steps_done += 1;
        if steps_done % 2 == 0 {
            primary.run(&SAVE);
            let again = try_lead(&Sim::new(primary.sim.disk().after(|_| false))).unwrap();
            let left = std::iter::from_fn(|| again.backfill().unwrap().then_some(())).count();
            assert_eq!(
                left + usize::from(steps_done),
                4,
                "each file takes two steps, and none is done twice"
            );
        }
    }
    assert_eq!(steps_done, 4);
    let mut disk = image.disk();
    for (made, call) in (1..).zip(primary.sim.calls()) {
        disk.call(&call);
        power_loss_states(&disk, 3, 3, &mut Random(5), |image| {
            let sim = Sim::new(image);
            let steps = open(&sim);
            let model = primary.history.at(steps.volume.log_end(), made).unwrap();
            lead(&steps, 9);
            while steps.backfill().unwrap() {}
            check_equal(&steps, &sim, model);
            tell(Lie::Flip, &sim, &older, OBJECT);
            assert_eq!(unreadable(&steps, model), 1);
        });
    }
}
