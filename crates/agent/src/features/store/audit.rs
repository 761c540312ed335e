//! On the shipper: looks whether the store can still restore the newest state. The status, the schedule of
//! the backups and the stop of a group of one all rest on this.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_config::StoreConfig;
use trine_platform::{error_chain, shorten};
use trine_protocol::{AlarmKind, Change, EventKind, Evidence};
use trine_store::{Catalog, Manifest, Store, StoreAuditor, StoreError, StoreLoss};

use super::Context;
use super::backup::describe_damage;
use crate::shared::{Audit, BackupSurvey, Core, ShipOrder, StoreTask};

/// The pause between two audits. Each request to a bucket costs money.
const INTERVAL: Duration = Duration::from_secs(90);
/// A directory is audited up to this often, while this takes a fiftieth of the time.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(15);
/// A request lists a thousand packs, so a large database costs at most one request a second.
const PAUSE_PER_PACK: Duration = Duration::from_millis(1);
/// The pause before a loss is confirmed. A listing may be old, or may have met a janitor.
const CONFIRM_PAUSE: Duration = Duration::from_secs(1);
/// The pause after the store has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(15);
const REPLAY_GAP: &str = "a standby could not replay a statement in the binlog, or got another result";
/// The maximum length of an alarm's text, in bytes.
const MAX_TEXT_BYTES: usize = 500;

