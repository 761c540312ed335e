//! On the primary: samples the end of the log, and orders a node to ship the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use trine_config::EngineKind;
use trine_platform::error_chain;
use trine_protocol::{Epoch, EventKind, Evidence, Moment, NodeName, Position};
use trine_store::{LogHistory, LogTail, Mark, Marks, Store};

use super::access::publish_rules;
use super::shipper::{ANSWER_WITHIN, NO_STORE, accept_order, carry_out};
use super::takeover::Takeover;
use super::{Context, series_name};
use crate::shared::{Core, LogId, ShipAnswer, ShipOrder, ShipOutcome, ShipProgress, Shipping, StoreTask};

/// The time between two samples of the log's end. A restore to a time is exact to this interval.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before the next order while the shipping is behind, if `store.interval_ms` is longer.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a call may take on its way.
const CALL_TIMEOUT: Duration = Duration::from_millis(400);
/// A shipper is replaced after this many intervals without progress.
const PATIENCE_INTERVALS: u32 = 3;
/// The store may be this much later than the patience before this is a problem: the time for a takeover.
const TAKEOVER_TIME: Duration = Duration::from_secs(3);
/// How long the log may have no base backup while no node makes one.
const MAX_TIME_WITHOUT_BACKUP: Duration = Duration::from_secs(60);

/// Coordinates the shipping whenever this node is the primary of an open epoch.
pub(super) async fn coordinate(cx: &Context) {
    let node = &cx.node;
    loop {
        let epoch = wait_for_epoch(node, |epoch| epoch.is_some()).await;
        tokio::select! {
            () = lead(cx, epoch) => sleep(RETRY_INTERVAL).await,
            _ = wait_for_epoch(node, |now| now != epoch) => {}
        }
        node.store.shipping.send_replace(None);
        node.problems.set(StoreTask::Coordinator, None);
        node.problems.set(StoreTask::AccessRules, None);
    }
}

/// Waits until the open epoch that this node leads, if any, `is_wanted`. Before an epoch is open, the next
/// primary's log need not contain it.
async fn wait_for_epoch(node: &Core, is_wanted: impl Fn(Option<Epoch>) -> bool) -> Option<Epoch> {
    let (mut states, mut serving) = (node.consensus.state(), node.serving.changes());
    loop {
        let state = states.borrow_and_update().clone();
        let epoch =
            Some(*serving.borrow_and_update()).filter(|epoch| *epoch == state.epoch && state.is_open());
        if is_wanted(epoch) {
            return epoch;
        }
        tokio::select! {
            Ok(()) = states.changed() => {}
            Ok(()) = serving.changed() => {}
            else => return std::future::pending().await,
        }
    }
}

/// Returns only if the database does not give its history.
async fn lead(cx: &Context, epoch: Option<Epoch>) {
    let node = &cx.node;
    let Some(history) = node.engine.history().await.ok().filter(|history| Some(history.epoch) == epoch)
    else {
        return;
    };
    node.await_claim(history.epoch).await;
    let (standbys, patience) = shipping_terms(cx);
    let takeover = Takeover::new(standbys, node.me().clone(), patience, node.clock.now());
    let mut order = first_order(node, (&history).into(), takeover.shipper().clone());
    let mark = Mark { time_ms: node.clock.wall_ms(), offset: history.end };
    if order.marks == Marks::default() {
        // This agent has started since the old primary's last order. Another one may have watched its end.
        let ask = |to| {
            node.peers.call::<_, Marks>(to, "store/marks", &order.history, node.clock.patient(CALL_TIMEOUT))
        };
        let config = node.config();
        let calls: Vec<_> = config.other_members().map(|member| ask(&member.name)).collect();
        join_all(calls).await.iter().flatten().for_each(|marks| order.marks.extend(marks));
    }
    node.store.shipping.send_replace(Some(Shipping::new(order, mark, node.clock.now())));
    tokio::join!(sample(cx, history.epoch), send_orders(cx, takeover), publish_rules(cx, history.epoch));
}

/// The standbys that may ship the log, and how long a shipper may make no progress.
fn shipping_terms(cx: &Context) -> (Vec<NodeName>, Duration) {
    let mut standbys: Vec<_> = cx.node.config().other_members().map(|member| member.name.clone()).collect();
    standbys.sort_by_cached_key(|name| cx.node.state().handicap(name).is_some());
    (standbys, cx.config().interval.max(ANSWER_WITHIN) * PATIENCE_INTERVALS)
}

