//! The minutes of a month, merged over all nodes, and the report about them.

use std::ops::Range;

use crate::month::MINUTES_PER_DAY;
use crate::outages::OutageFinder;
use crate::{AvailabilityDay, AvailabilityReport, AvailabilitySummary, MinuteRecord, MinuteVerdict, Month};

/// The minutes of a month, as all nodes together have recorded them.
#[derive(Clone, Debug)]
pub struct MonthRecord {
    month: Month,
    /// From the first minute of the month to the last one with a record.
    minutes: Vec<MinuteRecord>,
}

impl MonthRecord {
    /// A month about which nothing is known yet.
    #[must_use]
    pub fn new(month: Month) -> Self {
        Self { month, minutes: Vec::new() }
    }

    /// The month.
    #[must_use]
    pub fn month(&self) -> Month {
        self.month
    }

    /// Adds what a node has recorded. The same record may come several times. A minute of another month is
    /// ignored.
    pub fn merge(&mut self, minute: u64, record: &MinuteRecord) {
        let all = self.month.minutes();
        if !all.contains(&minute) {
            return;
        }
        let place = index(minute - all.start);
        if place >= self.minutes.len() {
            self.minutes.resize(place + 1, MinuteRecord::default());
        }
        if let Some(known) = self.minutes.get_mut(place) {
            known.merge(record);
        }
    }

    /// What is known about a minute.
    #[must_use]
    pub fn minute(&self, minute: u64) -> MinuteRecord {
        let place = minute.checked_sub(self.month.minutes().start).map(index);
        place.and_then(|place| self.minutes.get(place)).copied().unwrap_or_default()
    }

    /// Makes the report. `oldest` is the first minute that any node has ever recorded: the cluster did not
    /// serve clients before. `now` is the present minute, which is not over and counts as neither up nor
    /// down. Its seconds without writes do count.
    #[must_use]
    pub fn report(&self, oldest: Option<u64>, now: u64) -> AvailabilityReport {
        let all = self.month.minutes();
        let counted = oldest.map_or(0..0, |oldest| all.start.max(oldest)..all.end.min(now.saturating_add(1)));
        let mut report = AvailabilityReport::default();
        let mut outages = OutageFinder::default();
        let summary = &mut report.summary;
        summary.month = self.month.to_string();
        let mut start = counted.start;
        while start < counted.end {
            let day_end = start + MINUTES_PER_DAY - (start - all.start) % MINUTES_PER_DAY;
            let minutes = start..day_end.min(counted.end);
            start = minutes.end;
            report.days.push(self.count_day(minutes, now, summary, &mut outages));
        }
        // The present minute has no verdict yet, but its seconds count.
        let present = Some(now).filter(|now| counted.contains(now)).map(|now| self.minute(now));
        let present = present.map_or(0, |record| (record.written | record.waited).count_ones());
        let known = 60 * (summary.up_minutes + summary.down_minutes) + u64::from(present);
        // A database that accepts connections and no writes is not available.
        let down = summary.seconds_without_writes.max(60 * summary.down_minutes);
        summary.percent = (known > 0).then(|| known.saturating_sub(down) as f64 * 100.0 / known as f64);
        report.outages = outages.finish();
        report
    }

    /// Counts the minutes of one day, and adds them to the totals.
    fn count_day(
        &self,
        minutes: Range<u64>,
        now: u64,
        summary: &mut AvailabilitySummary,
        outages: &mut OutageFinder,
    ) -> AvailabilityDay {
        let mut day = AvailabilityDay { date: self.month.day_of(minutes.start), ..Default::default() };
        for minute in minutes {
            let record = self.minute(minute);
            outages.add(minute, &record);
            let lost = record.without_writes();
            day.seconds_without_writes += u64::from((lost & !record.planned).count_ones());
            summary.planned_seconds += u64::from((lost & record.planned).count_ones());
            match record.verdict() {
                _ if minute >= now => {}
                MinuteVerdict::Up => summary.up_minutes += 1,
                MinuteVerdict::Down => day.down_minutes += 1,
                MinuteVerdict::Unknown => day.unknown_minutes += 1,
            }
        }
        summary.down_minutes += day.down_minutes;
        summary.unknown_minutes += day.unknown_minutes;
        summary.seconds_without_writes += day.seconds_without_writes;
        day
    }
}

