//! The latest values of the series that the console draws.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::ring::{MAX_SERIES, Ring};
use crate::{Metrics, Reading};

/// The length of the intervals in milliseconds, and their number: an hour and a day.
const RINGS: [(u64, u32); 2] = [(1000, 3600), (15_000, 5760)];

/// How long the rate of a [`MeasuredCounter`](crate::MeasuredCounter) is valid, in milliseconds. The agent
/// measures the database every 15 s. One measurement may fail, and the next one may come late.
const MAX_RATE_AGE_MS: u64 = 45_000;

/// The values of an hour at intervals of 1 s, and of a day at intervals of 15 s.
///
/// A gauge is kept as it is. Of a counter, the increase per second is kept. If the counter is measured less
/// often, its rate stays until the next measurement, but not longer than 45 s. Of a histogram, the average of
/// the new observations is kept.
#[derive(Debug)]
pub struct SeriesHistory(Mutex<Kept>);

#[derive(Debug)]
struct Kept {
    /// The place of each series.
    places: BTreeMap<String, usize>,
    /// The latest sums of the counters and histograms, by place: the sum, and the number of observations.
    sums: Vec<(f64, f64)>,
    /// The time of the latest values, in milliseconds since the Unix epoch.
    at_ms: u64,
    rings: [Ring; 2],
}

/// The values of some series.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesPage {
    /// The length of an interval, in milliseconds.
    pub step_ms: u64,
    /// The beginning of the first interval, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// The values of each series, oldest first. `None`: there is no value for the interval. All series have
    /// the same number of values.
    pub series: BTreeMap<String, Vec<Option<f32>>>,
}

impl Default for SeriesHistory {
    fn default() -> Self {
        let rings = RINGS.map(|(step_ms, length)| Ring::new(step_ms, length));
        Self(Mutex::new(Kept { places: BTreeMap::new(), sums: Vec::new(), at_ms: 0, rings }))
    }
}

impl SeriesHistory {
    /// Adds the present values. Call this once a second. `at_ms` is the time in milliseconds since the Unix
    /// epoch.
    pub fn record(&self, at_ms: u64, metrics: &Metrics) {
        self.add(at_ms, metrics.kept_readings());
    }

