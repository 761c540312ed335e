//! The state of an open volume: the progress of its log, and who waits for which LSN.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use trine_protocol::{Epoch, Moment, NodeName, SyncSetting};

use crate::comparisons::{Comparisons, CopyDigest};
use crate::sync_timer::SyncTimer;
use crate::unapplied::Unapplied;
use crate::{DiskSpace, Lineage, Tree};

/// When a standby counts as having a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// Once the commit is on the standby's disk.
    #[default]
    Disk,
    /// Once the standby has received the commit. This is faster, but commits are lost if the power fails in
    /// both zones at the same time.
    Memory,
}

/// The progress of a standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StandbyAck {
    /// The standby has received the log up to here, in bytes.
    pub received: u64,
    /// The standby has the log on its disk up to here, in bytes.
    pub durable: u64,
    /// The space on the standby's disk.
    pub room: DiskSpace,
}

/// Log that nobody waits for is made durable once there are this many bytes of it.
const FLUSH_THRESHOLD: u64 = 4 << 20;

/// Acknowledged log is applied at once if there are this many bytes of it. Smaller amounts are applied a
/// little later, together with the log that follows.
const APPLY_THRESHOLD: u64 = 1 << 20;

/// A standby counts as slow after it has lacked acknowledged log for this long. Other standbys have
/// acknowledged this log, so no commit waits for the slow one. So this value only affects which nodes an
/// election may have to ask. A broken stream is noticed after about the same time.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// A slow standby counts as keeping up again once it receives the missing log within this time. The value is
/// lower than [`SLOW_AFTER`], so that a standby does not switch between the two states all the time.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// A standby, as the primary knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeStandby {
    /// The progress that the standby has reported.
    pub acked: StandbyAck,
    /// The number of the newest stream to the standby. Messages from older streams are ignored, and so is
    /// their end.
    stream: u64,
    /// Set while the standby lacks acknowledged log: the LSN that was acknowledged when this began, and the
    /// time.
    behind: Option<(u64, Moment)>,
    slow: bool,
}

impl VolumeStandby {
    /// A standby that has just connected. It counts as slow until it has everything that is acknowledged now.
    fn new(acked: StandbyAck, stream: u64, commit: u64, grade: Grade) -> Self {
        Self { acked, stream, behind: None, slow: acked.lsn(grade) < commit }
    }

    /// Updates the standby's state after the log is acknowledged up to `commit`. Even a standby that keeps up
    /// is late again and again, but only for a moment.
    fn update_lag(&mut self, commit: u64, grade: Grade, now: Moment) {
        let has = self.acked.lsn(grade);
        let took = match self.behind {
            Some((upto, _)) if has < upto => return,
            Some((_, since)) => now.since(since),
            None => Duration::ZERO,
        };
        if has >= commit {
            // The standby has everything. The state must change now, because the next report may come much
            // later.
            (self.slow, self.behind) = (false, None);
            return;
        }
        let keeps_up = self.behind.is_some() && took < CATCH_UP_TIME;
        self.slow = took >= SLOW_AFTER || self.slow && !keeps_up;
        self.behind = Some((commit, now));
    }

    /// Whether the standby is behind, and has been behind for some time.
    #[must_use]
    pub fn is_slow(&self, now: Moment) -> bool {
        self.slow || self.behind.is_some_and(|(_, since)| now.since(since) >= SLOW_AFTER)
    }
}

impl StandbyAck {
    /// The LSN that counts for the sync rule.
    fn lsn(&self, grade: Grade) -> u64 {
        match grade {
            Grade::Disk => self.durable,
            Grade::Memory => self.received,
        }
    }
}

/// Called once the log is acknowledged, or with an error if the volume is closed.
pub(crate) type SyncCallback = Box<dyn FnOnce(Result<(), Errno>) + Send>;

/// The progress of the log, as LSNs. Published to everybody who waits for an LSN.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogProgress {
    /// The end of the written log.
    pub end: u64,
    /// Somebody waits until the log is acknowledged up to here.
    pub wanted: u64,
    /// The log is on this node's disk up to here.
    pub durable: u64,
    /// The log is acknowledged up to here: every later primary has this part.
    pub commit: u64,
    /// The log is applied to the files up to here.
    pub applied: u64,
    /// The volume is closed: it accepts no change and answers no read.
    pub closed: bool,
}

