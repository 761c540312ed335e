//! Measures whether the cluster serves its clients. This node probes the writer endpoint as a client, and
//! counts the minutes that all nodes have recorded. docs/availability.md explains the rules.

mod collector;
mod context;
mod history;
mod minute_log;
mod prober;
mod report;
mod requests;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_availability::{MinuteVerdict, Month};
use trine_platform::{Network, RateLimitedLog, RelayThreads};

use collector::MonthCollector;

use prober::Prober;

pub(crate) use collector::{MinutesRequest, minutes_for_peer};
pub(crate) use context::Context;
pub(crate) use report::problem;
pub(crate) use requests::{report, summary};
pub(crate) use state::Availability;

/// The pause between two counts.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// After this many minutes, what the other nodes have recorded about a minute is known, and the minute counts
/// in the metrics.
const SETTLED_MINUTES: u64 = 2;

/// After a longer jump of the clock, in minutes, the metrics go on with the present minute.
const MAX_CLOCK_CHANGE: u64 = 24 * 60;

/// The pause before the probes begin again after an internal error.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The minimum time between two log messages about failed writes.
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

/// Probes the writer endpoint and counts the minutes, on one of `threads`. After an internal error, both
/// begin again.
pub(crate) async fn run_availability_monitor(
    node: Arc<Context>,
    network: Arc<dyn Network>,
    threads: RelayThreads,
) {
    let Some(probe) = node.connections.writer_probe() else { return std::future::pending().await };
    loop {
        let prober = Prober::new(node.clone(), network.clone(), probe.clone());
        let counted = count_minutes(node.clone());
        let node = node.clone();
        let work = async move {
            tokio::join!(prober.run(), counted, history::copy_history(&node));
        };
        if let Err(error) = threads.run(work).await {
            tracing::warn!(%error, "the availability is not measured because of an internal error; trying \
                again");
        }
        sleep(RESTART_DELAY).await;
    }
}

/// The present minute, by the wall clock.
fn present_minute(node: &Context) -> u64 {
    node.clock.wall().as_secs() / 60
}

/// Saves the minutes of this node, and counts those of all nodes, again and again.
async fn count_minutes(node: Arc<Context>) {
    let failures = RateLimitedLog::new(LOG_INTERVAL);
    // Prometheus sees the first increase of a counter only if the counter was 0 before.
    for kind in ["planned", "unplanned"] {
        node.metrics.unavailable_seconds.with([kind]).add(0.0);
    }
    for verdict in ["up", "down", "unknown"] {
        node.metrics.availability_minutes.with([verdict]).add(0.0);
    }
    // The next minute for the metrics.
    let mut next = present_minute(&node);
    let mut collector = MonthCollector::new(Month::of(next));
    loop {
        sleep(COUNT_INTERVAL).await;
        let now = present_minute(&node);
        if let Err(error) = node.probes.save(now).await
            && failures.allow().is_some()
        {
            tracing::warn!(%error, "can't write the cluster's availability to disk; the agent tries again");
        }
        if now.abs_diff(next) > MAX_CLOCK_CHANGE {
            next = now;
        }
        // A month is complete a little after its end.
        let month = Month::of(next);
        if collector.month() != month {
            collector = MonthCollector::new(month);
        }
        collector.update(&node).await;
        while next + SETTLED_MINUTES < now && month.minutes().contains(&next) {
            add_to_metrics(&node, &collector, next);
            next += 1;
        }
        let before = node.probes.report.borrow().clone();
        let report = collector.report(&node, before.as_deref()).await;
        node.probes.report.send_replace(Some(Arc::new(report)));
    }
}

/// Counts a minute in the metrics. A minute is counted once, so that the counters never fall.
fn add_to_metrics(node: &Context, collector: &MonthCollector, minute: u64) {
    let Some(record) = collector.minute(minute) else { return };
    let verdict = match record.verdict() {
        MinuteVerdict::Up => "up",
        MinuteVerdict::Down => "down",
        MinuteVerdict::Unknown => "unknown",
    };
    node.metrics.availability_minutes.with([verdict]).increment();
    let lost = record.without_writes();
    for (kind, seconds) in [("planned", lost & record.planned), ("unplanned", lost & !record.planned)] {
        node.metrics.unavailable_seconds.with([kind]).add(f64::from(seconds.count_ones()));
    }
}
