//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use trine_engine_core::SwitchoverChecks;

use super::state::Comparisons;
use crate::features::notifications;
use crate::shared::{Core, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) comparisons: Comparisons,
    pub(crate) switchover: Option<Arc<dyn SwitchoverChecks>>,
    pub(crate) notifications: Arc<notifications::Context>,
}

deref_to_core!(Context);

impl Context {
    /// See [`SwitchoverChecks::has_unchecked_ddl`].
    pub(crate) fn has_unchecked_ddl(&self) -> bool {
        self.switchover.as_ref().is_some_and(|checks| checks.has_unchecked_ddl())
    }
}
