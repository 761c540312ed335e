//! Restores times and positions of a run from the store, and compares them with what the clients were told.
//!
//! A restored list must be a beginning of the final list. So one number describes a restore: the length of
//! its list. [`expected`] says which lengths are right.

mod copy;
mod expected;
mod stored_log;
mod targets;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use trine_history::list::Append;
use trine_platform::{BootClock, Clock};

use self::copy::RestoredCopy;
use self::expected::ExpectedList;
use self::stored_log::StoredLog;
use self::targets::Target;
use super::engine::TestedEngine;
use super::record::{RestoreResult, TargetKind};
use crate::store::{TestStore, damage_and_wait, wait_restorable};
use crate::wait::now_ns;
use crate::{Cluster, Options};

/// The number of restores that run at the same time.
const PARALLEL_RESTORES: usize = 2;

/// One of this many restores becomes a cluster of three nodes, whatever the database is.
const CLUSTER_EVERY: usize = 20;

/// A restore lacks no value that was acknowledged this long before its time, in milliseconds.
/// Faults delay the marks, and no fault lasts as long.
const MAX_LACK_MS: u64 = 15_000;

/// The kinds of objects that are deleted, one after the other.
const DELETED_OBJECTS: [&str; 6] = ["/pack-", "/log/", "/epochs/", "/index-", "/store.json", "/bases/"];

/// The store of a run, and the restores from it.
#[derive(Clone, Copy, Debug)]
pub struct Restores<'a> {
    /// The store that the cluster uses.
    pub store: &'a TestStore,
    /// The number of random times and positions that are restored.
    pub count: usize,
    /// The number of ends of epochs that are restored, each with the positions before and after it. `None`:
    /// all of them.
    pub epoch_ends: Option<usize>,
    /// Whether the plan has faults of the store and of the shipper, and base backups. The run then ends
    /// with deleted objects.
    pub has_faults: bool,
}

/// What the clients of a run have done.
pub(super) struct FinishedRun<'a> {
    pub(super) engine: TestedEngine,
    pub(super) seed: u64,
    /// When the clients began, in nanoseconds since boot. This time can be restored.
    pub(super) start: u64,
    pub(super) appends: &'a [Append],
    /// The list at the end of the run.
    pub(super) list: &'a [u64],
}

impl Restores<'_> {
    /// Adds the settings for the store to the options of a cluster.
    #[must_use]
    pub fn options(self, options: Options) -> Options {
        // A test restore would fail on a disk that a fault has filled.
        self.store.options(options).set("store.verify_every_h=0")
    }

    /// Restores each target. Gives `report` the result, or the problem, as soon as it is known.
    pub(super) fn check(
        self,
        cluster: &Cluster,
        run: &FinishedRun<'_>,
        report: &mut dyn FnMut(Result<RestoreResult>),
    ) -> Result<()> {
        let end_ms = BootClock.wall_ms();
        let boot_ms = end_ms - now_ns() / 1_000_000;
        wait_restorable(cluster)?;
        self.store.json(cluster, &["backup", "verify"])?;
        let log = StoredLog::open(self.store, boot_ms + run.start / 1_000_000..=end_ms)?;
        let expected = ExpectedList::new(run, boot_ms, run.engine.stamps(cluster)?, log.epoch_ends())?;
        let targets = targets::choose(self, run.seed, &log, expected.stamps())?;
        let judge = |number: usize, target: &Target| {
            let as_cluster = number.is_multiple_of(CLUSTER_EVERY);
            let mut to = target.text.clone();
            if let Some(sides) = target.sides {
                self.check_refusal(cluster, &to, sides.map(|side| log.format(side)))?;
                to = log.format(target.offset);
            }
            let copy = RestoredCopy::make(self.store, cluster, run.engine, &to, number, as_cluster)?;
            compare(target, &copy, run.list, &log, &expected)
        };
        let (next, (sender, results)) = (AtomicUsize::new(0), mpsc::channel());
        thread::scope(|scope| {
            for sender in vec![sender; PARALLEL_RESTORES] {
                let (next, targets, judge) = (&next, &targets, &judge);
                scope.spawn(move || {
                    let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                    for (number, target) in numbers.map_while(|number| Some((number, targets.get(number)?))) {
                        let result = judge(number, target).with_context(|| format!("--to {}", target.text));
                        let _ = sender.send(result);
                    }
                });
            }
            results.into_iter().for_each(&mut *report);
        });
        // This fault comes last, because it destroys the times that were restored above.
        for (part, number) in DELETED_OBJECTS.into_iter().zip(targets.len()..).filter(|_| self.has_faults) {
            report(
                self.delete_and_restore(cluster, run, part, number)
                    .with_context(|| format!("{part} deleted")),
            );
        }
        Ok(())
    }

    /// Deletes all objects of one kind. After the cluster's own repair, a restore must have the whole list.
    fn delete_and_restore(
        self,
        cluster: &Cluster,
        run: &FinishedRun<'_>,
        part: &str,
        number: usize,
    ) -> Result<RestoreResult> {
        damage_and_wait(cluster, || self.store.delete(part))?;
        let copy = RestoredCopy::make(self.store, cluster, run.engine, "latest", number, false)?;
        let (length, kind) = (run.list.len(), TargetKind::Position);
        ensure!(
            copy.list == run.list,
            "the restored list has {} values, not these {length}",
            copy.list.len()
        );
        let target = format!("latest, after {part} was deleted");
        Ok(RestoreResult {
            kind,
            target,
            length,
            allowed: (length, length),
            lack_ms: None,
            is_refused: false,
        })
    }

    /// Checks that a restore to `time` is refused, and names both `sides`.
    fn check_refusal(self, cluster: &Cluster, time: &str, sides: [String; 2]) -> Result<()> {
        let output = self.store.trine(cluster, &["restore", "--dry-run", "--to", time])?;
        let said = String::from_utf8_lossy(&output.stderr);
        let names_both = sides.iter().all(|side| said.contains(side));
        ensure!(output.status.code() == Some(3) && names_both, "{sides:?} are not named: {said}");
        Ok(())
    }
}

/// Checks a restored copy. `list` is the final list.
fn compare(
    target: &Target,
    copy: &RestoredCopy,
    list: &[u64],
    log: &StoredLog,
    expected: &ExpectedList,
) -> Result<RestoreResult> {
    ensure!(list.starts_with(&copy.list), "the restored list is not a beginning of the real one");
    let position = log.format(target.offset);
    ensure!(position.ends_with(&copy.position), "the restore reports {}, not {position}", copy.position);
    let (length, lengths) = (copy.list.len(), expected.lengths(target.offset, log.times_of(target.offset)?));
    ensure!(lengths.contains(&length), "{position} has {length} values instead of {lengths:?}");
    let mut lack_ms = None;
    if let Some(time_ms) = target.time_ms {
        if target.sides.is_none() {
            ensure!(copy.time_ms.is_some_and(|ms| ms <= time_ms), "the restore reports {:?}", copy.time_ms);
            ensure!(length <= expected.sent_by(time_ms), "a value was sent after the target");
        }
        let lack = expected.lack_ms(length, time_ms);
        ensure!(lack <= MAX_LACK_MS, "a value is missing that was acknowledged {lack} ms before the target");
        lack_ms = Some(lack);
    }
    let is_refused = target.sides.is_some();
    let (kind, target, allowed) = (target.kind, target.text.clone(), lengths.into_inner());
    Ok(RestoreResult { kind, target, length, allowed, lack_ms, is_refused })
}
