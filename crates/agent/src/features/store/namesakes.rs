//! Notices another cluster that has taken this one's place in the store.
//!
//! Only the claim of a restore stops this cluster, because a person has asked for it. Log under the same name
//! may be that of a rehearsal, so it only raises an alarm.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_platform::error_chain;
use trine_protocol::{AlarmKind, Site, SiteSource, SiteStage};
use trine_store::{ObjectInfo, Store, StoreError, StoredClaim};

use super::{Context, series_name};
use crate::features::site::site_change;
use crate::shared::Core;

/// A cluster counts as writing for this many looks after its last piece of log.
const RECENT_LOOKS: u32 = 5;
/// The time between two looks is 60 times `store.interval_ms`, within these limits.
const PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// How often each node looks for the claim of a restore.
pub const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(5);
/// The same until the store has answered, and until consensus knows of the claim.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
/// How long an election waits for the store after the agent's start. The network may come up late.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops a cluster without sites when a restore has replaced it. Never returns.
pub(super) async fn watch_claims(cx: &Context) {
    let (node, site) = (&*cx.node, &cx.node.site);
    let give_up = async {
        // A group of one does not serve without its store anyway.
        if node.claim.is_none() {
            sleep(node.clock.patient(FIRST_ANSWER_TIMEOUT)).await;
            site.has_asked.send_replace(true);
        }
    };
    let look = async {
        let (mut opened, mut known) = (node.store.open.subscribe(), None);
        loop {
            let open = opened.borrow_and_update().clone();
            if let Some(open) = &open
                && let Err(error) = look_at_claims(node, &open.store, &mut known).await
            {
                tracing::debug!(error = error_chain(&error), "can't look for the claim of a restore");
            }
            let is_urgent = !*site.has_asked.borrow() || site.replaced.borrow().is_some();
            let pause = if is_urgent { SHORT_INTERVAL } else { REPLACEMENT_INTERVAL };
            if timeout(pause, opened.changed()).await.is_ok() {
                known = None;
            }
        }
    };
    tokio::join!(give_up, look);
}

async fn look_at_claims(
    node: &Core,
    store: &Store,
    known: &mut Option<StoredClaim>,
) -> Result<(), StoreError> {
    // The state is older than the claim, so consensus refuses the record if a person has undone it since.
    let (state, series) = (node.state(), &store.descriptor().series);
    let mut record = None;
    // A site watches the claims by itself.
    let is_due =
        state.site().is_none_or(|site| site.source != SiteSource::Store && site.stage == SiteStage::Leading);
    if is_due && *series == series_name(&state) {
        *known = store.poll_site_claim(known.clone()).await?;
        record = known.as_ref().and_then(|newest| Site::replaced(&state, series.clone(), &newest.claim));
    }
    node.site.replaced.send_replace(record.clone());
    node.site.has_asked.send_replace(true);
    // A new instance of a group of one has yet to inherit its settings.
    if record.is_some() && !node.config().seed_marker().exists() {
        node.propose(site_change(&state, record.as_ref())).await;
    }
    Ok(())
}

/// A forced failover without the store begins a series that no restore has known. This one gets the claim of
/// the series before it.
pub(super) async fn carry_claim(node: &Core, store: &Store) -> Result<(), StoreError> {
    if node.state().generation == 0 || node.site().is_some() {
        return Ok(());
    }
    let (config, own, all) = (node.config(), store.descriptor(), store.all_series().await?);
    let before = all.iter().rfind(|other| {
        other.created_ms < own.created_ms && config.incarnation_of(&other.series) == Some(config.incarnation)
    });
    let Some(before) = before else { return Ok(()) };
    let read = async { store.open_other(&before.series).await?.newest_site_claim(None).await };
    match read.await {
        Ok(Some(last)) if last.claim.is_restore => {
            store.add_site_claim(0, last.claim, last.access).await.map(drop)
        }
        Err(error @ StoreError::Bucket { .. }) => Err(error),
        // Damage in the old series must not end the backups.
        _ => Ok(()),
    }
}

/// On the primary: raises the alarm while another cluster of this name ships log. Never returns.
pub(super) async fn watch(cx: &Context) {
    let (node, mut last_pieces) = (&cx.node, BTreeMap::new());
    loop {
        let pause = (cx.config().interval * 60).clamp(PAUSES.0, PAUSES.1);
        let since_ms = node.clock.wall().saturating_sub(pause * RECENT_LOOKS).as_millis();
        let open = node.store.open.borrow().clone().filter(|_| node.serving.epoch().is_some());
        let found = match &open {
            Some(open) => writers(&open.store, &node.state().cluster_id, since_ms, &mut last_pieces).await,
            None => Ok(Vec::new()),
        };
        match found {
            Ok(folders) => {
                let text = format!(
                    "another cluster with this name writes to the same store, in {}/",
                    folders.join("/, ")
                );
                node.problems.set(AlarmKind::TwoWriters, (!folders.is_empty()).then_some(text));
            }
            Err(error) => tracing::debug!(error = error_chain(&error), "can't look for other clusters"),
        }
        sleep(if open.is_some() { pause } else { PAUSES.0 }).await;
    }
}

/// The folders of the other clusters that have got log after `since_ms`, and after this cluster's beginning.
async fn writers(
    store: &Store,
    cluster_id: &str,
    since_ms: u128,
    last_pieces: &mut BTreeMap<String, Option<ObjectInfo>>,
) -> Result<Vec<String>, StoreError> {
    let (own, mut found) = (store.descriptor(), Vec::new());
    // A restore in place and a new consensus group add to the id, after a dot.
    let id_of = |series: &str| series.split('.').next().map(str::to_owned);
    for other in store.all_series().await? {
        if other.cluster != own.cluster
            || other.series == own.series
            || id_of(&other.series) == id_of(cluster_id)
        {
            continue;
        }
        let last = last_pieces.entry(other.series.clone()).or_default();
        store.follow_names(&other.series, last).await?;
        if last
            .as_ref()
            .is_some_and(|piece| u128::from(piece.created_ms) > since_ms.max(own.created_ms.into()))
        {
            found.push(other.series);
        }
    }
    Ok(found)
}
