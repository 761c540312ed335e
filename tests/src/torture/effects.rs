//! The proof that faults have taken effect. A fault counts only with evidence from its outcome, and a run
//! fails unless each planned kind of fault has counted.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::kind::{FaultKind, FaultTarget};
use super::plan::{PlannedFault, TortureStep};
use crate::cluster::Cluster;
use crate::disks::MountedDisk;
use crate::process::{self, Process};

/// How often a kind without an effect is repeated after the plan.
const MAX_REPEATS: u32 = 4;
/// How long the first repetition lasts, and how much longer each further one does.
const REPEAT_MS: u64 = 4000;
/// The pause between two looks for evidence.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The numbers of one kind of fault in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectCount {
    /// How often the steps of the plan had this kind.
    pub planned: u32,
    /// How often it was repeated alone after the plan, because it had not taken effect.
    pub repeated: u32,
    /// How often it has taken effect, in the plan or in a repetition.
    pub effective: u32,
    /// The role that it was last planned for.
    pub on: FaultTarget,
}

/// The numbers of each kind that a run has planned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectCounts(pub BTreeMap<FaultKind, EffectCount>);

impl EffectCounts {
    /// Counts the faults of a step, of which the kinds in `effective` have taken effect.
    pub(super) fn add(&mut self, step: &TortureStep, is_repeat: bool, effective: &[FaultKind]) {
        for fault in &step.faults {
            let none = EffectCount { planned: 0, repeated: 0, effective: 0, on: step.on };
            let count = self.0.entry(fault.kind).or_insert(none);
            count.on = step.on;
            count.planned += u32::from(!is_repeat);
            count.repeated += u32::from(is_repeat);
            count.effective += u32::from(effective.contains(&fault.kind));
        }
    }

    /// Returns a step with only a kind that has not taken effect yet. In the plan, its step may have been too
    /// short, or another fault may have been in its way.
    pub(super) fn next_repeat(&self) -> Option<TortureStep> {
        let (kind, count) = self.0.iter().find(|(_, c)| c.effective == 0 && c.repeated < MAX_REPEATS)?;
        let salt = count.repeated;
        Some(TortureStep {
            on: count.on,
            salt,
            faults: vec![PlannedFault { kind: *kind, salt }],
            hold_ms: REPEAT_MS * u64::from(salt + 1),
            rest_ms: 0,
            until_healthy: true,
        })
    }

    /// Names the kinds that have never taken effect. `None`: there is no such kind.
    pub(super) fn problem(&self) -> Option<String> {
        let idle = self.0.iter().filter(|(_, count)| count.effective == 0);
        let names: Vec<&str> = idle.map(|(kind, _)| kind.description()).collect();
        (!names.is_empty()).then(|| format!("these faults have never taken effect: {}", names.join("; ")))
    }
}

/// Gets the flag that ends the step, and sets its second argument as soon as the fault has taken effect.
type Watcher<'a> = Box<dyn FnOnce(&AtomicBool, &mut bool) -> Result<()> + Send + 'a>;

/// Finds out, while a step lasts, whether one of its faults takes effect.
pub struct FaultEvidence<'a>(Watcher<'a>);

impl<'a> FaultEvidence<'a> {
    /// For a fault that needs continuous work. Another fault may cut the work short at any moment.
    pub(super) fn of_work(work: impl FnOnce(&AtomicBool, &mut bool) -> Result<()> + Send + 'a) -> Self {
        Self(Box::new(work))
    }

    /// Looks until the effect shows, or the step is over.
    pub(super) fn when(shows: impl Fn() -> Result<bool> + Send + 'a) -> Self {
        Self::of_work(move |stop, has_effect| {
            loop {
                let seen = shows();
                *has_effect = matches!(seen, Ok(true));
                if !*has_effect {
                    thread::sleep(POLL_INTERVAL);
                }
                if *has_effect || stop.load(Ordering::Relaxed) {
                    return seen.map(drop);
                }
            }
        })
    }

