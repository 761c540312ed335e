//! Decides when a copy needs a comparison for its proof, and what a comparison says about each copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trine_engine_core::{Cursor, Remedy, Verification};
use trine_protocol::{Moment, NodeName, OperatorRequest, Proof, differing_copies};

use super::Context;
use crate::shared::ProofRecord;

/// The pause before the same copies are compared again. It doubles up to the second value.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));

/// The copies that take part in a comparison, as they are at its beginning.
#[derive(Debug)]
pub(super) struct Round {
    records: BTreeMap<NodeName, ProofRecord>,
    members: usize,
    /// The beginning of the comparison: its time, its cursor, and the clones.
    begun_ms: u64,
    pub(super) start: Verification,
}

/// Whether a copy waits for a comparison, and not only for the rest of a periodic one.
fn is_urgent(record: &ProofRecord) -> bool {
    record.proof == Proof::Unproved || (record.proof == Proof::Proved && record.clone_of.is_some())
}

impl Round {
    /// The comparison that this primary could begin now. It skips what no copy needs if it `resumes`.
    pub(super) fn of(node: &Context, resumes: bool) -> Self {
        let (standbys, verdicts) =
            (node.inspection.borrow().standbys.clone(), node.comparisons.verdicts.borrow().clone());
        let reported = |name: NodeName| {
            let record = node.cluster_view.borrow().reports.get(&name)?.comparisons.clone()?.own;
            // A report may be older than the last verdict.
            let newer = verdicts.get(&name).filter(|verdict| verdict.life == record.life).cloned();
            Some((name, newer.unwrap_or(record)))
        };
        let mut records: BTreeMap<_, _> = standbys.into_keys().filter_map(reported).collect();
        records.insert(node.me().clone(), node.proof.record());
        Self::new(records, node.state().members.len(), node.clock.wall_ms(), resumes)
    }

    fn new(records: BTreeMap<NodeName, ProofRecord>, members: usize, begun_ms: u64, resumes: bool) -> Self {
        let clones =
            records.iter().filter_map(|(name, r)| Some((name.clone(), r.clone_of.clone()?))).collect();
        let mut round =
            Self { records, members, begun_ms, start: Verification { clones, ..Default::default() } };
        let first = round.waiting().map(|(_, record)| record.cursor.clone()).min();
        round.start.cursor = first.filter(|_| resumes).unwrap_or_default();
        round
    }

    /// Whether the equality of these copies proves them. If they are all that there is, it has to do.
    fn confirms(&self, equal: &BTreeSet<NodeName>) -> bool {
        self.start.outvotes(equal) || equal.len() >= self.members.max(2)
    }

    /// The copies that this round could get on with.
    fn waiting(&self) -> impl Iterator<Item = (&NodeName, &ProofRecord)> {
        let can_confirm = self.confirms(&self.records.keys().cloned().collect());
        self.records
            .iter()
            .filter(move |(_, r)| can_confirm && (is_urgent(r) || r.cursor != Cursor::default()))
    }

    /// Whether a copy that waits for its proof still takes part.
    pub(super) fn is_proving(&self, seen: &Verification) -> bool {
        let takes_part = |name| seen.comparing.is_empty() || seen.comparing.contains(name);
        self.waiting().any(|(name, record)| is_urgent(record) && takes_part(name))
    }

    /// Whether the requested rebuild of `whose` has to wait for this round. Its old copy may be the one that
    /// outvotes a damaged primary.
    pub(super) fn goes_before_rebuild(&self, node: &Context, whose: &NodeName) -> bool {
        let is_witness = self.records.get(whose).is_some_and(|record| record.proof > Proof::Damaged)
            && !differing_copies(&node.state()).contains_key(whose);
        (is_witness && self.records.len() > 2)
            || self.waiting().any(|(name, r)| name == node.me() && is_urgent(r))
    }

    pub(super) fn has(&self, name: &NodeName) -> bool {
        self.records.contains_key(name)
    }

