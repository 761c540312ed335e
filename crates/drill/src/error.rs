//! The errors of a drill.

use std::time::Duration;

use trine_api::ClientError;
use trine_protocol::NodeName;

use crate::session_error::{DrillSessionError, DrillStatementError};

/// The reason why a drill can't begin, did not finish, or found that something is not as it should be.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The status names no nodes.
    #[error("the cluster has no nodes")]
    NoNodes,
    /// The cluster can't continue without the chosen node. Contains the reason.
    #[error("a drill is not possible now: {0}")]
    Refused(String),
    /// The node for the first step is not a standby.
    #[error("{0} is not a standby")]
    NotStandby(NodeName),
    /// An election is under way.
    #[error("there is no primary any more")]
    NoPrimary,
    /// The cluster did not answer, or has refused a request.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// The cluster has accepted a request, and could not do it. Contains the reason.
    #[error("{0}")]
    RequestFailed(String),
    /// No primary can be elected safely. Contains the alarm.
    #[error("{0}")]
    NoElection(String),
    /// The cluster did not become healthy in time.
    #[error("not done within {} s: {last}", timeout.as_secs())]
    NotDone {
        /// How long the drill has waited.
        timeout: Duration,
        /// What the cluster was doing at the end.
        last: String,
    },
    /// No session could be opened.
    #[error(transparent)]
    Session(#[from] DrillSessionError),
    /// The table of another drill exists.
    #[error("the {location} already exists: another drill is under way")]
    TableExists {
        /// What exists.
        location: &'static str,
        /// The SQL statement that removes it.
        remove: &'static str,
    },
    /// The table may exist now.
    #[error("can't create the drill's table")]
    CreateTable(#[source] DrillStatementError),
    /// The rows could not be read.
    #[error("can't read the drill's table")]
    ReadTable(#[source] DrillStatementError),
    /// The table could not be removed.
    #[error("the drop failed")]
    DropTable(#[source] DrillStatementError),
    /// The database did not answer a statement.
    #[error("no answer in time")]
    NoAnswer,
    /// The clients could not write before the first step.
    #[error("no row was acknowledged within {} s, so nothing was done", .0.as_secs())]
    NotWriting(Duration),
    /// A client could not write after a step, although the cluster was healthy.
    #[error("a client could not write for {} s, although the cluster was healthy", .0.as_secs())]
    StillNotWriting(Duration),
    /// The caller has interrupted the drill.
    #[error("interrupted")]
    Interrupted,
    /// Acknowledged rows are missing. Contains their number.
    #[error("{0} acknowledged rows are LOST")]
    RowsLost(usize),
    /// The report names a problem.
    #[error("{0}")]
    Problem(String),
    /// Writes paused for longer than the aim of a step.
    #[error("{step}: writes paused for {pause_s:.2} s, the aim is {aim_s:.1} s")]
    AimMissed {
        /// The step.
        step: String,
        /// The pause, in seconds.
        pause_s: f64,
        /// The longest acceptable pause, in seconds.
        aim_s: f64,
    },
}
