//! Checks whether a standby keeps up with the log that it receives.

use std::time::Duration;

use trine_protocol::Moment;

use crate::Finding;

/// How long readers may hold up the replay before this is reported. PostgreSQL cancels the readers after
/// `max_standby_streaming_delay`, by default 30 s. Some users set this to "never".
const BLOCK_TIMEOUT: Duration = Duration::from_secs(40);
/// If two inspections are further apart, the replay may have moved in between, or the database or this node
/// may have stood still. So the time before the second inspection does not count.
const MAX_INSPECTION_GAP: Duration = Duration::from_secs(5);

/// The progress of a standby's replay, over several inspections.
#[derive(Debug)]
pub struct ReplayMonitor {
    /// A replay that has more to apply and has not moved for this long counts as stalled.
    stall_timeout: Duration,
    /// When the standby was last seen to have applied everything that it had received.
    last_current: Option<Moment>,
    /// When the standby was first inspected.
    first_update: Option<Moment>,
    /// The offset up to which the log is applied, and since when this offset has not changed although there
    /// is more to apply.
    unchanged_since: Option<(u64, Moment)>,
    /// When the standby was last inspected.
    last_update: Option<Moment>,
}

/// The state of a standby's replay in one inspection.
#[derive(Clone, Copy, Debug)]
pub struct ReplayProgress {
    /// Whether the standby receives the log.
    pub is_streaming: bool,
    /// The offset up to which the log is received, if known.
    pub received: Option<u64>,
    /// The offset up to which the log is replayed.
    pub replayed: u64,
    /// Whether somebody has paused the replay.
    pub is_paused: bool,
    /// Whether the replay waits for a reader.
    pub is_blocked: bool,
    /// The age of the last transaction that the standby has applied.
    pub age: Option<Duration>,
}

/// A problem of a standby's replay that a person should know about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplayProblem {
    /// Somebody has paused the replay.
    Paused,
    /// The replay has waited for a reader for a long time.
    Blocked,
    /// The replay has not moved for a long time although there is more to apply.
    Stalled,
}

impl ReplayMonitor {
    /// A replay that does not move for `stall_timeout` has a problem.
    pub const fn new(stall_timeout: Duration) -> Self {
        Self {
            stall_timeout,
            last_current: None,
            first_update: None,
            unchanged_since: None,
            last_update: None,
        }
    }

    /// Returns the maximum age of the data that readers see, and the problem of the replay, if there is one.
    pub fn update(&mut self, seen: ReplayProgress, now: Moment) -> (Duration, Option<ReplayProblem>) {
        let has_more = seen.received > Some(seen.replayed);
        if seen.is_streaming && !has_more {
            self.last_current = Some(now);
        }
        let is_gap = self.last_update.is_none_or(|last| now.since(last) > MAX_INSPECTION_GAP);
        self.last_update = Some(now);
        let since = match self.unchanged_since {
            Some((at, since)) if at == seen.replayed && (has_more || seen.is_blocked) && !is_gap => since,
            _ => now,
        };
        self.unchanged_since = Some((seen.replayed, since));
        // After an hour without a write the last transaction is an hour old, although readers miss nothing.
        let behind = now.since(self.last_current.unwrap_or(*self.first_update.get_or_insert(now)));
        // A node that returns has been behind for longer than its agent knows.
        let catches_up = seen.is_streaming && self.last_current.is_none();
        let lag = seen.age.map_or(behind, |age| if catches_up { age } else { age.min(behind) });
        let still = now.since(since);
        let problem = if seen.is_paused {
            Some(ReplayProblem::Paused)
        } else if seen.is_blocked {
            (still > BLOCK_TIMEOUT).then_some(ReplayProblem::Blocked)
        } else if still > self.stall_timeout {
            Some(ReplayProblem::Stalled)
        } else {
            None
        };
        (lag, problem)
    }
}

/// Returns the finding for a standby whose last inspection had this alarm.
pub fn replay_finding(alarm: Option<String>) -> Option<Finding> {
    Finding::warning(
        "a standby does not apply what it receives",
        alarm.into_iter().collect(),
        "A failover to this standby takes longer, because it must first replay this backlog.",
        "follow the advice in the list above.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURRENT: ReplayProgress = ReplayProgress {
        is_streaming: true,
        received: Some(7),
        replayed: 7,
        is_paused: false,
        is_blocked: false,
        age: Some(Duration::from_secs(3600)),
    };
    const BEHIND: ReplayProgress = ReplayProgress { received: Some(1000), ..CURRENT };

    fn at(s: u64) -> Moment {
        Moment::from_nanos(s * 1_000_000_000)
    }

    fn monitor() -> ReplayMonitor {
        ReplayMonitor::new(Duration::from_secs(30))
    }

    #[test]
    fn an_hour_without_a_write_is_no_lag() {
        let mut monitor = monitor();
        assert_eq!(monitor.update(CURRENT, at(1)), (Duration::ZERO, None));
        assert_eq!(monitor.update(BEHIND, at(2)).0, Duration::from_secs(1));
        // Under load the standby is always a little behind.
        let busy = |replayed| ReplayProgress { replayed, age: Some(Duration::from_millis(3)), ..BEHIND };
        for s in 3..100 {
            assert_eq!(monitor.update(busy(s + 7), at(s)), (Duration::from_millis(3), None));
        }
    }

    #[test]
    fn a_standby_that_returns_lags_until_it_has_caught_up() {
        let mut monitor = monitor();
        assert_eq!(monitor.update(BEHIND, at(1)).0, Duration::from_secs(3600));
        assert_eq!(monitor.update(CURRENT, at(2)).0, Duration::ZERO);
    }

    /// Returns the problem after `seen` has not changed for some seconds.
    fn problem_after(seen: ReplayProgress, seconds: u64) -> Option<ReplayProblem> {
        let mut monitor = monitor();
        monitor.update(CURRENT, at(1));
        (2..=2 + seconds).fold(None, |_, s| monitor.update(seen, at(s)).1)
    }

    #[test]
    fn a_replay_that_does_not_move_is_a_problem() {
        let paused = ReplayProgress { is_paused: true, ..BEHIND };
        assert_eq!(problem_after(paused, 0), Some(ReplayProblem::Paused));
        let blocked = ReplayProgress { is_blocked: true, ..BEHIND };
        assert_eq!(problem_after(blocked, 39), None);
        assert_eq!(problem_after(blocked, 41), Some(ReplayProblem::Blocked));
        assert_eq!(problem_after(BEHIND, 29), None);
        assert_eq!(problem_after(BEHIND, 31), Some(ReplayProblem::Stalled));
        assert_eq!(problem_after(CURRENT, 3600), None);
    }

    #[test]
    fn a_standby_that_was_cut_off_or_stopped_has_no_problem() {
        let cut_off = ReplayProgress { is_streaming: false, ..CURRENT };
        assert_eq!(problem_after(cut_off, 3600), None);
        let mut monitor = monitor();
        monitor.update(BEHIND, at(1));
        monitor.update(BEHIND, at(2));
        assert_eq!(monitor.update(BEHIND, at(3600)).1, None);
    }
}
