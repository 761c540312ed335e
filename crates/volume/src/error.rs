//! The errors of a copy of a volume.

use std::io;

use rustix::io::Errno;
use trine_protocol::Epoch;

/// Why an operation on a copy failed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// A file of the copy can't be read or written.
    #[error("can't {action} {place}: {source}")]
    Io {
        /// The action that failed: `read`, `write`, …
        action: &'static str,
        /// Where the copy is.
        place: String,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The copy has lost data that was stored.
    #[error("the copy in {place} is damaged at LSN {lsn}: {what}; rebuild it from another node")]
    Damaged {
        /// Where the copy is.
        place: String,
        /// Bytes of log before the damage.
        lsn: u64,
        /// A description of the damage.
        what: &'static str,
    },
    /// Another version of trine has written the copy. The copy is not damaged.
    #[error("the copy in {place} has files of version {found}; this version of trine knows version {known}")]
    Version {
        /// Where the copy is.
        place: String,
        /// The version of the copy's files.
        found: u32,
        /// The version that this program knows.
        known: u32,
    },
    /// A newer version of trine has written an entry of the log: its checksum is right, but its content is
    /// unknown. The copy is not damaged.
    #[error(
        "the log in {place} has an entry at LSN {lsn} that a newer version of trine has written; install the \
         version that the other nodes run. The copy is kept as it is"
    )]
    NewerLog {
        /// Where the copy is.
        place: String,
        /// Bytes of log before the entry.
        lsn: u64,
    },
    /// Another node does not know this version of the replication's messages.
    #[error(
        "the other node knows version {known} of the replication's messages, but this node sends version \
         {sent}; install the same version of trine on both nodes"
    )]
    MessageVersion {
        /// The version that the other node knows.
        known: u32,
        /// The version that this node sends.
        sent: u32,
    },
    /// There is no volume at this place.
    #[error("there is no volume in {0}")]
    Missing(String),
    /// There is a volume at this place already.
    #[error("there is a volume in {0} already")]
    Exists(String),
    /// An operation is too large for an entry of the log.
    #[error("an operation is too large for the log")]
    TooLarge,
    /// Another node, or a caller, has sent or asked for something invalid.
    #[error("the other node sent {0}")]
    Invalid(&'static str),
    /// An operation fails on this copy, but did not fail on the primary. So the two copies differ.
    #[error(
        "the copy in {place} differs from the primary's copy: the operation that ends at LSN {lsn} fails \
         with {errno}"
    )]
    Diverged {
        /// Where the copy is.
        place: String,
        /// Bytes of log before the end of the operation.
        lsn: u64,
        /// The error of the operation on this copy.
        errno: Errno,
    },
    /// The volume was closed by a caller, or because of an earlier error.
    #[error("the volume is closed")]
    Closed,
    /// The copy can't begin to write the log in this epoch.
    #[error("this copy can't begin to write the log in epoch {0}")]
    PromoteRefused(Epoch),
    /// The log can't be truncated, because the part to remove is applied already.
    #[error("can't truncate the log at LSN {to}: it is applied up to LSN {applied}; rebuild this copy")]
    AlreadyApplied {
        /// Where the log should be truncated, in bytes of log.
        to: u64,
        /// Where the applied part of the log ends, in bytes of log.
        applied: u64,
    },
    /// A log does not lead from the files of a snapshot to a consistent copy.
    #[error("the replay has ended at LSN {lsn}: {why}")]
    Replay {
        /// Bytes of log that were replayed.
        lsn: u64,
        /// The reason.
        why: &'static str,
    },
    /// The disk of a read replica has too little space for more log.
    #[error("the disk of {0} is almost full, so no more log is applied; free some space")]
    NoSpace(String),
    /// A read replica's volume has all the views that it can have.
    #[error("the volume has too many open views; close one of them first")]
    TooManyViews,
    /// The connection to another node failed.
    #[error("the connection to {node} broke: {source}")]
    Connection {
        /// The node's name.
        node: String,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

impl VolumeError {
    /// Whether the disk has too little free space for the operation.
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_disk_full(source))
    }
}

/// Whether the error says that the disk is full.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
