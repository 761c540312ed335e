//! The commits of a primary. They are written to the log in groups and flushed, and then wait until a standby
//! has acknowledged them.

use rand::RngExt;
use trine_protocol::SyncSetting;

use super::super::database::Database;
use super::super::entry::EntryKind;
use super::super::plan::InjectedBug;
use super::super::product::Product;
use super::super::semisync_state::Stage;
use super::super::world::{MS, World};
use super::log_end;

/// The number of groups of waiting commits that MariaDB writes. The second group waits until the first is
/// released, and blocks the log.
const MAX_GROUPS: usize = 2;

impl Database {
    /// Returns whether the wait of a record is over. `Some(true)`: the record was acknowledged.
    /// `Some(false)`: the wait was cancelled without an acknowledgement. `None`: the record still waits.
    fn wait_result(&self, place: usize) -> Option<bool> {
        match (self.released >= place, self.cancelled >= place) {
            (true, _) => Some(true),
            (false, true) => Some(false),
            (false, false) => None,
        }
    }

    /// Returns `true` if a barrier of this epoch still waits. Until its wait is over, the barrier holds a
    /// lock on the epoch's row or name.
    fn has_pending_barrier(&self, epoch: u64) -> bool {
        let waiting = self.log.get(self.released.max(self.cancelled)..).unwrap_or_default();
        waiting.iter().chain(&self.semi.pending).any(|e| e.kind == EntryKind::Barrier(epoch))
    }
}

impl World {
    /// Does what a running primary does in one millisecond.
    pub(in crate::cluster) fn step_primary(&mut self, i: usize) {
        let machine = self.machine(i);
        if machine.agent_up && !machine.agent_frozen {
            self.advance_barrier(i);
            self.nudge(i);
        }
        self.write_commits(i);
        self.reset_log_if_requested(i);
    }

    fn advance_barrier(&mut self, i: usize) {
        let (now, someone) =
            (self.now, self.has_acking_standby(i) || self.bug == Some(InjectedBug::BarrierAtOnce));
        let db = &mut self.machine(i).db;
        let Some(mut barrier) = db.semi.barrier else { return };
        let nobody_has_to = db.settings.last() == Some(&SyncSetting::Alone);
        match barrier.stage {
            Stage::Requested(at)
                if now >= at && (someone || nobody_has_to) && !db.has_pending_barrier(barrier.epoch) =>
            {
                barrier.stage = Stage::Written(self.append(i, EntryKind::Barrier(barrier.epoch)));
            }
            Stage::Written(place) => match db.wait_result(place) {
                Some(true) => {
                    barrier.stage = Stage::Passed;
                    db.semi.open = true;
                }
                Some(false) => barrier.stage = Stage::Cancelled,
                None => {}
            },
            Stage::Requested(_) | Stage::Passed | Stage::Cancelled => {}
        }
        self.machine(i).db.semi.barrier = Some(barrier);
    }

    /// Inserts a row for each standby that has connected, and deletes the row again.
    fn nudge(&mut self, i: usize) {
        let nudges = std::mem::take(&mut self.machine(i).db.semi.nudges);
        let mut left = Vec::new();
        for mut nudge in nudges {
            match nudge.stage {
                Stage::Requested(at) if self.now < at => left.push(nudge),
                Stage::Requested(_) => {
                    // The first commit that waits is the barrier.
                    let begun =
                        log_end::epoch_of(self.own_position(i)) == nudge.epoch || self.commits_wait(i);
                    // MySQL can't write the row while it starts a new file of its log.
                    let could = self.product == Product::MariaDb || !self.rng.random_bool(0.1);
                    if begun && could && self.machine(i).db.epoch == nudge.epoch {
                        nudge.stage = Stage::Written(self.append(i, EntryKind::Nudge));
                        left.push(nudge);
                    }
                }
                Stage::Written(place) => match self.machine(i).db.wait_result(place) {
                    Some(_) => {
                        self.append(i, EntryKind::Nudge);
                    }
                    None => left.push(nudge),
                },
                Stage::Passed | Stage::Cancelled => {}
            }
        }
        self.machine(i).db.semi.nudges = left;
    }

    fn write_commits(&mut self, i: usize) {
        let (now, product) = (self.now, self.product);
        let db = &mut self.machine(i).db;
        if db.flushed < db.log.len() && now >= db.next_flush {
            db.flushed = db.log.len();
        }
        db.semi.waits_for_space = db.faults.full && !db.semi.pending.is_empty();
        if db.semi.pending.is_empty() || db.faults.full || db.flushed < db.log.len() {
            return;
        }
        // A copy of MariaDB's data holds the commits up for a moment.
        if product == Product::MariaDb && (db.semi.groups.len() >= MAX_GROUPS || now < db.semi.blocked_until)
        {
            return;
        }
        let Database { log, semi, .. } = db;
        log.extend(semi.pending.drain(..));
        semi.groups.push_back(log.len());
        let slowest = db.slow_flush;
        let takes = self.rng.random_range(0..=slowest) * MS;
        self.machine(i).db.next_flush = now + takes;
    }

    /// Releases the commits that a standby whose acknowledgements count has received.
    pub(in crate::cluster) fn release_acknowledged(&mut self, i: usize) {
        let alone = self.bug == Some(InjectedBug::CommitsAlone);
        let machine = self.machine(i);
        if !machine.on || machine.frozen || !machine.db.is_primary() || machine.db.faults.hung {
            return;
        }
        let db = &mut machine.db;
        let waits = db.settings.last() != Some(&SyncSetting::Alone) && !alone;
        let done = if waits { db.semi.acked.min(db.flushed) } else { db.flushed };
        db.released = db.released.max(done);
        // One acknowledgement is enough, whoever sends it.
        db.record_foreign_ack(db.flushed);
        let over = db.released.max(db.cancelled);
        while db.semi.groups.front().is_some_and(|end| *end <= over) {
            db.semi.groups.pop_front();
        }
    }
}