/// Takes over the last order and the marks of an earlier epoch, as far as this log contains that epoch.
fn first_order(node: &Core, history: LogHistory, shipper: NodeName) -> ShipOrder {
    let series = series_name(&node.state());
    let earlier = node.store.order.borrow().clone().filter(|earlier| earlier.log.series == series);
    let marks = node.store.witness.marks_within(&series, &history);
    let mut order = ShipOrder {
        log: LogId { series, instance: None, epoch: history.epoch, begun_at: None },
        round: 0,
        shipper,
        history,
        stored: None,
        end: 0,
        marks,
        last_backup_ms: None,
        last_verified_ms: None,
        backup_on: None,
        settings_differ: false,
        audit_round: 0,
        restorable_to_ms: None,
        is_last: false,
    };
    if let Some(earlier) = earlier
        && let Some(shared) = order.history.shared_with(earlier.log.epoch)
    {
        order.stored = earlier.stored.map(|stored| stored.min(shared));
        order.log.instance = earlier.log.instance;
        if order.log.epoch == earlier.log.epoch {
            (order.round, order.log.begun_at) = (earlier.round, earlier.log.begun_at);
        }
    }
    order
}

/// In a demotion or a replacement, on a node that is sealed at `end`: gives the store the rest of the log.
pub(crate) async fn ship_last_log(node: &Arc<Core>, store: &Store, end: Position) -> Result<(), String> {
    let failed = |why: String| format!("can't archive the end of the transaction log: {why}");
    let parts = node.config().store.clone().zip(node.store.source.clone());
    let (started_with, source) = parts.ok_or_else(|| failed(NO_STORE.to_owned()))?;
    let history = LogTail::open(store).await.map_err(|e| failed(error_chain(&e)))?.history().clone();
    if history.epoch != end.epoch {
        return Err(failed(format!("the store has epoch {}, and the copy {}", history.epoch, end.epoch)));
    }
    let mut order = ShipOrder {
        stored: None,
        end: end.offset,
        is_last: true,
        ..first_order(node, history, node.me().clone())
    };
    order.marks.add(Mark { time_ms: node.clock.wall_ms(), offset: end.offset });
    let cx = Context { node: node.clone(), started_with, source };
    let progress = watch::Sender::new(ShipProgress {
        log: order.log.clone(),
        round: 0,
        stored: None,
        parts: 0,
        outcome: None,
    });
    let mut announced = Some(order.log.clone());
    // The first round finds the end of the store's log.
    for _ in 0..2 {
        match carry_out(&cx, store, &order, &progress, &mut announced).await {
            Ok(ShipOutcome::Done) => {}
            Ok(ShipOutcome::Failed(why) | ShipOutcome::Unavailable(why)) => return Err(failed(why)),
            Ok(ShipOutcome::Gone | ShipOutcome::Empty) => {
                return Err(failed("this node lacks it".to_owned()));
            }
            Err(error) => return Err(failed(error_chain(&error))),
        }
    }
    Ok(())
}

async fn sample(cx: &Context, epoch: Epoch) {
    let node = &cx.node;
    let mut is_failure_logged = false;
    loop {
        let _ = timeout(SAMPLE_INTERVAL, node.store.sample_now.notified()).await;
        let asked = node.clock.now();
        let end = cx.source.log_end().await;
        match &end {
            Err(error) if !is_failure_logged && node.serving.waits_for_store() => {
                tracing::warn!(
                    error = error.chain(),
                    "can't read the end of the transaction log, so clients wait"
                );
                is_failure_logged = true;
            }
            Err(_) => {}
            Ok(_) => is_failure_logged = false,
        }
        if let Ok(end) = end
            && end.epoch == epoch
        {
            // The clock is read after the log's end, so nothing before a mark is later than its time.
            let mark = Mark { time_ms: node.clock.wall_ms(), offset: end.offset };
            node.store.shipping.send_modify(|shipping| {
                if let Some(shipping) = shipping {
                    shipping.add_sample(mark, node.clock.now());
                    shipping.sample_asked = Some(asked);
                }
            });
        }
    }
}

