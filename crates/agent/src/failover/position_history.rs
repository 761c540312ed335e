//! The positions that nodes have reported. From them, a person who is about to accept data loss sees an
//! estimate of the loss. No rule depends on this history, and it is empty when the agent starts.

use std::collections::VecDeque;
use std::time::Duration;

use trine_protocol::{Moment, NodeName, Position};

/// The minimum time between two kept positions of the primary.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of kept positions of the primary: four hours.
const MAX_POSITIONS: usize = 4 * 3600;

/// The positions that this node has heard of since it started.
#[derive(Debug, Default)]
pub(crate) struct PositionHistory {
    /// The furthest position that any node has reported.
    furthest: Option<ReportedPosition>,
    /// The positions of primaries, oldest first. The last one is the latest report.
    primary: VecDeque<ReportedPosition>,
}

/// A reported position, the node that reported it, and the time of the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportedPosition {
    pub(crate) node: NodeName,
    pub(crate) position: Position,
    pub(crate) at: Moment,
}

impl PositionHistory {
    /// Records the positions that the nodes report now.
    pub(crate) fn record<'a>(
        &mut self,
        primary: Option<&NodeName>,
        positions: impl Iterator<Item = (&'a NodeName, Position)>,
        now: Moment,
    ) {
        for (node, position) in positions {
            let reported = ReportedPosition { node: node.clone(), position, at: now };
            let leads = primary == Some(node);
            // Of two equal positions, keep that of the primary, which had the data first.
            if self
                .furthest
                .as_ref()
                .is_none_or(|f| position > f.position || (position == f.position && leads))
            {
                self.furthest = Some(reported.clone());
            }
            if leads {
                self.push_primary(reported);
            }
        }
    }

    fn push_primary(&mut self, reported: ReportedPosition) {
        let last = self.primary.len().checked_sub(1);
        let before_last = last.and_then(|l| l.checked_sub(1)).and_then(|i| self.primary.get(i));
        let replaces = before_last.is_some_and(|b| reported.at.since(b.at) < MIN_INTERVAL);
        match self.primary.back_mut() {
            Some(back) if replaces => *back = reported,
            _ => self.primary.push_back(reported),
        }
        if self.primary.len() > MAX_POSITIONS {
            self.primary.pop_front();
        }
    }

    /// The furthest position that any node has reported.
    pub(crate) fn furthest(&self) -> Option<&ReportedPosition> {
        self.furthest.as_ref()
    }

    /// How long ago the primary last reported a position that `reached` covers. What the primary has
    /// acknowledged since then may be missing in a copy that ends at `reached`. `None`: unknown, or longer
    /// ago than the history reaches.
    pub(crate) fn time_behind(&self, reached: Position, now: Moment) -> Option<Duration> {
        let covered = self.primary.iter().rev().find(|reported| reported.position <= reached)?;
        Some(now.since(covered.at))
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;

    fn name(i: u8) -> NodeName {
        format!("n{i}").parse().unwrap()
    }

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    fn position(offset: u64) -> Position {
        Position { epoch: Epoch(2), offset }
    }

    fn record(known: &mut PositionHistory, ms: u64, positions: [u64; 2]) {
        let names = [name(1), name(2)];
        known.record(Some(&names[0]), names.iter().zip(positions.map(position)), at(ms));
    }

    #[test]
    fn nothing_is_known_at_first() {
        let known = PositionHistory::default();
        assert_eq!(known.furthest(), None);
        assert_eq!(known.time_behind(position(5), at(9)), None);
    }

    #[test]
    fn a_copy_is_as_old_as_the_last_position_of_the_primary_that_it_has_reached() {
        let mut known = PositionHistory::default();
        // n2 stops at position 30. Three seconds later n1 is lost.
        for ms in (0..6000).step_by(100) {
            record(&mut known, ms, [ms / 100, (ms / 100).min(30)]);
        }
        assert_eq!(known.furthest().map(|t| (&t.node, t.position.offset)), Some((&name(1), 59)));
        let behind = known.time_behind(position(30), at(10_000)).unwrap();
        // One position per second is kept.
        assert!((Duration::from_secs(7)..=Duration::from_secs(8)).contains(&behind), "{behind:?}");
        assert_eq!(known.time_behind(position(59), at(10_000)), Some(Duration::from_millis(4100)));
        let older = Position { epoch: Epoch(1), offset: 99 };
        assert_eq!(known.time_behind(older, at(10_000)), None, "the data epoch comes first");
        assert!(known.primary.len() <= 8, "{}", known.primary.len());
    }

    #[test]
    fn it_does_not_grow_for_ever() {
        let mut known = PositionHistory::default();
        for second in 0..2 * MAX_POSITIONS as u64 {
            record(&mut known, second * 1000, [second, second]);
        }
        assert_eq!(known.primary.len(), MAX_POSITIONS);
        assert_eq!(known.time_behind(position(3), at(0)), None);
    }
}