    /// The records that the copies should have after `seen`.
    pub(super) fn verdicts(&self, seen: &Verification, keeps: bool) -> BTreeMap<NodeName, ProofRecord> {
        let of = |name| seen.differences.iter().filter(move |d| d.nodes.contains(name));
        let is_equal = |name| seen.more == 0 && of(name).all(|d| d.outcome == Remedy::Repaired);
        let equal: BTreeSet<NodeName> = seen.comparing.iter().filter(|n| is_equal(*n)).cloned().collect();
        let mut records = self.records.clone();
        for (name, before) in &self.records {
            let Some(record) = records.get_mut(name) else { continue };
            if let Some(odd) = of(name).find(|d| matches!(d.outcome, Remedy::Rebuild | Remedy::Primary)) {
                (record.proof, record.wrong_ms) = (Proof::Damaged, self.begun_ms);
                record.damage = Some(format!("{} differs from two equal copies", odd.what));
                record.is_worth_keeping |= keeps;
            } else if of(name).any(|d| d.outcome == Remedy::Repaired) {
                record.wrong_ms = self.begun_ms;
            }
            if !equal.contains(name) || !self.confirms(&equal) || before.cursor < self.start.cursor {
                continue;
            }
            if before.cursor == Cursor::default() || self.start.cursor == Cursor::default() {
                record.begun_ms = self.begun_ms;
            }
            if seen.compared.contains(name) {
                let (life, equal_ms, wrong_ms) = (record.life, record.begun_ms, record.wrong_ms);
                *record =
                    ProofRecord { life, proof: Proof::Proved, equal_ms, wrong_ms, ..Default::default() };
            } else if seen.cursor > before.cursor {
                record.cursor = seen.cursor.clone();
            } else {
                record.begun_ms = before.begun_ms;
            }
        }
        records
    }

    /// The copies that were not proved, and are so in `verdicts`.
    pub(super) fn newly_proved<'a>(&'a self, verdicts: &BTreeMap<NodeName, ProofRecord>) -> Vec<&'a str> {
        let is_proved = |name| verdicts.get(name).is_some_and(|record| record.proof == Proof::Proved);
        let proved = self.records.iter().filter(|(name, r)| r.proof < Proof::Proved && is_proved(*name));
        proved.map(|(name, _)| name.as_str()).collect()
    }
}

/// The rebuild that somebody has requested, if this primary has not let it begin yet.
pub(super) fn unchecked_rebuild(node: &Context) -> Option<(u64, NodeName)> {
    match node.state().request.clone()? {
        (number, OperatorRequest::Rebuild { node: whose }) => {
            (number != *node.comparisons.checked_request.borrow()).then_some((number, whose))
        }
        _ => None,
    }
}

/// Keeps a comparison that proves nothing from being repeated without a pause.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// The lives of the copies in the last attempt.
    lives: BTreeMap<NodeName, u64>,
    pause: Duration,
    next: Moment,
}

impl Attempts {
    fn is_new(&self, round: &Round) -> bool {
        round.records.iter().any(|(name, record)| self.lives.get(name) != Some(&record.life))
    }

    /// With `is_busy`, another comparison is under way, which gives way only to a copy's proof.
    pub(super) fn is_due(&self, round: &Round, is_busy: bool, now: Moment) -> bool {
        round.waiting().any(|(_, record)| !is_busy || is_urgent(record))
            && (self.is_new(round) || now >= self.next)
    }

    pub(super) fn record(&mut self, round: &Round, now: Moment) {
        let (least, most) = RETRY_DELAYS;
        self.pause = if self.is_new(round) { least } else { (self.pause * 2).min(most) };
        self.lives = round.records.iter().map(|(name, record)| (name.clone(), record.life)).collect();
        self.next = now + self.pause;
    }
}

#[cfg(test)]
mod tests {
    use trine_engine_core::Difference;

    use super::*;
    use crate::testing::name;

