//! Clients that check whether a writer endpoint serves.

use std::fmt;
use std::io;
use std::sync::atomic::AtomicBool;

use async_trait::async_trait;
use trine_platform::BoxStream;

use crate::EngineError;

/// A client of one kind of database. Each probe is a session of its own, with the role `app`.
#[async_trait]
pub trait WriterProbe: Send + Sync + fmt::Debug + 'static {
    /// Probes the writer endpoint at the other end of `endpoint`, which is a new connection. Sets `connected`
    /// when the database has accepted the session. Takes as long as the database takes: the caller sets the
    /// deadline. With `tls`, the probe encrypts the connection before it logs in.
    ///
    /// # Errors
    /// [`ProbeError`]: the database does not answer as it should.
    async fn run(
        &self,
        endpoint: BoxStream,
        tls: Option<&dyn ProbeTls>,
        connected: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError>;
}

/// Encrypts the connection of a probe. The database's protocol says at which point this happens.
#[async_trait]
pub trait ProbeTls: Send + Sync {
    /// Performs the client's side of a TLS handshake, with these protocol names (ALPN).
    ///
    /// # Errors
    /// [`ProbeError`]: the handshake fails, or the server is not the expected node.
    async fn encrypt(&self, stream: BoxStream, protocols: &[&[u8]]) -> Result<BoxStream, ProbeError>;
}

/// The answer to a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeAnswer {
    /// The database has acknowledged a write.
    Written,
    /// The database has answered. This kind of probe writes nothing.
    Answered,
    /// The endpoint has accepted the connection. Only the endpoint knows whether there is a database.
    Accepted,
    /// The database answers, but commits wait for the standbys.
    WritesWait,
    /// The database answers, and refuses writes. The text names the setting.
    ReadOnly(String),
    /// The database answers, and refuses the role `app`. The text is the database's message.
    Refused(String),
}

/// Why a probe got no answer.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The database or the endpoint has ended the session with an error, or the connection broke.
    #[error(transparent)]
    Session(#[from] EngineError),
    /// The connection broke, or the answer was not the expected one.
    #[error("a connection to the writer endpoint got no good answer")]
    Connection(#[source] io::Error),
}
