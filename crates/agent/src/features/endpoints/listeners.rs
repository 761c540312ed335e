//! Lets moved listeners into a new primary before any client can send a notification.
//!
//! The gate of an epoch opens once and for all. A listener that comes later ends, so the time limit never
//! decides whether a notification is missed.

use std::time::Duration;

use tokio::time::timeout;
use trine_platform::Clock;
use trine_protocol::Epoch;

use crate::shared::RouteTable;

/// How long other clients wait for the next listener.
const LISTENER_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the listeners of `epoch` are there, or gives up on them.
pub(super) async fn wait_for_listeners(routes: &RouteTable, epoch: Epoch, clock: &dyn Clock) {
    let mut awaited = routes.awaited_listeners.subscribe();
    while awaited.borrow_and_update().is_some_and(|(of, left)| of == epoch && left > 0) {
        if timeout(clock.patient(LISTENER_TIMEOUT), awaited.changed()).await.is_err() {
            routes.awaited_listeners.send_replace(None);
        }
    }
}

/// Returns whether a session that listens again has come before all other clients.
pub(super) async fn confirm_listener(routes: &RouteTable, epoch: Epoch, clock: &dyn Clock) -> bool {
    let is_in_time = routes.awaited_listeners.send_if_modified(|awaited| match awaited {
        Some((of, left @ 1..)) if *of == epoch => {
            *left -= 1;
            true
        }
        _ => false,
    });
    // A listener may notify, too.
    wait_for_listeners(routes, epoch, clock).await;
    is_in_time
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use trine_platform::BootClock;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_listener_comes_before_all_writers_or_not_at_all() {
        let routes = RouteTable::default();
        routes.awaited_listeners.send_replace(Some((Epoch(6), 2)));
        assert_eq!(wait_for_listeners(&routes, Epoch(6), &BootClock).now_or_never(), None);
        assert!(!confirm_listener(&routes, Epoch(7), &BootClock).await);
        assert!(confirm_listener(&routes, Epoch(6), &BootClock).await);
        assert_eq!(wait_for_listeners(&routes, Epoch(6), &BootClock).now_or_never(), Some(()));
        assert!(!confirm_listener(&routes, Epoch(6), &BootClock).await);
    }
}
