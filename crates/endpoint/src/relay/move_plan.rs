//! Decides what a session does next for a move.
//!
//! # Invariants
//! * A capture counts only until the database gets the client's next byte.
//! * A session outlives its route only if it was paused with such a capture. So a failover moves nothing.
//! * A listener also needs a capture that was ordered within this pause, after all writers had stopped.

use crate::Unmovable;
use crate::session_registry::Orders;

/// What a session does once it is between two transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MoveStep {
    Capture,
    /// Exchange no bytes until the route or the orders change.
    Park,
    Leave,
}

/// The result of a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Captured {
    Movable,
    Listener,
    Stuck(Unmovable),
}

#[derive(Debug, Default)]
pub(super) struct MovePlan {
    /// The last capture, and the number of the client's bytes before it.
    capture: Option<(Captured, u64)>,
    /// The orders that are carried out.
    pub(super) survey: u64,
    pub(super) settlement: u64,
    is_settled: bool,
    /// The last grace periods in which the session was between two transactions, and without a cursor or a
    /// lock, too.
    rested: u64,
    cleared: u64,
    /// The last interlude that the session sits out.
    sits_out: u32,
    pub(super) is_paused: bool,
    pub(super) is_leaving: bool,
}

impl MovePlan {
    /// The plan of a session that begins under these orders.
    pub(super) fn new(orders: &Orders) -> Self {
        Self {
            survey: orders.survey,
            settlement: orders.settlement,
            cleared: orders.grace,
            ..Self::default()
        }
    }

    /// Whether the last capture has found what clients hold for the length of a task, like a transaction.
    pub(super) fn is_holding(&self) -> bool {
        matches!(self.capture, Some((Captured::Stuck(Unmovable::Cursor | Unmovable::Lock), _)))
    }

    /// Notes that the session is between two transactions.
    pub(super) fn rest(&mut self, sent: u64, orders: &Orders) {
        self.rested = orders.grace;
        if self.captured(sent).is_some() && !self.is_holding() {
            self.cleared = orders.grace;
        }
    }

    /// Whether the session has had a transaction, a cursor or a lock since the grace period began.
    pub(super) fn is_late(&self, orders: &Orders) -> bool {
        self.cleared < orders.grace && (self.rested < orders.grace || self.is_holding())
    }

    /// Whether the session stays paused although the pause has been interrupted `interludes` times. One that
    /// has had a transaction open since the interlude before does: its next transaction could stall the pause
    /// again. It runs in a later one, because a pool may have lent it to a client that others wait for.
    pub(super) fn sits_out(&mut self, interludes: u32, is_open: bool) -> bool {
        if is_open || interludes == 0 {
            self.sits_out = if interludes == 0 { 0 } else { interludes + 1 };
        }
        (1..=self.sits_out).contains(&interludes)
    }

    pub(super) fn captured(&self, sent: u64) -> Option<Captured> {
        self.capture.filter(|(_, then)| *then == sent).map(|(captured, _)| captured)
    }

    pub(super) fn record(&mut self, captured: Captured, sent: u64, orders: &Orders) {
        let is_still_settled = self.is_settled && self.captured(sent).is_some();
        self.is_settled = self.is_paused && (is_still_settled || self.settlement < orders.settlement);
        (self.capture, self.survey, self.settlement) =
            (Some((captured, sent)), orders.survey, orders.settlement);
    }

    pub(super) fn observe(&mut self, is_paused: bool, is_leaving: bool, orders: &Orders) {
        // An inspection fails while another session holds a lock.
        let has_failed = matches!(self.capture, Some((Captured::Stuck(Unmovable::Inspection), _)));
        if (is_leaving && !self.is_leaving) || (has_failed && is_paused && !self.is_paused) {
            self.capture = None;
        }
        if !(is_paused && self.is_paused) {
            (self.is_settled, self.settlement) = (false, orders.settlement);
        }
        (self.is_paused, self.is_leaving) = (is_paused, is_leaving);
    }

    pub(super) fn next(&self, sent: u64, orders: &Orders) -> Option<MoveStep> {
        match self.captured(sent) {
            _ if self.survey < orders.survey => Some(MoveStep::Capture),
            None if self.is_late(orders) => Some(MoveStep::Capture),
            _ if !self.is_paused && !self.is_leaving => None,
            None => Some(MoveStep::Capture),
            Some(Captured::Stuck(_)) => None,
            Some(Captured::Listener) if self.settlement < orders.settlement => Some(MoveStep::Capture),
            Some(_) if self.is_paused => Some(MoveStep::Park),
            Some(Captured::Listener) => None,
            Some(Captured::Movable) => Some(MoveStep::Leave),
        }
    }

    /// Why the session ends if it loses its database now.
    pub(super) fn obstacle(&self, sent: u64) -> Option<Unmovable> {
        match self.captured(sent) {
            _ if !self.is_paused && !self.is_leaving => Some(Unmovable::Unplanned),
            None => Some(Unmovable::Busy),
            Some(Captured::Stuck(why)) => Some(why),
            Some(Captured::Listener) if !self.is_settled => Some(Unmovable::Notification),
            Some(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capture_counts_only_in_a_pause_and_until_the_next_request() {
        let (mut plan, orders) = (MovePlan::default(), Orders { survey: 1, ..Orders::default() });
        assert_eq!(plan.next(9, &orders), Some(MoveStep::Capture));
        plan.record(Captured::Movable, 9, &orders);
        assert_eq!((plan.next(9, &orders), plan.obstacle(9)), (None, Some(Unmovable::Unplanned)));
        plan.observe(true, false, &orders);
        assert_eq!((plan.next(9, &orders), plan.obstacle(9)), (Some(MoveStep::Park), None));
        assert_eq!(
            (plan.next(10, &orders), plan.obstacle(10)),
            (Some(MoveStep::Capture), Some(Unmovable::Busy))
        );
    }

    #[test]
    fn a_session_sits_out_the_interlude_after_its_transaction_and_none_after_a_call_off() {
        let mut plan = MovePlan::default();
        let steps =
            [(0, true), (1, false), (1, true), (2, false), (3, false), (3, true), (0, false), (1, false)];
        let paused = steps.map(|(interludes, is_open)| plan.sits_out(interludes, is_open));
        assert_eq!(paused, [false, false, true, true, false, true, false, false]);
    }

    #[test]
    fn a_listener_needs_a_settlement_within_the_present_pause() {
        let (mut plan, mut orders) = (MovePlan::default(), Orders::default());
        for _ in 0..2 {
            orders.settlement += 1;
            plan.observe(true, false, &orders);
            plan.record(Captured::Listener, 9, &orders);
            assert_eq!(plan.obstacle(9), Some(Unmovable::Notification));
            orders.settlement += 1;
            plan.observe(true, false, &orders);
            assert_eq!(plan.next(9, &orders), Some(MoveStep::Capture));
            plan.record(Captured::Listener, 9, &orders);
            assert_eq!(plan.obstacle(9), None);
            plan.observe(false, false, &orders);
        }
    }
}
