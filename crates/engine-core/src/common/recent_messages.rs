//! Recent observations, as texts for people.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::Moment;

/// How long a text is reported after it was last seen. This is longer than the time between two inspections,
/// and longer than a tool takes to reconnect.
const RETENTION: Duration = Duration::from_secs(60);

/// The maximum number of texts. The number must be limited, because unknown clients can influence the content
/// of the texts.
const MAX_MESSAGES: usize = 10;

/// Texts, each with the time when it was last seen.
#[derive(Debug, Default)]
pub struct RecentMessages(BTreeMap<String, Moment>);

impl RecentMessages {
    /// Notes that this message came at `now`.
    pub fn add(&mut self, text: String, now: Moment) {
        if self.0.len() < MAX_MESSAGES || self.0.contains_key(&text) {
            self.0.insert(text, now);
        }
    }

    /// The texts that were seen recently.
    pub fn list(&mut self, now: Moment) -> Vec<String> {
        self.0.retain(|_, seen| now.since(*seen) < RETENTION);
        self.0.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_forgets_after_a_while_and_does_not_grow() {
        let mut recent = RecentMessages::default();
        let at = |s: u64| Moment::from_nanos(s * 1_000_000_000);
        recent.add("a".into(), at(1));
        recent.add("b".into(), at(40));
        assert_eq!(recent.list(at(50)), ["a", "b"]);
        assert_eq!(recent.list(at(70)), ["b"]);
        (0..100).for_each(|n| recent.add(n.to_string(), at(71)));
        assert_eq!(recent.list(at(72)).len(), MAX_MESSAGES);
    }
}
