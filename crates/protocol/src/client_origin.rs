//! What an endpoint knows of a client, and the database can't see on its Unix socket.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Where a client comes from. The node of the database applies the rules for logins to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientOrigin {
    /// `None`: the endpoint is of a release that does not tell. No rule by address admits such a client.
    pub address: Option<SocketAddr>,
    /// Whether the client uses TLS. MySQL's clients decide later: see [`Self::MYSQL_MARK`].
    pub is_encrypted: bool,
    /// The common name of the client's certificate, which the endpoint has verified.
    pub certificate: Option<String>,
    /// Whether the address is that of a member.
    pub is_member: bool,
    /// Whether the hosts and TLS rules of MariaDB's and MySQL's accounts count.
    pub keeps_hosts: bool,
}

impl ClientOrigin {
    /// The place of an unused byte in the packet with a MySQL client's login. The endpoint sets it to 0
    /// without TLS, to 1 with TLS, and to 2 with a verified certificate.
    pub const MYSQL_MARK: usize = 13;
}