fn index(place: u64) -> usize {
    usize::try_from(place).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: MinuteRecord =
        MinuteRecord { connected: true, failed: false, written: 1, waited: 0, planned: 0 };
    const DOWN: MinuteRecord =
        MinuteRecord { connected: false, failed: true, written: 0, waited: u64::MAX >> 4, planned: 0 };

    /// December 2026, in which the cluster was up from the second day on.
    fn december() -> (MonthRecord, u64) {
        let mut record = MonthRecord::new("2026-12".parse().unwrap());
        let minutes = record.month().minutes();
        let first = minutes.start + MINUTES_PER_DAY;
        (first..minutes.end).for_each(|minute| record.merge(minute, &UP));
        (record, first)
    }

    #[test]
    fn a_whole_month_is_counted_from_the_first_record_on() {
        let (mut record, first) = december();
        let end = record.month().minutes().end;
        // Both belong to other months.
        record.merge(end, &DOWN);
        record.merge(first - 2 * MINUTES_PER_DAY, &DOWN);
        let report = record.report(Some(first), end + 7);
        assert_eq!(report.summary.up_minutes, 30 * MINUTES_PER_DAY);
        assert_eq!((report.summary.unknown_minutes, report.summary.percent), (0, Some(100.0)));
        assert_eq!((report.days.len(), report.days[0].date.as_str()), (30, "2026-12-02"));
        assert_eq!(report.days[29].date, "2026-12-31");
        // The cluster is older than the month: nobody probed on the first day.
        let report = record.report(Some(7), end + 7);
        assert_eq!(report.summary.unknown_minutes, MINUTES_PER_DAY);
        assert_eq!((report.days.len(), report.days[0].unknown_minutes), (31, MINUTES_PER_DAY));
    }

    #[test]
    fn a_minute_that_is_not_over_has_no_verdict() {
        let month: Month = "2026-12".parse().unwrap();
        let (mut record, now) = (MonthRecord::new(month), month.minutes().start + 2);
        record.merge(now - 2, &UP);
        record.merge(now - 1, &DOWN);
        record.merge(now, &MinuteRecord { waited: 0b111, planned: 0b001, ..Default::default() });
        let summary = record.report(Some(now - 2), now).summary;
        let expected = AvailabilitySummary {
            month: "2026-12".to_owned(),
            up_minutes: 1,
            down_minutes: 1,
            unknown_minutes: 0,
            percent: Some(6100.0 / 123.0),
            seconds_without_writes: 62,
            planned_seconds: 1,
        };
        assert_eq!(summary, expected);
    }

    /// Merges these records, and makes the report on the three minutes from `at` on.
    fn report<'a>(at: u64, records: impl Iterator<Item = &'a (u64, MinuteRecord)>) -> AvailabilityReport {
        let mut merged = MonthRecord::new(Month::of(at));
        records.for_each(|(minute, record)| merged.merge(*minute, record));
        merged.report(Some(at), at + 3)
    }

    #[test]
    fn records_come_in_any_order_and_more_than_once() {
        let month: Month = "2026-12".parse().unwrap();
        let at = month.minutes().start;
        let cut_off = [(at, DOWN), (at + 1, DOWN), (at + 2, DOWN)];
        let others = [(at, UP), (at + 1, MinuteRecord { written: u64::MAX >> 4, ..UP })];
        let all: Vec<(u64, MinuteRecord)> = cut_off.into_iter().chain(others).collect();
        let merged = report(at, all.iter());
        assert_eq!(merged, report(at, all.iter().rev().chain(&all)));
        assert_eq!((merged.summary.up_minutes, merged.summary.down_minutes), (2, 1));
        assert_eq!(merged.summary.seconds_without_writes, 59 + 60);
        assert_eq!(merged.outages.len(), 2);
    }

    #[test]
    fn a_month_without_records_says_nothing() {
        let record = MonthRecord::new("2026-12".parse().unwrap());
        for oldest in [None, Some(u64::MAX)] {
            let report = record.report(oldest, u64::MAX);
            assert!(report.days.is_empty() && report.outages.is_empty() && report.summary.percent.is_none());
        }
    }
}
