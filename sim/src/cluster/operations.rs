//! Runs in which planned operations of all kinds meet each other, and crashes.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::plan::{Alteration, Chore, Fault, Plan, Step, TargetNode};
use super::product::Product;
use super::world::{MS, World};

/// Everything of a run begins within this time, so that most of it overlaps.
const WINDOW_MS: u64 = 3000;

/// After this time, the reports show a crash, and each step that was admitted before has been taken.
const NOTICED_WITHIN: u64 = 3000 * MS;

/// Returns the plan of a seed, and the administrator's chores with their times.
#[must_use]
pub fn draw_operations(seed: u64, product: Product) -> (Plan, Vec<(u64, Chore)>) {
    let rng = &mut StdRng::seed_from_u64(seed ^ 0x6f70_6572);
    let (mut steps, mut chores, mut nodes) = (Vec::new(), Vec::new(), 3);
    // Some runs begin with a node that has been away for so long that the cluster knows.
    let start = if rng.random_bool(0.2) { NOTICED_WITHIN / MS + 500 } else { 0 };
    if start > 0 {
        let fault = Fault::PowerOff(TargetNode::Standby(rng.random_range(0..2)));
        steps.push(Step { at: 0, lasts: start + rng.random_range(1000..WINDOW_MS), fault });
    }
    let kinds = rng.random_range(2..=4);
    for kind in rand::seq::index::sample(rng, 11, kinds) {
        let (at, node) = (start + rng.random_range(0..WINDOW_MS), rng.random_range(0..3));
        let mut step = |lasts, fault| steps.push(Step { at, lasts, fault });
        match kind {
            0 => step(0, Fault::Switchover(None)),
            1 => step(0, Fault::Rebuild(node)),
            2 => step(rng.random_range(100..2000), Fault::Paused),
            3 => step(0, Fault::Alter(Alteration::Restart(1))),
            4 => {
                step(0, Fault::Alter(Alteration::Add(3)));
                step(0, Fault::Alter(Alteration::Remove(node)));
                nodes = 4;
            }
            5 => chores.push((at, Chore::Upgrade)),
            6 if !product.is_semisync() => chores.push((at, Chore::MajorUpgrade)),
            6 | 7 => chores.push((at, Chore::Rotate(rng.random_range(10_000_000..100_000_000)))),
            8 => chores.push((at, Chore::AvoidZone(node))),
            9 => chores.push((at, Chore::Drill(node))),
            _ => chores.push((at, Chore::BreakVolume(node))),
        }
    }
    for _ in 0..rng.random_range(1..=3) - u64::from(start > 0) {
        let who = TargetNode::Node(rng.random_range(0..3));
        let (fault, longest) = match rng.random_range(0..8) {
            0..=3 => (Fault::PowerOff(who), 2500),
            4 | 5 => (Fault::AgentKilled(who), 1500),
            6 => (Fault::DatabaseKilled(who), 20),
            _ => (Fault::AllOff(who, 0), 500),
        };
        steps.push(Step {
            at: start + rng.random_range(0..WINDOW_MS),
            lasts: rng.random_range(10..longest),
            fault,
        });
    }
    steps.sort_by_key(|step| step.at);
    chores.sort_by_key(|(at, _)| *at);
    let (priorities, base) = (vec![100; nodes], Plan::from_seed(seed).with_product(product));
    (Plan { nodes, acks: 1, available: false, priorities, sync: 3, steps, ..base }, chores)
}

impl World {
    pub(super) fn note_switchover(&mut self, i: usize) {
        if self.last_copies.needed.as_ref().is_none_or(|(since, _)| self.now - since < NOTICED_WITHIN) {
            self.last_copies.handing_over = Some((i, self.machine(i).db.run_id));
        }
    }

    pub(super) fn check_last_copies(&mut self) {
        let works =
            self.machines.iter().enumerate().filter(|(_, m)| m.db.is_primary() || m.db.is_streaming());
        let now: Vec<_> = works.map(|(i, machine)| (i, machine.db.run_id)).collect();
        let has_ended = |(i, run): &&(usize, u64)| self.machines.get(*i).is_some_and(|m| m.db.run_id != *run);
        self.last_copies.needed = match self.last_copies.needed.take() {
            _ if now.len() > 2 || self.last_copies.is_excused => None,
            Some((_, needed)) if self.last_copies.handing_over.is_some_and(|run| needed.contains(&run)) => {
                None
            }
            Some((since, needed)) if self.now - since < NOTICED_WITHIN => {
                (needed == now).then_some((since, now))
            }
            Some((since, needed)) => match needed.iter().find(has_ended) {
                Some((i, _)) => return self.report_violation(format!("commits needed {}", self.name(*i))),
                None => Some((since, needed)).filter(|(_, needed)| now.iter().all(|n| needed.contains(n))),
            },
            None => (now.len() == 2).then_some((self.now, now)),
        };
    }
}