    fn at(offset: u64) -> Cursor {
        Cursor { offset, ..Cursor::default() }
    }

    /// n1 is proved, n2 has crashed, and n3 is as given.
    fn round(n2_cursor: u64, n3: ProofRecord) -> Round {
        let n1 = ProofRecord { proof: Proof::Proved, ..ProofRecord::default() };
        let n2 = ProofRecord { cursor: at(n2_cursor), begun_ms: 3, ..ProofRecord::default() };
        Round::new([(name("n1"), n1), (name("n2"), n2), (name("n3"), n3)].into(), 3, 9, true)
    }

    fn ended(round: &Round, nodes: &[&str]) -> Verification {
        let comparing: BTreeSet<NodeName> = nodes.iter().map(|node| name(node)).collect();
        Verification { compared: comparing.clone(), comparing, cursor: at(99), ..round.start.clone() }
    }

    #[test]
    fn a_comparison_resumes_and_proves_only_what_it_has_read_in_this_life() {
        let resumed = round(40, ProofRecord { proof: Proof::Proved, ..ProofRecord::default() });
        assert_eq!(resumed.start.cursor, at(40));
        let done = ended(&resumed, &["n1", "n2", "n3"]);
        let halfway = resumed.verdicts(&Verification { compared: [].into(), ..done.clone() }, false);
        assert_eq!((halfway[&name("n2")].proof, &halfway[&name("n2")].cursor), (Proof::Unproved, &at(99)));
        let verdicts = resumed.verdicts(&done, false);
        assert_eq!((resumed.newly_proved(&verdicts), verdicts[&name("n2")].equal_ms), (vec!["n2"], 3));
        assert_eq!(verdicts[&name("n1")].equal_ms, 0, "the beginning of n1 was not read");
        assert_eq!(round(40, ProofRecord::default()).start.cursor, at(0));
    }

    #[test]
    fn a_copy_and_its_clone_prove_each_other_only_if_nothing_else_exists() {
        let round = round(0, ProofRecord { clone_of: Some(name("n2")), ..ProofRecord::default() });
        let proved = |nodes: &[&str]| round.newly_proved(&round.verdicts(&ended(&round, nodes), false));
        assert_eq!(proved(&["n2", "n3"]), [""; 0]);
        assert_eq!(proved(&["n1", "n3"]), ["n3"]);
        assert_eq!(proved(&["n1", "n2", "n3"]), ["n2", "n3"]);
    }

    #[test]
    fn only_an_outvoted_copy_is_damaged() {
        let round = round(0, ProofRecord::default());
        for (outcome, n2, is_marked) in [
            (Remedy::Rebuild, Proof::Damaged, true),
            (Remedy::Repaired, Proof::Proved, true),
            (Remedy::Undecided, Proof::Unproved, false),
            (Remedy::Busy, Proof::Unproved, false),
        ] {
            let differences = vec![Difference { what: "a".into(), nodes: [name("n2")].into(), outcome }];
            let seen = Verification { differences, ..ended(&round, &["n1", "n2", "n3"]) };
            let verdicts = round.verdicts(&seen, false);
            let record = &verdicts[&name("n2")];
            assert_eq!((record.proof, record.wrong_ms == 9), (n2, is_marked), "{outcome:?}");
            assert_eq!(verdicts[&name("n3")].proof, Proof::Proved);
        }
    }

    #[test]
    fn a_new_crash_does_not_wait_for_the_pause() {
        let (mut attempts, ms) = (Attempts::default(), |ms: u64| Moment::from_nanos(ms * 1_000_000));
        let first = round(0, ProofRecord::default());
        attempts.record(&first, ms(0));
        attempts.record(&first, ms(1000));
        assert_eq!([2999, 3000].map(|now| attempts.is_due(&first, false, ms(now))), [false, true]);
        assert!(attempts.is_due(
            &round(0, ProofRecord { life: 1, ..ProofRecord::default() }),
            true,
            ms(1001)
        ));
    }
}
