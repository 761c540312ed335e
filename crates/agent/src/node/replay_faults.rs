//! What this node knows about log that the copies do not replay alike.

use std::collections::BTreeMap;
use std::ops::Range;

use tokio::sync::watch;
use trine_protocol::NodeName;

#[derive(Debug, Default)]
pub(crate) struct ReplayFaults {
    /// On a primary: counts the requests for a check of new DDL, and the last one that is answered.
    pub(crate) asked: watch::Sender<u64>,
    pub(crate) answered: watch::Sender<u64>,
    /// On a primary: the standbys whose copies differ since DDL, each with a sentence.
    pub(crate) differing: watch::Sender<BTreeMap<NodeName, String>>,
    /// The last part of the log that this node has reported.
    pub(crate) reported: watch::Sender<Option<Range<u64>>>,
}
