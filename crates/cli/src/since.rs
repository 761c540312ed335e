//! Times in arguments, as ages, in ISO 8601, and as the databases print them.

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

/// Parses the argument of `--since`.
pub(crate) fn parse_since(text: &str) -> Result<Timestamp, String> {
    let forms = "this is no age or time in ISO 8601: use 90m, 12h, 30d, 2026-12-01 or 2026-12-01T14:30";
    let now = ZonedDateTime::now();
    let day = match text.trim().to_ascii_lowercase().as_str() {
        "today" => now.date().to_string(),
        "yesterday" => now.date().saturating_sub(Span::new().days(1)).to_string(),
        _ => text.to_owned(),
    };
    parse_time(&day, &now).unwrap_or_else(|| Err(forms.to_owned()))
}

/// Parses a duration. `14:30:05` is a time of day, and no duration.
pub(crate) fn parse_duration(text: &str) -> Option<Span> {
    let has_unit = text.contains(char::is_alphabetic);
    text.trim().to_ascii_lowercase().parse::<Span>().ok().filter(|span| has_unit && !span.is_negative())
}

/// Parses an age or a time. A missing day or zone is that of `now`. `None`: the text is no time. An error: it
/// is a time, but does not name exactly one moment.
pub(crate) fn parse_time(text: &str, now: &ZonedDateTime) -> Option<Result<Timestamp, String>> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.eq_ignore_ascii_case("now") {
        return Some(Ok(now.timestamp()));
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::strptime("%s%.f", seconds).ok().map(Ok);
    }
    let age = match text.to_ascii_lowercase().strip_suffix(" ago") {
        Some(age) => age.parse::<Span>().ok().filter(|age| !age.is_negative()),
        None => parse_duration(&text),
    };
    if let Some(age) = age {
        return now.checked_sub(age).ok().map(|then| Ok(then.timestamp()));
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(Ok(time));
    }
    if let Some(time) = without_zone(&text, now) {
        return Some(in_zone(time, now.time_zone()));
    }
    let (time, name) = text.trim_end_matches(']').rsplit_once([' ', '['])?;
    let zone = zone_named(name);
    let today = zone.clone().map_or_else(|| now.clone(), |zone| now.with_time_zone(zone));
    let time = without_zone(time.trim_end(), &today)?;
    Some(match zone {
        Some(zone) => in_zone(time, &zone),
        None => with_abbreviation(time, name, now.time_zone()),
    })
}

/// Parses a text that has no zone.
fn without_zone(text: &str, now: &ZonedDateTime) -> Option<DateTime> {
    // The parsers of ISO 8601 would accept a zone, and ignore it.
    let iso = text.parse().ok().filter(|_| !text.contains('[') && text.parse::<Timestamp>().is_err());
    // MariaDB's log has hours of one digit. The other layout is that of PostgreSQL's `timeofday()`.
    let printed =
        || ["%F %T%.f", "%a %b %d %T%.f %Y"].iter().find_map(|form| DateTime::strptime(form, text).ok());
    let of_day = || ["%T%.f", "%R"].iter().find_map(|form| Time::strptime(form, text).ok());
    iso.or_else(|| printed().filter(|time| time.year() >= 1970))
        .or_else(|| Some(now.date().to_datetime(of_day()?)))
}

/// The zone of a name that means the same everywhere: `UTC`, `+01` or `Europe/Paris`.
fn zone_named(name: &str) -> Option<TimeZone> {
    if ["UTC", "GMT", "Z"].iter().any(|utc| utc.eq_ignore_ascii_case(name)) {
        return Some(TimeZone::UTC);
    }
    let zone = jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(name).ok();
    // In `UTC+1`, people mean east, and POSIX means west.
    zone.filter(|_| name.starts_with(['+', '-']) || name.contains('/'))
}

fn in_zone(time: DateTime, zone: &TimeZone) -> Result<Timestamp, String> {
    zone.to_ambiguous_timestamp(time).unambiguous().map_err(|_| {
        format!("the clocks skip or repeat {time} in this zone: add the offset, as in {time}+01:00")
    })
}

