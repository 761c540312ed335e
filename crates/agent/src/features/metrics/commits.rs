//! Measures how long commits take on the primary, and the flushes of the database on a standby.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_engine_core::Diagnostics;
use trine_metrics::{Histogram, Instrument, Reading};
use trine_protocol::SlowPart;

use super::{Context, MEASURE_TIMEOUT};

/// The pause between two measurements. The rule for slow nodes needs several in 10 s.
const INTERVAL: Duration = Duration::from_secs(2);

/// Measures commits again and again while this node is the primary and clients can write.
pub(super) async fn measure_commits(node: &Context, engine: &dyn Diagnostics) {
    let mut writes = RecentAverage::new(node.task_metrics.disk_probes.clone());
    let mut last_position = None;
    loop {
        let (next, seen) = (sleep(INTERVAL), node.inspection.borrow().clone());
        let measured = if serves_writes(node) {
            timeout(MEASURE_TIMEOUT, engine.commit_times()).await.ok().flatten()
        } else {
            None
        };
        let has_news = std::mem::replace(&mut last_position, seen.position) != seen.position;
        let flush = if seen.streaming && has_news && crate::shared::is_steady(node) {
            timeout(MEASURE_TIMEOUT, engine.standby_flush_time()).await.ok().flatten()
        } else {
            // PostgreSQL's flow control delays the local flush, and the standbys are its cause.
            let is_delayed = !(seen.flow_delay + node.inspection.borrow().flow_delay).is_zero();
            measured.and_then(|times| times.local).filter(|_| !is_delayed)
        };
        if let Some(took) = flush {
            node.latencies.record_flush(SlowPart::Commits, took);
        }
        let write = writes.update();
        let parts = measured.map(|times| {
            let local = times.local.map(|local| local.as_secs_f64()).or(write);
            [("local", local), ("replication", Some(times.replication.as_secs_f64()))]
        });
        let known = parts.into_iter().flatten().filter_map(|(part, time)| Some(([part.to_owned()], time?)));
        node.metrics.commit_seconds.replace(known);
        next.await;
    }
}

/// During a switchover nothing is measured, so that the database has nothing else to do.
fn serves_writes(node: &Context) -> bool {
    let state = node.state();
    let led = state.leadership().filter(|_| state.is_open());
    led.is_some_and(|led| led.primary == *node.me() && led.successor.is_none())
}

/// The average of the latest observations of a histogram, in seconds.
struct RecentAverage {
    histogram: Histogram,
    /// The sum and the number of the observations before.
    before: (f64, u64),
    average: Option<f64>,
}

impl RecentAverage {
    fn new(histogram: Histogram) -> Self {
        Self { histogram, before: (0.0, 0), average: None }
    }

    /// Returns the average of the observations since the last call, or the last average if there are none.
    fn update(&mut self) -> Option<f64> {
        if let Reading::Histogram(read) = self.histogram.reading()
            && read.count > self.before.1
        {
            let (sum, count) = std::mem::replace(&mut self.before, (read.sum, read.count));
            self.average = Some((read.sum - sum) / (read.count - count) as f64);
        }
        self.average
    }
}
