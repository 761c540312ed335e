//! `store.backup_window`: the time of day in which automatic base backups begin.

use std::fmt;
use std::time::Duration;

const MINUTE_MS: u64 = 60_000;
pub(crate) const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// The shortest window, in milliseconds. Amazon RDS has the same limit.
const MIN_LENGTH_MS: u64 = 30 * MINUTE_MS;

/// A range of the day in UTC, such as `23:30-01:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupWindow {
    /// The beginning, in milliseconds after midnight.
    pub(crate) start_ms: u64,
    pub(crate) length_ms: u64,
}

impl fmt::Display for BackupWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [start, end] = [self.start_ms, self.start_ms + self.length_ms].map(|ms| ms % DAY_MS / MINUTE_MS);
        write!(f, "{:02}:{:02}-{:02}:{:02}", start / 60, start % 60, end / 60, end % 60)
    }
}

impl BackupWindow {
    /// Parses `HH:MM-HH:MM`. `None`: the text has another form, or the window is shorter than 30 minutes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let time_ms = |text: &str| {
            let time = jiff::civil::Time::strptime("%H:%M", text.trim()).ok()?;
            u64::try_from(time.duration_since(jiff::civil::Time::midnight()).as_millis()).ok()
        };
        let (start, end) = text.split_once('-')?;
        let (start_ms, end_ms) = (time_ms(start)?, time_ms(end)?);
        let length_ms = (end_ms + DAY_MS - start_ms) % DAY_MS;
        (length_ms >= MIN_LENGTH_MS).then_some(Self { start_ms, length_ms })
    }

    /// Whether the next backup begins now. The newest backup began at `last_ms`, and `every` is a number of
    /// whole days. Times are in milliseconds since the Unix epoch.
    #[must_use]
    pub fn is_due(self, last_ms: u64, every: Duration, now_ms: u64) -> bool {
        // Days are counted from one beginning of the window to the next. So a backup that begins late in its
        // window does not delay the next backup.
        let since_first_window = |time_ms: u64| time_ms.saturating_sub(self.start_ms);
        let days = (since_first_window(now_ms) / DAY_MS).abs_diff(since_first_window(last_ms) / DAY_MS);
        since_first_window(now_ms) % DAY_MS < self.length_ms && Duration::from_millis(days * DAY_MS) >= every
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(day: u64, hour: u64, minute: u64) -> u64 {
        (20_000 + day) * DAY_MS + (hour * 60 + minute) * MINUTE_MS
    }

    #[test]
    fn each_window_has_one_backup_even_across_midnight() {
        let window = BackupWindow::parse("23:30-01:00").unwrap();
        let daily = |last_ms, now_ms| window.is_due(last_ms, Duration::from_millis(DAY_MS), now_ms);
        assert!(!daily(at(0, 12, 0), at(0, 23, 29)) && daily(at(0, 12, 0), at(0, 23, 30)));
        assert!(!daily(at(0, 23, 30), at(1, 0, 59)), "the same window");
        assert!(daily(at(1, 0, 59), at(1, 23, 30)), "a late backup delays nothing");
        assert!(!daily(at(0, 23, 30), at(2, 1, 0)), "a window that was missed");
        assert!(daily(at(9, 12, 0), at(1, 23, 30)), "a clock was ahead");
    }

    #[test]
    fn a_longer_interval_skips_windows() {
        let (window, every) =
            (BackupWindow::parse("02:00-04:00").unwrap(), Duration::from_millis(2 * DAY_MS));
        assert!(!window.is_due(at(0, 3, 0), every, at(1, 3, 59)));
        assert!(window.is_due(at(0, 3, 0), every, at(2, 2, 0)));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "02:00", "2-4", "02:00-02:00", "02:00-02:29", "24:00-01:00", "02:00-03:00 CET"] {
            assert_eq!(BackupWindow::parse(text), None, "{text}");
        }
    }
}
