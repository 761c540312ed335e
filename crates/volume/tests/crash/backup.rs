//! A snapshot of a copy that changes, with the log up to any later point, is the volume at this point.

use std::sync::Arc;

use trine_protocol::{Epoch, Position, SyncSetting};
use trine_volume::steps::SteppedVolume;
use trine_volume::{
    CopyFile, FileKind, Growth, Ino, LogReplay, MountBackend, Op, Storage, Volume, VolumeError,
    VolumeSnapshot,
};

use crate::check::{check_equal, lead, open};
use crate::model::{IDENTITY, Model, clear, epoch, make, rename, reserve, resize, unlink, write};
use crate::power_loss::Random;
use crate::primary::{TestPrimary, empty};
use crate::sim::Sim;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const CHUNK_SIZE: usize = 256;
const NEW_IDENTITY: u64 = 815;

/// A primary that writes at random, and a standby that ships the log.
struct Pair {
    primary: TestPrimary,
    standby: SteppedVolume,
    standby_disk: Sim,
    random: Random,
    /// The log that the standby has shipped, from LSN 0 on.
    shipped: Vec<u8>,
    /// Each acknowledged end of the log, with the state of the volume.
    syncs: Vec<(u64, Model)>,
}

/// The files of a snapshot, and the range of the log that they need.
struct Base {
    disk: Sim,
    start: u64,
    end: u64,
}

fn index(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

impl Pair {
    fn new(seed: u64) -> Self {
        let standby_disk = Sim::new(empty());
        let (standby, random) = (open(&standby_disk), Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15)));
        let (shipped, syncs) = (Vec::new(), Vec::new());
        let mut this = Self { primary: TestPrimary::new(2), standby, standby_disk, random, shipped, syncs };
        (0..20).for_each(|_| this.step());
        this
    }

    fn random_op(&mut self) -> Op<'static> {
        let (tree, random) = (&self.primary.history.now.tree, &mut self.random);
        let (name, other) = (NAMES[index(random.below(4))], NAMES[index(random.below(4))]);
        let Ok(Ino(ino)) = tree.lookup(Ino::ROOT, name.as_bytes()) else {
            return make(tree.next().0, name, FileKind::File);
        };
        let (offset, length) = (random.below(3000), 1 + random.below(600));
        match random.below(20) {
            0 => unlink(name, random.below(2) == 0),
            1 if name != other => rename(name, other),
            2..=4 => resize(ino, offset),
            5 | 6 => clear(ino, offset, length, Growth::Grows),
            7 => reserve(ino, offset, length),
            _ => write(ino, offset, u8::try_from(1 + random.below(255)).unwrap(), index(length)),
        }
    }

    /// Writes and acknowledges some operations. The standby ships them, and applies a part of its log.
    fn step(&mut self) {
        for _ in 0..=self.random.below(2) {
            let op = self.random_op();
            self.primary.change(&op).unwrap();
        }
        assert!(self.primary.sync());
        while self.primary.steps.apply().unwrap() {}
        let end = self.primary.history.end.lsn;
        self.syncs.push((end, self.primary.history.now.clone()));
        let volume = &self.standby.volume;
        let new = self.primary.steps.volume.read_committed(volume.log_end().lsn, end).unwrap().unwrap();
        assert_eq!(volume.receive(&new).unwrap(), new.len());
        volume.flush().unwrap();
        volume.set_commit(end);
        while (self.shipped.len() as u64) < end {
            let from = self.shipped.len() as u64;
            let piece = volume.read_committed(from, from + 1 + self.random.below(900)).unwrap().unwrap();
            assert!(!piece.is_empty());
            self.shipped.extend(piece);
        }
        for _ in 0..self.random.below(5) {
            self.standby.apply().unwrap();
        }
        if self.random.below(4) == 0 {
            self.standby.write_checkpoint(&self.standby.begin_checkpoint().unwrap()).unwrap();
            self.standby.maintain_log().unwrap();
        }
    }

    /// Begins a new epoch, and opens the standby's copy again.
    fn restart(&mut self) {
        let next = self.primary.steps.volume.position().epoch.next();
        self.primary.steps = open(&self.primary.sim);
        self.primary.lead(next.0).unwrap();
        while self.primary.steps.apply().unwrap() {}
        self.standby = open(&self.standby_disk);
        self.step();
    }

    fn begin_snapshot(&mut self) -> VolumeSnapshot {
        let after = self.primary.steps.volume.position();
        loop {
            match self.standby.volume.snapshot(after, CHUNK_SIZE).unwrap() {
                Some(snapshot) => return snapshot,
                None => self.step(),
            }
        }
    }

    /// Makes a snapshot on the standby, while the log goes on.
    fn base(&mut self) -> Base {
        let (mut snapshot, disk) = (self.begin_snapshot(), Sim::default());
        let mut last = None;
        self.step();
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            let place = Some((chunk.file.relative_path(), chunk.offset));
            assert!(place > last, "{place:?} after {last:?}");
            last = place;
            if !chunk.bytes.is_empty() {
                disk.write(chunk.file, chunk.offset, &chunk.bytes).unwrap();
            }
            self.step();
        }
        Base { disk, start: snapshot.start(), end: snapshot.end().unwrap() }
    }

    /// Replays the log up to `to` onto a copy of the base, in pieces that begin and end anywhere.
    fn replay(&mut self, base: &Base, to: u64) -> Result<(Sim, LogReplay), VolumeError> {
        let disk = Sim::new(base.disk.shown());
        let mut replay = LogReplay::open(Arc::new(disk.clone()))?;
        let mut from = base.start.saturating_sub(self.random.below(50));
        while from < to {
            let end = to.min(from + 1 + self.random.below(2000));
            replay.apply(from, &self.shipped[index(from)..index(end)])?;
            from = end;
        }
        Ok((disk, replay))
    }
}

