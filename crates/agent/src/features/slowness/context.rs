//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use tokio::sync::watch;
use trine_protocol::NodeName;

use crate::shared::{Core, Latencies, LocalVoter, OperationProgress, PathTable, ReportStore, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// While this node leads consensus: the node that should take over from a slow primary.
    pub(crate) slow_successor: watch::Sender<Option<NodeName>>,
    pub(crate) operations: watch::Sender<OperationProgress>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) paths: Arc<PathTable>,
    pub(crate) reports: Arc<ReportStore>,
    pub(crate) voter: Arc<LocalVoter>,
}

deref_to_core!(Context);
