//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use tokio::sync::watch;
use trine_engine_core::{Diagnostics, EngineError};
use trine_platform::BoxFuture;
use trine_protocol::{DisruptionPermit, RolloutReport};

use super::state::Upgrades;
use crate::restart::RestartReason;
use crate::shared::{Core, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) upgrades: Upgrades,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    /// How far this node is with the specification.
    pub(crate) rollout: watch::Sender<RolloutReport>,
    /// Set when the agent has to restart.
    pub(crate) restart: watch::Sender<Option<RestartReason>>,
}

deref_to_core!(Context);

/// Has the database write its changed pages.
pub(crate) type Checkpoint = Box<dyn Fn() -> BoxFuture<'static, Result<(), EngineError>> + Send + Sync>;

impl Context {
    /// Restarts the agent, and with it the database.
    pub(crate) fn restart_in_turn(&self, _: &DisruptionPermit) {
        self.restart.send_replace(Some(RestartReason::Ordered));
    }
}