#[test]
fn each_sync_after_a_snapshot_is_restored_exactly() {
    for seed in 1..=25 {
        let mut pair = Pair::new(seed);
        let mut bases = Vec::new();
        for _ in 0..2 {
            bases.push(pair.base());
            pair.restart();
        }
        for base in &bases {
            let first = pair.syncs.partition_point(|(lsn, _)| *lsn < base.end);
            for round in 0..6 {
                let later = if round == 0 { 0 } else { pair.random.below((pair.syncs.len() - first) as u64) };
                let (lsn, mut model) = pair.syncs[first + index(later)].clone();
                // A part of the next entry changes nothing.
                let to = (lsn + pair.random.below(12)).min(pair.shipped.len() as u64);
                let (disk, replay) = pair.replay(base, to).unwrap();
                assert_eq!(Volume::read_identity(&disk).unwrap(), None, "a copy before the end");
                assert_eq!(replay.finish(NEW_IDENTITY).unwrap().offset, lsn, "seed {seed}");
                // The power fails, and nothing survives that was not synced.
                let disk = Sim::new(disk.disk().after(|_| false));
                let restored = open(&disk);
                assert_eq!(restored.volume.identity(), NEW_IDENTITY);
                let mut epochs = pair.primary.steps.volume.lineage().begins().to_vec();
                epochs.retain(|(_, begin)| *begin < lsn);
                assert_eq!(restored.volume.lineage().begins(), epochs);
                lead(&restored, 99);
                model.apply(&epoch(99));
                check_equal(&restored, &disk, &model);
            }
        }
    }
}

#[test]
fn a_short_a_damaged_and_a_foreign_log_make_no_copy() {
    let mut pair = Pair::new(7);
    let base = pair.base();
    let is_refused = |result: Result<(), VolumeError>| matches!(result, Err(VolumeError::Replay { .. }));
    let (disk, short) = pair.replay(&base, base.end - 1).unwrap();
    assert!(is_refused(short.finish(NEW_IDENTITY).map(drop)));
    assert_eq!(Volume::read_identity(&disk).unwrap(), None);

    let (_, mut replay) = pair.replay(&base, base.start).unwrap();
    assert!(is_refused(replay.apply(base.start + 1, &pair.shipped[index(base.start) + 1..])), "a gap");

    for at in (base.start..base.end).step_by(97) {
        pair.shipped[index(at)] ^= 1;
        let restored = pair.replay(&base, base.end).and_then(|(_, replay)| replay.finish(NEW_IDENTITY));
        assert!(is_refused(restored.map(drop)), "byte {at}");
        pair.shipped[index(at)] ^= 1;
    }

    let mut other = Pair::new(8);
    while (other.shipped.len() as u64) < base.end {
        other.step();
    }
    let restored = other.replay(&base, base.end).and_then(|(_, replay)| replay.finish(NEW_IDENTITY));
    assert!(is_refused(restored.map(drop)));
}

#[test]
fn only_log_that_is_acknowledged_kept_and_intact_is_shipped() {
    let mut pair = Pair::new(3);
    while pair.standby.volume.log_start() == 0 {
        pair.step();
    }
    let (standby, primary) = (pair.standby.volume.clone(), pair.primary.steps.volume.clone());
    let (start, end) = (standby.log_start(), standby.log_end().lsn);
    assert_eq!(standby.read_committed(start - 1, end).unwrap(), None);
    assert_eq!(standby.read_committed(start, u64::MAX).unwrap().unwrap(), pair.shipped[index(start)..]);

    primary.set_sync(&SyncSetting::Wait);
    pair.primary.change(&make(pair.primary.history.now.tree.next().0, "new", FileKind::File)).unwrap();
    assert!(!pair.primary.sync());
    assert_eq!(primary.read_committed(end - 1, u64::MAX).unwrap().unwrap().len(), 1);
    assert_eq!(primary.read_committed(end, u64::MAX).unwrap(), Some(Vec::new()));

    let segment = crate::check::TUNING.segment_size;
    pair.standby_disk.flip(CopyFile::Segment((end - 1) / segment), index((end - 1) % segment));
    assert!(matches!(standby.read_committed(start, end), Err(VolumeError::Damaged { .. })));
}

#[test]
fn a_copy_that_is_behind_or_closed_gives_no_snapshot() {
    let mut pair = Pair::new(5);
    let mut snapshot = pair.begin_snapshot();
    let volume = &pair.standby.volume;
    let now = volume.position();
    for after in [Position { offset: now.offset + 1, ..now }, Position { epoch: Epoch(9), offset: 0 }] {
        assert!(volume.snapshot(after, CHUNK_SIZE).unwrap().is_none(), "{after:?}");
    }
    volume.close("a new copy replaces this copy");
    assert!(matches!(snapshot.next_chunk(), Err(VolumeError::Closed)));
}

#[test]
fn the_files_get_the_user_of_the_new_machine() {
    let mut pair = Pair::new(9);
    let base = pair.base();
    let (disk, mut replay) = pair.replay(&base, base.end).unwrap();
    replay.change_owner((7, 8)).unwrap();
    replay.finish(IDENTITY).unwrap();
    let restored = open(&disk);
    lead(&restored, 99);
    assert!(restored.volume.with_tree(|tree| tree.iter().all(|(_, file)| (file.uid, file.gid) == (7, 8))));
}
