//! What the agent of a group of one needs from its claim in the store.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use trine_config::Secrets;
use trine_protocol::{Epoch, Moment, Position};
use trine_store::StoreError;

/// The right of one instance to lead, which it holds in the store. The agent of such an instance runs a
/// cluster of one node, and obeys the claim in addition to its own vote.
#[async_trait]
pub trait StoreClaim: Send + Sync + fmt::Debug + 'static {
    /// The lowest epoch that this instance may lead. Other instances may have used all earlier ones.
    fn first_epoch(&self) -> Epoch;

    /// The moment at which the lease in the store ends. Never blocks.
    fn deadline(&self) -> Moment;

    /// How far the store may be behind, beyond one interval of the shipping, before the answers to clients
    /// wait. `None`: they never wait.
    fn max_lag(&self) -> Option<Duration>;

    /// Why the claim is not renewed, for people. `None`: it is.
    fn problem(&self) -> Option<String>;

    /// Returns when another instance has the claim.
    async fn wait_lost(&self);

    /// Returns when the copy, whose log ends at `position`, may be promoted in `epoch`. This may be never.
    async fn allow_promotion(&self, epoch: Epoch, position: Position);

    /// The copy can never lead, so the instance should restore the database from the store.
    fn give_up_copy(&self);

    /// Returns when clients may be served. The store can restore the log up to `stored`. The result says for
    /// people where the data has come from.
    async fn allow_clients(&self, stored: Position) -> String;

    /// Stores new secrets for the next start, and for the next instance.
    async fn store_secrets(&self, _secrets: Secrets) -> Result<(), StoreError> {
        Ok(())
    }

    /// Notes that the store has the log up to `stored`. `is_complete`: no client was told of a later commit,
    /// and none will be.
    fn record_stored(&self, stored: Position, is_complete: bool);
}
