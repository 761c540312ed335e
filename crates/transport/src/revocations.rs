//! The certificates that the cluster no longer accepts.
//!
//! A certificate says when it was issued. So one time for each name revokes all certificates that a lost
//! machine ever had, and nobody needs a list of them, or the authority's key.

use std::collections::BTreeMap;

use tokio::sync::watch;
use trine_protocol::NodeName;

/// What a node is told that calls with a revoked certificate. 0.3.0 compares these words, so they must stay.
pub const REVOKED: &str = "this machine was removed from the cluster or replaced, and its certificate is \
    revoked. Disable its agent. To use the machine again, empty the node's folder, and see `trine node add`";

/// For each name, the time of issue before which certificates are refused, in milliseconds since the Unix
/// epoch. Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct Revocations(watch::Sender<BTreeMap<NodeName, u64>>);

impl Revocations {
    /// Replaces the times. They also count for connections that other nodes have opened already.
    pub fn set(&self, times: BTreeMap<NodeName, u64>) {
        self.0.send_replace(times);
    }

    /// Whether a machine of this name has ever been shut out.
    #[must_use]
    pub fn has_name(&self, node: &NodeName) -> bool {
        self.0.borrow().contains_key(node)
    }

    pub(crate) fn contains(&self, node: &NodeName, issued_ms: u64) -> bool {
        self.0.borrow().get(node).is_some_and(|revoked| issued_ms < *revoked)
    }

    /// Returns when this certificate is revoked.
    pub(crate) async fn wait_for(&self, node: &NodeName, issued_ms: u64) {
        let mut changes = self.0.subscribe();
        while !self.contains(node, issued_ms) && changes.changed().await.is_ok() {}
    }
}
