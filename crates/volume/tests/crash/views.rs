//! A view is the replica's volume at one point plus the view's own changes, whatever the log does later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use trine_volume::steps::SteppedVolume;
use trine_volume::{
    DirectoryStorage, FileKind, Folder, Growth, Ino, MAX_VIEWS, MountBackend, Op, ReplicaVolume, Storage,
    Tree, Tuning, VolumeError, VolumeSettings, VolumeView,
};

use crate::check::{TUNING, lead};
use crate::model::{Model, clear, epoch, make, rename, reserve, resize, unlink, write};
use crate::power_loss::Random;
use crate::primary::empty;
use crate::sim::{Fault, Image, Sim};
use crate::test_disk::TestDisk;

const NAMES: [&str; 3] = ["a", "b", "c"];
const BLOCK: u64 = 4096;

fn index(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

/// A number below `blocks` blocks, often at the edge of a block.
fn near_an_edge(random: &mut Random, blocks: u64) -> u64 {
    random.below(blocks) * BLOCK + [0, 1, BLOCK - 1, random.below(BLOCK)][index(random.below(4))]
}

fn random_op(tree: &Tree, random: &mut Random) -> Op<'static> {
    let (name, other) = (NAMES[index(random.below(3))], NAMES[index(random.below(3))]);
    let Ok(Ino(ino)) = tree.lookup(Ino::ROOT, name.as_bytes()) else {
        return make(tree.next().0, name, FileKind::File);
    };
    let (offset, length) = (near_an_edge(random, 5), near_an_edge(random, 2).max(1));
    match random.below(20) {
        0 => unlink(name, random.below(2) == 0),
        1 if name != other => rename(name, other),
        2..=4 => resize(ino, offset),
        5 => clear(ino, offset, length, Growth::Grows),
        6 => clear(ino, offset, length, Growth::Keeps),
        7 => reserve(ino, offset, length),
        _ => write(ino, offset, u8::try_from(1 + random.below(255)).unwrap(), index(length)),
    }
}

/// A primary, its log, and the state of its volume at the end of each entry.
struct Source {
    primary: SteppedVolume,
    log: Vec<u8>,
    states: Vec<(u64, Model)>,
}

impl Source {
    fn new() -> Self {
        let tuning = Tuning { segment_size: 1 << 16, ..TUNING };
        let primary = SteppedVolume::open(Arc::new(Sim::new(empty())), VolumeSettings::default(), tuning);
        let mut this = Self { primary: primary.unwrap(), log: Vec::new(), states: Vec::new() };
        lead(&this.primary, 2);
        this.record(Model::new());
        this
    }

    fn now(&self) -> &Model {
        &self.states.last().unwrap().1
    }

    fn at(&self, lsn: u64) -> &Model {
        &self.states.iter().find(|(end, _)| *end == lsn).expect("no entry ends there").1
    }

    fn change(&mut self, op: &Op<'static>) {
        self.primary.volume.change(|_| Ok((op.clone(), ()))).unwrap();
        let mut model = self.now().clone();
        model.apply(op);
        self.record(model);
    }

    fn change_at_random(&mut self, random: &mut Random) {
        self.change(&random_op(&self.now().tree, random));
    }

    fn record(&mut self, model: Model) {
        let volume = &self.primary.volume;
        volume.flush().unwrap();
        while self.primary.apply().unwrap() {}
        self.log.extend(volume.read_committed(self.log.len() as u64, u64::MAX).unwrap().unwrap());
        assert_eq!(self.log.len() as u64, volume.log_end().lsn);
        self.states.push((volume.log_end().lsn, model));
    }

    /// Writes a snapshot to `disk`, and calls `meanwhile` after each chunk.
    fn snapshot(&mut self, disk: &dyn Storage, mut meanwhile: impl FnMut(&mut Self)) {
        let volume = &self.primary.volume;
        let mut snapshot = volume.snapshot(volume.position(), 1 << 13).unwrap().unwrap();
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            disk.write(chunk.file, chunk.offset, &chunk.bytes).unwrap();
            meanwhile(self);
        }
    }

    /// Gives the replica at most `max` further bytes of the log.
    fn feed(&self, replica: &mut ReplicaVolume, max: usize) {
        let from = replica.log_end();
        let rest = &self.log[index(from)..];
        replica.apply(from, &rest[..rest.len().min(max)]).unwrap();
    }

    /// Opens a view, and returns it with the state that it must have.
    fn open_view(&self, replica: &ReplicaVolume) -> (VolumeView, Model) {
        let view = replica.open_view(Arc::new(Sim::default()), None).unwrap();
        let mut model = self.at(view.position().offset).clone();
        model.apply(&epoch(99));
        (view, model)
    }
}

