//! A month, as the unit of reports and files.

use std::ops::Range;
use std::str::FromStr;

use derive_more::Display;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

/// A calendar month in UTC, such as `2026-12`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display("{:04}-{:02}", first.year(), first.month())]
pub struct Month {
    first: Date,
}

/// The text is not a month.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a month: write it as 2026-12")]
pub struct InvalidMonth(String);

impl Month {
    /// The month that contains this minute.
    #[must_use]
    pub fn of(minute: u64) -> Self {
        let time = i64::try_from(minute.saturating_mul(60)).ok().and_then(|s| Timestamp::from_second(s).ok());
        let day = time.unwrap_or(Timestamp::MAX).to_zoned_datetime(TimeZone::UTC).date();
        Self { first: day.first_of_month() }
    }

    /// The minutes of this month.
    #[must_use]
    pub fn minutes(self) -> Range<u64> {
        let next = self.first.checked_add(1.month()).unwrap_or(Date::MAX);
        minute_at(self.first)..minute_at(next)
    }

    /// The day of this month that contains this minute, as `2026-12-31`.
    pub(crate) fn day_of(self, minute: u64) -> String {
        let day = minute.saturating_sub(self.minutes().start) / MINUTES_PER_DAY;
        let day = i32::try_from(day).unwrap_or(0);
        self.first.checked_add(day.days()).unwrap_or(self.first).to_string()
    }
}

/// The number of minutes in a day. UTC has no other days.
pub(crate) const MINUTES_PER_DAY: u64 = 24 * 60;

/// The minute in which a day begins.
fn minute_at(day: Date) -> u64 {
    let start = day.to_zoned_datetime(TimeZone::UTC).map_or(0, |start| start.timestamp().as_second() / 60);
    u64::try_from(start).unwrap_or(0)
}

impl FromStr for Month {
    type Err = InvalidMonth;

    fn from_str(text: &str) -> Result<Self, InvalidMonth> {
        let invalid = || InvalidMonth(text.to_owned());
        let (year, month) = text.split_once('-').ok_or_else(invalid)?;
        let is_number = |part: &str, length| part.len() == length && part.bytes().all(|b| b.is_ascii_digit());
        if !is_number(year, 4) || !is_number(month, 2) {
            return Err(invalid());
        }
        let year: i16 = year.parse().map_err(|_| invalid())?;
        let month: i8 = month.parse().map_err(|_| invalid())?;
        Date::new(year, month, 1).map(|first| Self { first }).map_err(|_| invalid())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_follow_each_other_without_a_gap() {
        let mut month: Month = "2026-11".parse().unwrap();
        for (next, days) in [("2026-12", 30), ("2027-01", 31), ("2027-02", 31), ("2027-03", 28)] {
            let minutes = month.minutes();
            assert_eq!(minutes.end - minutes.start, days * MINUTES_PER_DAY, "{month}");
            assert_eq!((Month::of(minutes.start), Month::of(minutes.end - 1)), (month, month));
            assert_eq!(month.day_of(minutes.end - 1), format!("{month}-{days}"));
            month = Month::of(minutes.end);
            assert_eq!(month.to_string(), next);
        }
    }

    #[test]
    fn what_is_no_month_is_refused() {
        for wrong in
            ["", "2026", "2026-13", "2026-00", "2026-1", "2026-12-01", "+026-12", "2026-+1", "yesterday"]
        {
            assert!(wrong.parse::<Month>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_clock_that_is_far_off_has_a_month_too() {
        assert_eq!(Month::of(0).to_string(), "1970-01");
        let last = Month::of(u64::MAX);
        assert!(last.minutes().start > 0 && last.to_string().parse() == Ok(last));
    }
}