/// On the primary: the end of the log at a time after this call, and this time. `None`: this node is not the
/// primary, or its database does not answer.
pub(crate) async fn next_sample(node: &Core) -> Option<(Position, u64)> {
    let mut shipping = node.store.shipping.subscribe();
    let mut latest = shipping.borrow_and_update().as_ref()?.clone();
    // The first new sample may have been read before this call.
    for _ in 0..2 {
        node.store.sample_now.notify_one();
        let is_new = |now: &Option<Shipping>| now.as_ref().is_none_or(|now| now.sample.1 != latest.sample.1);
        latest = timeout(ANSWER_WITHIN, shipping.wait_for(is_new)).await.ok()?.ok()?.clone()?;
    }
    let (mark, _) = latest.sample;
    Some((Position { epoch: latest.order.log.epoch, offset: mark.offset }, mark.time_ms))
}

async fn send_orders(cx: &Context, mut takeover: Takeover) {
    let mut ticks = interval(cx.config().interval);
    let (mut had_backup, mut configs) = (cx.node.clock.now(), cx.node.configs.subscribe());
    loop {
        if ticks.period() != cx.config().interval {
            ticks = interval(cx.config().interval);
        }
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        takeover.set_terms(shipping_terms(cx), cx.node.clock.now());
        let Some(order) = next_order(&cx.node, takeover.shipper()).await else { return };
        let answers = send_to_all(&cx.node, &order).await;
        let is_done = evaluate(cx, &mut takeover, &order, &answers).await;
        if order.last_backup_ms.is_some() {
            had_backup = cx.node.clock.now();
        }
        // No backup may expire while one node would keep it, as in the middle of a rollout.
        let own = cx.config().shared_settings();
        let differ = answers.values().flatten().any(|a| a.settings != own);
        change_order(&cx.node, |next| next.settings_differ = differ);
        let problem = log_problem(cx, &takeover, &answers).or_else(|| backup_problem(cx, &order, had_backup));
        cx.node.problems.set(StoreTask::Coordinator, problem);
        if is_done {
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = configs.changed() => {}
                () = cx.node.store.ship_now.notified() => {}
            }
        } else {
            sleep(RETRY_INTERVAL.min(cx.config().interval)).await;
        }
    }
}

pub(super) fn change_order(node: &Core, change: impl FnOnce(&mut ShipOrder)) {
    node.store.shipping.send_modify(|shipping| {
        if let Some(shipping) = shipping {
            change(&mut shipping.order);
        }
    });
}

async fn next_order(node: &Core, shipper: &NodeName) -> Option<ShipOrder> {
    let sample = node.store.shipping.borrow().as_ref()?.sample.0.offset;
    let end = lasting_end(node, shipper, sample).await;
    if let Some(instance) = node.store.instance() {
        use_instance(node, instance);
    }
    change_order(node, |order| {
        (order.round, order.end, order.shipper) = (order.round + 1, end, shipper.clone());
    });
    node.store.shipping.borrow().as_ref().map(|shipping| shipping.order.clone())
}

/// How far `shipper` may ship a log that ends at `end`. Read replicas and other sites show all that the store
/// has, so it gets only what the sync rule covers, which no failover takes back.
async fn lasting_end(node: &Core, shipper: &NodeName, end: u64) -> u64 {
    // The other engines do not count a commit that waits for its standbys.
    if !matches!(node.config().engine.kind, EngineKind::Postgres | EngineKind::MariaDb) {
        return end;
    }
    let state = node.state();
    let Some(rule) = state.leadership().map(|led| &led.rule) else { return 0 };
    // A standby ships only what it has itself.
    let Some(others) = rule.acks.checked_sub(1 + usize::from(rule.standbys.contains(shipper))) else {
        return end;
    };
    let seen = node.engine.inspect().await;
    let standbys = rule.standbys.iter().filter(|name| *name != shipper);
    let mut flushed: Vec<u64> = standbys.filter_map(|name| seen.standbys.get(name)?.flushed).collect();
    flushed.sort_unstable();
    let covered = match (flushed.into_iter().nth_back(others), &node.store.source) {
        // Standbys that are gone may have acknowledged commits since anybody has last looked.
        (None, Some(source)) => source.acknowledged_end(rule).await.ok(),
        (covered, _) => covered,
    };
    let floor = Some(node.floor.get(&state)).filter(|floor| floor.epoch == state.epoch);
    covered.max(floor.map(|floor| floor.offset)).unwrap_or(0).min(end)
}

/// Nothing is known about a store that was replaced.
fn use_instance(node: &Core, instance: String) {
    change_order(node, |order| {
        if order.log.instance.as_ref() != Some(&instance) {
            (order.log.instance, order.stored, order.last_backup_ms) = (Some(instance), None, None);
        }
    });
}

