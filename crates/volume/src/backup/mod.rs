//! Backups of a volume: its acknowledged log, snapshots of its files, and the replay that joins both.
//!
//! A snapshot reads the objects while they change. This does no harm, for the same reason as after a crash:
//! each byte is what the last operation on it has written, and every later operation is in the log.

mod log;
mod replay;
mod snapshot;

pub use replay::LogReplay;
pub(crate) use replay::{ReplayObserver, failed};
pub use snapshot::{SnapshotChunk, VolumeSnapshot};

/// The file of a snapshot with the checkpoint at its start. A copy's checkpoint has another name, so the
/// files of a snapshot never count as a copy.
const START_FILE: &str = "snapshot.checkpoint";

/// The file of a snapshot with the LSN that a replay must reach: a u64, little-endian.
const END_FILE: &str = "snapshot.end";

/// One of these two files while a read replica writes it anew.
const NEW_FILE: &str = "snapshot.new";

/// Converts a length of something that is in memory.
pub(crate) fn to_index(length: u64) -> usize {
    usize::try_from(length).unwrap_or(usize::MAX)
}
