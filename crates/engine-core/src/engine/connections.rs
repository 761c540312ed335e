//! The connections of clients and other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use trine_platform::BoxStream;
use trine_protocol::{
    ClientOrigin, DatabaseActivity, DrillRows, DrillRowsRequest, KillOutcome, KillRequest, NodeName,
};

use crate::{EngineError, PeerRequest, Role, WriterProbe};

/// Lets clients and other nodes use the database.
#[async_trait]
pub trait Connections: Send + Sync {
    /// Opens a connection to the database on this node for a client of the endpoints. The database's login
    /// rules see the client's `origin`. No answer on the connection shows a commit whose wait was cut short
    /// before the sync rule has it: see [`crate::common::answer_gate`].
    ///
    /// # Errors
    /// The database accepts no connection now. A login that the rules refuse gets its error on the stream.
    async fn connect(&self, origin: ClientOrigin) -> std::io::Result<BoxStream>;

    /// An offset for strong reads. The primary's is at or after each commit that it has acknowledged, and its
    /// standbys reach it without a further commit. A standby shows all commits up to its own.
    ///
    /// # Errors
    /// The database does not answer.
    async fn read_offset(&self, role: Role) -> Result<u64, EngineError>;

    /// The client that checks whether a writer endpoint serves this kind of database. `None`: there is no
    /// such client.
    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>>;

    /// On the primary of a volume: writes or reads the rows of a drill.
    ///
    /// # Errors
    /// [`EngineError::Unsupported`], [`EngineError::NotRunning`]; the volume refuses the write.
    async fn drill_rows(&self, request: DrillRowsRequest) -> Result<DrillRows, EngineError>;

    /// Serves a stream that the engine of the node `from` has opened. Returns once the stream may be closed.
    async fn serve(&self, from: &NodeName, request: PeerRequest, stream: BoxStream);

    /// On a primary: sets the members of the cluster. The primary keeps the log that these members still
    /// need, and keeps no log for other nodes.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn set_members(&self, members: &BTreeSet<NodeName>) -> Result<(), EngineError>;

    /// On any node: accepts only these nodes at the database's own port, each with certificates that were
    /// issued at its time or later, and ends the sessions of all others. An engine that replicates through
    /// the agents has nothing to do.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database. The next start uses the list in any case.
    async fn admit_only(&self, members: &BTreeMap<NodeName, u64>) -> Result<(), EngineError>;
}

/// Lists, ends, throttles and moves the sessions of SQL clients.
#[async_trait]
pub trait ClientSessions: Send + Sync {
    /// The sessions of this node's database, and on request its costliest statements.
    ///
    /// # Errors
    /// The database does not answer.
    async fn activity(&self, with_statements: bool) -> Result<DatabaseActivity, EngineError>;

    /// Ends a session of [`activity`](Self::activity), or only its statement. Returns whether there is one.
    ///
    /// # Errors
    /// The database does not answer.
    async fn end_session(&self, id: u64, only_statement: bool) -> Result<bool, EngineError>;

    /// Ends a session or its statement for a client of the reader endpoint, if this client may do so.
    ///
    /// # Errors
    /// The database does not answer.
    async fn kill_session(&self, request: KillRequest) -> Result<KillOutcome, EngineError>;

    /// On a primary: makes each commit take `delay` longer, for flow control. Readers are not delayed. Does
    /// nothing where the standbys have nothing to apply.
    ///
    /// # Errors
    /// The database could not be told.
    async fn delay_commits(&self, delay: Duration) -> Result<(), EngineError>;

    /// What an endpoint needs to repeat a login of `user` that it has heard.
    ///
    /// # Errors
    /// The database does not answer.
    async fn password_hashes(&self, user: &str) -> Result<Vec<String>, EngineError>;

    /// What keeps sessions from moving, as far as they can't find it out themselves: what stored programs may
    /// leave behind, or the databases of PostgreSQL whose unlogged tables can't be kept.
    ///
    /// # Errors
    /// The database does not answer.
    async fn hidden_state(&self) -> Result<Vec<String>, EngineError>;

    /// Makes a client's connection from before the promotion like one from after it. `None`: this database
    /// keeps no such sessions, or is no primary.
    fn adopt_client(&self, connection: BoxStream) -> Option<BoxStream>;
}
