//! Slows the commits while no standby applies the log fast enough. A standby must apply all of its log
//! before it leads, so its backlog would be the pause of a failover.
//!
//! The delay is for each commit. So there is none while the backlog is the work of a few large statements.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use trine_engine_core::Inspection;
use trine_protocol::{Moment, NodeName, Position};

use super::Failover;

/// The delay grows in this many steps between the limit and twice the limit. Step n is n² ms. Steps, because
/// PostgreSQL reloads its settings for each change.
const STEPS: u32 = 10;
/// The shortest time over which a standby's speed is measured.
const MIN_WINDOW: Duration = Duration::from_secs(3);
/// With more log than this for each transaction, in bytes, the log is that of large statements.
const LARGE_TRANSACTION: u64 = 128 << 10;
/// A standby that applies this many times as fast as the primary writes catches up without help.
const CATCHES_UP: u64 = 4;
/// The next inspection tries again.
const ENGINE_TIMEOUT: Duration = Duration::from_millis(100);

struct Sample {
    at: Moment,
    /// The end of the log that a successor must apply.
    end: u64,
    applied: BTreeMap<NodeName, u64>,
    /// The standbys that wait for a reader or a person.
    blocked: BTreeSet<NodeName>,
    /// The primary's count of transactions, if the offsets count bytes.
    transactions: Option<u64>,
}

/// The recent progress of a primary's standbys, oldest first.
#[derive(Default)]
pub(super) struct FlowControl(VecDeque<Sample>);

impl FlowControl {
    /// Sets the delay that follows from a new inspection.
    pub(super) async fn adjust(&mut self, node: &Failover, seen: &Inspection) {
        let state = node.state();
        let can_lead = |name: &NodeName| state.members.get(name).is_some_and(|m| m.voter && m.priority > 0);
        let successors = seen.standbys.iter().filter(|(name, standby)| standby.streaming && can_lead(name));
        let mut sample = Sample {
            at: node.clock.now(),
            end: seen.standbys.values().filter_map(|standby| standby.flushed).max().unwrap_or(0),
            applied: successors.filter_map(|(name, s)| Some((name.clone(), s.replayed?))).collect(),
            blocked: node
                .services()
                .into_iter()
                .filter(|(_, s)| s.is_replay_blocked)
                .map(|(n, _)| n)
                .collect(),
            transactions: seen.transaction_count,
        };
        // The numbers of transactions jump with an epoch, and that is no backlog.
        let (unit, at) = (node.engine.offset_unit(), |offset| Position { epoch: state.epoch, offset });
        sample.applied.retain(|_, applied| unit.distance(at(*applied), at(sample.end)).is_some());
        let delay = self.update(sample, node.config().sync.max_backlog);
        // An inspection without an answer says nothing of the standbys.
        if seen.role.is_some()
            && delay != seen.flow_delay
            && let Some(sessions) = &node.sessions
            && let Ok(Err(error)) = tokio::time::timeout(ENGINE_TIMEOUT, sessions.delay_commits(delay)).await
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
        let (written, done) = (now.end.saturating_sub(first.end), applied.saturating_sub(before));
        let transactions =
            now.transactions.zip(first.transactions).map(|(now, then)| now.saturating_sub(then));
        let is_large = transactions.is_some_and(|count| written > count.saturating_mul(LARGE_TRANSACTION));
        // A standby that stands still works on one statement, and that time says nothing about its speed. Or
        // it is blocked, and the commits pile up: a reader of the only standby may do that.
        let offsets = || known().filter(|(old, _)| old.at >= first.at).map(|(_, offset)| offset);
        let stood_still = offsets().zip(offsets().skip(1).chain([applied])).any(|(from, to)| from == to);
        let piles_up = now.blocked.contains(name) && now.applied.len() > 1;
        if is_large || (stood_still && !piles_up) || done > written.saturating_mul(CATCHES_UP) {
            return Duration::ZERO;
        }
        let left = u128::from(now.end.saturating_sub(applied)) * now.at.since(first.at).as_millis();
        let ms = left.checked_div(done.into()).and_then(|ms| ms.try_into().ok());
        ms.map_or(Duration::MAX, Duration::from_millis).min(now.at.since(first.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 32 clients commit in 16 ms each for two minutes, and the standbys apply `speeds` commits a second.
    /// One with the speed 0 is blocked. Returns the longest delay in ms, and the best standby's largest
    /// backlog in commits.
    fn run(speeds: &[u64], limit_ms: u64) -> (u64, u64) {
        let (mut control, mut applied) = (FlowControl::default(), vec![0; speeds.len()]);
        let (mut end, mut delay, mut worst) = (0, 0, (0, 0));
        for half_second in 0..240 {
            end += 32 * 500 / (16 + delay);
            applied.iter_mut().zip(speeds).for_each(|(at, speed)| *at = (*at + speed / 2).min(end));
            let sample = Sample {
                at: Moment::from_nanos(half_second * 500_000_000),
                end,
                applied: names().zip(applied.clone()).collect(),
                blocked: names().zip(speeds).filter(|(_, speed)| **speed == 0).map(|(n, _)| n).collect(),
                transactions: None,
            };
            delay = control.update(sample, Duration::from_millis(limit_ms)).as_millis().try_into().unwrap();
            worst = (worst.0.max(delay), worst.1.max(end - applied.iter().max().unwrap()));
        }
        worst
    }

    fn names() -> impl Iterator<Item = NodeName> {
        ["n2", "n3"].into_iter().map(|n| n.parse().unwrap())
    }

    /// The longest delay in a minute. `offsets` gives the end of the log and what is applied after so many
    /// half seconds. The primary makes 100 commits a second.
    fn longest_delay(counts_bytes: bool, offsets: impl Fn(u64) -> (u64, u64)) -> Duration {
        let mut control = FlowControl::default();
        let sample = |half_second: u64| Sample {
            at: Moment::from_nanos(half_second * 500_000_000),
            end: offsets(half_second).0,
            applied: names().map(|name| (name, offsets(half_second).1)).collect(),
            blocked: BTreeSet::new(),
            transactions: counts_bytes.then_some(half_second * 50),
        };
        (0..120).map(|n| control.update(sample(n), Duration::from_secs(1))).max().unwrap()
    }

    #[test]
    fn one_large_statement_slows_nobody() {
        let repeats_for_30_s = |n: u64| (50 * n, (n.saturating_sub(60) * 250).min(50 * n));
        assert_eq!(longest_delay(false, repeats_for_30_s), Duration::ZERO);
        let loads_for_20_s = |n: u64| ((n.min(40) << 25) + (n << 13), (n << 24).min((40 << 25) + (n << 13)));
        assert_eq!(longest_delay(true, loads_for_20_s), Duration::ZERO);
        assert!(longest_delay(true, |n| (n << 15, n << 14)) > Duration::ZERO, "small commits are slowed");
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
