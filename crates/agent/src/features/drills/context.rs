//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use trine_config::Secrets;
use trine_engine_core::Connections;

use super::queue::DrillWork;
use super::records::DrillStore;
use crate::shared::{Core, Published, RouteTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The drills that this node runs or has run.
    pub(crate) records: DrillStore,
    pub(crate) work: DrillWork,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) routes: Arc<RouteTable>,
    pub(crate) secrets: Published<Arc<Secrets>>,
}

deref_to_core!(Context);
