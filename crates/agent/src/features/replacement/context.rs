//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use tokio::sync::watch;

use crate::restart::RestartReason;
use crate::shared::{Core, Investigation, ReportStore, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) investigation: Arc<Investigation>,
    pub(crate) reports: Arc<ReportStore>,
    /// Set when the agent has to restart.
    pub(crate) restart: watch::Sender<Option<RestartReason>>,
}

deref_to_core!(Context);