/// The state that only the primary has.
#[derive(Debug)]
pub(crate) struct PrimaryState {
    pub(crate) epoch: Epoch,
    /// The end of the epoch's first entry. Earlier entries are acknowledged only together with this entry,
    /// because this primary can't complete the acknowledgements of an earlier primary.
    pub(crate) first_entry_end: u64,
    /// The tree after the last operation in the log.
    pub(crate) tree: Tree,
    pub(crate) unapplied: Unapplied,
    /// The standbys that take the log.
    pub(crate) standbys: BTreeMap<NodeName, VolumeStandby>,
    pub(crate) comparisons: Comparisons,
}

#[derive(derive_more::Debug)]
#[debug("State({progress:?})")]
pub(crate) struct State {
    pub(crate) progress: LogProgress,
    pub(crate) lineage: Lineage,
    pub(crate) primary: Option<PrimaryState>,
    pub(crate) setting: SyncSetting,
    pub(crate) grade: Grade,
    /// Callbacks, by the LSN that they wait for and a unique number.
    pub(crate) waiters: BTreeMap<(u64, u64), SyncCallback>,
    pub(crate) sync_timer: SyncTimer,
    pub(crate) last_id: u64,
    /// The end of the log when the progress was last published.
    pub(crate) published_end: u64,
    /// Somebody waits until the log is applied up to here.
    pub(crate) apply_wanted: u64,
    /// The log has begun a new segment.
    pub(crate) new_segment: bool,
    /// The thread that applies the log is idle. It must be woken for any log that can be applied.
    pub(crate) applier_idle: bool,
    /// The space on this node's disk when it was last checked, minus what has been written since.
    pub(crate) disk_space: DiskSpace,
    /// The disk has too little space to take more log.
    pub(crate) disk_full: bool,
    /// The LSNs from which on the log must be kept, by the number of the reader that needs the log.
    pub(crate) pins: BTreeMap<u64, u64>,
    /// On a standby: the results of comparisons that are not sent yet, each with the end of the entry that
    /// asked for the comparison.
    pub(crate) digests: Vec<(u64, CopyDigest)>,
    /// Why the volume was closed.
    pub(crate) close_reason: Option<String>,
    /// The volume was closed because the copy is damaged, or differs from the primary's copy.
    pub(crate) corrupt: bool,
    /// The volume was closed because of an error.
    pub(crate) failed: bool,
}

impl State {
    /// Whether somebody waits until the log is durable, or much log is not durable yet.
    pub(crate) fn is_flush_due(&self) -> bool {
        let p = self.progress;
        p.wanted.min(p.end) > p.durable || p.end >= p.durable + FLUSH_THRESHOLD
    }

    /// The LSN up to which the log may be applied.
    pub(crate) fn apply_limit(&self) -> u64 {
        self.progress.commit.min(self.progress.durable)
    }

    pub(crate) fn is_apply_possible(&self) -> bool {
        self.apply_limit() > self.progress.applied
    }

    /// Whether there is log to apply that somebody waits for, or much log to apply.
    pub(crate) fn is_apply_due(&self) -> bool {
        let applied = self.progress.applied;
        self.is_apply_possible()
            && (applied < self.apply_wanted || self.apply_limit() >= applied + APPLY_THRESHOLD)
    }

    /// Adds a standby that begins to take the log, or a new stream to it. Returns the number of the stream.
    pub(crate) fn add_standby(&mut self, node: &NodeName, acked: StandbyAck) -> u64 {
        self.last_id += 1;
        let (stream, commit, grade) = (self.last_id, self.progress.commit, self.grade);
        let Some(primary) = self.primary.as_mut() else { return stream };
        // The standby may have missed questions that were sent over an older stream.
        primary.comparisons.remove_standby(node);
        match primary.standbys.get_mut(node) {
            Some(follower) => (follower.acked, follower.stream) = (acked, stream),
            None => {
                primary.standbys.insert(node.clone(), VolumeStandby::new(acked, stream, commit, grade));
            }
        }
        stream
    }

