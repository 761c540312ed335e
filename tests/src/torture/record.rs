//! The results of a run, in numbers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::effects::EffectCounts;
use super::engine::TestedEngine;
use super::kind::{FaultKind, FaultTarget};

/// The length of the time slots in which availability is measured, in nanoseconds.
const SLOT_NS: u64 = 100_000_000;

/// The result of one step of the plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StepResult {
    /// The number of the step, from 1.
    pub number: usize,
    /// The role of the affected node.
    pub on: Option<FaultTarget>,
    /// The kinds of the faults.
    pub kinds: Vec<FaultKind>,
    /// The kinds that have taken effect.
    #[serde(default)]
    pub effective: Vec<FaultKind>,
    /// Whether the step comes after the plan, and repeats a kind that had not taken effect.
    #[serde(default)]
    pub is_repeat: bool,
    /// What exactly was done.
    pub did: Vec<String>,
    /// Whether the cluster was still being repaired when the step began.
    pub hurried: bool,
    /// When the step began, in seconds since the run began.
    pub at_s: f64,
    /// How long the faults lasted, in seconds.
    pub lasted_s: f64,
    /// The time from the end of the faults until the cluster was healthy, in seconds. `None`: the run did not
    /// wait for this.
    pub repaired_s: Option<f64>,
    /// The longest time between two acknowledged writes of one client, within the step, in seconds.
    pub pause_s: f64,
    /// The epochs before and after the step.
    pub epochs: (u64, u64),
    /// The beginning and the end of the step, in nanoseconds since boot. The pauses are computed from these
    /// times.
    #[serde(skip)]
    pub window_ns: (u64, u64),
}

impl StepResult {
    /// The label under which the report counts the step.
    #[must_use]
    pub fn label(&self) -> String {
        match (self.kinds.as_slice(), self.on) {
            _ if self.hurried => "before the last was repaired".to_owned(),
            ([kind], Some(FaultTarget::Cluster) | None) => kind.description().to_owned(),
            ([kind], Some(role)) => format!("{}, {}", kind.description(), role.name()),
            ([_, _], _) => "two at once".to_owned(),
            _ => "three or more at once".to_owned(),
        }
    }

    /// The place of this label in the report's table.
    #[must_use]
    pub fn rank(&self) -> (usize, Option<FaultKind>, Option<FaultTarget>) {
        let single = if let [kind] = self.kinds.as_slice() { Some(*kind) } else { None };
        match single {
            _ if self.hurried => (9, None, None),
            Some(kind) => (0, Some(kind), self.on),
            None => (self.kinds.len().min(3), None, None),
        }
    }
}

/// Why a target was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetKind {
    /// A random time.
    Time,
    /// A random position.
    Position,
    /// The end of an epoch, or the position before or after it.
    EpochEnd,
}

/// A restore that has passed its checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreResult {
    /// Why the target was restored.
    pub kind: TargetKind,
    /// The argument of `--to`.
    pub target: String,
    /// The length of the restored list.
    pub length: usize,
    /// The least and the greatest length that the checks allow.
    pub allowed: (usize, usize),
    /// For a time: how long before this time the first missing value was acknowledged, in milliseconds.
    pub lack_ms: Option<u64>,
    /// Whether the time was refused because its marks are lost. The later of its two states was restored.
    #[serde(default)]
    pub is_refused: bool,
}

