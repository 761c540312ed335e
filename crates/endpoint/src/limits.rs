//! The limits of one endpoint.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::WireProtocol;

/// The limits of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointLimits {
    /// The maximum number of sessions at a time, including those that wait for a database. The next client
    /// gets an error that names this limit.
    pub max_connections: usize,
    /// How long a new connection waits for a database before it gets an error. On an instance endpoint,
    /// connections never wait.
    pub hold_timeout: Duration,
    /// How long a client may take to send its startup packet, including the TLS handshake. MySQL clients
    /// first wait for the server's greeting. If the endpoint provides TLS for them, this limit applies to the
    /// greeting, and then again to the client's response.
    pub startup_timeout: Duration,
    /// How long a client may take to log in to the database. In an unknown protocol there is no limit,
    /// because such a client may be silent for a long time.
    pub login_timeout: Duration,
    /// The maximum number of clients of one address that log in at a time. Further clients wait for their
    /// turn, for at most [`Self::login_timeout`]. All addresses together have twice as many turns. In an
    /// unknown protocol there is no limit.
    pub max_logins_per_address: usize,
    /// How long one attempt to reach a database may take. Then the endpoint tries the next target, or the
    /// newest route.
    pub dial_timeout: Duration,
    /// How long a session continues without new bytes from the database after the client has closed its side.
    pub half_closed_timeout: Duration,
    /// How long a client may take to read the message that its session has ended.
    pub termination_timeout: Duration,
    /// How long a client's machine may leave sent bytes without any response before the session ends. A
    /// client that only pauses while it reads a result is not affected: its machine still responds. See
    /// [`trine_platform::MonitoredStream`].
    pub response_timeout: Duration,
    /// Whether clients must encrypt their connection. The endpoint then needs a certificate.
    pub require_tls: bool,
    /// Whether [`Self::require_tls`] leaves out the clients on this machine's loopback.
    pub exempts_loopback: bool,
    /// The protocol in which the clients of a [`WireProtocol::Raw`] endpoint ask for TLS.
    pub begins_as: WireProtocol,
    /// The networks of the proxies. Connections from there must begin with a PROXY header (version 1 or 2),
    /// which contains the client's address.
    pub proxies: Vec<IpNet>,
}

impl Default for EndpointLimits {
    fn default() -> Self {
        Self {
            max_connections: 1000,
            hold_timeout: Duration::from_secs(30),
            startup_timeout: Duration::from_secs(10),
            login_timeout: Duration::from_secs(30),
            max_logins_per_address: 16,
            dial_timeout: Duration::from_secs(2),
            half_closed_timeout: Duration::from_secs(30),
            termination_timeout: Duration::from_secs(1),
            response_timeout: Duration::from_secs(20),
            require_tls: false,
            exempts_loopback: false,
            begins_as: WireProtocol::Raw,
            proxies: Vec::new(),
        }
    }
}

impl EndpointLimits {
    /// Whether a client must encrypt. `peer` is the socket's other end. Behind a proxy, both must be on the
    /// loopback: a proxy on another machine names the loopback of that machine.
    pub(crate) fn requires_tls_of(&self, peer: IpAddr, client: IpAddr) -> bool {
        let is_local = [peer, client].iter().all(|address| address.to_canonical().is_loopback());
        self.require_tls && !(self.exempts_loopback && is_local)
    }

    /// The maximum number of connections in their startup phase, in addition to [`Self::max_connections`]
    /// sessions: all clients at once, or else enough for health checks, cancel requests, and error messages
    /// to clients over the limit. One more connection ends the oldest one from the address with the most of
    /// them.
    pub(crate) fn max_starting(&self) -> usize {
        self.max_connections.max(256)
    }

    /// When [`Self::max_connections`] or [`Self::max_logins_per_address`] is reached, a client that has not
    /// logged in for this long is disconnected to make room for the next one.
    pub(crate) fn login_eviction_age(&self) -> Duration {
        self.login_timeout / 6
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_stays_on_the_loopback_is_exempt_from_tls() {
        let limits = EndpointLimits { require_tls: true, exempts_loopback: true, ..Default::default() };
        let [near, mapped, far] = ["127.0.0.2", "::ffff:127.0.0.1", "10.0.0.1"].map(|a| a.parse().unwrap());
        assert!(!limits.requires_tls_of(near, mapped));
        assert!(limits.requires_tls_of(near, far) && limits.requires_tls_of(far, near));
        assert!(EndpointLimits { exempts_loopback: false, ..limits }.requires_tls_of(near, near));
    }
}
