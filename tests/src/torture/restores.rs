//! Restores random times of a run from the store, and compares them with what the clients were told.

use std::collections::HashMap;

use anyhow::{Context as _, Result, ensure};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore as _, SeedableRng as _};
use trine_history::OperationOutcome;
use trine_history::list::Append;
use trine_platform::{BootClock, Clock};

use super::engine::TestedEngine;
use super::workload::read_list;
use crate::store::{TestStore, wait_restorable};
use crate::wait::now_ns;
use crate::{Cluster, Options};

/// A restore may lack what was acknowledged this long before the time that it reports, in nanoseconds. The
/// primary reads the end of its log first, and its clock after that.
const SAMPLE_DELAY_NS: u64 = 1_000_000_000;

/// The precision of the conversion between the two clocks, in nanoseconds.
const CLOCK_ERROR_NS: u64 = 5_000_000;

/// The store of a run, and the number of restores from it.
#[derive(Clone, Copy, Debug)]
pub struct Restores<'a> {
    /// The store that the cluster uses.
    pub store: &'a TestStore,
    /// The number of random times that are restored.
    pub count: usize,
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
    /// Restores each time into a new cluster. Returns one sentence for each problem.
    pub(super) fn check(
        self,
        cluster: &Cluster,
        run: &FinishedRun<'_>,
        say: &mut dyn FnMut(&str),
    ) -> Result<Vec<String>> {
        let end = now_ns();
        wait_restorable(cluster)?;
        let boot_ms = BootClock.wall_ms() - now_ns() / 1_000_000;
        let mut random = ChaCha8Rng::seed_from_u64(run.seed);
        let mut wrong = Vec::new();
        for _ in 0..self.count {
            let asked = run.start + random.next_u64() % (end - run.start);
            let target = jiff::Timestamp::from_millisecond((boot_ms + asked / 1_000_000).try_into()?)?;
            let (reported_ms, restored) = self.restore(cluster, run.engine, &target.to_string())?;
            let reported = reported_ms.saturating_sub(boot_ms) * 1_000_000;
            let early_ms = asked.saturating_sub(reported) / 1_000_000;
            say(&format!("          restored {target}, {early_ms} ms earlier: {} values", restored.len()));
            wrong.extend(flaw(run, &restored, reported, asked).map(|flaw| format!("--to {target}: {flaw}")));
        }
        let listed = self.store.json(cluster, &["backup", "list"])?;
        let windows = listed.get("restorable").and_then(|windows| windows.as_array()).map_or(0, Vec::len);
        wrong.extend((windows != 1).then(|| format!("the store has a gap: {listed}")));
        Ok(wrong)
    }

    /// Returns the time that the restore reports, and the list in the restored cluster.
    fn restore(self, cluster: &Cluster, engine: TestedEngine, target: &str) -> Result<(u64, Vec<u64>)> {
        let options = Options { disks: Vec::new(), ..engine.options()? };
        let restored = Cluster::create("restored", &options)?;
        restored.init(&options)?;
        let config = restored.config("n1");
        let summary =
            self.store.json(cluster, &["restore", "--to", target, "--config", &config.to_string_lossy()])?;
        let time_ms = summary.pointer("/point/time_ms").and_then(serde_json::Value::as_u64);
        restored.nodes().iter().try_for_each(|node| restored.start_node(&node.name))?;
        let status = restored.wait_healthy().with_context(|| restored.describe())?;
        ensure!(status.alarms.is_empty(), "the restored cluster has alarms: {:?}", status.alarms);
        Ok((time_ms.context("the restore reports no time")?, read_list(&restored, engine)?.1))
    }
}

/// What is wrong with a restored list. `reported` is the time of its state, and `asked` the time of the
/// target, both in nanoseconds since boot.
fn flaw(run: &FinishedRun<'_>, restored: &[u64], reported: u64, asked: u64) -> Option<String> {
    if !run.list.starts_with(restored) {
        return Some("the restored list is not a beginning of the real one".to_owned());
    }
    let places: HashMap<u64, usize> = run.list.iter().copied().zip(0..).collect();
    run.appends.iter().find_map(|Append { value, span }| {
        let is_there = places.get(value).is_some_and(|place| *place < restored.len());
        if is_there && span.asked > asked + CLOCK_ERROR_NS {
            return Some(format!("{value} was written after the target"));
        }
        let is_owed =
            matches!(span.outcome, OperationOutcome::Answered(at) if at + SAMPLE_DELAY_NS < reported);
        (is_owed && !is_there).then(|| format!("{value} was acknowledged before the target, and is missing"))
    })
}

#[cfg(test)]
mod tests {
    use trine_history::Span;

    use super::*;

    #[test]
    fn a_missing_a_late_and_a_foreign_value_are_found() {
        let s = |seconds: u64| seconds * 1_000_000_000;
        let appends =
            [7, 8, 9].map(|value| Append { value, span: Span::answered(s(value * 10), s(value * 10 + 1)) });
        let run = FinishedRun {
            engine: TestedEngine::Postgres,
            seed: 0,
            start: 0,
            appends: &appends,
            list: &[7, 8, 9],
        };
        let at_85 = |restored: &[u64]| flaw(&run, restored, s(85), s(85)).unwrap_or_default();
        assert_eq!(at_85(&[7, 8]), "");
        assert!(at_85(&[7]).contains("missing"));
        assert!(at_85(&[7, 8, 9]).contains("after the target"));
        assert!(at_85(&[8]).contains("not a beginning"));
    }
}
