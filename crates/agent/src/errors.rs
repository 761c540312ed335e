//! The errors that end an agent.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use trine_config::ConfigError;
use trine_engine_core::EngineError;
use trine_platform::DiskError;

/// An error that ends the agent or keeps it from starting.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The configuration file or the secrets file can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node's certificates can't be used.
    #[error("can't use the certificates of this node")]
    Identity(#[source] trine_transport::IdentityError),
    /// A file of a rotation or of the endpoints' TLS can't be used. The text names it.
    #[error("{0}")]
    Rotation(String),
    /// The certificate belongs to another node.
    #[error("the certificate {path} belongs to {found}, but this node is {expected} in trine.toml")]
    WrongCertificate {
        /// The path of the certificate.
        path: String,
        /// The name of the node that the certificate belongs to.
        found: String,
        /// The name of this node.
        expected: String,
    },
    /// A state file can't be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The content of a state file is corrupt.
    #[error(
        "the state file {name} is corrupt: {why}. This node no longer knows its promise: move its state \
         directory away, keep the data, and let it join again with `trine node replace`"
    )]
    Corrupt {
        /// The name of the file.
        name: &'static str,
        /// What is wrong with the file.
        why: String,
    },
    /// A newer version of trine has written the state file. The file was not changed.
    #[error(
        "a newer version of trine has written the state file {name} (format {found}; this version knows \
         {known}): start the agent with the version that ran here before"
    )]
    NewerFormat {
        /// The name of the file.
        name: &'static str,
        /// The version of the file's format.
        found: u32,
        /// The newest version of the format that this program can read.
        known: u32,
    },
    /// The agent can't listen on a port.
    #[error("can't listen on {address} (ports.{port}): is another program using it?")]
    Listen {
        /// The address and port.
        address: SocketAddr,
        /// The key of the port in `[ports]`.
        port: &'static str,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The agent can't listen on the port for DNS.
    #[error("can't listen on {address} (dns.port): {}", explain_dns_port(*address, source))]
    ListenDns {
        /// The address and port.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The name of the cluster's DNS zone can't be used.
    #[error(transparent)]
    DnsName(#[from] trine_dns::DnsNameError),
    /// The key for updates of another DNS server can't be used.
    #[error("can't use {} (dns.update.key_file)", path.display())]
    DnsKey {
        /// The key file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: trine_dns::KeyFileError,
    },
    /// Consensus can't start.
    #[error("consensus can't start")]
    Consensus(#[source] trine_consensus::ConsensusError),
    /// The consensus log is damaged, and no other voter can give the state back.
    #[error(
        "{0}, and this node has no group that it could join again. Its data is not affected: see \"The \
         consensus log is damaged\" in docs/emergencies.md, which begins a new group with this data"
    )]
    NoGroupToJoin(trine_consensus::RaftLogError),
    /// The engine can't be opened, or can't take over the database.
    #[error("{}", match .0 {
        EngineError::Config(_) => "trine.toml can't be used",
        _ => "the database can't be taken over",
    })]
    Engine(#[from] EngineError),
    /// The threads for the clients' bytes or for the API can't be started.
    #[error("can't start the threads for the clients' connections")]
    Threads(#[source] io::Error),
    /// The TLS settings of the API can't be used.
    #[error("can't set up the API: {0}")]
    Api(String),
    /// A task of the agent has ended. Tasks run until the agent stops, so this is a defect.
    #[error("the agent's task {0} has ended: this is a defect, please report it with the log")]
    TaskEnded(String),
    /// This node has lost its vote, or consensus has stopped.
    #[error("{}", match .0 {
        trine_consensus::Membership::Failed(why) => format!("consensus has stopped: {why}"),
        _ => "this node has lost its vote (trine node replace). To let it join again, move its state \
              directory away and start its agent; keep the data".to_owned(),
    })]
    MembershipLost(trine_consensus::Membership),
    /// The other nodes refuse this node's certificate.
    #[error("{}", trine_transport::REVOKED)]
    Revoked,
    /// Another node runs a release from which there is no rolling upgrade.
    #[error("{0} runs a release of trine before 0.3.0. {steps}", steps = trine_api::UPGRADE_STEPS)]
    UnsupportedPeer(trine_protocol::NodeName),
    /// The node's folder can't be used because of a restore.
    #[error(transparent)]
    Switch(#[from] crate::incarnation::SwitchError),
    /// The cluster was restored in place without this node. The next start of the agent joins it.
    #[error(
        "the cluster was restored in place (incarnation {incarnation}): start the agent again to join it"
    )]
    Restored {
        /// The incarnation of the restored cluster.
        incarnation: u64,
    },
    /// The agent has to restart within the same process. [`crate::runtime::run`] does this, but leaves
    /// [`Ordered`](crate::restart::RestartReason::Ordered) to its caller.
    #[error("the agent has to restart")]
    Restart(crate::restart::RestartReason),
}

/// Says what to do when the port for DNS can't be opened.
fn explain_dns_port(address: SocketAddr, error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::PermissionDenied {
        return "ports below 1024 need the capability CAP_NET_BIND_SERVICE. Run the agent as root, and keep \
                CAP_NET_BIND_SERVICE in the lines CapabilityBoundingSet= of trine.service. For another user, \
                add the line AmbientCapabilities=CAP_NET_BIND_SERVICE";
    }
    if address.ip().is_unspecified() {
        return "does another DNS server use it, such as systemd-resolved, on one of the machine's addresses? \
                Then set listen in trine.toml to the node's own address";
    }
    "is another DNS server using it?"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_not_use_port_53_learns_which_line_is_missing() {
        let error = |ip: [u8; 4], kind: io::ErrorKind| {
            AgentError::ListenDns { address: SocketAddr::from((ip, 53)), source: kind.into() }.to_string()
        };
        let denied = error([10, 0, 0, 1], io::ErrorKind::PermissionDenied);
        assert!(denied.contains("10.0.0.1:53 (dns.port)"), "{denied}");
        assert!(denied.contains("AmbientCapabilities=CAP_NET_BIND_SERVICE"), "{denied}");
        let in_use = io::ErrorKind::AddrInUse;
        assert!(error([10, 0, 0, 1], in_use).ends_with("is another DNS server using it?"));
        assert!(error([0; 4], in_use).contains("set listen in trine.toml"));
    }
}
