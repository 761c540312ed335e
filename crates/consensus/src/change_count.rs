//! A second witness of how far a voter's log has come.
//!
//! If the last transaction in redb's file is damaged, redb takes it for one that a power cut has interrupted,
//! and goes back to the one before. An older file has no damage at all. So the log counts its transactions,
//! and after each one the count is appended to another file. This needs no fsync: a count that is lost only
//! demands less of the log.

use trine_platform::{Disk, DiskError};

/// The name of the file.
pub(crate) const COUNT_FILE: &str = "consensus.count";

/// The file begins anew after this many lines.
const MAX_LINES: u64 = 1000;

/// Records that the log of the voter `id` has `count` transactions on disk.
pub(crate) fn record(disk: &dyn Disk, id: u64, count: u64) {
    let emptied = if count.is_multiple_of(MAX_LINES) { disk.remove(COUNT_FILE) } else { Ok(()) };
    // The count is there twice, so that no damage can raise it.
    let line = format!("{id} {count} {count}\n");
    if let Err(error) = emptied.and_then(|()| disk.append(COUNT_FILE, line.as_bytes())) {
        tracing::debug!(%error, "can't record how far the consensus log has come");
    }
}

/// The id and the count in the last intact line.
pub(crate) fn last(disk: &dyn Disk) -> Result<Option<(u64, u64)>, DiskError> {
    let parse = |line: &str| {
        let mut numbers = line.split(' ').map(|number| number.parse::<u64>().ok());
        let (id, count, again) = (numbers.next()??, numbers.next()??, numbers.next()??);
        (count == again).then_some((id, count))
    };
    Ok(String::from_utf8_lossy(&disk.read(COUNT_FILE)?.unwrap_or_default()).lines().rev().find_map(parse))
}
