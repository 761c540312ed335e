//! Links that half work: a rule closes some ports of one node, in one direction and in one manner.

use serde::{Deserialize, Serialize};
use trine_config::Ports;

/// The ports to which a rule closes connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClosedPorts {
    /// The port of the agents.
    Peer,
    /// The port on which PostgreSQL sends its log.
    Database,
    /// Both of these.
    PeerAndDatabase,
    /// The writer endpoint.
    Writer,
}

/// What a rule does to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirewallManner {
    /// All packets vanish.
    Drop,
    /// Each packet is answered with a reset.
    Reject,
    /// Open connections go on, and new ones get no answer.
    DropNew,
    /// Full packets vanish, as with a wrong MTU.
    DropLarge,
    /// No packet is lost, but the node is overloaded: its kernel accepts connections at once, and each answer
    /// takes more than a second.
    Busy,
}

/// A fault of one node's network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirewallRule {
    node: usize,
    is_incoming: bool,
    ports: ClosedPorts,
    manner: FirewallManner,
}

impl FirewallRule {
    /// Creates a rule for the connections to `node`, or for those that it opens.
    #[must_use]
    pub const fn new(node: usize, is_incoming: bool, ports: ClosedPorts, manner: FirewallManner) -> Self {
        Self { node, is_incoming, ports, manner }
    }

    pub(super) const fn node(self) -> usize {
        self.node
    }

    /// Returns what happens to a connection that the host `from` has opened to `port` of the node `to`.
    pub(super) fn applied_to(self, from: usize, to: usize, port: u16) -> Option<FirewallManner> {
        let Ports { peer, database, writer, .. } = Ports::default();
        let is_closed = match self.ports {
            ClosedPorts::Peer => port == peer,
            ClosedPorts::Database => port == database,
            ClosedPorts::PeerAndDatabase => port == peer || port == database,
            ClosedPorts::Writer => port == writer,
        };
        let end = if self.is_incoming { to } else { from };
        (is_closed && end == self.node && from != to).then_some(self.manner)
    }
}
