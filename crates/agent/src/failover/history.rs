//! Tells a node that wants to follow this primary which epochs its log consists of.

use std::collections::BTreeSet;
use std::time::Duration;

use trine_engine_core::EpochHistory;
use trine_protocol::{Epoch, NodeName};

use super::Failover;

/// A primary's answer to a node that wants to follow it.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct HistoryResponse {
    /// The epochs that the log consists of.
    pub(crate) history: EpochHistory,
    /// Whether other nodes can already rewind to this primary.
    pub(crate) rewind_ready: bool,
}

/// How long a request for the history waits for a promotion. Shorter than the timeout of the asking node.
const PROMOTION_TIMEOUT: Duration = Duration::from_millis(400);

/// The history of the log that this node writes as the primary of `epoch`. `None`: this node does not lead
/// `epoch`, or not yet.
pub(crate) async fn history(node: &Failover, epoch: Epoch) -> Option<HistoryResponse> {
    // During a promotion, wait for its end, so that the other node need not ask again.
    let mut reconciler = node.reconciler.subscribe();
    let leads =
        reconciler.wait_for(|d| d.leading == Some(epoch) || d.failed.is_some() || d.stepped_down.is_some());
    let _ = tokio::time::timeout(PROMOTION_TIMEOUT, leads).await;
    if node.reconciler.borrow().leading != Some(epoch) {
        return None;
    }
    // A replication slot that has lost its log protects nothing. From PostgreSQL 18 on, no standby can
    // connect to it. Replace such slots before the other node follows.
    let members: BTreeSet<NodeName> = node.state().members.keys().cloned().collect();
    if let Err(error) = node.connections.set_members(&members).await {
        tracing::debug!(
            error = error.chain(),
            "can't renew the members' replication slots now; the next request tries again"
        );
    }
    match node.engine.history().await {
        Ok(history) => Some(HistoryResponse { history, rewind_ready: node.inspection.borrow().rewind_ready }),
        Err(error) => {
            tracing::warn!(error = error.chain(), "can't read the history of the transaction log");
            None
        }
    }
}