    /// Returns whether the fault has taken effect, at the latest soon after `stop` is set.
    pub(super) fn watch(self, kind: FaultKind, stop: &AtomicBool) -> bool {
        let mut has_effect = false;
        if let Err(e) = (self.0)(stop, &mut has_effect) {
            eprintln!("{} was cut short: {e:#}", kind.description());
        }
        has_effect
    }
}

/// Processes that existed before a fault.
#[derive(Debug)]
pub(super) struct Victims(Vec<u32>);

impl Victims {
    pub(super) fn of(pids: impl IntoIterator<Item = u32>) -> Self {
        Self(pids.into_iter().filter(|pid| Process::alive(*pid)).collect())
    }

    pub(super) fn of_nodes(cluster: &Cluster, nodes: &[&str]) -> Self {
        Self::of(nodes.iter().flat_map(|node| cluster.node(node).processes()).map(|p| p.pid))
    }

    pub(super) fn are_gone(&self) -> bool {
        !self.0.is_empty() && !self.0.iter().any(|pid| Process::alive(*pid))
    }

    /// One is enough, because a database that waits for the mount of its stopped agent can't stop.
    pub(super) fn are_stopped(&self) -> bool {
        process::all().iter().any(|p| p.state == 'T' && self.0.contains(&p.pid))
    }
}

/// Runs `cause`, and returns a check whether the rules that it has added have dropped a packet. The rules of
/// the step's other faults do not count.
pub(super) fn with_dropped_packets<'a, F: FnOnce() -> Result<String>>(
    cluster: &'a Cluster,
    cause: F,
) -> Result<(String, FaultEvidence<'a>)> {
    let before = cluster.switch().drop_counters()?;
    let what = cause()?;
    let after = cluster.switch().drop_counters()?;
    let evidence = FaultEvidence::when(move || {
        let now = cluster.switch().drop_counters()?;
        let mut machines = now.iter().zip(before.iter().zip(&after));
        Ok(machines.any(|(now, (from, to))| now.iter().take(to.len()).skip(from.len()).any(|n| *n > 0)))
    });
    Ok((what, evidence))
}

/// Runs something that may hang in a thread of its own. `None`: it has not ended in time.
pub(super) fn within<T: Send + 'static>(
    limit: Duration,
    what: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, results) = mpsc::channel();
    thread::spawn(move || {
        let _ = sender.send(None);
        let _ = sender.send(Some(what()));
    });
    // On a busy machine, the thread may start late.
    let _ = results.recv();
    results.recv_timeout(limit).ok().flatten()
}

/// Whether a change on this disk waits. The change leaves no trace.
pub(super) fn blocks_writes(disk: &MountedDisk) -> bool {
    let at = disk.at().to_owned();
    within(POLL_INTERVAL, move || fs::set_permissions(&at, fs::metadata(&at)?.permissions())).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_without_an_effect_is_repeated_alone_and_then_fails_the_run() {
        use FaultKind::{Isolated, NodeLost, Switchover};
        let faults = [NodeLost, Isolated, Switchover].map(|kind| PlannedFault { kind, salt: 7 }).to_vec();
        let on = FaultTarget::Standby;
        let step = TortureStep { on, salt: 0, faults, hold_ms: 200, rest_ms: 0, until_healthy: false };
        let mut counts = EffectCounts::default();
        counts.add(&step, false, &[NodeLost]);
        assert!(counts.problem().unwrap().ends_with(": isolated; switchover"));
        let mut repeated = Vec::new();
        while let Some(step) = counts.next_repeat() {
            assert!(step.on == on && step.faults.len() == 1 && step.hold_ms >= REPEAT_MS, "{step:?}");
            repeated.push(step.faults[0].kind);
            counts.add(&step, true, &[Switchover]);
        }
        assert_eq!(repeated, [Isolated, Isolated, Isolated, Isolated, Switchover]);
        assert_eq!(counts.0[&Switchover], EffectCount { planned: 1, repeated: 1, effective: 1, on });
        assert!(counts.problem().unwrap().ends_with("never taken effect: isolated"));
        counts.add(&step, false, &[Isolated]);
        assert_eq!(counts.problem(), None);
    }
}
