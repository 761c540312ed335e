//! The inspection of such a database, and the reasons for which an inspection kills it.

use std::time::Duration;

use trine_engine_core::{Inspection, ProcessState, Role};

use super::super::product::Product;
use super::super::world::{MS, World};
use super::log_end;

/// If the acknowledgement of a commit is missing for this long after a standby received the commit, it will
/// not come any more.
const MISSING_ACK_TIMEOUT: u64 = 3000 * MS;

/// Inspects the database of `i`.
pub(super) fn inspect_database(w: &mut World, i: usize) -> Inspection {
    if w.machine(i).db.is_running() && w.machine(i).db.semi.waits_for_space {
        w.trace(format!("the disk of {} is full: its database, which would wait, is ended", w.name(i)));
        w.machine(i).db.kill();
    }
    let alarm = w.end_foreign_receiver(i);
    let (now, product) = (w.now, w.product);
    let db = &mut w.machine(i).db;
    let mut seen = db.inspect(now);
    if seen.role.is_none() {
        return seen;
    }
    if db.role == Role::Primary {
        let (epoch, last) = (db.epoch, w.own_position(i));
        seen.timeline = Some(epoch);
        seen.position = Some(log_end::position(last));
        seen.rewind_ready = true;
        seen.standbys = w.standbys_of(i);
        seen.alarm = alarm;
        if w.end_if_log_was_reset(i) {
            seen.process = ProcessState::Stopped;
            return seen;
        }
        if has_stuck_commits(w, i, last) {
            w.trace(format!(
                "commits of {} wait though a standby has them: its database is ended",
                w.name(i)
            ));
            w.machine(i).db.kill();
            w.last_copies.forget();
            seen.process = ProcessState::Stopped;
        }
        return seen;
    }
    let applied = db.log_number(product, db.replayed);
    let received = db.log_number(product, db.log.len());
    seen.timeline = Some(log_end::epoch_of(received).max(1));
    seen.position = Some(log_end::position(received));
    (seen.received, seen.replayed) = (Some(received), Some(applied));
    seen.streaming = db.semi.is_streaming();
    // The lag is in whole seconds, so a standby that is only a little behind reports zero.
    seen.lag = seen.streaming.then_some(Duration::ZERO);
    let upstream = db.semi.upstream();
    seen.streaming &= w.replay_fault(i).is_none();
    seen.following = upstream.and_then(|(up, _)| w.machines.get(up)).map(|m| m.name.clone());
    seen
}

/// Returns `true` if commits wait, and a standby that counts received them so long ago that it will not
/// acknowledge them any more.
fn has_stuck_commits(w: &mut World, i: usize, last: u64) -> bool {
    // MySQL does not count commits that still wait.
    let waiting = if w.product == Product::MySql { last.saturating_add(1) } else { last };
    let waits = w.is_received(i, waiting) && w.commits_wait(i);
    let now = w.now;
    let unanswered = &mut w.machine(i).db.semi.unanswered;
    match *unanswered {
        Some((number, since)) if waits && number == last => now.saturating_sub(since) >= MISSING_ACK_TIMEOUT,
        _ => {
            *unanswered = waits.then_some((last, now));
            false
        }
    }
}
