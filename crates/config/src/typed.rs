//! Values and small files as people type and save them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Parses `30s`, `1h30m` or `2 days`, in either case. A bare number counts in `bare_unit`.
///
/// # Errors
/// The forms that are allowed.
pub fn duration(text: &str, bare_unit: Duration) -> Result<Duration, String> {
    let text = text.trim().to_ascii_lowercase();
    // `1:30` has no unit, and could be hours or minutes.
    let duration = if text.contains(char::is_alphabetic) {
        let span = text.parse::<Span>().and_then(|s| s.to_duration(SpanRelativeTo::days_are_24_hours()));
        span.ok().and_then(|signed| Duration::try_from(signed).ok())
    } else {
        multiply(&text, bare_unit.as_nanos()).and_then(|nanos| {
            let (seconds, nanos) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
            Some(Duration::new(u64::try_from(seconds).ok()?, u32::try_from(nanos).ok()?))
        })
    };
    duration.ok_or_else(|| "use a duration such as 500ms, 30s, 5m, 1h30m or 7d".to_owned())
}

/// Parses `64MB`, `1.5 GiB` or `2g` into bytes. As in the databases, each unit is a power of 1024. A bare
/// number counts in `bare_unit`.
///
/// # Errors
/// The forms that are allowed.
pub fn size(text: &str, bare_unit: u64) -> Result<u64, String> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: Option<u128> = match unit {
        "" => Some(u128::from(bare_unit)),
        "b" => Some(1),
        "k" | "kb" | "kib" => Some(1 << 10),
        "m" | "mb" | "mib" => Some(1 << 20),
        "g" | "gb" | "gib" => Some(1 << 30),
        "t" | "tb" | "tib" => Some(1 << 40),
        _ => None,
    };
    factor
        .and_then(|factor| u64::try_from(multiply(number.trim_end(), factor)?).ok())
        .ok_or_else(|| "use a size such as 512kB, 64MB or 2GB".to_owned())
}

/// Multiplies a decimal number without the errors of floating point, and rounds down.
fn multiply(number: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok().filter(|_| !fraction.contains('+'))?;
    Some(digits.checked_mul(factor)? / 10u128.checked_pow(u32::try_from(fraction.len()).ok()?)?)
}

/// Reads a text file of at most 1 MiB, and drops its byte order mark.
///
/// # Errors
/// The file can't be read, is larger, or is no text.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    text_of(File::open(path)?)
}

pub(crate) fn text_of(file: impl Read) -> io::Result<String> {
    match trine_platform::decode_file(file, 1)? {
        (text, false) => Ok(text),
        (_, true) => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the file is not text: save it as UTF-8"))
        }
    }
}

/// Makes a message that repeats input fit to show: one line, without its middle if it is long.
#[must_use]
pub fn shorten(text: &str) -> String {
    const HEAD: usize = 150;
    const TAIL: usize = 450;
    let mut chars: Vec<char> = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    if chars.len() > HEAD + TAIL {
        chars.splice(HEAD..chars.len() - TAIL, ['…']);
    }
    chars.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_in_either_case() {
        let second = Duration::from_secs(1);
        for text in ["5400", "5400.0", " 90M\r", "1H30m", "1.5h", "90 min", "5400000ms", "PT90M"] {
            assert_eq!(duration(text, second), Ok(second * 5400), "{text}");
        }
        assert_eq!(duration("1w 1d", second), Ok(second * 8 * 86_400));
        for wrong in ["", ".", "-1", "-1s", "1:30:00", "1,5", "1 month", "inf", "1é", &"9".repeat(30)] {
            assert!(duration(wrong, second).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_have_units_in_either_case() {
        for text in ["1536", "1536mb", "1.5 GiB", "1.5G"] {
            assert_eq!(size(text, 1 << 20), Ok(1536 << 20), "{text}");
        }
        for wrong in ["", "MB", "-1", "1,5GB", "99999999999TB", "1é"] {
            assert!(size(wrong, 1).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_file_loses_its_mark_and_has_a_limit() {
        for saved in [b"ab".as_slice(), b"\xef\xbb\xbfab", b"\xff\xfea\0b\0", b"\xfe\xff\0a\0b"] {
            assert_eq!(text_of(saved).unwrap(), "ab");
        }
        assert!(read_text("/dev/zero").unwrap_err().to_string().contains("1 MiB"));
    }
}