    /// Records the progress that a standby reports.
    pub(crate) fn update_standby(&mut self, node: &NodeName, stream: u64, acked: StandbyAck) {
        let follower = self.primary.as_mut().and_then(|l| l.standbys.get_mut(node));
        if let Some(follower) = follower.filter(|f| f.stream == stream) {
            follower.acked = acked;
        }
    }

    /// Handles the end of a stream. Returns true if this was the newest stream to the standby. The standby
    /// then no longer takes the log.
    pub(crate) fn remove_standby(&mut self, node: &NodeName, stream: u64) -> bool {
        let Some(primary) = self.primary.as_mut() else { return false };
        if primary.standbys.get(node).is_none_or(|f| f.stream != stream) {
            return false;
        }
        primary.standbys.remove(node);
        primary.comparisons.remove_standby(node);
        true
    }

    /// Computes again how far the log is acknowledged. Removes and returns the callbacks that have waited for
    /// this.
    pub(crate) fn advance_commit(&mut self, now: Moment) -> Vec<SyncCallback> {
        let commit = self.new_commit();
        if let Some(commit) = commit {
            self.progress.commit = commit;
        }
        self.sync_timer.update(self.progress.durable, self.progress.commit, now);
        for follower in self.primary.iter_mut().flat_map(|l| l.standbys.values_mut()) {
            follower.update_lag(self.progress.commit, self.grade, now);
        }
        let Some(commit) = commit else { return Vec::new() };
        let later = self.waiters.split_off(&(commit + 1, 0));
        std::mem::replace(&mut self.waiters, later).into_values().collect()
    }

    /// Returns how far the log is acknowledged, if that is further than before.
    fn new_commit(&self) -> Option<u64> {
        let primary = self.primary.as_ref()?;
        let others = match &self.setting {
            SyncSetting::Wait => 0,
            SyncSetting::Alone => u64::MAX,
            SyncSetting::Any { acks, standbys } => {
                let has = |follower: &VolumeStandby| follower.acked.lsn(self.grade);
                let mut far: Vec<u64> =
                    standbys.iter().filter_map(|s| primary.standbys.get(s).map(has)).collect();
                far.sort_unstable_by(|a, b| b.cmp(a));
                acks.checked_sub(1).and_then(|nth| far.get(nth)).copied().unwrap_or(0)
            }
        };
        let commit = others.min(self.progress.durable);
        (commit >= primary.first_entry_end && commit > self.progress.commit).then_some(commit)
    }

    /// Closes the volume. Returns the callbacks of everybody who waits, to be called with an error.
    pub(crate) fn close(&mut self, why: &str) -> Vec<SyncCallback> {
        if !self.progress.closed {
            self.progress.closed = true;
            self.close_reason = Some(why.to_owned());
        }
        if let Some(primary) = &mut self.primary {
            primary.comparisons = Comparisons::default();
        }
        std::mem::take(&mut self.waiters).into_values().collect()
    }

    /// The space on this node's disk, without the files that operations may still create when they are
    /// applied: an object and its checksums.
    fn own_disk_space(&self) -> DiskSpace {
        let new_files = self.primary.as_ref().map_or(0, |l| 2 * l.unapplied.files());
        DiskSpace { files: self.disk_space.files.saturating_sub(new_files), ..self.disk_space }
    }

    /// The number of standbys that must have a commit, and the known disk space of the standbys that the sync
    /// rule names.
    fn standby_disk_space(&self) -> (usize, Vec<DiskSpace>) {
        let (Some(primary), SyncSetting::Any { acks, standbys }) = (&self.primary, &self.setting) else {
            return (0, Vec::new());
        };
        let rooms = standbys.iter().filter_map(|s| primary.standbys.get(s)).map(|f| f.acked.room);
        (*acks, rooms.filter(|r| r.total > 0).collect())
    }

    /// Whether the database may write `bytes` more. There must be space on this node, and on as many standbys
    /// as must have a commit. The disks of further standbys can be full.
    pub(crate) fn has_disk_space(&self, bytes: u64, new_file: bool) -> bool {
        self.is_true_of_needed_disks(|space| space.fits(bytes, new_file))
    }

