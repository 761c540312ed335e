//! A binary log that an administrator resets (`reset master`, `reset binary logs and gtids`).
//!
//! The database then answers all commits that wait, although no standby has them (docs/mariadb.md). So here
//! their clients get no answer, as if somebody had cancelled the waits.
//!
//! The log begins again with GTIDs that the standbys know. The standbys would skip the new transactions and
//! acknowledge them. So the primary's agent ends the database as soon as new log is sent, an old
//! acknowledgement arrives, or an inspection finds the reset. The copy has no position among the epochs any
//! more, and is replaced by a new copy. The seal says that the log was reset, so an election does not rely on
//! the position.

use super::super::database::Database;
use super::super::plan::InjectedBug;
use super::super::product::Product;
use super::super::semisync_receiver::SemiSyncStream;
use super::super::world::{MS, World};
use super::log_end;

/// How long the log may lack an epoch that is in the data before an inspection takes this for a reset.
const COMMIT_DELAY: u64 = 1000 * MS;

impl Database {
    /// Returns the number of the log's end after the first `length` records. A log that was reset ends before
    /// all epochs.
    pub(in crate::cluster) fn log_number(&self, product: Product, length: usize) -> u64 {
        match self.semi.log_reset_at {
            Some(_) => 0,
            None => log_end::number(product, self.log.get(..length).unwrap_or_default()),
        }
    }
}

impl World {
    /// Resets the log of the primary `i` if an administrator wants this and the database is open.
    pub(super) fn reset_log_if_requested(&mut self, i: usize) {
        let now = self.now;
        let db = &mut self.machine(i).db;
        if !db.semi.log_reset_requested || !db.semi.open {
            return;
        }
        db.cancelled = db.log.len();
        (db.semi.log_reset_requested, db.semi.log_reset_at) = (false, Some(now));
        let text = format!("an administrator resets the log of {}", self.name(i));
        self.trace(text);
    }

    /// Looks at what is on its way between the primary `up` and a standby. Returns `false` if this shows that
    /// the primary's log was reset. Then the primary's agent has ended the database.
    pub(super) fn check_for_log_reset(
        &mut self,
        up: usize,
        link: &mut SemiSyncStream,
        down_ok: bool,
        up_ok: bool,
    ) -> bool {
        let (now, overlooks) = (self.now, self.bug == Some(InjectedBug::OverlooksLogReset));
        let db = &mut self.machine(up).db;
        let sends = down_ok && db.flushed > link.sent;
        let acknowledges = up_ok && link.up.front().is_some_and(|(at, _)| *at <= now);
        if db.semi.log_reset_at.is_none() || !(sends || acknowledges) {
            return true;
        }
        if !overlooks {
            self.end_after_log_reset(up);
            return false;
        }
        if sends {
            // The standby skips the transactions, and acknowledges them.
            link.sent = db.flushed;
            if up_ok && link.acknowledges {
                db.semi.acked = db.flushed;
            }
        }
        true
    }

    /// Ends the primary `i` if an inspection finds that its log was reset. Returns whether this is so.
    pub(super) fn end_if_log_was_reset(&mut self, i: usize) -> bool {
        let (now, overlooks) = (self.now, self.bug == Some(InjectedBug::OverlooksLogReset));
        let reset_at = self.machine(i).db.semi.log_reset_at;
        let is_found = reset_at.is_some_and(|at| now.saturating_sub(at) >= COMMIT_DELAY) && !overlooks;
        if is_found {
            self.end_after_log_reset(i);
        }
        is_found
    }

    fn end_after_log_reset(&mut self, i: usize) {
        self.trace(format!("the log of {} was reset: its database is ended", self.name(i)));
        self.machine(i).db.kill();
    }
}
