//! Times for people, in this machine's time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats a time in milliseconds since the Unix epoch, to the second.
pub(crate) fn from_ms(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map(|time| format(time, "%Y-%m-%d %H:%M:%S")).unwrap_or_default()
}

/// Formats a time in milliseconds since the Unix epoch, so that it means the same on any machine.
pub(crate) fn with_zone(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map(|time| format(time, "%Y-%m-%dT%H:%M:%S%.3f%:z")).unwrap_or_default()
}

/// Formats the time of an event, to the millisecond. A text that is not a time stays as it is.
pub(crate) fn from_rfc3339(text: &str) -> String {
    match text.parse::<Timestamp>() {
        Ok(time) => format(time, "%Y-%m-%d %H:%M:%S%.3f"),
        Err(_) => text.to_owned(),
    }
}

fn format(time: Timestamp, pattern: &str) -> String {
    time.to_zoned_datetime(TimeZone::system()).strftime(pattern).to_string()
}
