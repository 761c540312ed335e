//! Decides when a base backup is made: when one is due, and when a person asks for one.

use std::time::Duration;

use trine_api::{ApiError, BackupRequest, BackupStatus};
use trine_engine_core::OffsetUnit;
use trine_platform::error_chain;
use trine_protocol::Moment;
use trine_store::{Manifest, StoreLoss};

use super::backup::{BackupError, make_backup, request_checkpoint};
use super::queries::store_config;
use super::{Context, audit};
use crate::shared::{Core, ShipOrder, StoreTask};

/// The pause after a failed automatic backup doubles from the first of these times to the second.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));
/// The clients of a group of one may wait for the backup, so each second of a pause is an outage.
const MAX_PAUSE_WHILE_CLIENTS_WAIT: Duration = Duration::from_secs(10);
/// This many failures in a row are a problem. A failover alone makes one or two backups fail.
const MAX_FAILURES: u32 = 3;
/// A log up to this size, in bytes, is replayed in seconds, and makes no backup due.
const SHORT_LOG_BYTES: u64 = 256 << 20;
/// A long log makes at most this many backups within `store.backup_every_h`: by default, one in an hour.
const MAX_BACKUPS_PER_INTERVAL: u32 = 24;

/// What the shipper remembers about the automatic backups.
#[derive(Default)]
struct Schedule {
    /// Whether a backup may be newer than the last audit.
    is_audit_old: bool,
    failures: u32,
    failed_at: Option<Moment>,
    /// Whether an attempt has found the previous backup damaged.
    needs_full: bool,
    /// Whether a backup has begun and failed. It is tried again, also after the end of its window.
    is_unfinished: bool,
}

/// The offset at which a base backup ends, and the size of its files in bytes.
#[derive(Clone, Copy)]
struct BaseExtent {
    end: u64,
    size: u64,
}

impl BaseExtent {
    fn of(backup: &Manifest) -> Self {
        Self { end: backup.end.offset, size: backup.size }
    }

    /// Whether a new backup is due, because a restore would mostly replay `log_bytes` of log. The backup has
    /// begun `age` ago, and `every` is `store.backup_every_h`.
    fn is_outgrown(self, log_bytes: u64, age: Duration, every: Duration) -> bool {
        log_bytes > SHORT_LOG_BYTES.max(self.size / 4) && age >= every / MAX_BACKUPS_PER_INTERVAL
    }
}

/// Accepts a person's request. The backup begins when no other backup runs on this node.
pub(crate) fn request_backup(node: &Core, request: BackupRequest) -> Result<BackupStatus, ApiError> {
    store_config(node)?;
    if let Some(flaw) = request.flaw() {
        return Err(ApiError::wrong_use(flaw));
    }
    let status = BackupStatus { requested_ms: node.clock.wall_ms(), ..BackupStatus::default() };
    let is_accepted = node.store.requested.send_if_modified(|requested| {
        let is_free = requested.as_ref().is_none_or(|(_, earlier)| earlier.has_ended());
        if is_free {
            *requested = Some((request, status.clone()));
        }
        is_free
    });
    let busy =
        || ApiError::wrong_use(format!("{} still makes an earlier backup: wait for its end", node.me()));
    is_accepted.then_some(status).ok_or_else(busy)
}

pub(super) async fn make_backups(cx: &Context) {
    let state = &cx.node.store;
    let (mut orders, mut requests) = (state.order.subscribe(), state.requested.subscribe());
    let mut schedule = Schedule::default();
    // The task may have been dropped during a backup.
    state.is_backing_up.send_replace(false);
    loop {
        let requested = requests.borrow_and_update().clone().filter(|(_, status)| !status.has_ended());
        let order = orders.borrow_and_update().clone();
        let is_mine = |order: &ShipOrder| {
            order.shipper == *cx.node.me() && order.backup_on.as_ref().is_none_or(|node| node == cx.node.me())
        };
        if let Some((request, _)) = requested {
            let is_named = request.name.is_some();
            if make_requested(cx, request).await && !is_named {
                schedule.is_unfinished = false;
            }
            schedule.is_audit_old = true;
            super::coordinator::change_order(&cx.node, |order| order.audit_round += 1);
        } else if let Some(order) = order.as_ref().filter(|order| is_mine(order)) {
            schedule.run(cx, order).await;
        } else {
            let is_audit_old = order.is_some_and(|order| order.shipper == *cx.node.me());
            schedule = Schedule { is_audit_old, ..Schedule::default() };
            cx.node.problems.set(StoreTask::Backup, None);
            cx.node.problems.set(StoreTask::Expiry, None);
        }
        state.is_backing_up.send_replace(false);
        tokio::select! {
            _ = orders.changed() => {}
            _ = requests.changed() => {}
        }
    }
}

/// Returns whether the backup is complete.
async fn make_requested(cx: &Context, request: BackupRequest) -> bool {
    let requested = &cx.node.store.requested;
    let update = |change: &dyn Fn(&mut BackupStatus)| {
        requested.send_modify(|requested| requested.iter_mut().for_each(|(_, status)| change(status)));
    };
    match make_backup(cx, request, &|bytes| update(&|status| status.read_bytes = bytes)).await {
        Ok(made) => {
            update(&|status| {
                status.id = Some(made.id.to_string());
                status.stored_bytes = made.stored_bytes;
                status.damage.clone_from(&made.damage);
            });
            cx.node.report_now.notify_one();
            expire(cx).await;
            true
        }
        Err(error) => {
            update(&|status| status.problem = Some(error_chain(&error)));
            false
        }
    }
}

