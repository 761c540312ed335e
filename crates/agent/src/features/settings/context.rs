//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use tokio::sync::watch;
use trine_engine_core::{Diagnostics, ServerParameters};
use trine_protocol::RolloutReport;

use super::files::FileComparison;
use crate::features::{endpoints, rotation, upgrade};
use crate::restart::RestartReason;
use crate::shared::{Core, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// How this node's `trine.toml` differs from what it should agree with.
    pub(crate) files: FileComparison,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    pub(crate) parameters: Option<Arc<dyn ServerParameters>>,
    /// How far this node is with the specification.
    pub(crate) rollout: watch::Sender<RolloutReport>,
    /// Set when the agent has to restart.
    pub(crate) restart: watch::Sender<Option<RestartReason>>,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) rotation: Arc<rotation::Context>,
    pub(crate) upgrade: Arc<upgrade::Context>,
}

deref_to_core!(Context);