/// The answer of each node, or the reason why there is none.
type Answers = BTreeMap<NodeName, Result<ShipAnswer, String>>;

async fn send_to_all(node: &Core, order: &ShipOrder) -> Answers {
    let send = async |to: &NodeName| {
        if to == node.me() {
            return (to.clone(), accept_order(node, to, order.clone()).await);
        }
        let limit = node.clock.patient(CALL_TIMEOUT)
            + if *to == order.shipper { ANSWER_WITHIN } else { Duration::ZERO };
        let answer = node.peers.call(to, "store/ship", order, limit).await;
        (to.clone(), answer.unwrap_or_else(|error| Err(error.to_string())))
    };
    let config = node.config();
    let mut calls = Vec::new();
    for member in &config.members {
        calls.push(send(&member.name));
    }
    join_all(calls).await.into_iter().collect()
}

/// Takes in the answers to an order. Returns whether the store has the log up to the end of the order.
async fn evaluate(cx: &Context, takeover: &mut Takeover, order: &ShipOrder, answers: &Answers) -> bool {
    let (node, now) = (&cx.node, cx.node.clock.now());
    let answered = || answers.iter().filter_map(|(name, answer)| Some((name, answer.as_ref().ok()?)));
    if order.log.instance.is_none()
        && let Some(instance) = answered().find_map(|(_, answer)| answer.instance.clone())
    {
        // The primary has not opened the store itself.
        use_instance(node, instance);
        return false;
    }
    // A former shipper may have completed a piece, too.
    let progress = |answer: &ShipAnswer| answer.progress.clone().filter(|progress| progress.log == order.log);
    let stored = answered().filter_map(|(_, answer)| progress(answer)?.stored).max().max(order.stored);
    change_order(node, |next| {
        next.stored = stored;
        next.backup_on = answered().find(|(_, answer)| answer.is_backing_up).map(|(name, _)| name.clone());
        let of_shipper = answered().find(|(name, _)| **name == order.shipper).map(|(_, answer)| answer);
        next.last_verified_ms = of_shipper.map_or(next.last_verified_ms, |answer| answer.verified_ms);
        let survey = of_shipper.and_then(|answer| answer.survey.as_ref());
        if let Some(survey) = survey.filter(|survey| survey.log == order.log) {
            (next.last_backup_ms, next.restorable_to_ms) = (survey.started_ms, survey.restorable_to_ms);
        }
    });
    let outcome = match answers.get(&order.shipper) {
        Some(Ok(answer)) => takeover.new_outcome(order.round, progress(answer)),
        Some(Err(why)) => Some(ShipOutcome::Unavailable(why.clone())),
        None => None,
    };
    let of_shipper = answered().find(|(name, _)| **name == order.shipper).and_then(|(_, a)| progress(a));
    let has_new_parts = takeover.has_new_parts(of_shipper.as_ref());
    let is_done = stored >= Some(order.end);
    match outcome {
        Some(ShipOutcome::Empty) if stored.is_none() => begin_anew(cx, takeover).await,
        Some(failure) if !matches!(failure, ShipOutcome::Done | ShipOutcome::Empty) => {
            takeover.failed(failure, now)
        }
        _ if is_done || has_new_parts || stored > order.stored => takeover.succeeded(now),
        _ => takeover.waited(now),
    }
    if takeover.is_log_lost() {
        begin_anew(cx, takeover).await;
    } else if is_done && answered().all(|(_, answer)| !answer.is_backing_up) {
        let streams =
            |name: &NodeName| node.inspection.borrow().standbys.get(name).is_some_and(|s| s.streaming);
        let has_store =
            |name: &NodeName| answered().any(|(n, a)| n == name && a.instance == order.log.instance);
        let differing = trine_protocol::differing_copies(&node.state());
        let view = node.cluster_view.borrow();
        let best = trine_protocol::best_proof(&node.state(), &view.node_reports());
        let is_fit = |name: &NodeName| {
            let is_trusted = view.reports.get(name).is_none_or(|full| Some(full.report.proof) >= best);
            is_trusted && node.state().handicap(name).is_none() && !differing.contains_key(name)
        };
        let is_ready = |name: &NodeName| streams(name) && has_store(name) && is_fit(name);
        let survey =
            answered().find(|(name, _)| *name == takeover.shipper()).and_then(|(_, a)| a.survey.as_ref());
        if survey.is_some_and(|survey| survey.wants_relief && survey.log == order.log) {
            takeover.pass_on(is_ready, now);
        } else {
            takeover.relieve(!is_fit(takeover.shipper()), is_ready, now);
        }
    }
    is_done
}

