//! What the agent provides to an endpoint: connections to databases, and the permission to serve from the
//! local one.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, Epoch, KillOutcome, KillRequest};

use crate::{Conn, PlacedSession, Target};

/// Opens connections to databases.
#[async_trait]
pub trait Dialer: Send + Sync + 'static {
    /// Opens one connection to `target` in `epoch`. For the writer, a node must refuse the connection if it
    /// is not the open primary of that epoch. For the reader, a node must refuse the connection if it is not
    /// a healthy standby. For the instance endpoint, a node must refuse the connection if it is neither. The
    /// future may be dropped at any point.
    ///
    /// # Errors
    /// The reason why no connection is possible now. The endpoint tries the next target, or tries again,
    /// until its hold limit.
    async fn dial(&self, target: &Target, epoch: Epoch) -> io::Result<Backend>;

    /// The share of new sessions that `target` should get, from 0 to 1. A target of weight 0 gets sessions
    /// only if no other can be reached. Weights count only while the route has an open read replica. They
    /// are not in the route, because they change all the time, and each new route wakes all sessions.
    fn weight(&self, target: &Target) -> f64 {
        let _ = target;
        1.0
    }

    /// The index of this node among the members. With an index, a reader endpoint of MariaDB or MySQL gives
    /// its sessions numbers that no other node gives out, and passes each `KILL` to [`kill`](Self::kill).
    fn node_index(&self) -> Option<usize> {
        None
    }

    /// Ends a session that the reader endpoint of the member with the index `node` has numbered. See
    /// [`Endpoint::find_session`](crate::Endpoint::find_session).
    ///
    /// # Errors
    /// This member, or the session's database, does not answer in time.
    async fn kill(&self, node: usize, request: KillRequest) -> io::Result<KillOutcome> {
        let _ = (node, request);
        Ok(KillOutcome::Unknown)
    }

    /// Whether sessions move to the next database after a pause, instead of ending.
    fn moves_sessions(&self) -> bool {
        false
    }

    /// What the database stores of the passwords of `user`. With it, the endpoint can repeat a login that it
    /// has heard.
    ///
    /// # Errors
    /// The database does not answer in time.
    async fn password_hashes(&self, _target: &Target, _user: &str) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// What the stored programs of MariaDB or MySQL may leave behind in a session.
    ///
    /// # Errors
    /// The database does not answer in time.
    async fn hidden_state(&self, _target: &Target) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Like [`dial`](Self::dial), for a moving session that waits for notifications. A new primary should
    /// take these before all others.
    ///
    /// # Errors
    /// As [`dial`](Self::dial).
    async fn dial_for_listener(&self, target: &Target, epoch: Epoch) -> io::Result<Backend> {
        self.dial(target, epoch).await
    }

    /// Like [`dial`](Self::dial) or, if the session `listens`, like
    /// [`dial_for_listener`](Self::dial_for_listener). Also tells where the client comes from.
    ///
    /// # Errors
    /// As [`dial`](Self::dial).
    async fn dial_for(
        &self,
        target: &Target,
        epoch: Epoch,
        _origin: &ClientOrigin,
        listens: bool,
    ) -> io::Result<Backend> {
        if listens { self.dial_for_listener(target, epoch).await } else { self.dial(target, epoch).await }
    }

    /// The sessions that the reader endpoints of the other nodes have at `target`, as far as this node knows.
    fn foreign_sessions(&self, _target: &Target) -> usize {
        0
    }

    /// Whether the requests at this reader endpoint [await commits](Self::await_commits). Called for each.
    fn reads_strongly(&self) -> bool {
        false
    }

    /// Returns when the database `target` shows each commit that was acknowledged before this call. The
    /// session has had its connection since `connected`.
    ///
    /// # Errors
    /// With [`io::ErrorKind::TimedOut`], this database is behind, and another one may do.
    async fn await_commits(&self, _target: &Target, _connected: tokio::time::Instant) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Opens a connection to the standby that is to follow the primary of `epoch`, for a login only.
    ///
    /// # Errors
    /// As [`dial`](Self::dial). The session then logs in after the promotion.
    async fn dial_ahead(&self, _to: &Target, _epoch: Epoch, _origin: &ClientOrigin) -> io::Result<BoxStream> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Like [`dial_for`](Self::dial_for), with a connection from [`dial_ahead`](Self::dial_ahead).
    ///
    /// # Errors
    /// As [`dial`](Self::dial).
    async fn adopt(&self, _to: &Target, _epoch: Epoch, _ahead: BoxStream) -> io::Result<Backend> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The sessions that the endpoints of all nodes have at the database to which this endpoint leads.
    async fn placed_sessions(&self) -> Vec<PlacedSession> {
        Vec::new()
    }

    /// Says that a listener listens again. Returns whether no client could notify in `epoch` before.
    async fn confirm_listener(&self, _target: &Target, _epoch: Epoch) -> bool {
        true
    }

    /// Asks the other nodes: see [`Endpoint::cancel`](crate::Endpoint::cancel).
    async fn find_cancel_key(&self, _key: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// The file of the RSA key for MySQL's logins without TLS. `None`: the process makes a key.
    fn rsa_key_file(&self) -> Option<PathBuf> {
        None
    }
}

/// The permission to forward the bytes of a local database to clients. For a primary, this is a lease that
/// has not run out. The permission of a standby ends just before its promotion.
pub trait Permit: Send + Sync + 'static {
    /// Returns whether the permission is valid at this moment. This is called before every write to a client,
    /// so it must be cheap: one reading of the clock, one atomic load, no lock.
    fn valid(&self) -> bool;

    /// Returns whether the database's bytes have to wait at this moment. The session stays open, and goes on
    /// when the pause is over. This is called as often as [`valid`](Self::valid).
    fn is_paused(&self) -> bool {
        false
    }
}

impl<F: Fn() -> bool + Send + Sync + 'static> Permit for F {
    fn valid(&self) -> bool {
        self()
    }
}

/// A connection to a database.
#[derive(derive_more::Debug)]
pub struct Backend {
    /// The connection.
    pub conn: Conn,
    /// The permit, checked before every write to the client. A writer's sessions with the local database must
    /// have one. For a remote database, the node of that database checks the permit.
    #[debug("{}", permit.is_some())]
    pub permit: Option<Arc<dyn Permit>>,
}

impl Backend {
    /// A connection that needs no permit on this node.
    #[must_use]
    pub fn without_permit(conn: impl Into<Conn>) -> Self {
        Self { conn: conn.into(), permit: None }
    }

    /// A connection to the local primary.
    #[must_use]
    pub fn with_permit(conn: impl Into<Conn>, permit: Arc<dyn Permit>) -> Self {
        Self { conn: conn.into(), permit: Some(permit) }
    }
}
