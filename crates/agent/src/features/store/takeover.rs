//! Chooses the node that ships the log.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::{Moment, NodeName};

use crate::shared::{ShipOutcome, ShipProgress};

/// The longest time that a shipper may work without a result. A slow store is slow for every node.
const MAX_PATIENCE: Duration = Duration::from_secs(60);

/// How long the primary, or a standby with a handicap, ships before a good standby gets another try.
const STAND_IN_TURN: Duration = Duration::from_secs(30);

/// Passes the shipping on from node to node until one succeeds. The standbys come first, because the primary
/// has the most to do.
#[derive(Debug)]
pub(super) struct Takeover {
    standbys: Vec<NodeName>,
    primary: NodeName,
    shipper: NodeName,
    /// When the shipper was chosen.
    chosen: Moment,
    /// When the shipper was chosen, or last made progress.
    active: Moment,
    least_patience: Duration,
    patience: Duration,
    /// The first round whose outcome has not been acted on. `None`: the shipper has had no order yet.
    open_round: Option<u64>,
    /// The shipper's last report on a large transaction: the round, and the number of stored parts.
    parts: (u64, u64),
    /// Why each node has failed, since the last progress.
    failures: BTreeMap<NodeName, ShipOutcome>,
}

impl Takeover {
    /// A shipper is replaced at once when it fails, and after `patience` without progress.
    pub(super) fn new(standbys: Vec<NodeName>, primary: NodeName, patience: Duration, now: Moment) -> Self {
        let shipper = standbys.first().unwrap_or(&primary).clone();
        let failures = BTreeMap::new();
        Self {
            standbys,
            primary,
            shipper,
            chosen: now,
            active: now,
            least_patience: patience,
            patience,
            open_round: None,
            parts: (0, 0),
            failures,
        }
    }

    /// Follows a change of the members, or of the patience.
    pub(super) fn set_terms(&mut self, (standbys, patience): (Vec<NodeName>, Duration), now: Moment) {
        self.failures.retain(|node, _| *node == self.primary || standbys.contains(node));
        if self.shipper != self.primary && !standbys.contains(&self.shipper) {
            self.choose(standbys.first().unwrap_or(&self.primary).clone(), now);
        }
        (self.standbys, self.least_patience, self.patience) =
            (standbys, patience, self.patience.max(patience));
    }

    pub(super) fn shipper(&self) -> &NodeName {
        &self.shipper
    }

    /// The outcome in the shipper's answer to the order `round`, if it is news. A slow shipper answers with
    /// the outcome of an earlier order.
    pub(super) fn new_outcome(&mut self, round: u64, progress: Option<ShipProgress>) -> Option<ShipOutcome> {
        let open_round = *self.open_round.get_or_insert(round);
        let progress =
            progress.filter(|progress| progress.round >= open_round && progress.outcome.is_some())?;
        self.open_round = Some(progress.round + 1);
        progress.outcome
    }

    /// Whether the shipper reports further parts of a large transaction. Its offset stands still meanwhile.
    pub(super) fn has_new_parts(&mut self, progress: Option<&ShipProgress>) -> bool {
        let working = progress.filter(|progress| progress.parts > 0 && progress.outcome.is_none());
        working.is_some_and(|now| {
            std::mem::replace(&mut self.parts, (now.round, now.parts)) != (now.round, now.parts)
        })
    }

    /// The shipper has stored more, or has nothing left to do.
    pub(super) fn succeeded(&mut self, now: Moment) {
        self.failures.clear();
        self.patience = self.least_patience.max(now.since(self.active).min(self.patience));
        self.active = now;
    }

    /// The shipper has failed.
    pub(super) fn failed(&mut self, outcome: ShipOutcome, now: Moment) {
        self.failures.insert(self.shipper.clone(), outcome);
        let mut later = self.standbys.iter().skip_while(|node| **node != self.shipper).skip(1);
        let next = if self.shipper == self.primary { self.standbys.first() } else { later.next() };
        self.choose(next.unwrap_or(&self.primary).clone(), now);
    }

    /// The shipper still works, without a result so far.
    pub(super) fn waited(&mut self, now: Moment) {
        if now.since(self.active) > self.patience {
            self.patience = (self.patience * 2).min(MAX_PATIENCE.max(self.least_patience));
            self.failed(ShipOutcome::Failed("the store does not answer".to_owned()), now);
        }
    }

    /// Relieves the primary, or a shipper that `has_handicap`, after its turn, if a standby `is_ready`.
    pub(super) fn relieve(&mut self, has_handicap: bool, is_ready: impl Fn(&NodeName) -> bool, now: Moment) {
        if (self.shipper == self.primary || has_handicap)
            && now.since(self.chosen) > STAND_IN_TURN
            && let Some(standby) = self.standbys.iter().find(|node| is_ready(node))
        {
            self.choose(standby.clone(), now);
        }
    }

    /// Chooses another standby that `is_ready`, or else the primary.
    pub(super) fn pass_on(&mut self, is_ready: impl Fn(&NodeName) -> bool, now: Moment) {
        let standby = self.standbys.iter().find(|node| **node != self.shipper && is_ready(node));
        if let Some(next) = standby.or(Some(&self.primary)).filter(|next| **next != self.shipper) {
            self.choose(next.clone(), now);
        }
    }

