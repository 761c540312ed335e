//! Reads the values of flags as people type them.

use std::time::Duration;

use trine_config::typed;
use trine_protocol::NodeName;

/// A timeout in whole seconds, rounded up. It is cut to 136 years, so that it can be added to any time.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    let seconds = typed::duration(text, Duration::from_secs(1))?.as_millis().div_ceil(1000);
    Ok(u32::try_from(seconds).unwrap_or(u32::MAX).into())
}

pub(super) fn exact_seconds(text: &str) -> Result<f64, String> {
    text.parse().or_else(|_| typed::duration(text, Duration::from_secs(1)).map(|time| time.as_secs_f64()))
}

pub(super) fn millis(text: &str) -> Result<u64, String> {
    millis_within::<0, { u64::MAX }>(text)
}

pub(super) fn millis_within<const MIN: u64, const MAX: u64>(text: &str) -> Result<u64, String> {
    let millis = typed::duration(text, Duration::from_millis(1))?.as_nanos().div_ceil(1_000_000);
    let millis = u64::try_from(millis).ok().filter(|millis| (MIN..=MAX).contains(millis));
    millis.ok_or_else(|| format!("use {MIN} to {MAX} ms"))
}

/// Rounds up, because 0 has a meaning of its own.
pub(super) fn mib_per_second(text: &str) -> Result<u32, String> {
    let bytes = typed::size(text.trim().to_ascii_lowercase().trim_end_matches("/s"), 1 << 20)?;
    Ok(u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX))
}

pub(super) fn node(text: &str) -> Result<NodeName, String> {
    text.trim().to_ascii_lowercase().parse::<NodeName>().map_err(|e| e.to_string())
}

/// An unknown engine is refused later, with the other settings.
pub(super) fn engine(text: &str) -> Result<String, std::convert::Infallible> {
    let name = text.trim().to_ascii_lowercase();
    Ok(if ["postgresql", "pg"].contains(&name.as_str()) { "postgres".to_owned() } else { name })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_has_the_unit_of_its_flag() {
        assert_eq!(["90", "1M30S", "89001ms"].map(seconds), [Ok(90), Ok(90), Ok(90)]);
        assert_eq!(["1500", "1.5s"].map(millis), [Ok(1500), Ok(1500)]);
        assert_eq!(["0.5", "500ms"].map(exact_seconds), [Ok(0.5), Ok(0.5)]);
        assert_eq!(["1024", "1GB/s", "1kB"].map(mib_per_second), [Ok(1024), Ok(1024), Ok(1)]);
        assert!(millis_within::<1000, 2000>("3s").is_err());
    }
}
