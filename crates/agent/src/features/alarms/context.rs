//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use crate::shared::{Core, Investigation, Latencies, ReportStore, RouteTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) investigation: Arc<Investigation>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) reports: Arc<ReportStore>,
    pub(crate) routes: Arc<RouteTable>,
}

deref_to_core!(Context);
