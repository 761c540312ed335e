//! Compares the parts of a node with those of its peers, and tells a slow node from a busy one.

use std::collections::BTreeMap;

use super::usual::Usual;
use super::{FACTOR, NodeSpeed, NodeWork, RELEASE, SlowPart, Speeds, percentile, stretch};
use crate::{ClusterState, NodeName};

/// Less work than this keeps no machine busy.
const LIGHT_WORK: NodeWork = NodeWork { cores: 0.2, disk_bytes: 4e6, writes: 500.0 };

/// A node that does this share of its usual work does as much as ever.
const AS_EVER: f64 = 0.6;

/// A node's own work queues for the processors if its [`stretch`] is this many times that of a peer.
const CROWDED: f64 = 2.0;

/// With this many threads of its own that want a processor, and many more than usual, a node is overrun.
const OVERRUN: f64 = 24.0;

/// A database that appends to its log may always need this many plain flushes for one of its own.
const MAX_FLUSHES: f64 = 3.0;

/// One node among its peers, in one second.
pub(super) struct Comparison<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) speeds: &'a Speeds<'a>,
    pub(super) node: &'a NodeName,
    pub(super) own: &'a NodeSpeed,
    pub(super) flush_floor_ms: f64,
}

impl Comparison<'_> {
    fn peers(&self) -> impl Iterator<Item = (&NodeName, &NodeSpeed)> {
        self.speeds.iter().map(|(name, speed)| (*name, *speed)).filter(|(name, _)| *name != self.node)
    }
}

/// How fast a node usually is, and how much it usually does.
#[derive(Debug, Default)]
pub(super) struct Habits {
    parts: BTreeMap<SlowPart, Usual>,
    cores: Usual,
    demand: Usual,
    disk_bytes: Usual,
    writes: Usual,
}

impl Habits {
    pub(super) fn learn(&mut self, speed: &NodeSpeed) {
        speed.parts_ms.iter().for_each(|(part, ms)| self.parts.entry(*part).or_default().learn(*ms));
        self.cores.learn(speed.work.cores);
        self.demand.learn(demand(speed));
        self.disk_bytes.learn(speed.work.disk_bytes);
        self.writes.learn(speed.work.writes);
    }

    /// Returns the figures of a part that is far behind the peers, in words.
    pub(super) fn outlier(&self, c: &Comparison<'_>, part: SlowPart) -> Option<String> {
        let ms = *c.own.parts_ms.get(&part)?;
        let peers = || c.peers().filter_map(|(name, speed)| Some((name, yardstick(speed, part)?)));
        let of_peers = |percent| percentile(peers().map(|(_, ms)| ms), percent);
        let is_known = c.state.is_slow(c.node);
        // One fast peer does not make the others slow. But it shows that two have become slow together.
        let usual = self.usual_ms(part).unwrap_or(if is_known { 0.0 } else { ms });
        let expected = of_peers(50)?.min(of_peers(0)?.max(usual));
        let (what, floor) = match part {
            // Waits for crowded processors differ widely by chance.
            SlowPart::Processor => ("1 ms of work", super::FLOOR_MS * expected * expected),
            SlowPart::Commits => {
                let normal = usual.min(MAX_FLUSHES * expected);
                ("a flush by the database", c.flush_floor_ms.max(FACTOR * normal))
            }
            _ => ("a flush", c.flush_floor_ms),
        };
        let scale = if is_known { RELEASE } else { 1.0 };
        (ms > scale * floor.max(FACTOR * expected)).then(|| {
            let peers: Vec<String> = peers().map(|(name, ms)| format!("{name}: {ms:.1} ms")).collect();
            format!("{what} takes {ms:.1} ms ({})", peers.join(", "))
        })
    }

    /// Whether the node's own work explains why a part takes long. Load makes a node take longer and do more.
    /// A fault makes it take longer and do less.
    pub(super) fn is_busy(&self, c: &Comparison<'_>, part: SlowPart) -> bool {
        let times = c.own.parts_ms.get(&part).zip(self.usual_ms(part));
        let is_no_worse = times.is_some_and(|(ms, usual)| *ms < FACTOR * RELEASE * usual);
        let explains = |usual: &Usual, of: fn(&NodeWork) -> f64| {
            let work = of(&c.own.work);
            // All standbys apply the same log. Only readers, a backup or a copy set one apart.
            let has_more =
                c.state.primary() == Some(c.node) || c.peers().any(|(_, peer)| work > 2.0 * of(&peer.work));
            let is_as_ever = work >= AS_EVER * usual.percentile(90).unwrap_or(0.0);
            work >= of(&LIGHT_WORK) && has_more && (is_as_ever || is_no_worse)
        };
        // Every probe needs a processor, and large results fill a link without touching a disk.
        let is_crowded = c.peers().any(|(_, peer)| stretch(c.own) >= CROWDED * stretch(peer));
        let may_compute = is_crowded || part == SlowPart::Network;
        // Under a quota, such a node gets no more done than before. Its clients would overrun the next one,
        // too. A node that gets far less done is broken.
        let is_overrun = demand(c.own) >= OVERRUN.max(FACTOR * self.demand.percentile(10).unwrap_or(0.0))
            && FACTOR * c.own.work.cores >= self.cores.percentile(90).unwrap_or(0.0);
        is_overrun
            || (may_compute && explains(&self.cores, |work| work.cores))
            || explains(&self.disk_bytes, |work| work.disk_bytes)
            || explains(&self.writes, |work| work.writes)
    }

    fn usual_ms(&self, part: SlowPart) -> Option<f64> {
        self.parts.get(&part)?.percentile(50)
    }
}

/// Returns how many threads of a node run or wait for a processor.
fn demand(speed: &NodeSpeed) -> f64 {
    speed.work.cores * stretch(speed)
}

/// Returns the figure of a peer that `part` is compared with. A peer may have fewer disks, and its database
/// may have nothing to flush: then the disk of its log stands in.
fn yardstick(peer: &NodeSpeed, part: SlowPart) -> Option<f64> {
    let of = |part: SlowPart| peer.parts_ms.get(&part).copied();
    match part {
        SlowPart::Processor => of(part),
        SlowPart::Commits => Some(yardstick(peer, SlowPart::LogDisk)?.max(of(part).unwrap_or(0.0))),
        _ => [part, SlowPart::LogDisk, SlowPart::DataDisk, SlowPart::StateDisk].into_iter().find_map(of),
    }
}
