//! Comparisons, measurements and examinations.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use trine_protocol::{NodeName, Supply};

use crate::{CommitTimes, EngineError, Finding, Measurements, ReplayFault, Verification};

/// Compares the data of the nodes. Only the task that schedules the comparisons has it.
#[async_trait]
pub trait Verifier: Send + Sync {
    /// On a primary: whether the database has a reason of its own for a comparison now. `every` is the
    /// configured time between two comparisons.
    async fn is_verification_due(&self, every: Duration) -> bool;

    /// On a primary: compares the contents of all copies, and reads at most `max_bytes_per_s` bytes a second.
    /// A volume engine keeps the copies equal itself. It repairs a difference where most copies agree. For a
    /// database that replicates by itself, nothing is changed. `progress` receives the progress. The
    /// comparison does not reduce availability.
    ///
    /// # Errors
    /// [`EngineError::Unsupported`]; [`EngineError::NotRunning`], [`EngineError::WrongRole`]; the comparison
    /// was stopped before its end.
    async fn verify(
        &self,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError>;

    /// On a primary whose log has statements as text: compares what new DDL has made of each copy. A fault is
    /// returned until its copies are equal again. The `postponed` standbys are compared by a later call.
    ///
    /// # Errors
    /// As for [`verify`](Self::verify).
    async fn check_ddl(&self, postponed: &BTreeSet<NodeName>) -> Result<Option<ReplayFault>, EngineError>;
}

/// Measures and examines the database, for the metrics, `trine doctor` and planned operations.
#[async_trait]
pub trait Diagnostics: Send + Sync {
    /// The figures of the running database, for the metrics. Called every 15 s. Takes at most 2 s, even when
    /// the database or a disk hangs. `None`: the database does not run, does not answer, or has no figures.
    async fn measure(&self) -> Option<Measurements>;

    /// How long commits take on this primary. Called every 2 s while clients can write. Takes at most 2 s,
    /// even when the database hangs or a standby is slow. `None`: the database is not a primary or does not
    /// answer, or only the clients' commits are measured and there were none since the last call.
    async fn commit_times(&self) -> Option<CommitTimes>;

    /// How long the database of this standby takes to flush its log. Called every 2 s while log arrives.
    /// Takes at most 2 s. `None`: it has nothing to flush, or a standby runs no database.
    async fn standby_flush_time(&self) -> Option<Duration>;

    /// Finds what users have created or set in this node's running database and would want to change: things
    /// that would be lost, would differ between nodes, or would delay a failover. On a primary everything is
    /// checked, on a standby only the settings of that node. Takes at most 10 s, and changes nothing.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database. In both cases nothing is known.
    async fn diagnose(&self) -> Result<Vec<Finding>, EngineError>;

    /// On a primary: the sequence or `AUTO_INCREMENT` column that has used the largest share of its values.
    /// Looks into every database, so the caller sets a deadline.
    ///
    /// # Errors
    /// As for [`diagnose`](Self::diagnose).
    async fn fullest_sequence(&self) -> Result<Option<Supply>, EngineError>;

    /// Runs a query as `app`, with the defaults that a client gets. Returns the database's error, if the
    /// password, the load or the state of the database is not its cause.
    async fn client_error(&self) -> Option<String>;

    /// Why the running database refuses clients that use the password configured on this node. `None`: no
    /// refusal is known.
    async fn client_login_error(&self) -> Option<String>;

    /// Checks that the data and the accounts will work after a restart with this version of the database.
    ///
    /// # Errors
    /// [`EngineError::Config`] says what to change first.
    async fn check_version(&self, installed: &str) -> Result<(), EngineError>;

    /// On a primary: describes work of clients that a switchover would cut off. This is work that has run for
    /// seconds, is not expected to end within a few more seconds, and does not exist on any other node. The
    /// text is for the operator, who is asked to end the work. The switchover is cancelled because of it.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn switchover_blocker(&self) -> Result<Option<String>, EngineError>;

    /// The folders outside the data directory in which the database keeps data, such as tablespaces. Blocks,
    /// but touches none of these folders.
    fn outside_folders(&self) -> BTreeSet<PathBuf>;
}
