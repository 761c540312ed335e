//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use crate::shared::{Core, RouteTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) routes: Arc<RouteTable>,
}

deref_to_core!(Context);
