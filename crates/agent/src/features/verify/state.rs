//! What this node knows from its comparisons of the copies.

use std::collections::BTreeMap;

use tokio::sync::{Notify, watch};
use trine_protocol::NodeName;

use crate::shared::ProofRecord;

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
    /// On a primary: the records that the copies should have by now.
    pub(crate) verdicts: watch::Sender<BTreeMap<NodeName, ProofRecord>>,
    /// On a primary: the last request for a rebuild that need not wait for a comparison any more.
    pub(crate) checked_request: watch::Sender<u64>,
}
