//! Limits the number of logins that one address has under way.
//!
//! Each login takes one of the database's connections before the client has shown a password. Without a
//! limit, one machine could take all of them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;
use trine_platform::network_of;

/// One queue for each address that has clients which wait or log in.
#[derive(Debug, Default)]
pub(crate) struct LoginQueues(Mutex<BTreeMap<IpAddr, Weak<Semaphore>>>);

impl LoginQueues {
    /// The queue of an address. A client holds one of its `limit` permits while it logs in.
    pub(crate) fn of(&self, address: IpAddr, limit: usize) -> Arc<Semaphore> {
        let network = network_of(address);
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.get(&network).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::new(Semaphore::new(limit));
            queues.insert(network, Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_queue_while_it_needs_one() {
        let queues = LoginQueues::default();
        let enter = |last| queues.of(IpAddr::from([10, 0, 0, last]), 1).try_acquire_owned();
        let _first = enter(1).unwrap();
        assert!(enter(1).is_err() && enter(2).is_ok() && enter(3).is_ok());
        assert_eq!(queues.0.lock().unwrap().len(), 2);
    }
}