fn check_view((view, model): &(VolumeView, Model), random: &mut Random, seed: u64) {
    view.with_tree(|tree| assert_eq!(tree, &model.tree, "seed {seed}"));
    for (ino, content) in &model.content {
        assert!(view.read(*ino, 0, usize::MAX).unwrap() == *content, "seed {seed}: {ino:?} differs");
        let (offset, length) = (near_an_edge(random, 6), index(near_an_edge(random, 3)));
        let part = content.get(index(offset)..).unwrap_or_default();
        let expected = &part[..part.len().min(length)];
        assert!(view.read(*ino, offset, length).unwrap() == expected, "seed {seed}: {ino:?} at {offset}");
    }
}

/// A source with some files, and the durable files of a snapshot that was made while they changed.
fn random_source(random: &mut Random) -> (Source, Image) {
    let (mut source, disk) = (Source::new(), Sim::default());
    (0..15).for_each(|_| source.change_at_random(random));
    source.snapshot(&disk, |source| source.change_at_random(random));
    (source, disk.shown())
}

/// A source whose file 2 has `length` bytes with the value 1, and a replica of it on `disk`.
fn replica_with_a_file(disk: Arc<dyn Storage>, length: usize) -> (Source, ReplicaVolume) {
    let mut source = Source::new();
    source.change(&make(2, "a", FileKind::File));
    source.change(&write(2, 0, 1, length));
    source.snapshot(&*disk, |_| {});
    (source, ReplicaVolume::open(disk).unwrap())
}

#[test]
fn each_view_is_the_volume_at_its_point_with_its_own_changes() {
    for seed in 1..=60_u64 {
        let random = &mut Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let (mut source, base) = random_source(random);
        let disk = Sim::new(base);
        let mut replica = ReplicaVolume::open(Arc::new(disk.clone())).unwrap();
        let mut views = Vec::new();
        for _ in 0..150 {
            let chosen = index(random.below(2));
            match random.below(12) {
                0 | 1 if replica.is_consistent() && views.len() < MAX_VIEWS => {
                    views.push(source.open_view(&replica));
                }
                0 => assert!(replica.open_view(Arc::new(Sim::default()), None).is_err(), "seed {seed}"),
                2 if chosen < views.len() => drop(views.remove(chosen)),
                3..=6 if chosen < views.len() => {
                    let ((view, model), calls) = (&mut views[chosen], disk.count());
                    let op = random_op(&model.tree, random);
                    view.change(|_| Ok((op.clone(), ()))).unwrap();
                    model.apply(&op);
                    assert_eq!(disk.count(), calls, "seed {seed}: a view has changed the volume");
                }
                _ => {
                    source.change_at_random(random);
                    source.feed(&mut replica, index(random.below(12_000)));
                }
            }
            views.iter().for_each(|view| check_view(view, random, seed));
        }
        source.feed(&mut replica, usize::MAX);
        views.clear();
        for number in disk.list(Folder::Objects).unwrap() {
            assert!(source.now().tree.size(Ino(number)).is_some(), "seed {seed}: {number} is a stray");
        }
        check_view(&source.open_view(&replica), random, seed);
    }
}

