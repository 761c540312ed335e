//! The ports of a node.

use trine_platform::HostPort;

/// The ports of every node. No two are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The writer endpoint. 6432 by default.
    pub writer: u16,
    /// The reader endpoint. 6433 by default.
    pub reader: u16,
    /// The instance endpoint. 6434 by default.
    pub instance: u16,
    /// The HTTP API. 6400 by default.
    pub api: u16,
    /// The port for calls and streams between the agents. 6401 by default.
    pub peer: u16,
    /// The port of the database. Only the other nodes use it, for replication. 6500 by default.
    pub database: u16,
    /// The port for health checks, with plain HTTP. 8008 by default, as in Patroni. 0: there is no such port.
    pub health: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self {
            writer: 6432,
            reader: 6433,
            instance: 6434,
            api: 6400,
            peer: 6401,
            database: 6500,
            health: 8008,
        }
    }
}

impl Ports {
    /// Returns each port with its key in `[ports]`. 0: the node does not have this port.
    #[must_use]
    pub const fn named(&self) -> [(&'static str, u16); 7] {
        [
            ("writer", self.writer),
            ("reader", self.reader),
            ("instance", self.instance),
            ("api", self.api),
            ("peer", self.peer),
            ("database", self.database),
            ("health", self.health),
        ]
    }
}

/// The URL of a node's API: HTTP on a loopback address, HTTPS elsewhere.
#[must_use]
pub fn api_url(at: impl Into<HostPort>) -> String {
    let at = at.into();
    format!("{}://{at}", if at.host.is_loopback() { "http" } else { "https" })
}
