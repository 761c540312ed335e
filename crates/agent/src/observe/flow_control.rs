//! Slows the commits while no standby applies the log fast enough. A standby must apply all of its log
//! before it leads, so its backlog would be the pause of a failover.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use trine_engine_core::Inspection;
use trine_protocol::{Moment, NodeName};

use crate::node::Node;

/// The delay grows in this many steps between the limit and twice the limit. Step n is n² ms. Steps, because
/// PostgreSQL reloads its settings for each change.
const STEPS: u32 = 10;
/// The shortest time over which a standby's speed is measured.
const MIN_WINDOW: Duration = Duration::from_secs(3);
/// The next inspection tries again.
const ENGINE_TIMEOUT: Duration = Duration::from_millis(100);

struct Sample {
    at: Moment,
    /// The end of the log that a successor must apply.
    end: u64,
    applied: BTreeMap<NodeName, u64>,
}

/// The recent progress of a primary's standbys, oldest first.
#[derive(Default)]
pub(super) struct FlowControl(VecDeque<Sample>);

impl FlowControl {
    /// Sets the delay that follows from a new inspection.
    pub(super) async fn adjust(&mut self, node: &Node, seen: &Inspection) {
        let state = node.state();
        let can_lead = |name: &NodeName| state.members.get(name).is_some_and(|m| m.voter && m.priority > 0);
        let successors = seen.standbys.iter().filter(|(name, standby)| standby.streaming && can_lead(name));
        let sample = Sample {
            at: node.clock.now(),
            end: seen.standbys.values().filter_map(|standby| standby.flushed).max().unwrap_or(0),
            applied: successors.filter_map(|(name, s)| Some((name.clone(), s.replayed?))).collect(),
        };
        let delay = self.update(sample, node.config().sync.max_backlog);
        // An inspection without an answer says nothing of the standbys.
        if seen.role.is_some()
            && delay != seen.flow_delay
            && let Ok(Err(error)) =
                tokio::time::timeout(ENGINE_TIMEOUT, node.connections.delay_commits(delay)).await
        {
            tracing::warn!(error = error.chain(), "can't set the delay of flow control");
        }
    }

    fn update(&mut self, now: Sample, limit: Duration) -> Duration {
        self.0.retain(|old| now.at.since(old.at) <= MIN_WINDOW + 2 * limit);
        let backlogs = now.applied.iter().map(|(name, applied)| self.backlog(&now, name, *applied));
        let excess = backlogs.min().unwrap_or_default().saturating_sub(limit);
        self.0.push_back(now);
        let step = (0..STEPS).rfind(|n| !limit.is_zero() && excess > limit * *n / STEPS).map_or(0, |n| n + 1);
        Duration::from_millis(u64::from(step * step))
    }

    /// Estimates how long a standby would need to apply its log.
    fn backlog(&self, now: &Sample, name: &NodeName, applied: u64) -> Duration {
        let known = || self.0.iter().filter_map(|old| Some((old, *old.applied.get(name)?)));
        // Only a busy standby shows its speed. A short time shows little, so it also bounds the estimate.
        let busy = known().rev().take_while(|(old, applied)| old.end > *applied);
        let Some((first, before)) = busy.last() else { return Duration::ZERO };
        // A reader may block the only standby, and slower commits would not help.
        if now.applied.len() == 1 && known().next_back().is_some_and(|(_, last)| last == applied) {
            return Duration::ZERO;
        }
        let left = u128::from(now.end.saturating_sub(applied)) * now.at.since(first.at).as_millis();
        let ms = left.checked_div(applied.saturating_sub(before).into()).and_then(|ms| ms.try_into().ok());
        ms.map_or(Duration::MAX, Duration::from_millis).min(now.at.since(first.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 32 clients commit in 16 ms each for two minutes, and the standbys apply `speeds` commits a second.
    /// Returns the longest delay in ms, and the best standby's largest backlog in commits.
    fn run(speeds: &[u64], limit_ms: u64) -> (u64, u64) {
        let (mut control, mut applied) = (FlowControl::default(), vec![0; speeds.len()]);
        let (mut end, mut delay, mut worst) = (0, 0, (0, 0));
        for half_second in 0..240 {
            end += 32 * 500 / (16 + delay);
            applied.iter_mut().zip(speeds).for_each(|(at, speed)| *at = (*at + speed / 2).min(end));
            let sample = Sample {
                at: Moment::from_nanos(half_second * 500_000_000),
                end,
                applied: ["n2", "n3"].iter().map(|n| n.parse().unwrap()).zip(applied.clone()).collect(),
            };
            delay = control.update(sample, Duration::from_millis(limit_ms)).as_millis().try_into().unwrap();
            worst = (worst.0.max(delay), worst.1.max(end - applied.iter().max().unwrap()));
        }
        worst
    }

    #[test]
    fn the_best_backlog_stays_near_the_limit() {
        let (delay, backlog) = run(&[0, 1400], 1000);
        assert!((4..=25).contains(&delay) && backlog < 2 * 1400, "{delay} ms, {backlog}");
        assert!(run(&[1400], 1000).1 < 2 * 1400);
        assert_eq!(run(&[0, 0], 1000).0, 100);
    }

    #[test]
    fn one_blocked_standby_slows_nobody() {
        for (speeds, limit) in [(&[0, 2000][..], 1000), (&[0], 1000), (&[0, 0], 0)] {
            assert_eq!(run(speeds, limit).0, 0, "{speeds:?}");
        }
    }
}
