//! Finds the nodes that work, but slowly. `parts.rs` and `links.rs` judge one second, this file makes a
//! verdict of many, and `moves.rs` decides whether a slow primary is left.
//!
//! A wrong verdict costs a switchover, and never data.

mod links;
mod moves;
mod parts;
mod speed;
mod usual;

use std::collections::BTreeMap;
use std::time::Duration;

use self::links::LinkJudge;
use self::parts::{Comparison, Habits};
pub use self::speed::{LinkSpeed, NodeSpeed, NodeWork, SlowPart, percentile};
use crate::{ClusterState, NodeName};

/// A slow part takes this many times as long as that of its peers.
const FACTOR: f64 = 4.0;

/// Nothing is slow that takes less, in milliseconds. A step from 1 ms to 10 ms must count.
const FLOOR_MS: f64 = 5.0;

/// Crowded processors raise the floor by this factor at most.
const MAX_NOISE: f64 = 10.0;

/// A slow node is well again below this share of the limits.
const RELEASE: f64 = 0.75;

// A bad second adds one to the suspicion of a node, and a good second takes two away.

/// The node is no successor.
const SUSPECT: u32 = 5;
/// The node is slow. A single stall leaves the medians sooner.
const SLOW: u32 = 15;
/// A primary is left. By now, a cause that has hit two nodes shows on both.
const CERTAIN: u32 = 20;

/// The good seconds in a row that end a verdict.
const CALM: u32 = 15;

/// The figures of the nodes that report.
pub type Speeds<'a> = BTreeMap<&'a NodeName, &'a NodeSpeed>;

/// What is slow, with the texts for the troubles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlowVerdicts {
    /// The slow nodes. A text begins with the [headline](SlowPart::headline) of the part.
    pub nodes: BTreeMap<NodeName, String>,
    /// The links that are slow or lossy now, and that no node is blamed for.
    pub links: BTreeMap<[NodeName; 2], String>,
}

/// Compares the nodes. Every node runs one, so that a new leader of consensus knows what was usual.
#[derive(Debug, Default)]
pub struct SlownessMonitor {
    nodes: BTreeMap<NodeName, Record>,
    links: LinkJudge,
    tolerated_flush: Duration,
}

#[derive(Debug, Default)]
struct Record {
    habits: Habits,
    suspicion: u32,
    calm: u32,
    /// What the latest bad second showed.
    finding: Option<(SlowPart, String)>,
}

impl SlownessMonitor {
    /// Sets the time up to which no flush is slow, for nodes whose disks differ on purpose.
    pub fn tolerate_flushes(&mut self, up_to: Duration) {
        self.tolerated_flush = up_to;
    }

    /// Judges one second. Steps are counted, not timed: a monitor that is held up has seen nothing.
    pub fn step(&mut self, state: &ClusterState, speeds: &Speeds<'_>) -> SlowVerdicts {
        self.nodes.retain(|node, _| state.members.contains_key(node));
        self.links.step(state, speeds);
        let mut verdicts = SlowVerdicts { nodes: BTreeMap::new(), links: self.links.bad.clone() };
        let silent = NodeSpeed::default();
        let flush_floor_ms = floor_ms(speeds).max(1000.0 * self.tolerated_flush.as_secs_f64());
        for node in state.members.keys() {
            let network = self.links.blame(node);
            if network.is_some() {
                verdicts.links.retain(|link, _| !link.contains(node));
            }
            let record = self.nodes.entry(node.clone()).or_default();
            let own = speeds.get(node).copied().unwrap_or(&silent);
            record.judge(&Comparison { state, speeds, node, own, flush_floor_ms }, network.as_ref());
            if record.suspicion >= SLOW || (state.is_slow(node) && record.calm < CALM) {
                let known = || state.slow_part(node).map(|part| part.headline().to_owned());
                let found = record.finding.clone().map(|(_, text)| text);
                verdicts.nodes.extend(found.or_else(known).map(|text| (node.clone(), text)));
            }
        }
        verdicts
    }

    /// Returns the part of each node that was last found slow.
    #[must_use]
    pub fn parts(&self) -> BTreeMap<NodeName, SlowPart> {
        self.nodes.iter().filter_map(|(node, of)| Some((node.clone(), of.finding.as_ref()?.0))).collect()
    }

    fn suspicion(&self, node: &NodeName) -> u32 {
        self.nodes.get(node).map_or(0, |record| record.suspicion)
    }
}

impl Record {
    fn judge(&mut self, c: &Comparison<'_>, network: Option<&String>) {
        let finding = SlowPart::ALL.into_iter().find_map(|part| {
            let figures =
                if part == SlowPart::Network { network?.clone() } else { self.habits.outlier(c, part)? };
            (!self.habits.is_busy(c, part)).then(|| (part, format!("{}: {figures}", part.headline())))
        });
        if finding.is_some() {
            (self.suspicion, self.calm, self.finding) = (CERTAIN.min(self.suspicion + 1), 0, finding);
            return;
        }
        (self.suspicion, self.calm) = (self.suspicion.saturating_sub(2), self.calm.saturating_add(1));
        if self.suspicion == 0 && c.speeds.contains_key(c.node) {
            self.habits.learn(c.own);
        }
    }
}

/// How many times as long work takes on a node, because it waits for a processor.
fn stretch(speed: &NodeSpeed) -> f64 {
    speed.parts_ms.get(&SlowPart::Processor).copied().unwrap_or(1.0)
}

/// A probe also measures its own wait for a processor, so small differences mean nothing on crowded machines.
fn floor_ms(speeds: &Speeds<'_>) -> f64 {
    FLOOR_MS * speeds.values().map(|speed| stretch(speed)).fold(1.0, f64::max).min(MAX_NOISE)
}
