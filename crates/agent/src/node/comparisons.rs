//! What this node knows about copies that differ.

use std::collections::BTreeMap;

use tokio::sync::{Notify, watch};
use trine_protocol::NodeName;

#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// On a primary: counts the requests for a check of new DDL, and the last one that is answered.
    pub(crate) asked: watch::Sender<u64>,
    pub(crate) answered: watch::Sender<u64>,
    /// On a primary: the standbys whose copies differ since DDL, each with a sentence.
    pub(crate) differing: watch::Sender<BTreeMap<NodeName, String>>,
    /// The latest comparison of the copies' content that this node has run as the primary.
    pub(crate) latest: watch::Sender<Option<trine_api::VerificationStatus>>,
    /// Starts a comparison of the copies' content.
    pub(crate) start_now: Notify,
    /// On a primary: the copies that a comparison wants rebuilt, while the gate or the observer holds that.
    pub(crate) held: watch::Sender<BTreeMap<NodeName, String>>,
}