/// The results of a whole run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TortureRecord {
    /// The tested database.
    #[serde(default)]
    pub engine: TestedEngine,
    /// The seed of the plan.
    pub seed: u64,
    /// When the run began.
    pub began: String,
    /// The machine, and the tested versions.
    pub machine: String,
    /// The number of faults, without repetitions.
    pub faults: usize,
    /// How often each kind of fault was planned, and has taken effect.
    #[serde(default)]
    pub effects: EffectCounts,
    /// How long the run took, in seconds.
    pub seconds: f64,
    /// The number of acknowledged writes.
    pub writes: usize,
    /// The number of answered reads.
    pub reads: usize,
    /// The number of writes whose outcome no client knows.
    pub unknown: usize,
    /// The share of the slots of 100 ms in which the worst client had a write acknowledged.
    pub availability: f64,
    /// That client's pauses of more than 0.1 s, in seconds, the longest first.
    pub pauses_s: Vec<f64>,
    /// The number of errors that clients received, by kind.
    pub errors: BTreeMap<String, u64>,
    /// The restores from the store that have passed their checks.
    #[serde(default)]
    pub restored: Vec<RestoreResult>,
    /// The problems that were found. Empty: all checks passed.
    pub wrong: Vec<String>,
    /// All steps.
    pub steps: Vec<StepResult>,
}

/// Converts nanoseconds to seconds, with a precision of a millisecond.
#[must_use]
pub fn seconds(ns: u64) -> f64 {
    let ms = (ns / 1_000_000) as f64;
    ms / 1e3
}

/// Returns `part` as a share of `all`.
fn share(part: usize, all: usize) -> f64 {
    part as f64 / all.max(1) as f64
}

impl TortureRecord {
    /// Computes the pauses and the availability from the times of each client's acknowledged writes, which
    /// must be in order.
    pub fn measure(&mut self, clients: &[Vec<u64>]) {
        for step in &mut self.steps {
            let (from, to) = step.window_ns;
            // A step lasts until each client has written again, so a later end is that of the next step.
            let gaps = clients.iter().flat_map(|at| at.windows(2)).filter(|w| (from..=to).contains(&w[1]));
            step.pause_s = seconds(gaps.map(|w| w[1] - w[0]).max().unwrap_or(0));
        }
        let times = || clients.iter().flatten();
        let (Some(first), Some(last)) = (times().min(), times().max()) else { return };
        let used_slots =
            |own: &[u64]| own.chunk_by(|a, b| (a - first) / SLOT_NS == (b - first) / SLOT_NS).count();
        let Some(worst) = clients.iter().min_by_key(|own| used_slots(own)) else { return };
        self.pauses_s = worst.windows(2).map(|w| w[1] - w[0]).filter(|g| *g > SLOT_NS).map(seconds).collect();
        self.pauses_s.sort_by(|a, b| b.total_cmp(a));
        let all = usize::try_from((last - first) / SLOT_NS + 1).unwrap_or(usize::MAX);
        self.availability = share(used_slots(worst), all);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn a_pause_belongs_to_the_step_that_it_falls_into() {
        let step = |from, to| StepResult { window_ns: (from * MS, to * MS), ..StepResult::default() };
        let mut r =
            TortureRecord { steps: vec![step(100, 900), step(2000, 2100)], ..TortureRecord::default() };
        let lucky: Vec<u64> = (1..44).map(|number| number * 50 * MS).collect();
        r.measure(&[lucky, [50, 90, 850, 900, 1500, 2050, 2090, 2190].map(|ms| ms * MS).into()]);
        assert_eq!(r.steps.iter().map(|s| s.pause_s).collect::<Vec<_>>(), [0.76, 0.55]);
        assert_eq!(r.pauses_s, [0.76, 0.6, 0.55]);
    }

    #[test]
    fn availability_is_the_share_of_slots_with_a_write() {
        let mut r = TortureRecord::default();
        r.measure(&[[0, 50, 250, 310, 420].map(|ms| ms * MS).into()]);
        assert!((r.availability - 0.8).abs() < 1e-9, "{}", r.availability);
    }

    #[test]
    fn steps_are_counted_by_kind_and_role() {
        let mut s = StepResult {
            kinds: vec![FaultKind::NodeLost],
            on: Some(FaultTarget::Primary),
            ..StepResult::default()
        };
        assert_eq!(s.label(), "node lost, primary");
        s.kinds.push(FaultKind::Switchover);
        assert_eq!(s.label(), "two at once");
        s.hurried = true;
        assert_eq!(s.label(), "before the last was repaired");
    }
}