#[test]
fn after_a_power_loss_the_first_view_is_exact_and_not_older() {
    for seed in 1..=10_u64 {
        let random = &mut Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let (mut source, base) = random_source(random);
        let disk = Sim::new(base.clone());
        let mut replica = ReplicaVolume::open(Arc::new(disk.clone())).unwrap();
        // The LSN of each view, after the number of calls that the disk had got before.
        let (mut opened, mut view) = (Vec::new(), None);
        for _ in 0..25 {
            source.change_at_random(random);
            source.feed(&mut replica, index(random.below(16_000)));
            match random.below(4) {
                0 => replica.checkpoint().unwrap(),
                1 if replica.is_consistent() => {
                    view = Some(source.open_view(&replica));
                    opened.push((disk.count(), replica.position().offset));
                }
                _ => {}
            }
        }
        drop(view);
        let mut replayed = base.disk();
        for (made, call) in disk.calls().iter().enumerate() {
            replayed.call(call);
            let kept: Vec<bool> = (0..replayed.unsynced_pieces()).map(|_| random.below(2) == 0).collect();
            let mut replica = ReplicaVolume::open(Arc::new(Sim::new(replayed.after(|n| kept[n])))).unwrap();
            while !replica.is_consistent() {
                assert!(index(replica.log_end()) < source.log.len(), "seed {seed}: never consistent");
                source.feed(&mut replica, 3000);
            }
            let served = opened.iter().filter(|(calls, _)| *calls <= made + 1).map(|(_, lsn)| *lsn).max();
            assert!(replica.position().offset >= served.unwrap_or(0), "seed {seed}, call {made}");
            check_view(&source.open_view(&replica), random, seed);
        }
    }
}

#[test]
fn a_view_never_shows_what_the_log_writes_during_a_read() {
    const LENGTH: usize = 3 << 19;
    let folder = tempfile::tempdir().unwrap();
    let real = |name: &str| Arc::new(DirectoryStorage::open(folder.path().join(name)).unwrap());
    let (mut source, mut replica) = replica_with_a_file(real("volume"), LENGTH);
    let view = replica.open_view(real("view"), None).unwrap();
    (0..20).for_each(|n| source.change(&write(2, n * 5 * BLOCK + 7, 2, 5000)));
    source.change(&resize(2, 9));
    source.change(&unlink("a", false));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while index(replica.log_end()) < source.log.len() {
                source.feed(&mut replica, 5000);
            }
            done.store(true, Ordering::Release);
        });
        let mut is_last = false;
        while !is_last {
            is_last = done.load(Ordering::Acquire);
            assert!(view.read(Ino(2), 0, LENGTH).unwrap() == vec![1; LENGTH]);
        }
    });
}

#[test]
fn a_view_that_cannot_save_a_block_or_has_lost_its_volume_answers_nothing() {
    let (mut source, mut replica) = replica_with_a_file(Arc::new(Sim::default()), 100);
    let full = Sim::default();
    full.fail(Some(Fault::Full(0)));
    let broken = replica.open_view(Arc::new(full), None).unwrap();
    let other = replica.open_view(Arc::new(Sim::default()), Some((7, 8))).unwrap();
    assert!(other.with_tree(|tree| tree.iter().all(|(_, file)| (file.uid, file.gid) == (7, 8))));
    source.change(&write(2, 0, 2, 100));
    source.feed(&mut replica, usize::MAX);
    assert_eq!(broken.read(Ino(2), 0, 100), Err(Errno::IO));
    assert_eq!(other.read(Ino(2), 0, 100), Ok(vec![1; 100]));

    // A log that does not fit ends the replay, but not the views.
    assert!(matches!(replica.apply(replica.log_end(), &[0; 50]), Err(VolumeError::Replay { .. })));
    assert!(!replica.is_consistent() && replica.checkpoint().is_err());
    assert_eq!(other.read(Ino(2), 0, 100), Ok(vec![1; 100]));
    drop(replica);
    assert_eq!(other.read(Ino(2), 0, 100), Err(Errno::IO));
}

#[test]
fn a_full_disk_stops_the_log_and_the_writes_of_a_view_until_there_is_space() {
    let folder = tempfile::tempdir().unwrap();
    let tight = |name: &str| {
        Arc::new(TestDisk::almost_full(DirectoryStorage::open(folder.path().join(name)).unwrap()))
    };
    let (below, above) = (tight("volume"), tight("view"));
    let (mut source, mut replica) = replica_with_a_file(below.clone(), 100);
    let view = replica.open_view(above.clone(), None).unwrap();
    source.change(&write(2, 0, 2, 100));
    below.set_free(0);
    above.set_free(0);
    assert!(matches!(replica.apply(0, &source.log), Err(VolumeError::NoSpace(_))));
    assert_eq!(view.change(|_| Ok((write(2, 0, 3, 1), ()))), Err(Errno::NOSPC));
    below.set_free(1 << 30);
    source.feed(&mut replica, usize::MAX);
    assert_eq!(index(replica.position().offset), source.log.len());
    assert_eq!(view.read(Ino(2), 0, 100), Ok(vec![1; 100]));
}
