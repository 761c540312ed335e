//! What this node knows about the soundness of its own copy.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trine_engine_core::Cursor;
use trine_platform::Disk;
use trine_protocol::{NodeName, Proof};

use super::saved::Saved;

const PROOF_FILE: &str = "proof.json";

/// How far comparisons have got with a copy. Its node reports this, and the primary answers with the next
/// value, its verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ProofRecord {
    /// Grows whenever the comparisons under way say nothing about the copy any more.
    pub(crate) life: u64,
    pub(crate) proof: Proof,
    /// Why the copy counts as damaged.
    pub(crate) damage: Option<String>,
    /// Whether the damage may be somebody's rows, which were written without the binlog.
    pub(crate) is_worth_keeping: bool,
    /// The source of a copy that no independent one has confirmed yet. The node itself, if that is not known.
    pub(crate) clone_of: Option<NodeName>,
    /// The copy was found equal up to here, in a pass that began at `begun_ms`.
    pub(crate) cursor: Cursor,
    pub(crate) begun_ms: u64,
    /// When the last pass began that has found the whole copy equal.
    pub(crate) equal_ms: u64,
    /// When the last comparison began that has found it wrong.
    pub(crate) wrong_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OwnProof {
    record: ProofRecord,
    /// Whether the database has stopped as planned, and has not started since.
    is_stopped: bool,
    /// Whether it is about to end after such a stop.
    #[serde(skip)]
    is_ending: bool,
    /// Whether the engine's own report of damage has been taken in.
    #[serde(skip)]
    knows_damage: bool,
    /// The time whose base backups still have to be marked in the store.
    unmarked: Option<Range<u64>>,
}

impl OwnProof {
    /// Begins a life. The clock keeps its number apart from those in a file that was lost.
    fn doubt(&mut self, at_most: Proof, now_ms: u64) {
        let record = &mut self.record;
        record.life = now_ms.max(record.life.saturating_add(1));
        (record.proof, record.cursor) = (record.proof.min(at_most), Cursor::default());
    }

    fn suspect_backups(&mut self, now_ms: u64) {
        let from = self.unmarked.as_ref().map_or(self.record.equal_ms, |earlier| earlier.start);
        self.unmarked = Some(from..now_ms);
    }
}

impl Saved<OwnProof> {
    pub(crate) fn proof(disk: Arc<dyn Disk>) -> Self {
        Self::open(disk, PROOF_FILE)
    }

    pub(crate) fn record(&self) -> ProofRecord {
        self.value.borrow().record.clone()
    }

    /// The database is about to start, or goes on starting. Unless its stop was planned, it has crashed.
    pub(crate) fn note_start(&self, is_down: bool, now_ms: u64) {
        self.update(|own| {
            own.is_ending = false;
            if is_down && !own.is_stopped {
                own.doubt(Proof::Unproved, now_ms);
            }
        });
    }

    pub(crate) fn note_running(&self) {
        self.update(|own| own.is_stopped &= own.is_ending);
    }

    pub(crate) fn note_planned_stop(&self) {
        self.update(|own| (own.is_stopped, own.is_ending) = (true, true));
    }

    /// The engine reports damage, which it forgets at its next start.
    pub(crate) fn note_damage(&self, is_damaged: bool, now_ms: u64) {
        self.update(|own| {
            if !std::mem::replace(&mut own.knows_damage, is_damaged) && is_damaged {
                own.doubt(Proof::Unproved, now_ms);
                own.suspect_backups(now_ms);
            }
        });
    }

    /// Somebody may have written to this standby.
    pub(crate) fn note_unguarded(&self, now_ms: u64) {
        self.update(|own| own.doubt(Proof::Unproved, now_ms));
    }

    pub(crate) fn note_short_log(&self, why: &str, now_ms: u64) {
        self.update(|own| {
            own.doubt(Proof::Damaged, now_ms);
            own.record.damage = Some(why.to_owned());
        });
    }

