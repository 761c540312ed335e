//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use trine_engine_core::Connections;

use super::state::Availability;
use crate::features::events;
use crate::shared::{Core, RouteTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The cluster's availability, as this node has probed it.
    pub(crate) probes: Availability,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) routes: Arc<RouteTable>,
    pub(crate) events: Arc<events::Context>,
}

deref_to_core!(Context);
