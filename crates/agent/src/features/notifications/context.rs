//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use super::notifier::Notifier;
use crate::features::events;
use crate::shared::{Core, Investigation, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) notifier: Notifier,
    pub(crate) investigation: Arc<Investigation>,
    pub(crate) events: Arc<events::Context>,
}

deref_to_core!(Context);
