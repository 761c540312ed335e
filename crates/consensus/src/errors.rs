//! The errors of consensus.

use std::time::Duration;

use trine_platform::DiskError;
use trine_protocol::FeatureLevel;

/// The log on this node's disk can't be used.
#[derive(Debug, thiserror::Error)]
pub enum RaftLogError {
    /// The disk, or the file, could not be opened.
    #[error("can't open the consensus log")]
    Disk(#[from] DiskError),
    /// Another process has the log open.
    #[error("the consensus log {file} is in use by another process")]
    Busy {
        /// The path of the log file.
        file: String,
    },
    /// The disk fails or is full.
    #[error("can't read or write the consensus log {file}: {reason}")]
    Io {
        /// The path of the log file.
        file: String,
        /// The error that the disk reports.
        reason: String,
    },
    /// The content of the log is not what was written. This node must not vote, because it may have forgotten
    /// a promise.
    #[error("the consensus log {file} is damaged ({reason})")]
    Damaged {
        /// The path of the log file.
        file: String,
        /// What is wrong with the file.
        reason: String,
    },
    /// The checksums are right, but this version does not understand the content. The other voters are likely
    /// to have the same log.
    #[error(
        "another version of trine has written the consensus log {file} ({reason}): start the agent with the \
         version that ran here before"
    )]
    Unreadable {
        /// The path of the log file.
        file: String,
        /// What can't be read.
        reason: String,
    },
    /// The cluster uses a feature level that this version does not know. Nothing was changed.
    #[error("the consensus log {file} was written by a newer trine: {}", crate::levels::explain(*level))]
    Newer {
        /// The path of the log file.
        file: String,
        /// The cluster's feature level.
        level: FeatureLevel,
    },
    /// The log belongs to another cluster or another node. The state folder is in the wrong place.
    #[error("the consensus log {file} belongs to node {node} of cluster {cluster}, not to this node")]
    Foreign {
        /// The path of the log file.
        file: String,
        /// The node that the log belongs to.
        node: String,
        /// The cluster that the log belongs to.
        cluster: String,
    },
}

/// Consensus could not start, or could not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// The log can't be used.
    #[error(transparent)]
    Store(#[from] RaftLogError),
    /// The configured timings can't work.
    #[error("consensus can't run with these timings: {0}")]
    Timing(String),
    /// openraft did not start.
    #[error("consensus could not start: {0}")]
    Start(String),
    /// No leader was found in time. The request was not carried out.
    #[error("consensus had no leader within {within:?}")]
    NoLeader {
        /// The caller's deadline.
        within: Duration,
    },
    /// The request was sent, and no answer came in time. The request may have been carried out, or may still
    /// be.
    #[error(
        "consensus did not answer within {within:?}; the request may have been carried out \
         (last error: {last})"
    )]
    Unknown {
        /// The caller's deadline.
        within: Duration,
        /// The last error.
        last: String,
    },
    /// Consensus has stopped on this node.
    #[error("consensus has stopped on this node: {0}")]
    Stopped(String),
    /// A change of the voters that is not allowed.
    #[error("this change of the voters is not allowed: {0}")]
    Members(String),
}
