//! Mutual TLS between the nodes: certificates, calls and streams.
//!
//! One port accepts both calls and streams. [`ALPN_RPC`] is HTTP/2 with JSON calls, many at once over one
//! connection for each peer. [`ALPN_STREAM`] is a raw stream of bytes after one line of JSON. Both sides
//! present a node certificate of the cluster's [`Authority`]. So TLS proves the caller's name that a
//! [`Service`] receives.
//!
//! Nodes of different [incarnations](Identity::with_incarnation) of a cluster have the same certificates, but
//! other names for these two protocols. They can only [greet](Peers::greet) each other.
//!
//! A read replica is no node. Nodes connect to a replica with a [`ReplicaLink`], never the other way round.

mod authority;
mod certificate;
mod client_port;
mod errors;
#[doc(hidden)]
pub mod fuzzing;
mod identity;
mod migrating_stream;
mod peer_connection;
mod peers;
pub mod pem;
mod replica_acceptor;
mod replica_link;
mod revocations;
mod server;
mod service;
mod shown_certificate;

pub use authority::{Authority, AuthorityError};
pub use certificate::CertificateError;
pub use client_port::{ALPN_PROBE, check_client_tls};
pub use errors::{CallError, CallRefused, ConnectError};
pub use identity::{Identity, IdentityError, PemFile};
pub use peers::Peers;
pub use replica_acceptor::{ReplicaAcceptor, ReplicaAcceptorError, RequestedSession};
pub use replica_link::ReplicaLink;
pub use revocations::{REVOKED, Revocations};
pub use server::PeerServer;
pub use service::{Service, parse, response_body};

/// The application protocol (ALPN) of the calls.
pub const ALPN_RPC: &[u8] = b"trine-rpc/1";

/// The application protocol (ALPN) of the raw streams.
pub const ALPN_STREAM: &[u8] = b"trine-stream/1";

/// The application protocol (ALPN) of greetings: the server sends its answer to [`GREETING`], and closes.
pub const ALPN_GREETING: &[u8] = b"trine-greeting/1";

/// The application protocol (ALPN) of the sessions that a node forwards to a read replica.
pub const ALPN_REPLICA: &[u8] = b"trine-replica/1";

/// The method with which a [`Service`] answers a greeting. The call has an empty body.
pub const GREETING: &str = "greeting";

/// The largest body of a call or an answer, in bytes. The largest ones are snapshots of the replicated state.
pub const MAX_BODY: usize = 64 << 20;

/// The maximum length of a stream's preface, in bytes, including its line feed.
pub const MAX_PREFACE: usize = 8 << 10;
