//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use trine_config::Secrets;

use super::registry::ReplicaRegistry;
use crate::shared::{Core, Published, RouteTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The read replicas that report to this node.
    pub(crate) registry: Arc<ReplicaRegistry>,
    pub(crate) routes: Arc<RouteTable>,
    pub(crate) secrets: Published<Arc<Secrets>>,
}

deref_to_core!(Context);
