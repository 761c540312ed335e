//! The load of the readers, and how many replicas it needs.

use std::collections::VecDeque;
use std::time::Duration;

use trine_protocol::Moment;

/// The load of the databases that serve reads, at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReaderLoad {
    /// The sum of the metric over these databases.
    pub total: f64,
    /// How many standbys serve reads.
    pub standbys: usize,
    /// How many replicas serve reads.
    pub replicas: usize,
    /// Whether a client reads, or waits to read.
    pub has_sessions: bool,
}

/// The loads of the recent past.
///
/// The window keeps sums, not means. A sum stays the same when a replica comes or goes, so older samples
/// remain true.
#[derive(Debug, Default)]
pub(crate) struct LoadWindow {
    samples: VecDeque<(Moment, ReaderLoad)>,
    /// Whether the samples cover the whole window.
    is_full: bool,
}

impl LoadWindow {
    /// Adds a sample. `None`: the load is not known now.
    pub(crate) fn add(&mut self, now: Moment, load: Option<ReaderLoad>, length: Duration) {
        while self.samples.front().is_some_and(|(at, _)| now.since(*at) > length) {
            self.samples.pop_front();
            self.is_full = true;
        }
        self.is_full &= !self.samples.is_empty();
        self.samples.extend(load.map(|load| (now, load)));
    }

    /// Whether the samples are enough for a decision.
    pub(crate) const fn is_full(&self) -> bool {
        self.is_full
    }

    fn mean_total(&self) -> f64 {
        self.samples.iter().map(|(_, load)| load.total).sum::<f64>() / self.samples.len() as f64
    }

    /// The mean of the metric for one database.
    pub(crate) fn value(&self) -> Option<f64> {
        let (_, last) = self.samples.back()?;
        Some(self.mean_total() / (last.standbys + last.replicas).max(1) as f64)
    }

    /// How many replicas bring the metric down to `target`: ⌈n × metric / target⌉ databases, less the
    /// standbys. Without clients none is needed, however busy the machines are.
    pub(crate) fn needed_replicas(&self, target: f64) -> Option<usize> {
        let (_, last) = self.samples.back()?;
        if !self.samples.iter().any(|(_, load)| load.has_sessions) {
            return Some(0);
        }
        // A standby that was away for a part of the window is about to come back, as after a failover.
        let standbys = self.samples.iter().map(|(_, load)| load.standbys).fold(last.standbys, usize::max);
        let databases = ((self.mean_total() / target).ceil() as usize).max(1);
        Some(databases.saturating_sub(standbys))
    }
}
