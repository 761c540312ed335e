//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use tokio::sync::watch;
use trine_config::Secrets;
use trine_engine_core::Diagnostics;

use super::state::RotationState;
use crate::features::replicas::ReplicaRegistry;
use crate::shared::{Core, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The secrets and certificates that this node has.
    pub(crate) known: RotationState,
    pub(crate) secrets: watch::Sender<Arc<Secrets>>,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    /// The read replicas that report to this node.
    pub(crate) registry: Arc<ReplicaRegistry>,
}

deref_to_core!(Context);

impl Context {
    /// The secrets in force. They change, so a task must not keep them.
    pub(crate) fn secrets(&self) -> Arc<Secrets> {
        self.secrets.borrow().clone()
    }
}
