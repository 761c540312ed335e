//! Copies to this node's disk what only other nodes have recorded, so that it outlives their machines.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use trine_availability::Month;
use trine_platform::DiskError;
use trine_protocol::NodeName;

use super::collector::{MinutesRequest, UNSETTLED_MINUTES, fetch};
use super::{Context, present_minute};

/// The pause between two rounds, unless the members change.
const INTERVAL: Duration = Duration::from_secs(300);

/// How far back the copies reach: as far as each node keeps its minutes.
const KEPT_MINUTES: u64 = 400 * 24 * 60;

/// Never returns.
pub(super) async fn copy_history(node: &Context) {
    let (mut states, mut next) = (node.consensus.state(), BTreeMap::<NodeName, u64>::new());
    loop {
        let seen = states.borrow_and_update().clone();
        for other in seen.members.keys().filter(|name| *name != node.me()) {
            if let Err(error) = copy_from(node, other, next.entry(other.clone()).or_default()).await {
                tracing::debug!(%error, "can't keep another node's minutes of the availability");
            }
        }
        let changed = states.wait_for(|now| {
            now.members != seen.members || now.specification.members != seen.specification.members
        });
        let _ = timeout(INTERVAL, changed).await;
    }
}

/// `next` is the first minute that has not come from `other` yet.
async fn copy_from(node: &Context, other: &NodeName, next: &mut u64) -> Result<(), DiskError> {
    let now = present_minute(node);
    let latest = fetch(node, other, MinutesRequest { from: now, until: now + 1 }).await;
    let Some(oldest) = latest.first().and_then(|page| page.oldest) else { return Ok(()) };
    let mut from = next.saturating_sub(UNSETTLED_MINUTES).max(oldest).max(now.saturating_sub(KEPT_MINUTES));
    while from <= now {
        let until = Month::of(from).minutes().end.min(now + 1);
        let pages = fetch(node, other, MinutesRequest { from, until }).await;
        let Some(end) = pages.last().map(|page| page.next) else { break };
        node.probes.adopt(from..until, pages.into_iter().flat_map(|page| page.minutes).collect()).await?;
        (from, *next) = (end, end);
    }
    Ok(())
}
