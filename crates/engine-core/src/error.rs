//! The errors of an engine.

use std::io;
use std::path::PathBuf;

use trine_protocol::{CopyState, Epoch, NodeName};

use crate::common::log_excerpt::deciding_lines;
use crate::container_error::ContainerError;
use crate::{CopyId, NewestKnown, Role};

/// Why an operation on the database did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A setting can't be used.
    #[error("{}", .0.why)]
    Config(BadSetting),
    /// The database's programs were not found.
    #[error("{0}")]
    NoBinaries(String),
    /// The database is newer than all that trine has run with.
    #[error(
        "this trine knows {product} up to {series}, but not {found}, with which it may lose data: \
         install {product} {series} or a newer trine. To try it anyway, set engine.allow_unknown_version = \
         true in trine.toml",
        product = newest.product,
        series = newest.series
    )]
    UnknownVersion {
        /// The newest known series.
        newest: NewestKnown,
        /// The version of the database.
        found: String,
    },
    /// There is no data directory.
    #[error("there is no data in {}", .0.display())]
    NoCopy(PathBuf),
    /// The data must not be used.
    #[error("the data in {} can't be used: {why}", path.display())]
    IncompleteCopy {
        /// The path of the data.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// A data directory can't be adopted.
    #[error("can't adopt {}: {why}", path.display())]
    AdoptRefused {
        /// The path of the directory.
        path: PathBuf,
        /// The reason, and what to do.
        why: String,
    },
    /// The data belongs to another cluster.
    #[error("{what} contains the data of cluster {found}, but cluster {expected} was expected")]
    OtherCluster {
        /// The copy that has the wrong data.
        what: String,
        /// The identity of that data.
        found: CopyId,
        /// The expected identity.
        expected: CopyId,
    },
    /// The place of the node's copy has files that trine has not made. They must not be deleted.
    #[error(
        "the directory {} is not a copy that trine has made: {why}. trine does not delete this directory: \
         move it out of the node's directory, and trine makes a new copy",
        path.display()
    )]
    ForeignData {
        /// The path of the folder.
        path: PathBuf,
        /// What shows this.
        why: String,
    },
    /// The database does not run.
    #[error("the database does not run")]
    NotRunning,
    /// The database is a standby where a primary is needed, or a primary where a standby is needed.
    #[error("can't {operation}: the database is a {found:?}, but must be a {needed:?}")]
    WrongRole {
        /// The requested operation.
        operation: &'static str,
        /// The current role.
        found: Role,
        /// The required role.
        needed: Role,
    },
    /// This engine does not offer the operation.
    #[error("{kind} does not support this operation in trine: {operation} a cluster")]
    Unsupported {
        /// The requested operation.
        operation: &'static str,
        /// The kind of the engine.
        kind: &'static str,
    },
    /// The database that serves the view of a read replica has failed.
    #[error("the replica's database no longer serves: {0}")]
    ViewFailed(String),
    /// The database did not start, and its data may be the reason.
    #[error("the database did not start: {why}{}", cause_in(log))]
    StartFailed {
        /// How the database process ended.
        why: String,
        /// The end of the database's log.
        log: String,
    },
    /// The database did not start, and its data is not the reason: a setting, a library or the machine is. A
    /// new copy would not help.
    #[error("the database can't start on this node: {why}{}", cause_in(log))]
    StartRefused {
        /// How the database process ended.
        why: String,
        /// The end of the database's log.
        log: String,
    },
    /// The database's container can't be created.
    #[error(transparent)]
    Container(#[from] ContainerError),
    /// The database is not the primary of exactly that epoch.
    #[error("can't make the database the primary of epoch {epoch}: {why}")]
    PromoteFailed {
        /// The epoch.
        epoch: Epoch,
        /// The reason.
        why: String,
    },
    /// The copy can't be used any more: only a rebuild helps.
    #[error("this copy must be rebuilt: {0}")]
    NeedsRebuild(String),
    /// The disk is full.
    #[error("the disk is full: {what}. Free space in {}. The existing copy is unchanged", path.display())]
    DiskFull {
        /// The node's folder on the full disk.
        path: PathBuf,
        /// The operation that failed.
        what: String,
    },
    /// The wait for the sync rule was cancelled.
    #[error("the barrier of epoch {0} was cancelled while it waited for the standbys: it proves nothing")]
    BarrierCancelled(Epoch),
    /// The barrier's commit failed.
    #[error("the barrier of epoch {epoch} did not pass: {why}")]
    BarrierFailed {
        /// The epoch.
        epoch: Epoch,
        /// The reason.
        why: String,
    },
    /// The upstream can't serve as the source of a rewind yet.
    #[error("{0} has not yet completed its first checkpoint as the primary: try again in a moment")]
    NotRewindReady(NodeName),
    /// A change of settings could not be confirmed.
    #[error("the database does not yet use the new setting: {0}")]
    NotConfirmed(String),
    /// The database did not stop.
    #[error("the database did not stop: {0}")]
    StopFailed(String),
    /// The guard can't be started or reached.
    #[error("can't {action} the guard")]
    Guard {
        /// The attempted action.
        action: &'static str,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// One of the database's tools failed.
    #[error("{tool} failed: {output}")]
    Tool {
        /// The name of the tool.
        tool: &'static str,
        /// The end of the tool's output.
        output: String,
    },
    /// A file or folder can't be used.
    #[error("can't {action} {}", path.display())]
    Io {
        /// The attempted action: `read`, `write`, …
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The database refused a statement, or the connection broke.
    #[error("the database could not {action}")]
    Sql {
        /// The requested action.
        action: &'static str,
        /// The error of the database or of the connection.
        #[source]
        source: tokio_postgres::Error,
    },
    /// MySQL or MariaDB refused a statement, or the connection broke.
    #[error("the database could not {action}")]
    MySql {
        /// The requested action.
        action: &'static str,
        /// The error of the database or of the connection.
        #[source]
        source: mysql_async::Error,
    },
    /// The answer of the database can't be understood.
    #[error("the database was asked to {action}, and its answer can't be understood")]
    Unreadable {
        /// The requested action.
        action: &'static str,
    },
    /// An operation on the volume that holds the database's files failed.
    #[error("can't {action}")]
    Volume {
        /// The attempted action.
        action: &'static str,
        /// The error of the volume.
        #[source]
        source: trine_volume::VolumeError,
    },
    /// The volume can't be mounted.
    #[error("can't mount the volume")]
    Mount(#[from] trine_volume::MountError),
    /// Another node's engine can't be reached.
    #[error("can't {action} {node}")]
    Peer {
        /// The attempted action.
        action: &'static str,
        /// The name of the other node.
        node: NodeName,
        /// The error of the connection.
        #[source]
        source: io::Error,
    },
    /// A base backup can't be made.
    #[error("{0}")]
    BackupFailed(String),
    /// A base backup and its log do not lead to the target.
    #[error("{0}")]
    RestoreFailed(String),
    /// The store can't be read.
    #[error(transparent)]
    Store(#[from] trine_store::StoreError),
    /// The operation took too long.
    #[error("the database took too long to {0}")]
    Timeout(&'static str),
}

/// What the message of a failed start shows of the log.
fn cause_in(log: &str) -> String {
    let lines = deciding_lines(log);
    if lines.is_empty() { lines } else { format!(": {lines}") }
}

/// A setting that can't be used.
#[derive(Debug)]
pub struct BadSetting {
    /// The whole message.
    pub why: String,
    /// The name in `engine.parameters` or the entry of `engine.hba`, if one of them is at fault.
    pub setting: Option<String>,
    /// What the database says to the name.
    pub name: SettingName,
}

/// Whether a database knows the name of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingName {
    /// The name is not the reason for the refusal.
    Accepted,
    /// Another version or a plugin may know the name.
    Unknown,
    /// The name is close to one that the database knows.
    Misspelt,
}

impl EngineError {
    /// A setting can't be used, for this reason.
    pub fn config(why: impl Into<String>) -> Self {
        Self::Config(BadSetting { why: why.into(), setting: None, name: SettingName::Accepted })
    }

    /// For `map_err`: a file operation on `path` failed.
    pub fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }

    /// For `map_err`: an operation on the volume failed.
    pub fn volume(action: &'static str) -> impl FnOnce(trine_volume::VolumeError) -> Self {
        move |source| Self::Volume { action, source }
    }

    /// For `map_err`: a statement failed.
    pub fn sql(action: &'static str) -> impl FnOnce(tokio_postgres::Error) -> Self {
        move |source| Self::Sql { action, source }
    }

    /// The message with which PostgreSQL refused the login (role or password).
    pub fn refused_login(&self) -> Option<&str> {
        let Self::Sql { source, .. } = self else { return None };
        source
            .as_db_error()
            .filter(|e| e.code().code().starts_with("28"))
            .map(tokio_postgres::error::DbError::message)
    }

    /// The message with which PostgreSQL refuses every new session although it is up, so that waiting does
    /// not help.
    pub fn refused_session(&self) -> Option<&str> {
        // Classes of errors that pass: a broken connection, insufficient resources, a start or a shutdown
        // under way.
        const TRANSIENT: [&str; 3] = ["08", "53", "57"];
        let Self::Sql { source, .. } = self else { return None };
        let error = source.as_db_error()?;
        let passes = TRANSIENT.iter().any(|class| error.code().code().starts_with(class));
        (!passes).then(|| error.message())
    }

    /// For `map_err`: a statement failed on MySQL or MariaDB.
    pub fn mysql(action: &'static str) -> impl FnOnce(mysql_async::Error) -> Self {
        move |source| Self::MySql { action, source }
    }

    /// Whether the database reports that all its connections are in use.
    pub fn is_out_of_connections(&self) -> bool {
        const CON_COUNT_ERROR: u16 = 1040;
        const TOO_MANY_USER_CONNECTIONS: u16 = 1203;
        match self {
            Self::Sql { source, .. } => {
                source.code() == Some(&tokio_postgres::error::SqlState::TOO_MANY_CONNECTIONS)
            }
            Self::MySql { source: mysql_async::Error::Server(e), .. } => {
                matches!(e.code, CON_COUNT_ERROR | TOO_MANY_USER_CONNECTIONS)
            }
            _ => false,
        }
    }

    /// Whether an operation has failed because there is no space left.
    pub fn is_no_space(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            Self::DiskFull { .. } => true,
            Self::Io { source, .. } => matches!(source.kind(), StorageFull | QuotaExceeded),
            _ => false,
        }
    }

    /// The error and all its causes on one line, for a log or a person.
    #[must_use]
    pub fn chain(&self) -> String {
        let mut text = self.to_string();
        let mut inner = std::error::Error::source(self);
        while let Some(e) = inner {
            text.push_str(": ");
            text.push_str(&e.to_string());
            inner = e.source();
        }
        trine_platform::strip_os_error_codes(&text)
    }
}

/// The state of a copy whose files were checked with this result.
pub fn copy_state_after(check: &Result<(), EngineError>) -> CopyState {
    match check {
        Ok(()) => CopyState::Complete,
        Err(EngineError::NoCopy(_)) => CopyState::Missing,
        Err(_) => CopyState::Incomplete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_is_for_people() {
        let error = EngineError::io("read", "/x")(io::Error::from_raw_os_error(111));
        assert_eq!(error.chain(), "can't read /x: Connection refused");
    }
}
