//! The latest measurements of this node's speed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use trine_protocol::{LinkSpeed, NodeName, NodeSpeed, NodeWork, SlowPart, SlowVerdicts, percentile};

/// The seconds of which a median is taken.
const WINDOW: u64 = 10;

/// The seconds in which losses are counted. A share needs more samples than a median.
const LOSS_WINDOW: u64 = 20;

/// Fewer samples, or fewer losses, are chance.
const MIN_SAMPLES: usize = 3;

/// TCP hides a lost packet, but the call is then later than this, in milliseconds.
const RESEND_MS: f64 = 50.0;

/// Collects samples from the probes, and sums them up once a second.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    samples: Mutex<Samples>,
    /// The latest summary.
    pub(crate) speed: watch::Sender<Option<NodeSpeed>>,
    /// What this node makes of the summaries of all nodes.
    pub(crate) verdicts: watch::Sender<(SlowVerdicts, BTreeMap<NodeName, SlowPart>)>,
}

/// Samples with their seconds, oldest first.
type Series<T> = VecDeque<(u64, T)>;

#[derive(Debug, Default)]
struct Samples {
    second: u64,
    parts: Series<(SlowPart, f64)>,
    work: Series<NodeWork>,
    /// `None`: no answer.
    calls: BTreeMap<NodeName, Series<Option<f64>>>,
}

impl Latencies {
    /// Records how long a flush has taken, or has taken so far.
    pub(crate) fn record_flush(&self, part: SlowPart, took: Duration) {
        let samples = &mut *self.samples.lock();
        samples.parts.push_back((samples.second, (part, millis(took))));
    }

    /// Records the node's work, and by which factor waits for a processor have stretched it.
    pub(crate) fn record_work(&self, work: NodeWork, stretch: f64) {
        let samples = &mut *self.samples.lock();
        samples.work.push_back((samples.second, work));
        samples.parts.push_back((samples.second, (SlowPart::Processor, stretch)));
    }

    /// Records the time of a call, or that it had no answer. Returns whether the link may be lossy.
    pub(crate) fn record_call(&self, to: &NodeName, took: Option<Duration>) -> bool {
        let samples = &mut *self.samples.lock();
        let calls = samples.calls.entry(to.clone()).or_default();
        // An outage is one loss, however long it lasts. Otherwise a node would be lossy after each restart.
        if took.is_some() || calls.back().is_some_and(|(_, last)| last.is_some()) {
            calls.push_back((samples.second, took.map(millis)));
        }
        losses(calls) > 1
    }

    /// Ends a second, and publishes the summary.
    pub(crate) fn sum_up(&self) -> NodeSpeed {
        let Samples { second, parts, work, calls } = &mut *self.samples.lock();
        *second += 1;
        let now = *second;
        parts.retain(|(at, _)| now - at <= WINDOW);
        work.retain(|(at, _)| now - at <= WINDOW);
        calls.values_mut().for_each(|calls| calls.retain(|(at, _)| now - at <= LOSS_WINDOW));
        calls.retain(|_, calls| !calls.is_empty());
        let of_part = |part: SlowPart| {
            Some((part, median(parts.iter().filter_map(|(_, (of, ms))| (*of == part).then_some(*ms)))?))
        };
        let of_work = |of: fn(&NodeWork) -> f64| median(work.iter().map(|(_, work)| of(work))).unwrap_or(0.0);
        let speed = NodeSpeed {
            parts_ms: SlowPart::ALL.into_iter().filter_map(of_part).collect(),
            links: calls.iter().filter_map(|(to, calls)| Some((to.clone(), link(calls, now)?))).collect(),
            work: NodeWork {
                cores: of_work(|work| work.cores),
                disk_bytes: of_work(|work| work.disk_bytes).round(),
                writes: of_work(|work| work.writes).round(),
            },
        };
        self.speed.send_replace(Some(speed.clone()));
        speed
    }
}

fn link(calls: &Series<Option<f64>>, now: u64) -> Option<LinkSpeed> {
    let within = |window: u64| median(calls.iter().filter_map(|(at, ms)| ms.filter(|_| now - at <= window)));
    let lost = Some(losses(calls)).filter(|lost| *lost >= MIN_SAMPLES);
    // A very lossy link has few answers.
    let round_trip_ms = within(WINDOW).or_else(|| lost.and(within(LOSS_WINDOW)))?;
    Some(LinkSpeed { round_trip_ms, loss: rounded(lost.unwrap_or(0) as f64 / calls.len() as f64) })
}

fn losses(calls: &Series<Option<f64>>) -> usize {
    let best = calls.iter().filter_map(|(_, ms)| *ms).fold(f64::INFINITY, f64::min);
    calls.iter().filter(|(_, ms)| ms.is_none_or(|ms| ms > 2.0 * best + RESEND_MS)).count()
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let values: Vec<f64> = values.collect();
    if values.len() < MIN_SAMPLES { None } else { percentile(values, 50).map(rounded) }
}

/// Short numbers keep the reports small.
fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    fn link_after(answers: impl Fn(u64) -> Option<u64>) -> Option<(f64, f64)> {
        let latencies = Latencies::default();
        let mut speed = NodeSpeed::default();
        for second in 0..40 {
            latencies.record_call(&name("n2"), answers(second).map(Duration::from_millis));
            speed = latencies.sum_up();
        }
        speed.links.get(&name("n2")).map(|link| (link.round_trip_ms, link.loss))
    }

    #[test]
    fn late_calls_are_losses_but_an_outage_or_a_distance_is_none() {
        assert_eq!(link_after(|s| Some(if s % 4 == 0 { 201 } else { 1 })), Some((1.0, 0.25)));
        assert_eq!(link_after(|s| (!(25..35).contains(&s)).then_some(1)), Some((1.0, 0.0)));
        assert_eq!(link_after(|_| Some(150)), Some((150.0, 0.0)));
        assert_eq!(link_after(|s| (s < 25).then_some(1)), None);
    }
}
