//! Limits the number of logins that are under way.
//!
//! Each login takes one of the database's connections before the client has shown a password. Without a
//! limit, a few machines could take all of them. Each address has one turn of its own, so it need not queue
//! behind other addresses. All addresses share the further turns.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::WaitForCancellationFutureOwned;
use trine_platform::{Clock, PendingConnection, PendingConnections, network_of};

/// How many sessions of an endpoint connect at a time, apart from logins.
pub(crate) const DIALS_AT_ONCE: usize = 32;

/// A client's turn to log in. Dropping it lets the next client in.
pub(crate) struct LoginTurn {
    holder: Option<(PendingConnection, Pin<Box<WaitForCancellationFutureOwned>>)>,
    _permits: [OwnedSemaphorePermit; 2],
    network: IpAddr,
    holders: PendingConnections,
}

impl LoginTurn {
    /// Completes when another client needs the turn. The age of the login counts from the first call, so it
    /// does not include the time to reach a database.
    pub(crate) fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (_, evicted) = self.holder.get_or_insert_with(|| {
            let holder = self.holders.add(self.network, usize::MAX);
            let evicted = Box::pin(holder.evicted());
            (holder, evicted)
        });
        evicted.as_mut().poll(cx)
    }
}

/// The clients of an endpoint that wait or log in.
#[derive(Debug)]
pub(crate) struct LoginQueues {
    own: Mutex<BTreeMap<IpAddr, Weak<Semaphore>>>,
    shared: Arc<Semaphore>,
    all: Arc<Semaphore>,
    holders: PendingConnections,
}

impl LoginQueues {
    /// One address has at most `limit` turns, and all addresses together twice as many.
    pub(crate) fn new(limit: usize) -> Self {
        let turns = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        let (shared, all) = (turns(limit.saturating_sub(1)), turns(limit.saturating_mul(2)));
        Self { own: Mutex::default(), shared, all, holders: PendingConnections::default() }
    }

    /// Waits for a turn. Meanwhile it evicts logins that have lasted for `eviction_age`.
    pub(crate) async fn enter(
        &self,
        from: IpAddr,
        eviction_age: Duration,
        clock: &dyn Clock,
    ) -> Result<LoginTurn, AcquireError> {
        let network = network_of(from);
        let mut acquire = std::pin::pin!(async {
            let first = tokio::select! {
                biased;
                own = self.own_turn(network).acquire_owned() => own?,
                shared = Arc::clone(&self.shared).acquire_owned() => shared?,
            };
            Ok::<_, AcquireError>([first, Arc::clone(&self.all).acquire_owned().await?])
        });
        loop {
            if let Ok(permits) = timeout(eviction_age / 50, &mut acquire).await {
                let holders = self.holders.clone();
                return Ok(LoginTurn { holder: None, _permits: permits?, network, holders });
            }
            // On an overloaded machine, an honest login is slow, too.
            self.holders.evict(clock.patient(eviction_age));
        }
    }

    fn own_turn(&self, network: IpAddr) -> Arc<Semaphore> {
        let mut turns = self.own.lock();
        turns.get(&network).and_then(Weak::upgrade).unwrap_or_else(|| {
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = Arc::new(Semaphore::new(1));
            turns.insert(network, Arc::downgrade(&turn));
            turn
        })
    }
}

#[cfg(test)]
mod tests {
    use trine_platform::BootClock;

    use super::*;

    #[tokio::test]
    async fn many_addresses_take_few_turns_and_leave_one_for_the_next() {
        let (queues, mut turns) = (LoginQueues::new(16), Vec::new());
        let mut cx = Context::from_waker(std::task::Waker::noop());
        for (addresses, all) in [(0..1, 16), (1..10, 25), (10..11, 26), (11..99, 32)] {
            for last in addresses.flat_map(|last| [last; 20]) {
                let enter = queues.enter(IpAddr::from([10, 0, 0, last]), Duration::from_secs(5), &BootClock);
                if let Poll::Ready(turn) = std::pin::pin!(tokio::task::unconstrained(enter)).poll(&mut cx) {
                    turns.push(turn.unwrap());
                }
            }
            assert_eq!(turns.len(), all);
        }
    }
}
