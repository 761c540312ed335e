//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use trine_engine_core::Measurements;
use trine_metrics::SeriesHistory;
use trine_protocol::Moment;

use crate::features::endpoints;
use crate::shared::{Core, Latencies, LocalVoter, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The latest values of the metrics that the console draws.
    pub(crate) history: SeriesHistory,
    /// The latest figures of the database, and when they were read.
    pub(crate) measured: Mutex<Option<(Moment, Measurements)>>,
    /// Starts a measurement before its time.
    pub(crate) measure_now: Notify,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) voter: Arc<LocalVoter>,
}

deref_to_core!(Context);
