//! The values of metrics.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::MetricKind;

/// The value of a metric with given labels. Clones share the value. No method waits for another thread.
pub trait Instrument: Clone + Default + fmt::Debug + Send + Sync + 'static {
    /// The kind of the metrics that have such a value.
    const KIND: MetricKind;

    /// Reads the value.
    fn reading(&self) -> Reading;
}

/// What was read from an [`Instrument`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reading {
    /// The present value of a [`Gauge`].
    Gauge(f64),
    /// The sum of a [`Counter`].
    Counter(f64),
    /// The latest measurement of a [`MeasuredCounter`].
    MeasuredCounter {
        /// The sum.
        sum: f64,
        /// The increase per second since the measurement before. Not finite or negative: the rate is unknown.
        rate: f64,
        /// The time of the measurement, in milliseconds since the Unix epoch. 0: there was none yet.
        at_ms: u64,
    },
    /// The contents of a [`Histogram`](crate::Histogram).
    Histogram(HistogramReading),
}

/// The contents of a [`Histogram`](crate::Histogram).
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramReading {
    /// The number of observations.
    pub count: u64,
    /// The sum of all observations, in seconds.
    pub sum: f64,
    /// The upper bounds of the buckets in seconds, and the number of observations in each bucket alone. The
    /// last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
}

/// A value that rises and falls.
#[derive(Clone, Debug, Default)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Relaxed);
    }
}

impl Instrument for Gauge {
    const KIND: MetricKind = MetricKind::Gauge;

    fn reading(&self) -> Reading {
        Reading::Gauge(f64::from_bits(self.0.load(Relaxed)))
    }
}

/// A sum that only rises.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// Adds 1.
    pub fn increment(&self) {
        self.add(1.0);
    }

    /// Adds `more`, which must not be negative.
    pub fn add(&self, more: f64) {
        let sum = |bits| Some((f64::from_bits(bits) + more).to_bits());
        let _ = self.0.try_update(Relaxed, Relaxed, sum);
    }

    /// Sets the sum. For a sum that the operating system, the database or another part of the agent keeps.
    pub fn set_total(&self, total: f64) {
        self.0.store(total.to_bits(), Relaxed);
    }
}

impl Instrument for Counter {
    const KIND: MetricKind = MetricKind::Counter;

    fn reading(&self) -> Reading {
        Reading::Counter(f64::from_bits(self.0.load(Relaxed)))
    }
}

/// A sum that only rises, and that is measured less often than the history reads it. One task measures it.
#[derive(Clone, Debug, Default)]
pub struct MeasuredCounter(Arc<Measurement>);

/// The latest measurement, with the fields of [`Reading::MeasuredCounter`].
#[derive(Debug, Default)]
struct Measurement {
    sum: AtomicU64,
    rate: AtomicU64,
    at_ms: AtomicU64,
}

impl MeasuredCounter {
    /// Sets the sum that was measured at this time, in milliseconds since the Unix epoch.
    pub fn set_total(&self, total: f64, at_ms: u64) {
        let Measurement { sum, rate, at_ms: measured_ms } = &*self.0;
        let increase = total - f64::from_bits(sum.load(Relaxed));
        let new_rate = match measured_ms.load(Relaxed) {
            // The first sum says nothing about the time before it.
            0 => f64::NAN,
            before_ms => increase / (at_ms.saturating_sub(before_ms) as f64 / 1000.0),
        };
        rate.store(new_rate.to_bits(), Relaxed);
        sum.store(total.to_bits(), Relaxed);
        measured_ms.store(at_ms, Relaxed);
    }
}

impl Instrument for MeasuredCounter {
    const KIND: MetricKind = MetricKind::Counter;

    fn reading(&self) -> Reading {
        Reading::MeasuredCounter {
            sum: f64::from_bits(self.0.sum.load(Relaxed)),
            rate: f64::from_bits(self.0.rate.load(Relaxed)),
            at_ms: self.0.at_ms.load(Relaxed),
        }
    }
}