    /// The names of all series, in Prometheus' notation without the labels `cluster` and `node`.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.0.lock().places.keys().cloned().collect()
    }

    /// Returns the values of these series from `since_ms` on. `step_s` is the length of the intervals in
    /// seconds: 1 or 15. `None`: there are no other intervals. A series that does not exist is left out.
    #[must_use]
    pub fn read(&self, names: &[String], step_s: u64, since_ms: u64) -> Option<SeriesPage> {
        let kept = self.0.lock();
        let ring = kept.rings.iter().find(|ring| ring.step_ms == step_s.saturating_mul(1000))?;
        let values = |name: &String| Some((name.clone(), ring.since(*kept.places.get(name)?, since_ms).1));
        let series = names.iter().filter_map(values).collect();
        Some(SeriesPage { step_ms: ring.step_ms, from_ms: ring.since(0, since_ms).0, series })
    }

    fn add(&self, at_ms: u64, readings: impl IntoIterator<Item = (String, Reading)>) {
        let mut kept = self.0.lock();
        let Kept { places, sums, at_ms: before, rings: [seconds, quarters] } = &mut *kept;
        let elapsed = at_ms.saturating_sub(std::mem::replace(before, at_ms)) as f64 / 1000.0;
        for ring in [&mut *seconds, &mut *quarters] {
            ring.advance(at_ms, places.len());
        }
        let quarter = at_ms - at_ms % quarters.step_ms;
        for (name, reading) in readings {
            let place = match places.get(&name) {
                Some(place) => *place,
                None if places.len() < MAX_SERIES => {
                    places.insert(name, sums.len());
                    // The first sum says nothing about the last second.
                    sums.push((f64::NAN, f64::NAN));
                    sums.len() - 1
                }
                None => continue,
            };
            let Some(last) = sums.get_mut(place) else { continue };
            let value = match &reading {
                Reading::Gauge(value) => *value,
                Reading::Counter(sum) => (sum - std::mem::replace(last, (*sum, 0.0)).0) / elapsed,
                Reading::MeasuredCounter { rate, at_ms: measured_ms, .. } => {
                    let is_valid = at_ms.saturating_sub(*measured_ms) <= MAX_RATE_AGE_MS;
                    if is_valid { *rate } else { f64::NAN }
                }
                Reading::Histogram(read) => {
                    let (sum, count) = std::mem::replace(last, (read.sum, read.count as f64));
                    (read.sum - sum) / (read.count as f64 - count)
                }
            };
            // A counter that has begun again at 0 has no rate.
            let is_known = value.is_finite() && (value >= 0.0 || matches!(reading, Reading::Gauge(_)));
            seconds.record(place, is_known.then_some(value as f32));
            quarters.record(place, seconds.average_since(place, quarter));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Histogram, Instrument, MeasuredCounter};

    const START: u64 = 1_800_000_000_000;

    fn one(name: &str, reading: Reading) -> [(String, Reading); 1] {
        [(name.to_owned(), reading)]
    }

    fn read(history: &SeriesHistory, name: &str, step_s: u64) -> Vec<Option<f32>> {
        let page = history.read(&[name.to_owned(), "unknown".to_owned()], step_s, START).unwrap();
        assert_eq!((page.step_ms, page.from_ms, page.series.len()), (step_s * 1000, START, 1));
        page.series.into_values().next().unwrap()
    }

    #[test]
    fn a_counter_is_kept_as_its_rate() {
        let history = SeriesHistory::default();
        for (second, sum) in [(0, 100.0), (1, 130.0), (3, 150.0), (4, 5.0), (5, 6.0)] {
            history.add(START + second * 1000, one("c", Reading::Counter(sum)));
        }
        assert_eq!(read(&history, "c", 1), [None, Some(30.0), None, Some(10.0), None, Some(1.0)]);
    }

    #[test]
    fn a_measured_counter_keeps_its_rate_until_the_next_measurement() {
        let (history, counter) = (SeriesHistory::default(), MeasuredCounter::default());
        // 280 per second. The third measurement comes late. Then nothing is counted any more, and the fourth
        // measurement is the last one.
        let measurements = [(0, 0), (15_200, 4256), (36_000, 10_080), (51_000, 10_080)];
        let mut measurements = measurements.into_iter().peekable();
        for second in 0..100_u32 {
            while let Some((ms, total)) = measurements.next_if(|(ms, _)| *ms <= second * 1000) {
                counter.set_total(f64::from(total), START + u64::from(ms));
            }
            history.add(START + u64::from(second) * 1000, one("c", counter.reading()));
        }
        let expected = |second| match second {
            0..16 | 97.. => None,
            16..51 => Some(280.0),
            _ => Some(0.0),
        };
        assert_eq!(read(&history, "c", 1), (0..100).map(expected).collect::<Vec<Option<f32>>>());
        let averages = [None, Some(280.0), Some(280.0), Some(112.0), Some(0.0), Some(0.0), Some(0.0)];
        assert_eq!(read(&history, "c", 15), averages);
    }

    #[test]
    fn a_histogram_is_kept_as_the_average_of_what_is_new() {
        let (history, histogram) = (SeriesHistory::default(), Histogram::default());
        for (second, new) in [(0, vec![8000]), (1, vec![1000, 3000]), (2, vec![]), (3, vec![500])] {
            new.into_iter().map(Duration::from_millis).for_each(|new| histogram.observe(new));
            history.add(START + second * 1000, one("h", histogram.reading()));
        }
        assert_eq!(read(&history, "h", 1), [None, Some(2.0), None, Some(0.5)]);
    }

    #[test]
    fn the_longer_intervals_have_averages() {
        let history = SeriesHistory::default();
        for second in 0..45_u32 {
            let value = Reading::Gauge(f64::from(second / 15 * 10 + second % 2));
            history.add(START + u64::from(second) * 1000, one("g", value));
        }
        let averages = read(&history, "g", 15);
        let expected: [f32; 3] = [7.0 / 15.0, 10.0 + 8.0 / 15.0, 20.0 + 7.0 / 15.0];
        assert_eq!(averages.len(), expected.len());
        assert!(averages.iter().zip(expected).all(|(a, e)| (a.unwrap() - e).abs() < 1e-3), "{averages:?}");
        assert!(history.read(&[], 2, 0).is_none());
    }

    #[test]
    fn a_day_of_too_many_series_needs_no_more_than_its_8_mib() {
        let history = SeriesHistory::default();
        for second in [0, 1, 3600, 86_400] {
            let all = (0..1000).map(|i| (format!("{i:0>200}"), Reading::Gauge(1.0)));
            history.add(START + second * 1000, all);
        }
        let kept = history.0.lock();
        let names: usize = kept.places.keys().map(String::capacity).sum();
        let values: usize = kept.rings.iter().map(Ring::size).sum();
        assert_eq!(kept.places.len(), MAX_SERIES);
        assert!(names + values < 8 << 20, "{names} + {values}");
    }
}
