//! How long backups stay.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::Offset;

use crate::Manifest;

pub(super) const DAY_MS: u64 = 86_400_000;

/// How long backups without a name stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// How far back each time can be restored.
    pub window: Duration,
    /// The number of days before the window that keep one base backup each.
    pub daily: usize,
    /// The same for weeks, which begin on Monday.
    pub weekly: usize,
    /// The same for months.
    pub monthly: usize,
}

/// A period of the calendar, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionPeriod {
    /// A day.
    Day,
    /// A week.
    Week,
    /// A month.
    Month,
}

impl RetentionPeriod {
    /// The number of the period that contains a time. Later periods have greater numbers.
    fn number(self, time_ms: u64) -> i64 {
        let day = i64::try_from(time_ms / DAY_MS).unwrap_or(0);
        match self {
            Self::Day => day,
            // The Unix epoch is a Thursday.
            Self::Week => (day + 3) / 7,
            Self::Month => {
                let time = Timestamp::from_second(day * 86_400).unwrap_or(Timestamp::MAX);
                let date = Offset::UTC.to_datetime(time);
                i64::from(date.year()) * 12 + i64::from(date.month())
            }
        }
    }
}

impl RetentionPolicy {
    /// Chooses the backups that stay for their periods, longest periods first. `older` are the backups
    /// before the window and `recent` the others, both oldest first.
    ///
    /// A period keeps its first full backup, which needs the least space, or else its first backup. Sound
    /// backups come first. Periods without a backup do not count, so a cluster that stands still loses
    /// nothing.
    pub(super) fn choose<'a>(
        &self,
        older: &[&'a Manifest],
        recent: &[&'a Manifest],
    ) -> Vec<(&'a Manifest, RetentionPeriod)> {
        let mut chosen = Vec::new();
        for (period, count) in [
            (RetentionPeriod::Month, self.monthly),
            (RetentionPeriod::Week, self.weekly),
            (RetentionPeriod::Day, self.daily),
        ] {
            let mut best = BTreeMap::new();
            for (index, backup) in older.iter().chain(recent).enumerate() {
                let rank = (!backup.is_sound(), !backup.is_full(), index);
                let number = period.number(backup.started_ms.max(backup.finished_ms));
                best.entry(number).and_modify(|best| *best = rank.min(*best)).or_insert(rank);
            }
            let newest_first = best.values().rev().filter_map(|(_, _, index)| older.get(*index));
            chosen.extend(newest_first.take(count).map(|backup| (*backup, period)));
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_end_at_midnight_in_utc() {
        let changes = |period: RetentionPeriod, day: &str| {
            let time: Timestamp = format!("{day}T00:00Z").parse().unwrap();
            let time_ms = u64::try_from(time.as_millisecond()).unwrap();
            period.number(time_ms) - period.number(time_ms - 1)
        };
        let all = |day| {
            [RetentionPeriod::Day, RetentionPeriod::Week, RetentionPeriod::Month].map(|p| changes(p, day))
        };
        assert_eq!(all("2027-01-01"), [1, 0, 1]);
        assert_eq!(all("2027-01-04"), [1, 1, 0]);
        assert_eq!(all("2028-02-29"), [1, 0, 0]);
        assert!(RetentionPeriod::Month.number(u64::MAX) > 0);
    }
}