    pub(crate) fn is_true_of_needed_disks(&self, fits: impl Fn(DiskSpace) -> bool) -> bool {
        let (acks, others) = self.standby_disk_space();
        fits(self.own_disk_space()) && others.iter().filter(|r| fits(**r)).count() >= acks.min(others.len())
    }

    /// The space that is reported to the database.
    pub(crate) fn common_disk_space(&self) -> DiskSpace {
        let (acks, mut others) = self.standby_disk_space();
        others.sort_unstable_by_key(|r| std::cmp::Reverse(r.free));
        others.truncate(acks);
        let least = |least: DiskSpace, room: DiskSpace| DiskSpace {
            total: least.total.min(room.total),
            free: least.free.min(room.free),
            files: least.files.min(room.files),
        };
        others.into_iter().fold(self.own_disk_space(), least)
    }

    /// The standbys that this primary can rely on. They take its log, are not far behind, and have disk
    /// space. Standbys without disk space are included only if there are too few others.
    pub(crate) fn usable_standbys(&self, now: Moment) -> BTreeMap<NodeName, VolumeStandby> {
        let Some(primary) = &self.primary else { return BTreeMap::new() };
        let quick = primary.standbys.iter().filter(|(_, f)| !f.is_slow(now));
        let quick: BTreeMap<NodeName, VolumeStandby> = quick.map(|(n, f)| (n.clone(), *f)).collect();
        let has_disk_space = |f: &VolumeStandby| f.acked.room.total == 0 || f.acked.room.fits(0, true);
        let needed = match &self.setting {
            SyncSetting::Any { acks, .. } => *acks,
            SyncSetting::Wait | SyncSetting::Alone => 1,
        };
        if quick.values().filter(|f| has_disk_space(f)).count() < needed {
            return quick;
        }
        quick.into_iter().filter(|(_, f)| has_disk_space(f)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(durable: u64) -> VolumeStandby {
        VolumeStandby::new(
            StandbyAck { received: durable + 5, durable, room: DiskSpace::default() },
            1,
            0,
            Grade::Disk,
        )
    }

    fn state(setting: SyncSetting, grade: Grade, acked: &[(&str, u64)]) -> State {
        let follower = |&(name, durable): &(&str, u64)| (name.parse().unwrap(), follower(durable));
        let primary = PrimaryState {
            epoch: Epoch(2),
            first_entry_end: 10,
            tree: Tree::default(),
            unapplied: Unapplied::default(),
            standbys: acked.iter().map(follower).collect(),
            comparisons: Comparisons::default(),
        };
        State {
            progress: LogProgress { durable: 100, ..LogProgress::default() },
            lineage: Lineage::new(Epoch(1)),
            primary: Some(primary),
            setting,
            grade,
            waiters: BTreeMap::new(),
            sync_timer: SyncTimer::default(),
            last_id: 0,
            published_end: 0,
            apply_wanted: 0,
            new_segment: false,
            applier_idle: false,
            disk_space: space(1 << 30, u64::MAX),
            disk_full: false,
            pins: BTreeMap::new(),
            digests: Vec::new(),
            close_reason: None,
            corrupt: false,
            failed: false,
        }
    }

    fn space(free: u64, files: u64) -> DiskSpace {
        DiskSpace { total: 1 << 40, free, files }
    }

    #[test]
    fn a_full_disk_matters_only_where_it_is_needed() {
        const MIB: u64 = 1 << 20;
        let now = Moment::ZERO;
        let with = |acks, b: DiskSpace, c: DiskSpace| {
            let mut state = state(any(acks, &["b", "c"]), Grade::Disk, &[("b", 90), ("c", 90)]);
            for (name, room) in [("b", b), ("c", c)] {
                state
                    .primary
                    .as_mut()
                    .unwrap()
                    .standbys
                    .get_mut(&name.parse().unwrap())
                    .unwrap()
                    .acked
                    .room = room;
            }
            state
        };
        let (full, empty, no_files) =
            (space(50 * MIB, u64::MAX), space(900 * MIB, u64::MAX), space(900 * MIB, 10));
        let usable =
            |state: &State| state.usable_standbys(now).into_keys().map(|n| n.to_string()).collect::<Vec<_>>();
        let one = with(1, full, empty);
        assert!(one.has_disk_space(MIB, true));
        assert_eq!((one.common_disk_space().free, usable(&one)), (900 * MIB, vec!["c".to_owned()]));
        let both = with(2, full, empty);
        assert!(!both.has_disk_space(1, false), "both must have it");
        assert_eq!((both.common_disk_space().free, usable(&both).len()), (50 * MIB, 2));
        assert!(!with(1, full, full).has_disk_space(1, false));
        // Without space for another file, existing files can still grow.
        let files = with(1, no_files, full);
        assert!(files.has_disk_space(MIB, false) && !files.has_disk_space(1, true));
        let mut own = with(1, empty, empty);
        own.disk_space = no_files;
        assert!(own.has_disk_space(MIB, false) && !own.has_disk_space(1, true));
    }

    fn commit(setting: SyncSetting, grade: Grade, acked: &[(&str, u64)]) -> u64 {
        let mut state = state(setting, grade, acked);
        state.advance_commit(Moment::ZERO);
        state.progress.commit
    }

    fn any(acks: usize, standbys: &[&str]) -> SyncSetting {
        SyncSetting::Any { acks, standbys: standbys.iter().map(|s| s.parse().unwrap()).collect() }
    }

    #[test]
    fn what_the_rule_says_is_acknowledged() {
        let far = [("b", 40), ("c", 60), ("d", 90)];
        assert_eq!(commit(any(1, &["b", "c"]), Grade::Disk, &far), 60);
        assert_eq!(commit(any(2, &["b", "c"]), Grade::Disk, &far), 40);
        assert_eq!(commit(any(1, &["b", "c"]), Grade::Memory, &far), 65);
        assert_eq!(commit(any(1, &["b", "e"]), Grade::Disk, &far), 40);
        assert_eq!(commit(any(2, &["b", "e"]), Grade::Disk, &far), 0, "one of them takes nothing");
        assert_eq!(commit(SyncSetting::Alone, Grade::Disk, &[]), 100);
        assert_eq!(commit(SyncSetting::Wait, Grade::Disk, &far), 0);
        assert_eq!(commit(any(1, &["b"]), Grade::Disk, &[("b", 500)]), 100, "not beyond this node's disk");
        assert_eq!(
            commit(any(1, &["b"]), Grade::Disk, &[("b", 9)]),
            0,
            "not without the epoch's own first entry"
        );
    }

    #[test]
    fn one_that_falls_behind_is_slow_until_it_keeps_up_again() {
        let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
        // The acknowledged LSN grows by 1 each millisecond.
        let run = |from: u64, upto: u64, behind: u64, it: &mut VolumeStandby| {
            for ms in from..upto {
                it.acked.durable = it.acked.durable.max(ms.saturating_sub(behind));
                it.update_lag(ms, Grade::Disk, at(ms));
            }
            it.is_slow(at(upto))
        };
        let it = &mut VolumeStandby::new(StandbyAck::default(), 1, 0, Grade::Disk);
        assert!(!run(0, 5_000, 300, it), "a little behind, and always as much");
        assert!(!run(5_000, 6_600, 10_000, it) && run(6_600, 7_100, 10_000, it), "it has stopped");
        assert!(run(7_100, 20_000, 3_000, it), "far behind, and not more and more");
        assert!(run(20_000, 26_000, 1_500, it), "it comes nearer");
        assert!(!run(26_000, 30_000, 300, it));
        assert!(!run(30_000, 40_000, 1_500, it), "it does not go for less than it did not come back for");
        assert!(run(40_000, 45_000, 10_000, it), "it has stopped again");
        it.acked.durable = 44_999;
        it.update_lag(44_999, Grade::Disk, at(60_000));
        assert!(!it.is_slow(at(70_000)), "it has all, and nothing more comes");
        let again = &mut VolumeStandby::new(StandbyAck::default(), 1, 40_000, Grade::Disk);
        assert!(run(40_000, 40_100, 40_000, again), "one that comes back with little");
        assert!(!run(40_100, 42_000, 0, again));
    }
}
