//! On any node: carries out the primary's orders.

use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_engine_core::LogRead;
use trine_platform::error_chain;
use trine_protocol::NodeName;
use trine_store::{MAX_PIECE_BYTES, Store, StoreError};

use super::Context;
use super::shipment::{Shipment, UPLOADS_AT_ONCE};
use crate::shared::{Core, LogId, ShipAnswer, ShipOrder, ShipOutcome, ShipProgress, StoreTask};

/// How long the answer to an order waits for the end of the work.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The answer of a node without `[store]`. 0.3.0 sends and compares these words, so they must stay.
pub(super) const NO_STORE: &str = "trine.toml has no [store]";
/// A standby gets the log a moment after the primary has written it. It looks this often, with this pause.
const LOG_POLLS: (u32, Duration) = (20, Duration::from_millis(20));
/// How long the database may take to answer.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How late an order may be before this is a problem. A failover is much shorter.
const MAX_SILENCE: Duration = Duration::from_secs(10);
/// How often the database is told which log it may remove.
const KEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Takes an order of a primary. The shipper answers when it is done, or after [`ANSWER_WITHIN`].
///
/// # Errors
/// The node has no store, or `from` is not the primary: a text for people.
pub(crate) async fn accept_order(
    node: &Core,
    from: &NodeName,
    order: ShipOrder,
) -> Result<ShipAnswer, String> {
    let state = &node.store;
    let config = node.config();
    let config = config.store.as_ref().ok_or_else(|| NO_STORE.to_owned())?;
    let cluster = node.state();
    if order.log.epoch != cluster.epoch || cluster.primary() != Some(from) {
        return Err(format!("{from} is not known as the primary of epoch {}", order.log.epoch));
    }
    let (log, round, is_shipper) = (order.log.clone(), order.round, order.shipper == *node.me());
    state.order.send_if_modified(|latest| {
        let is_older =
            |old: &ShipOrder| old.log.series != log.series || (old.log.epoch, old.round) < (log.epoch, round);
        let is_latest = latest.as_ref().is_none_or(is_older);
        if is_latest {
            let (series, marks) = (log.series.clone(), order.marks.clone());
            state.witness.record_order(series, log.epoch, marks, from == node.me(), node.clock.now());
            *latest = Some(order);
        }
        is_latest
    });
    if is_shipper {
        let has_ended = |p: &ShipProgress| p.log == log && p.round == round && p.outcome.is_some();
        let mut shipped = state.shipped.subscribe();
        let _ = timeout(ANSWER_WITHIN, shipped.wait_for(|p| p.as_ref().is_some_and(has_ended))).await;
    }
    Ok(ShipAnswer {
        verified_ms: *state.verified_ms.borrow(),
        instance: state.instance(),
        progress: state.shipped.borrow().clone(),
        survey: state.survey.borrow().clone(),
        is_backing_up: *state.is_backing_up.borrow(),
        settings: config.shared_settings(),
    })
}

/// Carries out each order that names this node. Orders that arrive meanwhile are skipped, except the last.
pub(super) async fn ship(cx: &Context) {
    let state = &cx.node.store;
    let mut orders = state.order.subscribe();
    // The log whose history this node has stored.
    let mut announced = None;
    loop {
        let has_order = timeout(cx.config().interval + MAX_SILENCE, orders.changed()).await.is_ok();
        cx.node.problems.set(StoreTask::Shipper, silent_primary(&cx.node).filter(|_| !has_order));
        if !has_order {
            continue;
        }
        let Some(order) = orders.borrow_and_update().clone().filter(|o| o.shipper == *cx.node.me()) else {
            continue;
        };
        let own =
            state.shipped.borrow().as_ref().filter(|own| own.log == order.log).and_then(|own| own.stored);
        let stored = own.max(order.stored);
        let progress =
            ShipProgress { log: order.log.clone(), round: order.round, stored, parts: 0, outcome: None };
        let progress = watch::Sender::new(progress);
        let outcome = match cx.node.store_of(&order.log) {
            Ok(open) => carry_out(cx, &open.store, &order, &progress, &mut announced).await,
            Err(why) => Ok(ShipOutcome::Failed(why)),
        };
        let mut progress = progress.borrow().clone();
        let mut outcome = outcome.unwrap_or_else(|error| ShipOutcome::Failed(error_chain(&error)));
        // The primary waits for a node that can't reach the store only as long as this node has the log.
        if let (ShipOutcome::Failed(_), Some(from)) =
            (&outcome, progress.stored.filter(|from| *from < order.end))
        {
            outcome = read_log(cx, &order, from..from + 1).await.err().unwrap_or(outcome);
        }
        progress.outcome = Some(outcome);
        state.shipped.send_replace(Some(progress));
    }
}

