//! The state of this feature, and its handles to the other parts of the node.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use trine_endpoint::Endpoint;
use trine_engine_core::{ClientSessions, Connections, SwitchoverChecks};

use crate::features::replicas::ReplicaRegistry;
use crate::shared::{Core, LocalVoter, PathTable, RouteTable, deref_to_core};

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) ports: ClientPorts,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) sessions: Option<Arc<dyn ClientSessions>>,
    pub(crate) switchover: Option<Arc<dyn SwitchoverChecks>>,
    pub(crate) routes: Arc<RouteTable>,
    pub(crate) paths: Arc<PathTable>,
    /// The read replicas that report to this node.
    pub(crate) registry: Arc<ReplicaRegistry>,
    pub(crate) voter: Arc<LocalVoter>,
}

deref_to_core!(Context);

/// The ports for clients. Each endpoint is set once it is open.
#[derive(Default)]
pub(crate) struct ClientPorts {
    pub(crate) writer: OnceLock<Endpoint>,
    pub(crate) reader: OnceLock<Endpoint>,
    pub(crate) instance: OnceLock<Endpoint>,
    /// Whether the agent stops, and takes no more clients.
    pub(crate) is_closing: AtomicBool,
}
