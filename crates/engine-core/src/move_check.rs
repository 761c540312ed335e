//! A question to a server whose data is to move into a cluster.

use crate::{Finding, Severity};

/// A query that finds what would stop a move, or what would differ afterwards.
#[derive(Clone, Copy, Debug)]
pub struct MoveCheck {
    severity: Severity,
    /// What is found, in a few words.
    pub what: &'static str,
    /// Returns one text for each place, and changes nothing.
    pub query: &'static str,
    why: &'static str,
    remedy: &'static str,
}

impl MoveCheck {
    /// A check for something with which the move or a client would fail. The texts are those of a
    /// [`Finding`].
    #[must_use]
    pub const fn warning(
        what: &'static str,
        query: &'static str,
        why: &'static str,
        remedy: &'static str,
    ) -> Self {
        Self { severity: Severity::Warning, what, query, why, remedy }
    }

    /// A check for something that people should know.
    #[must_use]
    pub const fn note(
        what: &'static str,
        query: &'static str,
        why: &'static str,
        remedy: &'static str,
    ) -> Self {
        Self { severity: Severity::Note, what, query, why, remedy }
    }

    /// The finding for the rows of the query, if there are any.
    #[must_use]
    pub fn finding(&self, places: Vec<String>) -> Option<Finding> {
        let finding = Finding::note(self.what, places, self.why, self.remedy)?;
        Some(Finding { severity: self.severity, ..finding })
    }

    /// The same in one line, for the notes of an adoption or an import.
    #[must_use]
    pub fn line(&self, places: Vec<String>) -> Option<String> {
        let Finding { what, places, more, why, remedy, .. } = self.finding(places)?;
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        Some(format!("! {what}: {}{more}. {why} To do: {remedy}", places.join(", ")))
    }
}
