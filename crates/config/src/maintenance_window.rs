//! `maintenance.window`: the times of the week in which planned work begins.

use std::fmt;

use crate::BackupWindow;
use crate::backup_window::DAY_MS;

const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const EVERY_DAY: u8 = 0x7f;

/// A range of the day in UTC, on all days or on some: `sun 03:00-04:00`, `mon-wed,sat 23:00-01:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceWindow {
    /// One bit for each day on which the window begins. Monday has the lowest.
    days: u8,
    time: BackupWindow,
}

impl fmt::Display for MaintenanceWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.days != EVERY_DAY {
            let days = WEEKDAYS.iter().enumerate().filter(|(day, _)| self.days & (1 << day) != 0);
            write!(f, "{} ", days.filter_map(|(_, name)| name.get(..3)).collect::<Vec<_>>().join(","))?;
        }
        self.time.fmt(f)
    }
}

impl MaintenanceWindow {
    /// `None`: the text has another form, or the window is shorter than 30 minutes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_lowercase();
        let (names, time) = text.split_at(text.find(|c: char| c.is_ascii_digit())?);
        let number = |name: &str| WEEKDAYS.iter().position(|day| name.len() >= 3 && day.starts_with(name));
        let mut days = 0;
        for range in names.split([',', ' ', ':']).filter(|range| !range.is_empty()) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last) = (number(first)?, number(last)?);
            (0..=(last + 7 - first) % 7).for_each(|later| days |= 1 << ((first + later) % 7));
        }
        let time = BackupWindow::parse(time.trim_end().trim_end_matches("utc"))?;
        Some(Self { days: if days == 0 { EVERY_DAY } else { days }, time })
    }

    /// Whether the window is open at a time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn contains(self, now_ms: u64) -> bool {
        let since_first = now_ms.saturating_sub(self.time.start_ms);
        // The Unix epoch began on a Thursday.
        since_first % DAY_MS < self.time.length_ms && self.days & (1 << ((since_first / DAY_MS + 3) % 7)) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_belongs_to_the_day_on_which_it_begins() {
        let window = MaintenanceWindow::parse("Sunday-Mon, wed 23:00-01:00 UTC").unwrap();
        assert_eq!(window.to_string(), "mon,wed,sun 23:00-01:00");
        // 1 January 2024 was a Monday.
        for (time, is_open) in
            [("01T23:00", true), ("02T00:59", true), ("02T01:00", false), ("02T23:30", false)]
        {
            let time: jiff::Timestamp = format!("2024-01-{time}Z").parse().unwrap();
            assert_eq!(window.contains(time.as_millisecond().cast_unsigned()), is_open, "{time}");
        }
        for wrong in ["", "sun", "s 03:00-04:00", "sun- 03:00-04:00", "sun 03:00-03:10"] {
            assert_eq!(MaintenanceWindow::parse(wrong), None, "{wrong}");
        }
    }
}