/// Begins the log in the store at the present end. The shipper then finds no base backup for this log, and
/// makes one.
async fn begin_anew(cx: &Context, takeover: &mut Takeover) {
    let node = &cx.node;
    let start = match cx.source.checkpoint().await {
        Ok(start) => start,
        Err(error) => {
            tracing::warn!(
                error = error.chain(),
                "can't make the checkpoint with which the archived transaction log begins"
            );
            return;
        }
    };
    let mut lost_from = None;
    change_order(node, |order| {
        lost_from = order.stored.replace(start);
        (order.log.begun_at, order.last_backup_ms) = (Some(start), None);
    });
    takeover.succeeded(node.clock.now());
    let order = trine_protocol::upgrade_order(&node.state());
    if order.is_some_and(|order| order.stage == trine_api::UpgradeStage::Finishing) {
        tracing::info!(start, "the transaction log of the new major version begins after a gap");
    } else if let Some(from) = lost_from {
        let place = |offset| node.engine.offset_unit().format(Position { epoch: Epoch::ZERO, offset });
        let text = format!(
            "the store has a gap from {} to {}, because no node has this transaction log any more: no time \
             in the gap can be restored, and a new base backup begins",
            place(from),
            place(start)
        );
        tracing::error!(from, to = start, "the store has a gap");
        node.spawn_record_event(EventKind::Failure, text, Evidence::new());
    }
}

fn log_problem(cx: &Context, takeover: &Takeover, answers: &Answers) -> Option<String> {
    let node = &cx.node;
    let shipping = node.store.shipping.borrow();
    let shipping = shipping.as_ref()?;
    let limit = cx.config().interval * PATIENCE_INTERVALS + TAKEOVER_TIME;
    if shipping.behind(node.clock.now()) > limit {
        let is_held =
            shipping.order.stored >= Some(shipping.order.end) && !shipping.is_silent(node.clock.now());
        let reason = takeover.reason().map(|reason| format!(" ({reason})"));
        let reason = reason.or(is_held.then(|| " (too few standbys have it)".to_owned())).unwrap_or_default();
        return Some(format!(
            "the store lacks more than {} s of the transaction log{reason}",
            limit.as_secs()
        ));
    }
    let differs = |instance: &String| shipping.order.log.instance.as_ref().is_some_and(|own| own != instance);
    let (other, _) = answers.iter().find(|(_, answer)| match answer {
        Ok(answer) => answer.instance.as_ref().is_some_and(differs),
        Err(why) => why == NO_STORE,
    })?;
    Some(format!(
        "{other} does not use the same store as {}: make [store] the same on all nodes, and share a \
         directory between them",
        node.me()
    ))
}

/// Finds a base backup or a test restore that is overdue, whichever node should have made it. `had_backup` is
/// when the log last had one.
fn backup_problem(cx: &Context, order: &ShipOrder, had_backup: Moment) -> Option<String> {
    let (clock, every) = (&cx.node.clock, cx.config().backup_every);
    let Some(started_ms) = order.last_backup_ms else {
        let limit = if order.backup_on.is_some() { every } else { MAX_TIME_WITHOUT_BACKUP };
        let text = "the newest transaction log in the store has no base backup, so it can't be restored";
        // A new cluster has nothing to lose yet. One that was upgraded has.
        let upgrade = trine_protocol::upgrade_order(&cx.node.state());
        let is_upgraded = upgrade.is_some_and(|order| order.stage == trine_api::UpgradeStage::Finishing);
        return (is_upgraded || clock.now().since(had_backup) > limit).then(|| text.to_owned());
    };
    let is_overdue = Duration::from_millis(clock.wall_ms().saturating_sub(started_ms)) > every * 2;
    if is_overdue {
        return Some(format!("the newest base backup is more than {} h old", every.as_secs() / 1800));
    }
    let (verified_ms, every) = order.last_verified_ms.zip(cx.config().verify_every)?;
    let is_overdue = Duration::from_millis(clock.wall_ms().saturating_sub(verified_ms)) > every * 2;
    is_overdue.then(|| format!("the last test restore is more than {} h old", every.as_secs() / 1800))
}
