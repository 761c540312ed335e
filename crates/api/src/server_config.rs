//! The settings of the API server.

use std::sync::Arc;

use trine_platform::Clock;
use trine_protocol::NodeName;

/// The settings of the API server.
pub struct ServerConfig {
    /// The cluster's own token, an admin. [`Control::cluster_token`](crate::Control::cluster_token) wins.
    pub token: String,
    /// The TLS settings for HTTPS. `None`: plain HTTP, which is only for loopback addresses.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's identity.
    pub cluster_id: String,
    /// The name of this node.
    pub node: NodeName,
    /// The host names under which people may log in to the console. They may always use an address.
    pub host_names: Vec<String>,
    /// The machine's clock.
    pub clock: Arc<dyn Clock>,
}
