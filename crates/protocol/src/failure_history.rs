//! Handles a database that fails repeatedly before anybody can use it. The controller tries another node
//! first, then tries less often and raises an alarm.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Change;
use crate::problem::DATABASE_FAILS;
use crate::proposals::{begin_epoch, raise_alarm};
use crate::state::{ClusterState, Leadership};
use crate::{Epoch, Moment, NodeName};

/// An epoch that was open for less than this time counts as failed. The time is shorter than any person or
/// test takes to end an epoch on purpose.
const MIN_OPEN_TIME: Duration = Duration::from_secs(2);

/// After this many failed epochs in a row under the same primary, the next election leaves that node out.
const LEAVE_OUT_AFTER: u32 = 2;

/// From this many failed epochs in a row on, the controller pauses before the next epoch: 1 s at first, then
/// twice as long each time.
const PAUSE_AFTER: u32 = 4;

/// The longest pause.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// What the controller remembers about failed epochs. This memory only delays decisions.
#[derive(Debug, Default)]
pub(crate) struct FailureHistory {
    /// The latest epoch that opened, and when the controller first saw it open.
    open: Option<(Epoch, Moment)>,
    /// The last epoch that failed, and when the controller saw the failure.
    last: Option<(Epoch, Moment)>,
    /// The number of epochs that have failed in a row.
    count: u32,
    /// The primary of the last failed epoch, and how many of the latest failures in a row were under this
    /// primary.
    same: Option<(NodeName, u32)>,
    /// Whether the disk of the failed primary was nearly full when it last reported.
    was_full: bool,
}

impl FailureHistory {
    /// Handles an epoch that has not failed so far. Once the epoch has been open long enough, the failures
    /// are forgotten and the alarm is cleared.
    pub(crate) fn epoch_runs(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        now: Moment,
    ) -> Option<Change> {
        if !led.opened {
            return None;
        }
        if self.open.is_none_or(|(epoch, _)| epoch != state.epoch) {
            self.open = Some((state.epoch, now));
        }
        if self.was_short(state.epoch, now) {
            return None;
        }
        self.count = 0;
        self.same = None;
        let is_raised = state.holds(DATABASE_FAILS);
        is_raised.then(|| Change::ClearAlarm { alarm: DATABASE_FAILS.to_owned() })
    }

    fn was_short(&self, epoch: Epoch, now: Moment) -> bool {
        self.open.is_none_or(|(open, since)| open != epoch || now.since(since) < MIN_OPEN_TIME)
    }

    /// Handles an epoch whose primary reports that it can't go on. `why` is the reason that the primary
    /// gives. `full` says for each node that reports whether its disk is nearly full.
    pub(crate) fn epoch_failed(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        why: &str,
        full: &BTreeMap<&NodeName, bool>,
        now: Moment,
    ) -> Vec<Change> {
        let is_full = full.get(&led.primary) == Some(&true);
        if std::mem::replace(&mut self.was_full, is_full) && !is_full {
            // The failures before had a cause that is gone.
            (self.count, self.same) = (0, None);
        }
        let since = match self.last {
            Some((epoch, since)) if epoch == state.epoch => since,
            _ => {
                let short = self.was_short(state.epoch, now);
                self.count = if short { self.count + 1 } else { 1 };
                let before = self.same.take().filter(|(node, _)| short && *node == led.primary);
                self.same = Some((led.primary.clone(), before.map_or(0, |(_, times)| times) + 1));
                self.last = Some((state.epoch, now));
                now
            }
        };
        let pause = match self.count.checked_sub(PAUSE_AFTER) {
            Some(more) => Duration::from_secs(1 << more.min(6)).min(MAX_PAUSE),
            None => Duration::ZERO,
        };
        let primary = &led.primary;
        if now.since(since) < pause {
            let count = self.count;
            let text = format!(
                "the database has failed {count} times in a row, last on {primary}: {why}. The next attempt \
                 follows after a pause. See the database's log on {primary}"
            );
            return raise_alarm(state, DATABASE_FAILS, text);
        }
        // Another node that is as full would fail as soon, and the copies would need repairs without room.
        let stays = full.values().all(|is_full| *is_full);
        let again = !stays && self.same.as_ref().is_some_and(|(_, times)| *times >= LEAVE_OUT_AFTER);
        let because = format!("{primary} reports: {why}");
        let prefer = led.successor.clone().or_else(|| stays.then(|| primary.clone()));
        let next = begin_epoch(state, state.epoch.next(), &because, prefer);
        let without = again.then(|| primary.clone());
        next.map(|change| leave_out(change, without)).into_iter().collect()
    }
}

fn leave_out(change: Change, node: Option<NodeName>) -> Change {
    match change {
        Change::BeginEpoch { from, epoch, because, prefer, accept_loss, evidence, .. } => {
            Change::BeginEpoch { from, epoch, because, prefer, accept_loss, without: node, evidence }
        }
        other => other,
    }
}
