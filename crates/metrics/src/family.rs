//! A metric with its labels.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::definition::full_name;
use crate::{Gauge, Instrument, MetricKind, Reading};

/// A metric with `N` labels: one value for each combination of label values. Clones share the values.
///
/// The methods hold a lock for moments. A thread that must never wait for another one gets its value from
/// [`with`](Self::with) once and keeps it.
#[derive(derive_more::Debug)]
#[debug("Family({:?})", self.0.labels)]
pub struct Family<I, const N: usize>(Arc<Inner<I, N>>);

struct Inner<I, const N: usize> {
    labels: [&'static str; N],
    values: Mutex<BTreeMap<[String; N], I>>,
}

impl<I: Instrument, const N: usize> Family<I, N> {
    pub(crate) fn new(labels: [&'static str; N]) -> Self {
        Self(Arc::new(Inner { labels, values: Mutex::default() }))
    }

    /// Returns the value with these labels. Creates the value if it does not exist yet.
    ///
    /// The caller chooses the labels from a small set: every new combination stays until the agent ends.
    #[must_use]
    pub fn with(&self, labels: [&str; N]) -> I {
        self.0.values.lock().entry(labels.map(str::to_owned)).or_default().clone()
    }

    /// Shows a value that somebody else updates.
    pub fn attach(&self, labels: [&str; N], value: I) {
        self.0.values.lock().insert(labels.map(str::to_owned), value);
    }

    /// Copies the values, so that nobody waits until a scrape has written them.
    fn copy(&self) -> Vec<([String; N], I)> {
        self.0.values.lock().iter().map(|(labels, value)| (labels.clone(), value.clone())).collect()
    }

    fn pairs<'a>(&self, values: &'a [String; N]) -> Vec<(&'static str, &'a str)> {
        self.0.labels.into_iter().zip(values.iter().map(String::as_str)).collect()
    }

    /// Creates a value whose labels are their own names with `suffix`.
    #[cfg(test)]
    pub(crate) fn fill(&self, suffix: &str) {
        let labels = self.0.labels.map(|label| format!("{label}{suffix}"));
        let _ = self.with(labels.each_ref().map(String::as_str));
    }

    /// Reads all values, each with its name in Prometheus' notation.
    pub(crate) fn readings(&self, name: &str) -> impl Iterator<Item = (String, Reading)> {
        let name = full_name(name, I::KIND);
        self.copy().into_iter().map(move |(labels, value)| {
            let pairs = self.pairs(&labels);
            let pairs: Vec<String> =
                pairs.iter().map(|(label, value)| format!("{label}=\"{}\"", escape(value))).collect();
            let series =
                if pairs.is_empty() { name.clone() } else { format!("{name}{{{}}}", pairs.join(",")) };
            (series, value.reading())
        })
    }
}

impl<const N: usize> Family<Gauge, N> {
    /// Sets the value with these labels.
    pub fn set(&self, labels: [&str; N], value: f64) {
        self.with(labels).set(value);
    }

    /// Replaces all values. Combinations of labels that are not in `values` end.
    pub fn replace(&self, values: impl IntoIterator<Item = ([String; N], f64)>) {
        let gauge = |value| {
            let gauge = Gauge::default();
            gauge.set(value);
            gauge
        };
        let new = values.into_iter().map(|(labels, value)| (labels, gauge(value))).collect();
        *self.0.values.lock() = new;
    }
}

/// Escapes the value of a label.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

impl<I, const N: usize> Clone for Family<I, N> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<I: Instrument, const N: usize> EncodeMetric for Family<I, N> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        for (labels, value) in self.copy() {
            let labels = self.pairs(&labels);
            let mut encoder = encoder.encode_family(&labels)?;
            match value.reading() {
                Reading::Gauge(value) => encoder.encode_gauge(&value)?,
                Reading::Counter(sum) | Reading::MeasuredCounter { sum, .. } => {
                    encoder.encode_counter::<NoLabelSet, f64, f64>(&sum, None)?;
                }
                Reading::Histogram(read) => {
                    encoder.encode_histogram::<NoLabelSet>(read.sum, read.count, &read.buckets, None)?;
                }
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        match I::KIND {
            MetricKind::Gauge => MetricType::Gauge,
            MetricKind::Counter => MetricType::Counter,
            MetricKind::Histogram => MetricType::Histogram,
        }
    }

    fn is_empty(&self) -> bool {
        self.0.values.lock().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Counter;

    #[test]
    fn a_series_is_named_in_the_notation_of_prometheus() {
        let family = Family::<Counter, 2>::new(["what", "direction"]);
        family.with(["a\"\\\n", "read"]).add(2.5);
        family.with(["a\"\\\n", "read"]).increment();
        let read: Vec<_> = family.readings("disk_bytes").collect();
        let name = "trine_disk_bytes_total{what=\"a\\\"\\\\\\n\",direction=\"read\"}";
        assert_eq!(read, [(name.to_owned(), Reading::Counter(3.5))]);
        let bare = Family::<Gauge, 0>::new([]);
        bare.set([], 1.0);
        assert_eq!(bare.readings("writable").next().unwrap().0, "trine_writable");
    }

    #[test]
    fn a_replaced_family_has_only_the_new_values() {
        let family = Family::<Gauge, 1>::new(["state"]);
        family.set(["running"], 1.0);
        family.replace([(["stopped".to_owned()], 2.0)]);
        let read: Vec<_> = family.readings("node_state").collect();
        assert_eq!(read, [("trine_node_state{state=\"stopped\"}".to_owned(), Reading::Gauge(2.0))]);
    }
}
