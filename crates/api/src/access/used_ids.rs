//! What must not be accepted again: used login codes.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The identities that this node no longer accepts, each until it would expire anyway. Only signed identities
/// come here, so strangers can't fill this list.
#[derive(Debug, Default)]
pub(super) struct UsedIds(Mutex<BTreeMap<String, u64>>);

impl UsedIds {
    /// Adds an identity, which expires at `until_ms`. Returns `false` if the identity is already in the list.
    pub(super) fn add(&self, id: String, until_ms: u64, now_ms: u64) -> bool {
        let mut ids = self.0.lock();
        ids.retain(|_, until| *until > now_ms);
        ids.insert(id, until_ms).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_kept_until_it_expires() {
        let used = UsedIds::default();
        assert!(used.add("a".to_owned(), 10, 0));
        assert!(!used.add("a".to_owned(), 10, 9));
        assert!(used.add("b".to_owned(), 20, 10));
        assert!(used.add("a".to_owned(), 20, 10));
    }
}
