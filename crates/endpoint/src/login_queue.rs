//! Limits the number of logins that one address has under way.
//!
//! Each login takes one of the database's connections before the client has shown a password. Without a
//! limit, one machine could take all of them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::WaitForCancellationFutureOwned;
use trine_platform::{PendingConnection, PendingConnections, network_of};

/// The clients of one address that wait or log in.
#[derive(Debug)]
pub(crate) struct LoginQueue {
    network: IpAddr,
    permits: Arc<Semaphore>,
    holders: PendingConnections,
}

impl LoginQueue {
    /// Waits for a turn. Meanwhile it evicts the oldest login, if that has lasted for `eviction_age`.
    pub(crate) async fn enter(self: Arc<Self>, eviction_age: Duration) -> Result<LoginTurn, AcquireError> {
        let mut acquire = std::pin::pin!(Arc::clone(&self.permits).acquire_owned());
        loop {
            if let Ok(permit) = timeout(eviction_age / 50, &mut acquire).await {
                return Ok(LoginTurn { holder: None, _permit: permit?, queue: self });
            }
            self.holders.evict(eviction_age);
        }
    }
}

/// A client's turn to log in. Dropping it lets the next client in.
pub(crate) struct LoginTurn {
    holder: Option<(PendingConnection, Pin<Box<WaitForCancellationFutureOwned>>)>,
    _permit: OwnedSemaphorePermit,
    queue: Arc<LoginQueue>,
}

impl LoginTurn {
    /// Completes when another client needs the turn. The age of the login counts from the first call, so it
    /// does not include the time to reach a database.
    pub(crate) fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (_, evicted) = self.holder.get_or_insert_with(|| {
            let holder = self.queue.holders.add(self.queue.network, usize::MAX);
            let evicted = Box::pin(holder.evicted());
            (holder, evicted)
        });
        evicted.as_mut().poll(cx)
    }
}

/// One queue for each address that has clients which wait or log in.
#[derive(Debug, Default)]
pub(crate) struct LoginQueues(Mutex<BTreeMap<IpAddr, Weak<LoginQueue>>>);

impl LoginQueues {
    /// The queue of an address. A client holds one of its `limit` permits while it logs in.
    pub(crate) fn of(&self, address: IpAddr, limit: usize) -> Arc<LoginQueue> {
        let network = network_of(address);
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.get(&network).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let permits = Arc::new(Semaphore::new(limit));
            let queue = Arc::new(LoginQueue { network, permits, holders: PendingConnections::default() });
            queues.insert(network, Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_address_has_its_own_queue_while_it_needs_one() {
        let queues = LoginQueues::default();
        let of = |last| queues.of(IpAddr::from([10, 0, 0, last]), 1);
        let _first = of(1).enter(Duration::from_secs(5)).await.unwrap();
        let free = [1, 2, 3].map(|last| of(last).permits.available_permits());
        assert_eq!(free, [0, 1, 1]);
        assert_eq!(queues.0.lock().unwrap().len(), 2);
    }
}