    /// A new copy may replace this one at any moment.
    pub(crate) fn note_copying(&self, source: &NodeName, now_ms: u64) {
        self.update(|own| {
            own.doubt(Proof::Proved, now_ms);
            own.record.clone_of = Some(source.clone());
        });
    }

    pub(crate) fn note_new_copy(&self, proof: Proof, clone_of: Option<NodeName>, now_ms: u64) {
        self.update(|own| {
            let (life, unmarked) = (own.record.life, own.unmarked.take());
            let record = ProofRecord { life, proof, clone_of, equal_ms: now_ms, ..ProofRecord::default() };
            *own = OwnProof { record, is_stopped: true, unmarked, ..OwnProof::default() };
            own.doubt(proof, now_ms);
        });
    }

    /// Takes over the primary's verdict, if it is about the present life.
    pub(crate) fn adopt(&self, verdict: &ProofRecord, now_ms: u64) {
        self.update(|own| {
            if verdict.life != own.record.life {
                return;
            }
            let is_wrong = verdict.wrong_ms != own.record.wrong_ms;
            if is_wrong {
                own.suspect_backups(now_ms);
            }
            own.record = verdict.clone();
            if is_wrong && verdict.proof == Proof::Damaged {
                own.doubt(Proof::Damaged, now_ms);
            }
        });
    }

    /// Waits until backups have to be marked, and returns their time.
    pub(crate) async fn wait_unmarked(&self) -> Range<u64> {
        let mut changes = self.value.subscribe();
        let found = changes.wait_for(|own| own.unmarked.is_some()).await;
        found.ok().and_then(|own| own.unmarked.clone()).unwrap_or_default()
    }

    pub(crate) async fn wait_marked(&self) {
        drop(self.value.subscribe().wait_for(|own| own.unmarked.is_none()).await);
    }

    pub(crate) fn note_marked(&self, marked: &Range<u64>) {
        self.update(|own| own.unmarked = own.unmarked.take().filter(|range| range != marked));
    }
}

#[cfg(test)]
mod tests {
    use trine_platform::FileDisk;

    use super::*;

    #[tokio::test]
    async fn only_a_planned_stop_keeps_the_proof() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Saved::proof(Arc::new(FileDisk::open(dir.path()).unwrap()));
        assert_eq!(open().record().proof, Proof::Unproved, "nothing is known");
        for (is_planned, is_down, expected) in
            [(true, true, Proof::Proved), (false, false, Proof::Proved), (false, true, Proof::Unproved)]
        {
            let own = open();
            own.note_new_copy(Proof::Proved, None, 1);
            own.note_start(true, 2);
            own.note_running();
            if is_planned {
                own.note_planned_stop();
                own.note_running();
            }
            own.save().await.unwrap();
            let again = open();
            again.note_start(is_down, 3);
            assert_eq!(again.record().proof, expected, "planned: {is_planned}, down: {is_down}");
        }
    }

    #[tokio::test]
    async fn a_verdict_counts_for_one_life_and_its_marks_outlast_the_copy() {
        let dir = tempfile::tempdir().unwrap();
        let own = Saved::proof(Arc::new(FileDisk::open(dir.path()).unwrap()));
        let equal = ProofRecord { proof: Proof::Proved, equal_ms: 5, ..own.record() };
        own.adopt(&equal, 6);
        assert_eq!(own.record().proof, Proof::Proved);
        own.note_start(true, 7);
        own.adopt(&equal, 8);
        assert_eq!(own.record().proof, Proof::Unproved);
        let wrong = ProofRecord { proof: Proof::Damaged, wrong_ms: 9, ..own.record() };
        own.adopt(&wrong, 10);
        own.note_new_copy(Proof::Proved, None, 11);
        own.adopt(&wrong, 12);
        assert_eq!((own.record().proof, own.wait_unmarked().await), (Proof::Proved, 5..10));
    }
}
