//! What an engine must be able to do for a read replica.

use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, KillOutcome, KillRequest};
use trine_store::{LogHistory, LogReader};

use crate::EngineError;

/// A read-only database whose log comes from the store.
///
/// One task calls the methods, one after the other: [`stop`](Self::stop) first, [`install`](Self::install) if
/// there is no copy, [`open`](Self::open), and then [`progress`](Self::progress) and [`apply`](Self::apply)
/// in turns. After an error, the task begins again with `stop`. Each future may be dropped before a `stop`,
/// and the process may be killed at any time. Only [`connect`](Self::connect), [`pid`](Self::pid) and
/// [`problem`](Self::problem) are called from other threads meanwhile.
///
/// The caller remembers how far the copy may have got, and compares this with each new history. So an
/// implementation never gets log that does not continue its copy.
#[async_trait]
pub trait ReplicaDatabase: Send + Sync + fmt::Debug + 'static {
    /// Stops the database cleanly, also one that an earlier process has left. Closes the copy.
    ///
    /// # Errors
    /// A process of the database can't be ended.
    async fn stop(&self) -> Result<(), EngineError>;

    /// After `stop`: removes the copy, or what is left of one.
    ///
    /// # Errors
    /// A file can't be removed.
    async fn remove_copy(&self) -> Result<(), EngineError>;

    /// After `remove_copy`: makes the files of a base backup the copy, durably. `folder` is in the replica's
    /// folder and belongs to this process's user. It is moved or removed.
    ///
    /// # Errors
    /// [`EngineError::NoBinaries`]: the backup needs another version of the database. Or the files can't be
    /// used.
    async fn install(&self, folder: &Path) -> Result<(), EngineError>;

    /// After `stop`: the copy has got log that `history` does not contain. Returns whether the copy has
    /// applied none of this log, and the next `open` forgets it. `false`: the caller makes a new copy.
    ///
    /// # Errors
    /// The copy can't be read.
    async fn can_follow(&self, _history: &LogHistory) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// After `stop`: opens the copy. The database starts here, or as soon as it has enough log. `backup` is
    /// the range of the log that the copy's base backup needs. No client may see a state before its end.
    ///
    /// # Errors
    /// [`EngineError::NeedsRebuild`] or [`EngineError::NoCopy`]: the caller makes a new copy at once. After
    /// other errors, the caller tries again first.
    async fn open(&self, backup: std::ops::Range<u64>) -> Result<(), EngineError>;

    /// Says how far the copy is, and does the work that is due, such as a start of the database. Called about
    /// ten times a second. No log arrives during this call, so long work belongs in a task.
    ///
    /// # Errors
    /// As [`open`](Self::open): the database has ended, or can't apply the log.
    async fn progress(&self) -> Result<ReplicaProgress, EngineError>;

    /// Takes the log that begins at [`ReplicaProgress::received`]. The database may apply it later. A reader
    /// has at most 64 MiB, apart from large transactions, and may end within a record of a log of bytes.
    ///
    /// # Errors
    /// After [`EngineError::Store`], the database goes on, and the next call begins at the new `received`.
    /// Other errors are as in [`open`](Self::open).
    async fn apply(&self, log: LogReader) -> Result<(), EngineError>;

    /// Opens a connection for a client, whose `origin` the login rules see. The session sees at least the
    /// last [`ReplicaProgress::visible`].
    ///
    /// # Errors
    /// The database accepts no clients now.
    async fn connect(&self, origin: ClientOrigin) -> io::Result<BoxStream>;

    /// Ends a session or its statement for a client of the reader endpoint, if this client may do so.
    ///
    /// # Errors
    /// The database does not answer.
    async fn kill_session(&self, request: KillRequest) -> Result<KillOutcome, EngineError>;

    /// The first process of the database that gets new sessions. `None`: no database runs.
    fn pid(&self) -> Option<u32>;

    /// Why new sessions get no newer data, although the database serves. Never blocks.
    fn problem(&self) -> Option<String>;
}

/// How far the copy of a read replica is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The offset from which on the copy needs the log.
    pub received: u64,
    /// A new session sees the log at least up to this offset. `None`: the database accepts no clients yet.
    pub visible: Option<u64>,
    /// Whether so much log waits to be applied that the copy takes no more now. This bounds the log on disk.
    pub is_full: bool,
}

/// The settings of a [`ReplicaDatabase`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaOptions {
    /// For a volume: the time between two views.
    pub refresh: Duration,
    /// For a volume: how long the sessions of a view may go on after the next view has started.
    pub view_drain: Duration,
}
