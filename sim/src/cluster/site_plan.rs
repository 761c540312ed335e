//! What happens to two sites and their store in one run.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::plan::{Chore, Fault, Plan, TargetNode};

/// What happens at one site. Durations are in milliseconds. A person repeats a refused command for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteEvent {
    /// A fault, with its duration.
    Fault(Fault, u64),
    /// The site does not reach the store.
    StoreAway(u64),
    /// Some of its requests to the store, and of their answers, are lost.
    StoreFlaky(u64),
    /// The store loses its newest piece of the log.
    LosePiece,
    /// The site gets a new key of the store. The other site gets it only when the run is mended.
    RotateKey,
    /// A planned operation.
    Chore(Chore),
    /// `trine follow --allow`.
    Allow,
    /// `trine demote`.
    Demote,
    /// `trine promote`.
    Promote,
    /// `trine follow`.
    Follow,
    /// `trine promote --accept-data-loss`.
    Force,
    /// `trine promote --accept-data-loss --ignore-store`.
    ForceWithoutStore,
    /// `trine failover --accept-data-loss --ignore-store`.
    Revive,
    /// `trine backup`.
    Backup,
    /// `trine restore --replace`. A run with this event has only site 0, and ends after the events.
    Replace,
}

/// The plan of a run with two sites. Site 0 leads at first, and site 1 follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitePlan {
    /// Each event after its time and its site, in the order of time.
    pub events: Vec<(u64, usize, SiteEvent)>,
    /// Whether site 1 has a bucket of its own, into which that of site 0 is replicated.
    pub follows_copy: bool,
}

/// Returns the machines and the events of a seed. Only in odd seeds does a person use force.
#[must_use]
pub fn draw_sites(seed: u64) -> (Plan, SitePlan) {
    use SiteEvent::{Demote, Follow, Force, ForceWithoutStore, Promote, Revive, RotateKey, StoreAway};
    use TargetNode::{Primary, Standby};
    let rng = &mut StdRng::seed_from_u64(seed ^ 0x7369_7465);
    let (mut events, mut start, mut leader) = (Vec::new(), 0, 0);
    for _ in 0..rng.random_range(2..=3) {
        let (other, soon, lasts) = (1 - leader, rng.random_range(0..600), rng.random_range(500..4000));
        let (any, fault) = (rng.random_range(0..2), SiteEvent::Fault);
        let kind = rng.random_range(0..if seed.is_multiple_of(2) { 9 } else { 15 });
        let episode = match kind {
            0..=2 => vec![(0, other, Promote), (soon, leader, Demote)],
            3 => vec![(0, leader, Demote), (2 * soon, leader, Promote), (soon, any, Promote)],
            // Only a standby that replays slowly has the last commits.
            4 | 5 => vec![
                (0, leader, fault(Fault::SlowReplay(Standby(0)), 3000 + lasts)),
                (0, leader, fault(Fault::PowerOff(Standby(1)), 1000 + soon)),
                (0, leader, StoreAway(1000 + soon)),
                (950 + soon, leader, fault(Fault::DatabaseHangs(Standby(0)), 2 * lasts)),
                (1000 + soon, leader, fault(Fault::Wiped(Primary), 50)),
            ],
            6 => vec![(0, other, StoreAway(lasts)), (lasts - 100, leader, SiteEvent::LosePiece)],
            7 => vec![(
                0,
                leader,
                SiteEvent::Chore(if any == 0 { Chore::Upgrade } else { Chore::MajorUpgrade }),
            )],
            8 => {
                vec![(0, leader, SiteEvent::Chore(Chore::Rotate(10_000_000 + soon))), (soon, any, RotateKey)]
            }
            9 => vec![
                (0, leader, fault(Fault::AllOff(Primary, soon), lasts)),
                (soon, other, Force),
                (lasts, leader, Follow),
            ],
            10 => vec![
                (0, leader, StoreAway(lasts)),
                (soon, leader, fault(Fault::Failover, 0)),
                (600, other, Force),
                (lasts, leader, Follow),
            ],
            11 => vec![
                (0, other, RotateKey),
                (1, other, fault(Fault::AllOff(Primary, 0), 10)),
                (soon, other, Force),
            ],
            12 => vec![
                (0, leader, fault(Fault::PowerOff(Standby(0)), 6000)),
                (0, leader, fault(Fault::PowerOff(Primary), 6000)),
                (0, leader, StoreAway(2 * lasts * any as u64)),
                (lasts, other, Force),
                (2000, leader, Revive),
            ],
            13 => vec![
                (0, leader, Demote),
                (soon, 0, StoreAway(2 * lasts)),
                (soon, 1, StoreAway(2 * lasts)),
                (700, any, ForceWithoutStore),
            ],
            _ => vec![(0, any, Force), (soon, 1 - any, Force)],
        };
        events.extend(episode.into_iter().map(|(at, site, event)| (start + at, site, event)));
        leader = if matches!(kind, 0..=2 | 9..=12) { other } else { leader };
        start += rng.random_range(2000..4000);
    }
    let base = Plan::from_seed(seed);
    let suits = |fault: &Fault| match fault {
        Fault::Pair(a, b) | Fault::OneWay(a, b) => *a.max(b) < 3,
        _ => !matches!(fault, Fault::ForeignReceiver(_) | Fault::LogReset(_) | Fault::AcceptLoss(_)),
    };
    let faults = base.steps.iter().filter(|step| suits(&step.fault)).take(rng.random_range(0..5));
    let flaky = rng.random_bool(0.3).then(|| SiteEvent::StoreFlaky(rng.random_range(500..5000)));
    for event in faults.map(|step| SiteEvent::Fault(step.fault, step.lasts)).chain(flaky) {
        events.push((rng.random_range(0..start), rng.random_range(0..2), event));
    }
    events.sort_by_key(|(at, ..)| *at);
    // A site may lose one copy. No rule can compensate for the loss of two.
    let mut wiped = std::collections::BTreeSet::new();
    events.retain(|(_, site, event)| {
        !matches!(event, SiteEvent::Fault(Fault::Wiped(_), _)) || wiped.insert(*site)
    });
    let plan = Plan {
        nodes: 3,
        acks: 1,
        available: false,
        priorities: vec![100; 3],
        sync: 3,
        steps: Vec::new(),
        ..base
    };
    (plan, SitePlan { events, follows_copy: rng.random_bool(0.1) })
}