/// Abbreviations such as `CST` have several meanings, so only those of the `local` zone count.
fn with_abbreviation(time: DateTime, name: &str, local: &TimeZone) -> Result<Timestamp, String> {
    let moments = local.to_ambiguous_timestamp(time);
    let is_meant = |moment: &Timestamp| {
        local.to_datetime(*moment) == time
            && local.to_offset_info(*moment).abbreviation().eq_ignore_ascii_case(name)
    };
    [moments.earlier(), moments.later()].into_iter().flatten().find(is_meant).ok_or_else(|| {
        format!("{name} is not this machine's zone at {time}: use 24 hours, and UTC, +01:00 or Europe/Paris")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_in_words_begins_at_midnight() {
        let [earlier, later] = ["Yesterday", "today"].map(|day| parse_since(day).unwrap());
        assert!(earlier < later && later.to_zoned_datetime(TimeZone::system()).time() == Time::midnight());
    }

    fn in_paris(text: &str) -> Option<Result<String, String>> {
        let now = "2026-12-28T18:00[Europe/Paris]".parse().unwrap();
        parse_time(text, &now).map(|time| time.map(|time| time.to_string()))
    }

    #[test]
    fn each_form_names_its_moment() {
        for text in [
            "14:30",
            "14:30:00",
            "13:30:00 utc",
            "@1798464600",
            "210m",
            "3H30M",
            "210 Minutes AGO",
            "3 hours 30 minutes ago",
            "03:30:00 ago",
            "2026-12-28T14:30",
            " 2026-12-28  14:30:00\r",
            "2026-12-28T13:30Z",
            "2026-12-28 15:30:00+02",
            "2026-12-28 15:30:00 +02",
            "2026-12-28 08:30:00 -0500",
            "2026-12-28 13:30:00.000 UTC",
            "2026-12-28 14:30:00 CET",
            "2026-12-28 08:30 America/New_York",
            "2026-12-28T08:30:00[America/New_York]",
            "Mon Dec 28 14:30:00.000000 2026 CET",
        ] {
            assert_eq!(in_paris(text), Some(Ok("2026-12-28T13:30:00Z".into())), "{text}");
        }
        for (text, moment) in [
            ("2026-12-01", "2026-11-30T23:00:00Z"),
            ("now", "2026-12-28T17:00:00Z"),
            ("2026-12-28  6:02:57", "2026-12-28T05:02:57Z"),
            ("30d", "2026-11-28T17:00:00Z"),
            ("01:00 Asia/Tokyo", "2026-12-28T16:00:00Z"),
            ("2026-10-25 02:30 CEST", "2026-10-25T00:30:00Z"),
            ("2026-10-25 02:30 CET", "2026-10-25T01:30:00Z"),
        ] {
            assert_eq!(in_paris(text), Some(Ok(moment.into())), "{text}");
        }
    }

    #[test]
    fn a_time_without_exactly_one_meaning_is_refused() {
        for (text, why) in [
            ("2026-10-25 02:30", "skip or repeat"),
            ("2026-03-29 02:30", "skip or repeat"),
            ("2026-12-28 14:30 CST", "not this machine's zone"),
            ("2026-07-01 14:30 CET", "not this machine's zone"),
            ("2026-12-28 14:30 UTC+1", "not this machine's zone"),
            ("2026-12-28 02:30:00 PM", "use 24 hours"),
        ] {
            assert!(in_paris(text).unwrap().unwrap_err().contains(why), "{text}");
        }
        for wrong in [
            "",
            "lately",
            "30",
            "1430",
            "-3d",
            "25:00:00",
            "14:30+05",
            "2026-12-28T14:30+05 UTC",
            "12/28/2026",
        ] {
            assert!(parse_since(wrong).unwrap_err().contains("30d"), "{wrong}");
        }
    }
}
