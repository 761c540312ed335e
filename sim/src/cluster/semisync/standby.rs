//! Standbys, where received and applied transactions differ. Also the start of a database, above all after it
//! was a primary and was lost: perhaps nobody acknowledged the end of its log.

use rand::RngExt;
use trine_engine_core::EpochHistory;
use trine_protocol::Epoch;

use super::super::plan::InjectedBug;
use super::super::product::Product;
use super::super::world::{MS, World};
use super::log_end;

/// How many of the last commits may be only in the log. It is enough that the log or the data is flushed.
const IN_DOUBT: usize = 2;

/// How many transactions a standby flushes at once while it does not acknowledge. The real agent flushes
/// sooner.
const FLUSH_BATCH: usize = 200;

/// How long a transaction takes if the standby applies slowly.
const SLOW_APPLY: u64 = 150 * MS;

impl World {
    /// Does what a running standby does in one millisecond.
    pub(in crate::cluster) fn step_standby(&mut self, i: usize) {
        let now = self.now;
        let db = &self.machine(i).db;
        let slowest = db.slow_flush;
        let each = db.semi.receiver.as_ref().is_none_or(|f| f.acknowledges);
        let left = db.log.len() - db.flushed.min(db.log.len());
        if left > 0 && now >= db.next_flush && (each || left >= FLUSH_BATCH) {
            let takes = self.rng.random_range(0..=slowest) * MS;
            let db = &mut self.machine(i).db;
            (db.flushed, db.next_flush) = (db.log.len(), now + takes);
        }
        let db = &self.machine(i).db;
        if db.replayed >= db.log.len() || now < db.next_replay || db.is_blocked_by_reader() {
            return;
        }
        let (upto, takes) = match db.faults.slow_replay {
            true => (db.replayed + 1, SLOW_APPLY),
            false => (db.log.len(), self.rng.random_range(0..=slowest) * MS),
        };
        let upto = upto.min(self.replay_stop(i).unwrap_or(upto));
        let db = &mut self.machine(i).db;
        (db.replayed, db.next_replay) = (upto, now + takes);
        // Applied transactions are committed on the standby, and on disk.
        db.flushed = db.flushed.max(upto);
    }

    /// Starts the database as a standby without an upstream. What the standby received before is still there.
    /// (The agent of MariaDB sets it aside and has it applied.)
    pub(in crate::cluster) fn start_semisync(&mut self, i: usize) {
        let (now, product, bug) = (self.now, self.product, self.bug);
        let doubt = self.rng.random_range(0..=IN_DOUBT);
        let uncut = self.rng.random_bool(0.1);
        let db = &mut self.machine(i).db;
        let replayed = db.replayed.min(db.log.len());
        db.start();
        db.last_answer = now;
        db.replayed = replayed;
        let mut told = String::new();
        if std::mem::take(&mut db.semi.crashed_primary) {
            let cut = db.semi.committed.saturating_sub(doubt);
            // MySQL commits everything that is in its log. MariaDB does the same if the log contains a DDL
            // statement.
            if product == Product::MariaDb && db.semi.tail.is_none() && !uncut && cut < db.log.len() {
                let tail = db.log.split_off(cut);
                told = format!(", and {} of its records are set aside", tail.len());
                db.semi.tail = (bug != Some(InjectedBug::DropsTail)).then_some(tail);
                db.flushed = db.flushed.min(cut);
            }
            db.replayed = db.log.len();
        }
        if bug == Some(InjectedBug::ForgetsReceived) {
            db.log.truncate(db.replayed);
            db.flushed = db.flushed.min(db.replayed);
        }
        let text = format!("the database of {} starts{told}", self.name(i));
        self.trace(text);
    }

    /// Adds the part that was set aside to the log again. `behind`: only as far as a primary with this
    /// history has it.
    pub(super) fn restore_tail(&mut self, i: usize, behind: Option<&EpochHistory>) {
        let product = self.product;
        let db = &mut self.machine(i).db;
        let Some(tail) = db.semi.tail.take() else { return };
        let own = db.log.len();
        db.log.extend(tail);
        let Some(history) = behind else { return };
        let last = log_end::number(product, &db.log);
        let epoch = log_end::epoch_of(last);
        let fork = history.end_of(Epoch(epoch)).unwrap_or(log_end::first_number(epoch).saturating_sub(1));
        let goes_too_far = log_end::number(product, db.log.get(..own).unwrap_or_default()) > fork;
        if last <= fork || goes_too_far {
            return;
        }
        let common = (own..=db.log.len()).rev().find(|n| {
            let part = db.log.get(..*n).unwrap_or_default();
            log_end::number(product, part) <= fork
        });
        let dropped = db.log.split_off(common.unwrap_or(own));
        let text = format!("{} drops {} records that nobody has acknowledged", self.name(i), dropped.len());
        self.trace(text);
    }
}