/// Audits the store while this node ships the log, also during a backup of hours.
pub(super) async fn watch(cx: &Context) {
    let (node, state) = (&cx.node, &cx.node.store);
    let mut orders = state.order.subscribe();
    while orders.changed().await.is_ok() {
        let is_shipper = orders.borrow_and_update().as_ref().is_some_and(|order| order.shipper == *node.me());
        if !is_shipper {
            forget(node).await;
            state.survey.send_replace(None);
            node.problems.set(StoreTask::Loss, None);
            node.problems.set(StoreTask::Damage, None);
        } else if look(node).await.is_err() {
            // The schedule meets the same error, and reports it.
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Makes the next [`look`] read the store.
pub(super) async fn forget(node: &Core) {
    node.store.audit.lock().await.1 = None;
}

/// Returns the last audit, or makes one if it is due. Tells the primary the result. `None`: the store is not
/// open, or the end of its log is not known yet.
pub(super) async fn look(node: &Arc<Core>) -> Result<Option<Audit>, StoreError> {
    let state = &node.store;
    let (auditor, last) = &mut *state.audit.lock().await;
    let own = state.shipping.borrow().as_ref().map(|now| now.order.clone());
    let Some(order) = own.or_else(|| state.order.borrow().clone()) else { return Ok(None) };
    let config = node.config();
    let Some((config, source)) = config.store.as_ref().zip(state.source.as_ref()) else {
        return Ok(None);
    };
    let tell = |backup: Option<&Manifest>, restorable_to_ms| {
        state.survey.send_replace(Some(BackupSurvey {
            log: order.log.clone(),
            started_ms: backup.map(|backup| backup.started_ms),
            restorable_to_ms,
            wants_relief: backup
                .is_some_and(|b| b.suspect_since_ms.is_some() && b.node == node.me().as_str()),
        }));
    };
    let known = last.take().filter(|audit| {
        (&audit.log, audit.round) == (&order.log, order.audit_round) && node.clock.now() < audit.until
    });
    let audit = match (node.store_of(&order.log), known) {
        (Ok(_), Some(known)) => known,
        (Ok(open), None) if order.stored.is_some() => {
            let made = make_audit(node, config, auditor, &open.store, &order).await;
            // What the store had before an outage can be restored after it.
            if made.as_ref().is_err_and(|error| !error.is_outage()) {
                tell(None, None);
            }
            made?
        }
        _ => {
            if node.problems.get(StoreTask::Connection).is_some() {
                tell(None, None);
            }
            return Ok(None);
        }
    };
    let mut audit = last.insert(audit).clone();
    // A time in the future would make each new backup useless.
    let useless_before = source.last_replay_barrier().await.filter(|ms| *ms <= node.clock.wall_ms());
    audit.backup = audit.backup.filter(|backup| Some(backup.started_ms) >= useless_before);
    tell(audit.backup.as_ref(), audit.restorable_to_ms);
    Ok(Some(audit))
}

async fn make_audit(
    node: &Arc<Core>,
    config: &StoreConfig,
    auditor: &mut StoreAuditor,
    store: &Store,
    order: &ShipOrder,
) -> Result<Audit, StoreError> {
    let began = node.clock.now();
    report_put_back(node, store.keep_descriptor().await?);
    if order.stored_in_epoch().is_some() {
        report_put_back(node, store.keep_history(&order.history).await?);
    }
    if node.claim.is_some() {
        report_put_back(node, auditor.keep_secrets(store).await?);
    }
    let mut found = check_newest(node, auditor, store, order).await?;
    let took = node.clock.now().since(began);
    if node.problems.get(StoreTask::Loss).is_none() && describe_loss(order, &found).is_some() {
        sleep(CONFIRM_PAUSE).await;
        found = check_newest(node, auditor, store, order).await?;
        // A directory that is not mounted seems to have lost everything.
        store.check_present().await?;
        if let Some(why) = describe_loss(order, &found) {
            let why = if has_replay_gap(store, order, &found).await? { REPLAY_GAP.to_owned() } else { why };
            let text =
                format!("the store can't restore the newest state until a new base backup is made: {why}");
            node.problems.set(StoreTask::Loss, Some(text.clone()));
            tokio::spawn(raise_alarm(node.clone(), AlarmKind::Store, text));
        }
    }
    let mut restorable_to_ms = None;
    if has_replay_gap(store, order, &found).await? {
        let windows = Catalog::read_with_sizes(store).await?.windows();
        restorable_to_ms = windows.last().and_then(|window| window.to.time_ms);
    }
    let (backup, loss) = (found.0.filter(|_| found.1.is_none()), found.1.map(Arc::new));
    if backup.is_some() {
        node.problems.set(StoreTask::Loss, None);
    }
    let least = if config.url.directory().is_some() { DIRECTORY_INTERVAL } else { INTERVAL };
    let for_packs = PAUSE_PER_PACK * u32::try_from(auditor.listed_objects).unwrap_or(u32::MAX);
    let until = node.clock.now() + (took * 50).clamp(least, INTERVAL).max(for_packs);
    Ok(Audit { log: order.log.clone(), backup, loss, restorable_to_ms, round: order.audit_round, until })
}

/// The newest backup without a name, and what it lacks.
type NewestBackup = (Option<Manifest>, Option<StoreLoss>);

async fn has_replay_gap(store: &Store, order: &ShipOrder, found: &NewestBackup) -> Result<bool, StoreError> {
    let (Some(backup), Some(StoreLoss::Gap(_))) = found else { return Ok(false) };
    Ok(store.replay_gaps(&order.history).await?.iter().any(|gap| backup.start < gap.end))
}

/// Also reports a newest backup that is not sound.
async fn check_newest(
    node: &Core,
    auditor: &mut StoreAuditor,
    store: &Store,
    order: &ShipOrder,
) -> Result<NewestBackup, StoreError> {
    let mut backups = store.backups().await?;
    backups.retain(|backup| order.history.contains(backup.end));
    let damage = backups.last().and_then(describe_damage);
    let newest = backups.into_iter().rfind(|backup| backup.name.is_none());
    let suspect = newest.as_ref().filter(|backup| backup.suspect_since_ms.is_some()).and_then(Manifest::flaw);
    let suspect = suspect.map(|flaw| format!("the newest base backup is suspect: {flaw}"));
    node.problems.set(StoreTask::Damage, suspect.or(damage));
    let Some(backup) = newest else { return Ok((None, None)) };
    let loss = auditor.check(store, &backup, &order.history, order.stored.unwrap_or(0)).await?;
    Ok((Some(backup), loss))
}

/// A log that has just begun, in an empty store or after a gap that the primary has declared, lacks nothing
/// that the store has had.
fn describe_loss(order: &ShipOrder, found: &NewestBackup) -> Option<String> {
    let had_backup = order.last_backup_ms.is_some();
    match found {
        (None, _) if had_backup => Some("the manifests in bases/ are missing or damaged".to_owned()),
        (Some(backup), Some(loss)) if had_backup || order.log.begun_at <= Some(backup.start) => {
            Some(error_chain(loss))
        }
        _ => None,
    }
}

/// Reports the loss of an object that this node has written again.
pub(super) fn report_put_back(node: &Arc<Core>, loss: Option<StoreError>) {
    if let Some(loss) = loss.map(|loss| error_chain(&loss)) {
        tracing::error!(loss, "the store has lost an object, which is now put back");
        tokio::spawn(raise_alarm(
            node.clone(),
            AlarmKind::Store,
            format!("a lost object was put back into the store: {loss}"),
        ));
    }
}

/// Raises this node's alarm of this kind at once. The monitor would wait for a minute, and a quick repair
/// would then hide that something destroys backups. The monitor ends the alarm like any other.
pub(super) async fn raise_alarm(node: Arc<Core>, kind: AlarmKind, text: String) {
    let (id, at_ms, state) = (kind.id_for(node.me()), node.clock.wall_ms(), node.state());
    let text = shorten(&format!("{}: {text}", node.me()), MAX_TEXT_BYTES);
    let known = state.troubles.get(&id);
    if known.is_some_and(|known| known.alarm_since_ms.is_some()) {
        return node.record_event(EventKind::Failure, text, Evidence::new()).await;
    }
    let since_ms = known.map_or(at_ms, |known| known.since_ms);
    let (about, severity) = (Some(node.me().clone()), kind.facts().severity);
    let told = match known {
        Some(_) => Change::UpdateTrouble { id: id.clone(), since_ms, text: Some(text), checks: Vec::new() },
        None => Change::BeginTrouble {
            id: id.clone(),
            about,
            severity,
            text,
            since_ms,
            evidence: Evidence::new(),
        },
    };
    node.propose(told).await;
    node.propose(Change::RaiseTrouble { id, since_ms, at_ms, evidence: Evidence::new() }).await;
}
