//! The hold of a running restore.

use std::time::Duration;

use tokio::time::timeout;
use trine_platform::{BootClock, Clock};
use trine_store::{HoldScope, NewHold, RestorePlan, Store, StoreError};

use crate::{RestoreEvent, RestoreObserver};

/// When the hold of a restore ends if its process is killed, in milliseconds: after three days.
const RESTORE_HOLD_MS: u64 = 3 * 86_400_000;
/// How long a restore waits for its hold. It does not need the hold.
const RESTORE_HOLD_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps what a running restore reads from being deleted.
pub(crate) struct RestoreHold(String);

impl RestoreHold {
    /// A restore that may not write goes on without a hold.
    pub(crate) async fn take(store: &Store, plan: &RestorePlan, observer: RestoreObserver<'_>) -> Self {
        let created_ms = BootClock.wall_ms();
        let name = format!("restore-{}-{}", created_ms / 1000, std::process::id());
        let expires_ms = Some(created_ms + RESTORE_HOLD_MS);
        let new = NewHold { name: name.clone(), created_ms, expires_ms, scope: HoldScope::of(plan) };
        match timeout(RESTORE_HOLD_TIMEOUT, store.add_hold(new)).await {
            // In the second case, only another hold keeps the backup.
            Ok(Ok(_) | Err(StoreError::NoSuchBackup(_))) => {}
            _ => observer(RestoreEvent::NoHold),
        }
        Self(name)
    }

    /// A hold that can't be removed ends by itself.
    pub(crate) async fn release(self, store: &Store) {
        let _ = timeout(RESTORE_HOLD_TIMEOUT, store.remove_hold(&self.0)).await;
    }
}
