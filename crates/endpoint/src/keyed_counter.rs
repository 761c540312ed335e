//! Counts by key.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// Counts by key. Used to count the sessions of each target and of each client address.
#[derive(Debug)]
pub(crate) struct KeyedCounter<K>(Arc<Mutex<HashMap<K, usize>>>);

impl<K> Default for KeyedCounter<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Clone + Eq + Hash> KeyedCounter<K> {
    /// Raises the count of `key` by one until the returned value is dropped.
    pub(crate) fn increment(&self, key: K) -> KeyedCount<K> {
        *self.counts().entry(key.clone()).or_insert(0) += 1;
        KeyedCount { counter: Self(self.0.clone()), key }
    }

    /// The current counts. Keys with a count of 0 are left out.
    pub(crate) fn counts(&self) -> MutexGuard<'_, HashMap<K, usize>> {
        self.0.lock()
    }
}

/// Keeps the count of `key` raised by one until it is dropped.
#[derive(Debug)]
pub(crate) struct KeyedCount<K: Clone + Eq + Hash> {
    counter: KeyedCounter<K>,
    key: K,
}

impl<K: Clone + Eq + Hash> Drop for KeyedCount<K> {
    fn drop(&mut self) {
        let mut counts = self.counter.counts();
        if let Some(n) = counts.get_mut(&self.key) {
            *n = n.saturating_sub(1);
            if *n == 0 {
                counts.remove(&self.key);
            }
        }
    }
}
