//! The question that each way to a primary asks of the claims.

use super::{Site, SiteClaim, SiteReport, SiteSource};

/// Whether a site's term lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteStanding {
    /// A node has seen so since all of them last started, and none knows better.
    Confirmed,
    /// The store has not answered. A primary goes on, but none is made.
    Unknown,
    /// The newest claim can't be read, and may be another site's. No primary may run.
    Doubted,
    /// The term is over.
    Ended,
}

impl SiteClaim {
    /// Whether the holder is this cluster. A restore in place adds to the id, after a dot.
    #[must_use]
    pub fn is_of(&self, cluster_id: &str) -> bool {
        self.holder.split('.').next() == cluster_id.split('.').next()
    }

    /// Whether the storage with these names may be the holder's. Otherwise it is a copy.
    #[must_use]
    pub fn is_in(&self, storage: &[String]) -> bool {
        self.storage.is_empty() || self.storage.iter().any(|name| storage.contains(name))
    }

    /// Whether this cluster may take the next term without force: the holder would see its claim.
    #[must_use]
    pub fn passes_to(&self, cluster_id: &str) -> bool {
        self.end.is_some()
            && (self.is_of(cluster_id) || self.heirs.contains(cluster_id) || self.storage.is_empty())
    }
}

impl Site {
    /// Whether the store, by showing `newest` in the storage with these names, says that the term lasts.
    #[must_use]
    pub fn is_confirmed_by(&self, newest: Option<&SiteClaim>, storage: &[String]) -> bool {
        match self.shared {
            Some(_) => newest.is_none_or(|claim| self.owns(claim) || claim.term < self.term),
            None => newest.map_or(self.is_new, |claim| self.owns(claim) && claim.is_in(storage)),
        }
    }

    /// `newest` is the newest claim that this node has read.
    #[must_use]
    pub fn standing(&self, newest: Option<&SiteClaim>, reports: &[&SiteReport]) -> SiteStanding {
        let highest = |of: fn(&SiteReport) -> Option<(u64, u64)>| {
            let numbers =
                reports.iter().filter_map(|report| of(report).filter(|(term, _)| *term == self.term));
            numbers.map(|(_, number)| number).fold(self.overruled, u64::max)
        };
        if self.source != SiteSource::Store {
            SiteStanding::Confirmed
        } else if newest.is_some_and(|c| self.is_overtaken_by(c) || c.term >= self.term && c.end.is_some()) {
            SiteStanding::Ended
        } else if highest(|report| report.unreadable) > highest(|report| report.owned) {
            SiteStanding::Doubted
        } else if reports.iter().any(|report| report.confirmed == Some(self.term)) {
            SiteStanding::Confirmed
        } else {
            SiteStanding::Unknown
        }
    }
}
