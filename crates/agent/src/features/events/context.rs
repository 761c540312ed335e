//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use super::event_log::EventLog;
use crate::shared::{Core, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The cluster's events on this node's disk.
    pub(crate) log: Arc<EventLog>,
}

deref_to_core!(Context);
