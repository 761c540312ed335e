//! What a diagnosis of a database finds that its users would want to change.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The time limit of a whole diagnosis. A database that does not answer must not delay the caller.
pub const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit of a single statement of a diagnosis, in seconds. The database itself enforces this
/// limit, because it continues a statement whose client has disconnected.
pub const STATEMENT_TIMEOUT_S: u32 = 8;

/// How much a finding matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Data can be lost, or a failover takes long, when a node is lost.
    Warning,
    /// The state may be intended, but users should know about it.
    Note,
}

/// A problem of one kind, with all places where it exists.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The severity.
    pub severity: Severity,
    /// The problem, in a few words.
    pub what: String,
    /// The tables, settings or accounts concerned: at most the first [`Finding::MAX_PLACES`].
    pub places: Vec<String>,
    /// The number of places that are not in `places`.
    pub more: u64,
    /// The consequences.
    pub why: String,
    /// What to do about the problem.
    pub remedy: String,
    /// Whether it can't wait until somebody runs `trine doctor`, and becomes an alarm.
    #[serde(skip)]
    pub is_urgent: bool,
}

/// The accounts whose logins differ from those on a plain server.
#[derive(Debug, Default)]
pub struct MisplacedAccounts {
    /// The accounts for localhost that can log in from the network. They are an alarm.
    pub exposed: Option<Finding>,
    /// The accounts that can't log in, or keep others from it.
    pub locked_out: Vec<Finding>,
}

impl Finding {
    /// The maximum number of places that a finding lists. A schema without primary keys can have thousands of
    /// tables.
    pub const MAX_PLACES: usize = 20;

    /// Creates a warning. `None` when there are no places.
    pub fn warning(what: &str, places: Vec<String>, why: &str, remedy: &str) -> Option<Self> {
        Self::new(Severity::Warning, what, places, why, remedy)
    }

    /// Creates a warning that becomes an alarm. `None` when there are no places.
    pub fn urgent(what: &str, places: Vec<String>, why: &str, remedy: &str) -> Option<Self> {
        Self::warning(what, places, why, remedy).map(|finding| Self { is_urgent: true, ..finding })
    }

    /// Creates a note. `None` when there are no places.
    pub fn note(what: &str, places: Vec<String>, why: &str, remedy: &str) -> Option<Self> {
        Self::new(Severity::Note, what, places, why, remedy)
    }

    fn new(severity: Severity, what: &str, mut places: Vec<String>, why: &str, remedy: &str) -> Option<Self> {
        if places.is_empty() {
            return None;
        }
        let more = places.len().saturating_sub(Self::MAX_PLACES) as u64;
        places.truncate(Self::MAX_PLACES);
        let (what, why, remedy) = (what.into(), why.into(), remedy.into());
        Some(Self { severity, what, places, more, why, remedy, is_urgent: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_of_places_are_one_finding() {
        assert_eq!(Finding::warning("w", Vec::new(), "", ""), None);
        let places = (0..1000).map(|n| format!("t{n}")).collect();
        let found = Finding::warning("w", places, "", "").unwrap();
        assert_eq!((found.places.len(), found.more), (20, 980));
        assert!(Severity::Warning < Severity::Note, "warnings come first");
    }
}
