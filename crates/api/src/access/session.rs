//! The session of a person who has logged in to the console.

use std::time::Duration;

use super::millis;

/// How long a session lasts.
pub(super) const MAX_AGE: Duration = Duration::from_secs(12 * 3600);
/// How long a session lasts without a request.
const MAX_IDLE: Duration = Duration::from_secs(30 * 60);
/// How far the clocks of two nodes may differ. A session from further in the future is refused.
pub(super) const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);
/// After this time, a request renews the session.
const RENEW_AFTER: Duration = Duration::from_secs(60);

/// A session. The page keeps it, with a signature, so every node knows it without a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    /// What a logout ends. The sessions that a page hands over to other nodes have the same.
    login: String,
    /// All times are in milliseconds since the Unix epoch, by the clock of the node that has signed it.
    started_ms: u64,
    seen_ms: u64,
}

impl Session {
    pub(super) fn start(login: String, now_ms: u64) -> Self {
        Self { login, started_ms: now_ms, seen_ms: now_ms }
    }

    /// Parses the text of [`Session::to_text`].
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let (login, started, seen) = (parts.next()?, parts.next()?, parts.next()?);
        Some(Self { login: login.to_owned(), started_ms: started.parse().ok()?, seen_ms: seen.parse().ok()? })
    }

    /// The session as text. The login must not contain a dot.
    pub(super) fn to_text(&self) -> String {
        format!("{}.{}.{}", self.login, self.started_ms, self.seen_ms)
    }

    pub(super) fn login(&self) -> &str {
        &self.login
    }

    /// The time at which the session ends at the latest, in milliseconds since the Unix epoch.
    pub(crate) fn expires_ms(&self) -> u64 {
        self.started_ms.saturating_add(millis(MAX_AGE))
    }

    /// Whether the session counts now.
    pub(super) fn is_valid(&self, now_ms: u64) -> bool {
        let latest = now_ms.saturating_add(millis(MAX_CLOCK_SKEW));
        now_ms < self.expires_ms()
            && now_ms < self.seen_ms.saturating_add(millis(MAX_IDLE))
            && self.started_ms.max(self.seen_ms) <= latest
    }

    /// The session after a request at this time. `None`: it is new enough.
    pub(super) fn renewed(&self, now_ms: u64) -> Option<Self> {
        let is_due = now_ms.saturating_sub(self.seen_ms) >= millis(RENEW_AFTER);
        is_due.then(|| self.seen_at(now_ms))
    }

    pub(super) fn seen_at(&self, now_ms: u64) -> Self {
        Self { seen_ms: now_ms, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    #[test]
    fn a_session_ends_when_it_is_idle_or_old() {
        let start = 100_000 * MINUTE;
        let mut session = Session::start("n1-1".to_owned(), start);
        assert_eq!(Session::parse(&session.to_text()).as_ref(), Some(&session));
        assert!(session.is_valid(start + 29 * MINUTE) && !session.is_valid(start + 30 * MINUTE));
        // Another node's clock may be behind, but not by any time.
        assert!(session.is_valid(start - 5 * MINUTE) && !session.is_valid(start - 6 * MINUTE));
        assert_eq!(session.renewed(start + MINUTE - 1), None);
        for minute in (20..12 * 60).step_by(20) {
            session = session.renewed(start + minute * MINUTE).unwrap();
            assert!(session.is_valid(start + minute * MINUTE), "{minute}");
        }
        assert!(!session.is_valid(start + 12 * 60 * MINUTE));
    }
}
