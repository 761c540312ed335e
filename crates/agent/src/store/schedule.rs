//! Decides when a base backup is made: when one is due, and when a person asks for one.

use std::time::Duration;

use trine_api::{ApiError, BackupRequest, BackupStatus};
use trine_engine_core::OffsetUnit;
use trine_platform::error_chain;
use trine_protocol::Moment;
use trine_store::{Manifest, Store, StoreError};

use super::Context;
use super::backup::{BackupError, describe_damage, make_backup};
use super::queries::store_config;
use crate::node::{BackupSurvey, Node, ShipOrder, StoreTask};

/// The pause after a failed automatic backup doubles from the first of these times to the second.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));
/// The clients of a group of one may wait for the backup, so each second of a pause is an outage.
const MAX_PAUSE_WHILE_CLIENTS_WAIT: Duration = Duration::from_secs(10);
/// This many failures in a row are a problem. A failover alone makes one or two backups fail.
const MAX_FAILURES: u32 = 3;
/// How often the shipper lists the newest log, to find pieces that the storage has accepted and lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A log up to this size, in bytes, is replayed in seconds, and makes no backup due.
const SHORT_LOG_BYTES: u64 = 256 << 20;
/// A long log makes at most this many backups within `store.backup_every_h`: by default, one in an hour.
const MAX_BACKUPS_PER_INTERVAL: u32 = 24;

/// What the shipper remembers about the automatic backups.
#[derive(Default)]
struct Schedule {
    /// Forgotten whenever another node may have made a backup.
    checked: Option<CheckedLog>,
    failures: u32,
    failed_at: Option<Moment>,
    /// Whether an attempt has found the previous backup damaged.
    needs_full: bool,
    /// Whether a backup has begun and failed. It is tried again, also after the end of its window.
    is_unfinished: bool,
}

/// The store had the whole log from the newest backup up to `offset`.
struct CheckedLog {
    survey: BackupSurvey,
    base: Option<BaseExtent>,
    offset: u64,
    at: Moment,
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
pub(crate) fn request_backup(node: &Node, request: BackupRequest) -> Result<BackupStatus, ApiError> {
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
            schedule.checked = None;
        } else if let Some(order) = order.filter(is_mine) {
            schedule.run(cx, &order).await;
        } else {
            schedule = Schedule::default();
            state.survey.send_replace(None);
            state.set_problem(StoreTask::Backup, None);
            state.set_problem(StoreTask::Damage, None);
            state.set_problem(StoreTask::Expiry, None);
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
        let longest =
            if cx.node.serving.waits_for_store() { MAX_PAUSE_WHILE_CLIENTS_WAIT } else { RETRY_PAUSES.1 };
        if self.failed_at.is_some_and(|at| clock.now().since(at) < pause.min(longest)) {
            return;
        }
        let problem = match self.make_if_due(cx, order).await {
            Ok(()) => {
                *self = Self { checked: self.checked.take(), ..Self::default() };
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
        cx.node.store.set_problem(StoreTask::Backup, problem);
    }

    async fn make_if_due(&mut self, cx: &Context, order: &ShipOrder) -> Result<(), BackupError> {
        let (state, clock) = (&cx.node.store, &cx.node.clock);
        let (Ok(open), Some(stored)) = (state.store_of(&order.log), order.stored) else { return Ok(()) };
        let mut checked = self.check_log(&cx.node, &open.store, order, stored).await?;
        // A time in the future would make each new backup useless.
        let useless_before = cx.source.last_replay_barrier().await.filter(|ms| *ms <= clock.wall_ms());
        checked.survey.started_ms = checked.survey.started_ms.filter(|ms| Some(*ms) >= useless_before);
        state.survey.send_replace(Some(checked.survey.clone()));
        let (every, now_ms) = (cx.config.backup_every, clock.wall_ms());
        let unit = OffsetUnit::of_store(open.store.descriptor());
        let is_due = |last_ms: u64| {
            let age = Duration::from_millis(now_ms.abs_diff(last_ms));
            let is_outgrown = |base: BaseExtent| {
                base.is_outgrown(unit.estimate_bytes(&order.history, base.end, stored), age, every)
            };
            match cx.config.backup_window {
                Some(window) => window.is_due(last_ms, every, now_ms),
                None => age >= every || checked.base.is_some_and(is_outgrown),
            }
        };
        // A log without a base backup can't be restored, so this backup waits for no window.
        if self.is_unfinished || checked.survey.started_ms.is_none_or(is_due) {
            self.is_unfinished = true;
            let made = make_backup(cx, BackupRequest { name: None, full: self.needs_full }, &|_| {}).await?;
            (checked.survey.started_ms, checked.offset) = (Some(made.started_ms), made.end.offset);
            checked.base = Some(BaseExtent::of(&made));
            state.survey.send_replace(Some(checked.survey.clone()));
            state.set_problem(StoreTask::Damage, describe_damage(&made));
            expire(cx).await;
        }
        self.checked = Some(checked);
        Ok(())
    }

    /// Finds the newest backup without a name, if the store has the whole log from this backup on. Lists only
    /// the log that was not checked before. Reports the damage that the newest backup has found.
    async fn check_log(
        &mut self,
        node: &Node,
        store: &Store,
        order: &ShipOrder,
        stored: u64,
    ) -> Result<CheckedLog, StoreError> {
        let now = node.clock.now();
        let (newest, base) = match self.checked.take().filter(|checked| checked.survey.log == order.log) {
            Some(checked) if now.since(checked.at) < CHECK_INTERVAL => return Ok(checked),
            Some(checked) if !node.store.has_problem(StoreTask::Damage) => {
                (checked.survey.started_ms.zip(Some(checked.offset)), checked.base)
            }
            _ => {
                let mut backups = store.backups().await?;
                backups.retain(|backup| order.history.contains(backup.end));
                node.store.set_problem(StoreTask::Damage, backups.last().and_then(describe_damage));
                let newest = backups.iter().rfind(|backup| backup.name.is_none());
                (newest.map(|backup| (backup.started_ms, backup.start)), newest.map(BaseExtent::of))
            }
        };
        let mut survey = BackupSurvey { log: order.log.clone(), started_ms: None };
        if let Some((started_ms, from)) = newest {
            survey.started_ms = store.has_log(&order.history, from, stored).await?.then_some(started_ms);
        }
        Ok(CheckedLog { survey, base, offset: stored, at: now })
    }
}

async fn expire(cx: &Context) {
    let state = &cx.node.store;
    let open = state.open.borrow().clone().filter(|open| open.can_delete && open.is_conditional);
    // One node with a shorter retention must not delete what the other nodes are told to keep.
    let is_agreed = state.order.borrow().as_ref().is_some_and(|order| !order.settings_differ);
    let Some(open) = open.filter(|_| is_agreed) else { return };
    let expired = async {
        let (features, now_ms) = (open.store.probe().await?, cx.node.clock.wall_ms());
        features.check_clock(now_ms, Duration::ZERO)?;
        open.store.expire(&cx.config.retention, now_ms).await
    };
    let error = expired.await.err();
    let problem = error.map(|error| format!("old backups are not deleted: {}", error_chain(&error)));
    state.set_problem(StoreTask::Expiry, problem);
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
