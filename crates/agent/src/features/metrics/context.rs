//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use trine_metrics::SeriesHistory;

use crate::features::endpoints;
use crate::shared::{Core, Latencies, LocalVoter, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The latest values of the metrics that the console draws.
    pub(crate) history: SeriesHistory,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) voter: Arc<LocalVoter>,
}

deref_to_core!(Context);
