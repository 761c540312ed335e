//! Why a call failed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_platform::HostPort;
use trine_protocol::NodeName;

use crate::certificate::CertificateError;

/// Why a service refuses a call. The refusal is sent to the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum CallRefused {
    /// This node does not know the method. It may run an older or newer version.
    #[error("unknown method {0:?}")]
    UnknownMethod(String),
    /// The request can't be read, or asks for something impossible.
    #[error("bad request: {0}")]
    BadRequest(String),
    /// The caller is not allowed to make this request.
    #[error("not allowed: {0}")]
    NotAllowed(String),
    /// The node can't do this now. The caller can try again, or try another node.
    #[error("temporarily unavailable: {0}")]
    Unavailable(String),
    /// The node has tried, and failed.
    #[error("failed: {0}")]
    Failed(String),
    /// The caller's certificate is revoked.
    #[error("{}", crate::REVOKED)]
    Revoked,
}

/// Why no connection to a peer could be made.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The operating system returned an error, for example because nobody listens, there is no route, or the
    /// host name is not known.
    #[error("no connection: {0}")]
    Tcp(#[from] io::Error),
    /// The TLS handshake failed. One side may have no certificate, or a wrong one.
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    /// The certificate is valid for TLS, but does not belong to the node that was called.
    #[error("the peer's certificate is refused: {0}")]
    Peer(CertificateError),
    /// The peer does not support the application protocol.
    #[error("the peer does not support {0}: check that both nodes run compatible versions of trine")]
    Protocol(String),
    /// HTTP/2 could not begin.
    #[error("HTTP/2 could not begin: {0}")]
    Http(h2::Error),
    /// The connection was not ready in time.
    #[error("no connection within {0:?}")]
    Deadline(Duration),
    /// The preface could not be sent.
    #[error("the stream broke before its preface was sent: {0}")]
    Preface(io::Error),
    /// The runtime of this node is shutting down.
    #[error("this node is stopping")]
    Stopping,
}

impl ConnectError {
    /// The peer supports none of these application protocols.
    pub(crate) fn protocol(offered: &[impl AsRef<[u8]>]) -> Self {
        let names: Vec<_> = offered.iter().map(|name| String::from_utf8_lossy(name.as_ref())).collect();
        Self::Protocol(names.join(" or "))
    }
}

/// Whether a TLS handshake has failed because the two sides have no application protocol (ALPN) in common.
pub(crate) fn is_protocol_mismatch(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()),
        Some(
            rustls::Error::NoApplicationProtocol
                | rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)
        )
    )
}

/// Why a call failed.
///
/// [`CallError::never_sent`] tells whether the peer can have received the call.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No address is known for the node.
    #[error("no address is known for node {0}")]
    UnknownPeer(NodeName),
    /// The request can't be written as JSON, or the method's name is not valid in a URL path.
    #[error("the call {method} can't be sent: {reason}")]
    BadCall {
        /// The method's name.
        method: String,
        /// The reason.
        reason: String,
    },
    /// No connection could be made. The call was not sent.
    #[error("node {node} ({address}) can't be reached")]
    Unreachable {
        /// The node's name.
        node: NodeName,
        /// The address that was tried.
        address: HostPort,
        /// The underlying error.
        #[source]
        source: Arc<ConnectError>,
    },
    /// The call was sent, but no answer arrived in time.
    #[error("node {node} did not answer {method} within {after:?}")]
    TimedOut {
        /// The node's name.
        node: NodeName,
        /// The method's name.
        method: String,
        /// The call's deadline.
        after: Duration,
    },
    /// The call was sent, but the connection broke before the answer.
    #[error("the connection to node {node} broke during {method}")]
    Broken {
        /// The node's name.
        node: NodeName,
        /// The method's name.
        method: String,
        /// The underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The node refused the call.
    #[error("node {node} refused {method}: {refusal}")]
    Refused {
        /// The node's name.
        node: NodeName,
        /// The method's name.
        method: String,
        /// The node's reason.
        refusal: CallRefused,
    },
    /// The answer does not have the expected form.
    #[error("the answer of node {node} to {method} can't be read")]
    BadResponse {
        /// The node's name.
        node: NodeName,
        /// The method's name.
        method: String,
        /// The underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl CallError {
    /// Returns whether the peer has certainly not received the call. Then the call can safely be repeated,
    /// whatever it does.
    #[must_use]
    pub fn never_sent(&self) -> bool {
        matches!(self, Self::UnknownPeer(_) | Self::BadCall { .. } | Self::Unreachable { .. })
    }

    /// Returns whether the peer has another incarnation, or a version without a common protocol.
    #[must_use]
    pub fn is_other_protocol(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if matches!(**source, ConnectError::Protocol(_)))
    }

    /// The node's reason, if the node refused the call.
    #[must_use]
    pub fn refusal(&self) -> Option<&CallRefused> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal),
            _ => None,
        }
    }
}