/// The problem if no orders arrive. A primary without a store can't report it.
fn silent_primary(node: &Core) -> Option<String> {
    let state = node.state();
    let primary = state.primary().filter(|primary| state.is_open() && *primary != node.me())?;
    // Across a broken link no order arrives either, and the link has its own trouble.
    node.cluster_view.borrow().recent_report(&*node.clock, primary)?;
    Some(format!(
        "the primary {primary} archives no transaction log to the store: add [store] to its trine.toml, if \
         it is missing"
    ))
}

pub(super) async fn carry_out(
    cx: &Context,
    store: &Store,
    order: &ShipOrder,
    progress: &watch::Sender<ShipProgress>,
    announced: &mut Option<LogId>,
) -> Result<ShipOutcome, StoreError> {
    if announced.as_ref() != Some(&order.log) {
        store.write_history(&order.history).await?;
        *announced = Some(order.log.clone());
    }
    let stored = progress.borrow().stored;
    let Some(from) = stored else {
        let end = find_end(store, order).await?;
        progress.send_modify(|progress| progress.stored = end);
        return Ok(if end.is_some() { ShipOutcome::Done } else { ShipOutcome::Empty });
    };
    let report = |change: &dyn Fn(&mut ShipProgress)| {
        progress.send_modify(change);
        cx.node.store.shipped.send_replace(Some(progress.borrow().clone()));
    };
    let shipment = Shipment { store, order, progress, on_part: &|| report(&|progress| progress.parts += 1) };
    let read = |from: u64| {
        async move {
            let log = read_log(cx, order, from..order.end.min(from + MAX_PIECE_BYTES as u64)).await?;
            // The note comes first, so that nobody who finds this log takes it for whole.
            if let Some(unfit) = cx.source.unfit_log().filter(|unfit| unfit.end > from) {
                let noted = store.note_replay_gap(order.log.epoch, unfit).await;
                noted.map_err(|error| ShipOutcome::Failed(error_chain(&error)))?;
            }
            Ok(log)
        }
        .boxed()
    };
    shipment.run(from, UPLOADS_AT_ONCE, &read, &|to| report(&|progress| progress.stored = Some(to))).await
}

/// Finds the end of the log in the store. The listing begins at the newest base backup, to keep it short.
async fn find_end(store: &Store, order: &ShipOrder) -> Result<Option<u64>, StoreError> {
    let backups = store.backups().await?;
    let newest = backups.iter().rfind(|backup| order.history.contains(backup.end));
    match store.log_end(&order.history, newest.map_or(0, |backup| backup.start)).await? {
        None if newest.is_some() => store.log_end(&order.history, 0).await,
        end => Ok(end),
    }
}

/// Returns log, or the reason why this node has none. Never returns `Gone` or `NotYet` as log.
async fn read_log(cx: &Context, order: &ShipOrder, range: Range<u64>) -> Result<LogRead, ShipOutcome> {
    let unavailable = |why: &str| ShipOutcome::Unavailable(why.to_owned());
    for _ in 0..LOG_POLLS.0 {
        let read = match order.is_last {
            true => cx.source.read_sealed_log(&order.history, range.start, range.end),
            false => cx.source.read_log(&order.history, range.start, range.end),
        };
        let read = timeout(DATABASE_TIMEOUT, read).await;
        match read.map_err(|_| unavailable("the database does not answer"))? {
            Ok(LogRead::Gone) => return Err(ShipOutcome::Gone),
            Ok(LogRead::NotYet) => sleep(LOG_POLLS.1).await,
            Ok(log) => return Ok(log),
            Err(error) => return Err(unavailable(&error.chain())),
        }
    }
    Err(unavailable("the database has not received this transaction log"))
}

/// Makes the database keep the log that the store lacks, and no more.
pub(super) async fn keep_log(cx: &Context) {
    loop {
        let pause = match timeout(DATABASE_TIMEOUT, cx.source.keep_log(cx.node.stored_offset())).await {
            Ok(Ok(())) => KEEP_INTERVAL,
            // The database may be starting. Its own reports say if it fails.
            failed => {
                tracing::debug!(?failed, "can't make the database retain its transaction log for the store");
                ANSWER_WITHIN
            }
        };
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_answer_without_a_store_has_the_words_of_0_3_0() {
        assert_eq!(super::NO_STORE, "trine.toml has no [store]");
    }
}