    /// Whether no node that answers has the log that the store needs next. A node that only fails to reach
    /// the store may still have it.
    pub(super) fn is_log_lost(&self) -> bool {
        let lacks =
            |node| matches!(self.failures.get(node), Some(ShipOutcome::Gone | ShipOutcome::Unavailable(_)));
        self.failures.get(&self.primary) == Some(&ShipOutcome::Gone) && self.standbys.iter().all(lacks)
    }

    /// Why the log is not shipped, for people.
    pub(super) fn reason(&self) -> Option<String> {
        let describe = |(node, outcome): (&NodeName, &ShipOutcome)| match outcome {
            ShipOutcome::Failed(why) => Some((0, format!("{node}: {why}"))),
            ShipOutcome::Gone => Some((1, format!("{node} no longer has the transaction log"))),
            ShipOutcome::Unavailable(why) => Some((2, format!("{node}: {why}"))),
            ShipOutcome::Done | ShipOutcome::Empty => None,
        };
        self.failures.iter().filter_map(describe).min().map(|(_, text)| text)
    }

    fn choose(&mut self, node: NodeName, now: Moment) {
        (self.shipper, self.chosen, self.active) = (node, now, now);
        self.open_round = None;
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;
    use crate::shared::LogId;

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    fn takeover() -> Takeover {
        let name = |name: &str| name.parse().unwrap();
        Takeover::new(vec![name("n2"), name("n3")], name("n1"), Duration::from_secs(3), at(0))
    }

    #[test]
    fn a_silent_shipper_is_replaced_and_the_next_one_has_more_time() {
        let mut t = takeover();
        let shippers = [3, 4, 10, 11, 24].map(|second| {
            t.waited(at(second));
            t.shipper().to_string()
        });
        assert_eq!(shippers, ["n2", "n3", "n3", "n1", "n2"]);
    }

    #[test]
    fn a_late_outcome_counts_once_and_an_outcome_of_an_earlier_turn_never() {
        let log = LogId { series: "c".into(), instance: None, epoch: Epoch(2), begun_at: None };
        let ended = |round| {
            Some(ShipProgress {
                log: log.clone(),
                round,
                stored: None,
                parts: 0,
                outcome: Some(ShipOutcome::Empty),
            })
        };
        let mut t = takeover();
        assert_eq!(t.new_outcome(5, ended(2)), None);
        assert_eq!(t.new_outcome(6, ended(5)), Some(ShipOutcome::Empty));
        assert_eq!(t.new_outcome(7, ended(5)), None);
    }

    #[test]
    fn each_part_of_a_large_transaction_is_progress_once() {
        let log = LogId { series: "c".into(), instance: None, epoch: Epoch(2), begun_at: None };
        let mut t = takeover();
        let report = |parts| ShipProgress { log: log.clone(), round: 1, stored: None, parts, outcome: None };
        assert_eq!(
            [0, 1, 1, 2].map(|parts| t.has_new_parts(Some(&report(parts)))),
            [false, true, false, true]
        );
    }

    #[test]
    fn the_primary_ships_only_while_no_standby_can() {
        let mut t = takeover();
        t.failed(ShipOutcome::Gone, at(1));
        t.failed(ShipOutcome::Gone, at(1));
        t.relieve(false, |_| true, at(2));
        t.relieve(false, |_| false, at(40));
        assert_eq!(t.shipper().as_str(), "n1");
        t.relieve(false, |node| node.as_str() == "n3", at(41));
        assert_eq!(t.shipper().as_str(), "n3");
    }

    #[test]
    fn a_slow_standby_ships_only_while_no_other_can() {
        let mut t = takeover();
        t.relieve(false, |node| node.as_str() == "n3", at(40));
        t.relieve(true, |_| false, at(40));
        assert_eq!(t.shipper().as_str(), "n2");
        t.relieve(true, |node| node.as_str() == "n3", at(40));
        assert_eq!(t.shipper().as_str(), "n3");
    }

    #[test]
    fn a_shipper_with_a_suspect_backup_passes_the_work_to_any_other_node() {
        let mut t = takeover();
        let shippers = ["n2 n3", "n3", "", "n2"].map(|ready| {
            t.pass_on(|node| ready.contains(node.as_str()), at(1));
            t.shipper().to_string()
        });
        assert_eq!(shippers, ["n3", "n1", "n1", "n2"]);
    }

    #[test]
    fn the_log_is_not_lost_while_a_node_only_fails_to_reach_the_store() {
        let mut t = takeover();
        for outcome in [ShipOutcome::Failed("503".into()), ShipOutcome::Gone, ShipOutcome::Gone] {
            t.failed(outcome, at(1));
        }
        assert!(!t.is_log_lost());
        assert_eq!(t.reason().as_deref(), Some("n2: 503"));
        t.failed(ShipOutcome::Unavailable("no answer".into()), at(2));
        assert!(t.is_log_lost());
        t.succeeded(at(3));
        assert!(!t.is_log_lost());
    }
}
