//! The newest series of a database that trine has run with.
//!
//! A later one may change a name or a default on which a promise rests, and still start. It also converts
//! the data, so that there is no way back.

use crate::EngineError;

/// The newest known series of one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewestKnown {
    /// The name of the database.
    pub product: &'static str,
    /// The series, such as `19` or `11.8`.
    pub series: &'static str,
}

impl NewestKnown {
    /// Whether a version such as `19rc1` or `11.8.9-MariaDB` is of this series or of an earlier one.
    #[must_use]
    pub fn covers(self, version: &str) -> bool {
        let (own, found) = (version_numbers(self.series), version_numbers(version));
        found.get(..own.len()).is_some_and(|series| series <= own.as_slice())
    }

    /// `is_allowed` is the setting `engine.allow_unknown_version`.
    ///
    /// # Errors
    /// [`EngineError::UnknownVersion`].
    pub fn check(self, version: &str, is_allowed: bool) -> Result<(), EngineError> {
        if is_allowed || self.covers(version) {
            return Ok(());
        }
        Err(EngineError::UnknownVersion { newest: self, found: version.to_owned() })
    }
}

/// The numbers in a version such as `8.4.6` or `18beta1`.
#[must_use]
pub fn version_numbers(version: &str) -> Vec<u32> {
    version.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_or_unreadable_series_is_unknown() {
        for (series, known, unknown) in [
            ("19", ["13.2", "19rc1", "19.12 (Debian)"], ["20devel", "100.1", ""]),
            ("11.8", ["10.11.9", "11.4.0", "11.8.90-MariaDB"], ["11.10.0", "12.0.1", "11"]),
            ("9.7", ["8.0.26", "8.10.1", "9.7.4-2"], ["9.8.0", "26.7.0", "v9.7"]),
        ] {
            let newest = NewestKnown { product: "", series };
            assert!(known.iter().all(|version| newest.check(version, false).is_ok()), "{series}");
            assert!(unknown.iter().all(|version| newest.check(version, false).is_err()), "{series}");
            assert!(unknown.iter().all(|version| newest.check(version, true).is_ok()), "{series}");
        }
    }
}
