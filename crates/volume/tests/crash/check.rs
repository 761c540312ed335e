//! Checks of the state after a crash.

use std::sync::Arc;
use std::time::Duration;

use trine_protocol::{Epoch, SyncSetting};
use trine_volume::steps::SteppedVolume;
use trine_volume::{Folder, Grade, Ino, LogMark, MountBackend, Storage, Tuning, VolumeSettings};

use crate::model::{History, Model, epoch};
use crate::sim::{Image, Sim};

/// Small sizes, so that a short script reaches every boundary.
pub(crate) const TUNING: Tuning = Tuning {
    segment_size: 1024,
    mark_interval: 300,
    checkpoint_interval: 1,
    apply_batch: 1,
    read_size: 200,
    apply_delay: Duration::ZERO,
};
pub(crate) const SETTINGS: VolumeSettings =
    VolumeSettings { grade: Grade::Disk, retain: 4096, is_lazy: false };

pub(crate) fn open(sim: &Sim) -> SteppedVolume {
    SteppedVolume::open(Arc::new(sim.clone()), SETTINGS, TUNING).unwrap()
}

/// Begins to write the log in a new epoch, and applies the whole log.
pub(crate) fn lead(steps: &SteppedVolume, number: u64) {
    steps.volume.promote(Epoch(number)).unwrap();
    steps.volume.set_sync(&SyncSetting::Alone);
    while steps.apply().unwrap() {}
    let progress = *steps.volume.progress().borrow();
    assert_eq!(progress.applied, progress.end, "not all is applied");
}

/// Checks that tree, content and objects are equal to the model.
pub(crate) fn check_equal(steps: &SteppedVolume, sim: &Sim, model: &Model) {
    steps.volume.with_tree(|tree| assert_eq!(tree, &model.tree));
    for (ino, content) in &model.content {
        let found = steps.volume.read(*ino, 0, usize::MAX).unwrap();
        assert!(found == *content, "the content of {ino:?} is another: {}", differ(&found, content));
    }
    assert_eq!(steps.volume.damage().describe(), None);
    for number in sim.list(Folder::Sums).unwrap() {
        assert!(model.tree.size(Ino(number)).is_some(), "the checksums of {number} are strays");
    }
    for number in sim.list(Folder::Objects).unwrap() {
        let size = model.tree.size(Ino(number));
        let length = sim.length(trine_volume::CopyFile::Object(Ino(number))).unwrap();
        assert!(size.is_some(), "{number} is a stray");
        assert!(length <= size, "{number} has {length:?} bytes of {size:?}");
    }
}

/// Checks that the tree and the log are as expected, whatever operations were refused.
pub(crate) fn check_unchanged(primary: &crate::primary::TestPrimary) {
    primary.steps.volume.with_tree(|tree| assert_eq!(tree, &primary.history.now.tree));
    assert_eq!(primary.steps.volume.log_end(), primary.history.end);
}

fn differ(found: &[u8], expected: &[u8]) -> String {
    let at = found.iter().zip(expected).position(|(a, b)| a != b);
    format!("{} bytes of {}, first at {at:?}", found.len(), expected.len())
}

/// Opens the volume after a crash, twice, and writes the log in a new epoch. Returns the end of the log after
/// the crash, the disk, and the new history.
pub(crate) fn check_recovery(
    image: Image,
    history: &History,
    calls: usize,
    number: u64,
) -> (LogMark, Sim, History) {
    let sim = Sim::new(image);
    let steps = open(&sim);
    let end = steps.volume.log_end();
    let acked_length = history.acked_length(calls);
    assert!(end.lsn >= acked_length, "{} of the log is there, {acked_length} was acknowledged", end.lsn);
    let model = history.at(end, calls).unwrap_or_else(|| panic!("no log ends like {end:?}"));
    // The part of the log that the volume claims to keep must be there.
    let first = steps.volume.log_start();
    for mark in history.between(first, end.lsn, calls).into_iter().filter(|_| history.one_log()).step_by(5) {
        let found = steps
            .volume
            .checksum_at(mark.lsn)
            .unwrap_or_else(|e| panic!("the log is kept from {first} on: {e}"));
        assert_eq!(found, Some(mark.check), "the log is kept from {first} on");
    }
    let lineage = steps.volume.lineage();
    drop(steps);
    let steps = open(&sim);
    assert_eq!(steps.volume.log_end(), end, "the second opening differs");
    assert_eq!(steps.volume.lineage(), lineage);
    lead(&steps, number);
    let mut history = history.clone_at(end, model);
    history.wrote(&epoch(number), steps.volume.log_end());
    check_equal(&steps, &sim, &history.now);
    // The recovered state must last: writes a checkpoint, and opens the volume from it.
    steps.maintain_log().unwrap();
    let point = steps.begin_checkpoint().unwrap();
    steps.write_checkpoint(&point).unwrap();
    let again = open(&sim);
    assert_eq!(again.volume.log_end(), steps.volume.log_end());
    let progress = *again.volume.progress().borrow();
    assert_eq!(progress.applied, progress.end);
    (end, sim, history)
}
