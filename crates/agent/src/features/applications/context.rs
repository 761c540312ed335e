//! The state of this feature, and its handles to the other parts of the node.

use std::sync::Arc;

use tokio::sync::Mutex;
use trine_engine_core::{Accounts, ClientSessions};

use crate::features::endpoints;
use crate::shared::{Core, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) accounts: Option<Arc<dyn Accounts>>,
    pub(crate) sessions: Option<Arc<dyn ClientSessions>>,
    /// Held while users or databases are changed.
    pub(crate) account_lock: Arc<Mutex<()>>,
}

deref_to_core!(Context);
