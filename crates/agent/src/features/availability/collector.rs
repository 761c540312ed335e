//! Collects the minutes that all nodes have recorded, and makes the report on a month.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use trine_api::{AvailabilityOutage, AvailabilityReport};
use trine_availability::{MinuteRecord, Month, MonthRecord};
use trine_platform::DiskError;
use trine_protocol::NodeName;

use super::{Context, present_minute};
use crate::features::events::events_after;

/// The number of minutes in one answer: a day.
const PAGE_MINUTES: u64 = 24 * 60;

/// How long another node may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A probe that is under way belongs to minutes that are over. So the latest minutes are read again.
pub(super) const UNSETTLED_MINUTES: u64 = 2;

/// Events count for an outage from this time before it to the same time after it, in milliseconds.
const EVENT_MARGIN_MS: u64 = 5000;

/// After this time, all events around an outage are known, in milliseconds.
const EVENTS_SETTLED_MS: u64 = 60_000;

/// The number of outages, counted from the latest, whose events are looked for.
const MAX_WITH_EVENTS: usize = 100;

/// The maximum number of events of one outage.
const MAX_EVENTS: usize = 50;

/// A request for the minutes that a node has recorded, from `from` to before `until`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MinutesRequest {
    pub(super) from: u64,
    pub(super) until: u64,
}

/// A part of the minutes that a node has recorded.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MinutesPage {
    pub(super) minutes: Vec<(u64, MinuteRecord)>,
    /// The first minute that is not part of this answer.
    pub(super) next: u64,
    /// The first minute that the node has ever recorded.
    #[serde(default)]
    pub(super) oldest: Option<u64>,
}

/// Returns one page of this node's minutes for another node.
pub(crate) async fn minutes_for_peer(
    node: &Context,
    request: &MinutesRequest,
) -> Result<MinutesPage, DiskError> {
    let month_end = Month::of(request.from).minutes().end;
    let next = request.until.min(request.from.saturating_add(PAGE_MINUTES)).min(month_end);
    let minutes = node.probes.minutes(request.from..next).await?;
    Ok(MinutesPage { minutes, next, oldest: node.probes.oldest().await? })
}

/// The minutes of a month, as far as they are collected.
#[derive(Debug)]
pub(crate) struct MonthCollector {
    record: MonthRecord,
    /// For each node, the first minute that has not come from there yet.
    next: BTreeMap<NodeName, u64>,
    oldest: Option<u64>,
}

impl MonthCollector {
    pub(crate) fn new(month: Month) -> Self {
        Self { record: MonthRecord::new(month), next: BTreeMap::new(), oldest: None }
    }

    pub(super) fn month(&self) -> Month {
        self.record.month()
    }

    /// What is known about a minute. `None`: the cluster had never served clients before its end.
    pub(super) fn minute(&self, minute: u64) -> Option<MinuteRecord> {
        self.oldest.filter(|oldest| *oldest <= minute).map(|_| self.record.minute(minute))
    }

    /// Gets what is new from all nodes. What a node does not answer now comes with a later update.
    pub(crate) async fn update(&mut self, node: &Context) {
        let month = self.month().minutes();
        let until = month.end.min(present_minute(node).saturating_add(1));
        let config = node.config();
        let asked = config.members.iter().map(|member| {
            let next = self.next.get(&member.name).copied().unwrap_or(month.start);
            let from = next.saturating_sub(UNSETTLED_MINUTES).max(month.start);
            fetch(node, &member.name, MinutesRequest { from, until })
        });
        let answers = join_all(asked).await;
        for (member, pages) in config.members.iter().zip(answers) {
            for page in pages {
                page.minutes.iter().for_each(|(minute, record)| self.record.merge(*minute, record));
                self.next.insert(member.name.clone(), page.next);
                self.oldest = self.oldest.into_iter().chain(page.oldest).min();
            }
        }
    }

    /// Makes the report. `before` is an earlier report, whose events are used again.
    pub(crate) async fn report(
        &self,
        node: &Context,
        before: Option<&AvailabilityReport>,
    ) -> AvailabilityReport {
        let mut report = self.record.report(self.oldest, present_minute(node));
        let now_ms = node.clock.wall_ms();
        let known = before.map(|before| before.outages.as_slice()).unwrap_or_default();
        for outage in report.outages.iter_mut().rev().take(MAX_WITH_EVENTS) {
            let is_same = |o: &&AvailabilityOutage| {
                (o.from_ms, o.to_ms, o.planned) == (outage.from_ms, outage.to_ms, outage.planned)
            };
            let is_settled = now_ms > outage.to_ms.saturating_add(EVENTS_SETTLED_MS);
            let events = match known.iter().find(is_same).filter(|_| is_settled) {
                Some(same) => same.events.clone(),
                None => events_around(node, outage).await,
            };
            outage.events = events;
        }
        report
    }
}

/// Asks a node for its minutes, page by page. Returns the pages that have come.
pub(super) async fn fetch(node: &Context, whose: &NodeName, mut request: MinutesRequest) -> Vec<MinutesPage> {
    let mut pages = Vec::new();
    while request.from < request.until {
        let page = if whose == node.me() {
            minutes_for_peer(node, &request).await.map_err(|error| error.to_string())
        } else {
            let answer = node.peers.call(whose, "availability/minutes", &request, RESPONSE_TIMEOUT).await;
            answer.map_err(|error| error.to_string())
        };
        match page {
            Ok(page) if page.next > request.from => {
                request.from = page.next;
                pages.push(page);
            }
            Ok(_) => break,
            Err(error) => {
                tracing::debug!(node = %whose, error, "no minutes of the availability");
                break;
            }
        }
    }
    pages
}

/// The numbers of the events around an outage.
async fn events_around(node: &Context, outage: &AvailabilityOutage) -> Vec<u64> {
    let since_ms = outage.from_ms.saturating_sub(EVENT_MARGIN_MS);
    match events_after(&node.events, 0, since_ms, MAX_EVENTS).await {
        Ok(events) => {
            let until_ms = outage.to_ms.saturating_add(EVENT_MARGIN_MS);
            events.iter().filter(|event| event.at_ms <= until_ms).map(|event| event.number).collect()
        }
        Err(error) => {
            tracing::debug!(%error, "can't read the events of an outage");
            Vec::new()
        }
    }
}
