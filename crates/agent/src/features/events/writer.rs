//! Copies the cluster's events to this node's disk, and reads them.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_platform::{DiskError, RateLimitedLog};
use trine_protocol::{ClusterState, Event, FeatureLevel};

use super::Context;

/// The maximum number of events in one answer to another node.
const PAGE_SIZE: usize = 500;

/// How long another node may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a failed step is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The minimum time between two log messages about failed writes.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// So many of the latest events are well within what the state keeps at every feature level.
const ALWAYS_IN_STATE: u64 = 50;

/// A request for the events with a number greater than `after`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EventsRequest {
    pub(crate) after: u64,
    /// The consensus group of the node that asks ([`trine_protocol::ClusterState::group`]). Another group has
    /// given the same numbers to other events.
    #[serde(default)]
    pub(crate) group: Option<u64>,
}

/// Writes every new event to this node's disk. The cluster's state contains only the latest events. Older
/// events that this node has missed come from the other nodes.
pub(crate) async fn run_event_writer(node: Arc<Context>) {
    let mut states = node.consensus.state();
    let failures = RateLimitedLog::new(LOG_INTERVAL);
    loop {
        let state = states.borrow_and_update().clone();
        let next = node.log.last() + 1;
        let first = state.events.front().map_or(next, |e| e.number);
        if next < first && !fetch_missing_events(&node, state.group, first).await {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        let new: Vec<Event> = state.events.iter().filter(|e| e.number >= next).cloned().collect();
        if let Err(error) = node.log.append(new).await {
            if failures.allow().is_some() {
                tracing::warn!(%error, "can't write the cluster's events to disk; the agent tries again");
            }
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// The feature level that this node is ready for. Before [`FeatureLevel::ACTORS`], the state has the only
/// copy of up to 1,000 events. The new level drops most of them, so it waits until they are on disk.
pub(crate) fn ready_level(node: &Context, state: &ClusterState) -> FeatureLevel {
    let must_wait = state.level < FeatureLevel::ACTORS
        && node.log.last_if_idle().unwrap_or(0) + ALWAYS_IN_STATE < state.last_event;
    if must_wait { state.level } else { FeatureLevel::NEWEST }
}

/// Gets the events before number `first` from the other nodes. Returns `true` when the other nodes have no
/// more of them, even if some events are missing everywhere.
async fn fetch_missing_events(node: &Context, group: u64, first: u64) -> bool {
    // A node without other members has nobody to wait for.
    let mut has_answered = node.config().other_members().next().is_none();
    for member in node.config().other_members() {
        loop {
            let after = node.log.last();
            if after + 1 >= first {
                return true;
            }
            let request = EventsRequest { after, group: Some(group) };
            let page: Result<Vec<Event>, _> =
                node.peers.call(&member.name, "events/after", &request, RESPONSE_TIMEOUT).await;
            let Ok(mut page) = page else { break };
            has_answered = true;
            page.retain(|e| e.number > after && e.number < first);
            if page.is_empty() {
                break;
            }
            if node.log.append(page).await.is_err() {
                return false;
            }
        }
    }
    has_answered
}

/// Returns one page of events for another node.
pub(crate) async fn events_for_peer(node: &Context, after: u64) -> Result<Vec<Event>, DiskError> {
    events_after(node, after, 0, PAGE_SIZE).await
}

/// Returns at most `limit` events, oldest first: those with a number greater than `after` and a time of at
/// least `since_ms` (in milliseconds since the Unix epoch). Reads the disk only for events that are no longer
/// in the cluster's state.
pub(crate) async fn events_after(
    node: &Context,
    after: u64,
    since_ms: u64,
    limit: usize,
) -> Result<Vec<Event>, DiskError> {
    let state = node.state();
    let mut found = Vec::new();
    let is_in_state = |e: &Event| e.number <= after.saturating_add(1) || e.at_ms < since_ms;
    if !state.events.front().is_none_or(is_in_state) {
        found = node.log.read(after, since_ms, limit).await?;
    }
    let last = found.last().map_or(after, |e| e.number);
    let newer = state.events.iter().filter(|e| e.number > last && e.at_ms >= since_ms);
    let room = limit - found.len();
    found.extend(newer.take(room).cloned());
    Ok(found)
}