impl Schedule {
    /// Makes a backup if one is due, and pauses after failures.
    async fn run(&mut self, cx: &Context, order: &ShipOrder) {
        let clock = &cx.node.clock;
        let pause = RETRY_PAUSES.0.saturating_mul(1 << self.failures.saturating_sub(1).min(16));
        let is_outage = cx.node.serving.waits_for_store() || !cx.node.serving.admits_clients();
        let longest = if is_outage { MAX_PAUSE_WHILE_CLIENTS_WAIT } else { RETRY_PAUSES.1 };
        if self.failed_at.is_some_and(|at| clock.now().since(at) < pause.min(longest)) {
            return;
        }
        let problem = match self.make_if_due(cx, order).await {
            Ok(()) => {
                *self = Self::default();
                None
            }
            Err(error) => {
                (self.failures, self.failed_at) = (self.failures + 1, Some(clock.now()));
                self.needs_full |= matches!(&error, BackupError::Store(error) if error.is_damage());
                let error = error_chain(&error);
                tracing::warn!(error, "a base backup has failed, and is tried again");
                (self.failures >= MAX_FAILURES).then(|| format!("the base backups fail: {error}"))
            }
        };
        cx.node.problems.set(StoreTask::Backup, problem);
    }

    async fn make_if_due(&mut self, cx: &Context, order: &ShipOrder) -> Result<(), BackupError> {
        let clock = &cx.node.clock;
        let (Ok(open), Some(stored)) = (cx.node.store_of(&order.log), order.stored) else { return Ok(()) };
        if std::mem::take(&mut self.is_audit_old) {
            audit::forget(&cx.node).await;
        }
        let Some(found) = audit::look(&cx.node).await? else { return Ok(()) };
        let (every, now_ms) = (cx.config().backup_every, clock.wall_ms());
        let unit = OffsetUnit::of_store(open.store.descriptor());
        // No other node could replace a suspect backup.
        let is_alone = cx.node.state().members.len() == 1 && cx.node.damage().is_none();
        let is_due = |last: &Manifest| {
            let (age, base) = (Duration::from_millis(now_ms.abs_diff(last.started_ms)), BaseExtent::of(last));
            let log_bytes = unit.estimate_bytes(&order.history, base.end, stored);
            match cx.config().backup_window {
                _ if last.suspect_since_ms.is_some() && (last.node != cx.node.me().as_str() || is_alone) => {
                    true
                }
                Some(window) => window.is_due(last.started_ms, every, now_ms),
                None => age >= every || base.is_outgrown(log_bytes, age, every),
            }
        };
        // A log without a base backup can't be restored, so this backup waits for no window.
        if !self.is_unfinished && !found.backup.as_ref().is_none_or(is_due) {
            return Ok(());
        }
        self.is_unfinished = true;
        if let Some(loss) = &found.loss {
            self.needs_full |= matches!(**loss, StoreLoss::Blocks(_));
            request_checkpoint(&cx.node).await;
        }
        make_backup(cx, BackupRequest { name: None, full: self.needs_full }, &|_| {}).await?;
        self.is_unfinished = false;
        audit::forget(&cx.node).await;
        // As a failure, this gets a pause. A store that loses everything would cause backups without end.
        match audit::look(&cx.node).await?.and_then(|found| found.loss) {
            Some(loss) => return Err(BackupError::Lost(error_chain(&*loss))),
            None => expire(cx).await,
        }
        Ok(())
    }
}

async fn expire(cx: &Context) {
    let state = &cx.node.store;
    let open = state.open.borrow().clone().filter(|open| open.can_delete && open.is_conditional);
    // One node with a shorter retention must not delete what the other nodes are told to keep.
    let is_agreed = state.order.borrow().as_ref().is_some_and(|order| !order.settings_differ);
    let Some(open) = open.filter(|_| is_agreed) else { return };
    if cx.node.site().is_some_and(|site| site.lacks_retention)
        && !cx.node.config().specified().contains_key("store.retention_days")
    {
        let problem = "old backups are not deleted, because the other site has not said how long they stay: \
            check store.keep_*, then run `trine set store.retention_days=DAYS`";
        cx.node.problems.set(StoreTask::Expiry, Some(problem.to_owned()));
        return;
    }
    let expired = async {
        let now_ms = cx.node.clock.wall_ms();
        open.store.check_clock(now_ms).await?;
        open.store.expire(&cx.config().retention, now_ms).await
    };
    let error = expired.await.err();
    let problem = error.map(|error| format!("old backups are not deleted: {}", error_chain(&error)));
    cx.node.problems.set(StoreTask::Expiry, problem);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_of_a_quarter_of_the_data_makes_a_backup_due_once_in_an_hour() {
        let is_due = |size_mb: u64, log_mb: u64, minutes: u64| {
            let (age, day) = (Duration::from_secs(minutes * 60), Duration::from_secs(86_400));
            BaseExtent { end: 0, size: size_mb << 20 }.is_outgrown(log_mb << 20, age, day)
        };
        assert!(is_due(4000, 1001, 60) && is_due(10, 257, 60));
        assert!(!is_due(4000, 1000, 600) && !is_due(4000, 9000, 59) && !is_due(10, 256, 600));
    }
}
