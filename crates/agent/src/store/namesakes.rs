//! On the primary: notices another cluster of this name that writes to the same store.
//!
//! This happens when a lost site returns after its restore elsewhere. Neither cluster stops, because neither
//! can tell a replacement from a rehearsal.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;
use trine_platform::error_chain;
use trine_protocol::{AlarmKind, NodeProblem};
use trine_store::{ObjectInfo, Store, StoreError};

use super::Context;

/// A cluster counts as writing for this many looks after its last piece of log.
const RECENT_LOOKS: u32 = 5;
/// The time between two looks is 60 times `store.interval_ms`, within these limits.
const PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// Never returns.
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
                let text = format!("{}, in {}/", NodeProblem::TWO_WRITERS, folders.join("/, "));
                node.set_problem(AlarmKind::TwoWriters, (!folders.is_empty()).then_some(text));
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
