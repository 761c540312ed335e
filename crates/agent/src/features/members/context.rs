//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use trine_engine_core::Connections;

use crate::shared::{Core, PathTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) paths: Arc<PathTable>,
}

deref_to_core!(Context);
