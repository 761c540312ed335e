//! How much of its log a primary still has.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use super::rejoin::parse_wal_file;
use crate::timeline::TimelineHistory;

/// The offset from which on the primary whose WAL files are in the folder `wal` can send its log. The log
/// ends at `end`, and `segment` is the size of a WAL file in bytes. `None`: the files do not show this
/// offset.
///
/// # Errors
/// The folder can't be read.
pub(crate) fn read(wal: &Path, line: &TimelineHistory, end: u64, segment: u64) -> io::Result<Option<u64>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(wal)? {
        files.extend(entry?.file_name().to_str().and_then(|name| parse_wal_file(name, segment)));
    }
    Ok(find(&files, line, end, segment))
}

/// Like [`read`]. `files` has the timeline and the number of each WAL file.
fn find(files: &BTreeSet<(u64, u64)>, line: &TimelineHistory, end: u64, segment: u64) -> Option<u64> {
    let begins = std::iter::once(0).chain(line.forks.iter().map(|f| f.end));
    let ends = line.forks.iter().map(|f| (f.epoch.0, f.end)).chain([(line.timeline, end)]);
    let parts: Vec<(u64, (u64, u64))> = begins.zip(ends).collect();
    let mut start = None;
    let mut next = line.timeline;
    for (begin, (timeline, end)) in parts.into_iter().rev() {
        let last = end.checked_div(segment)?;
        for number in (begin / segment..=end.saturating_sub(1) / segment).rev() {
            // A new timeline begins with a copy of the file in which the one before ends. PostgreSQL sends
            // this copy.
            let sent = if number == last { next } else { timeline };
            if !files.contains(&(sent, number)) {
                return start;
            }
            start = Some(begin.max(number * segment));
        }
        next = timeline;
    }
    start
}

#[cfg(test)]
mod tests {
    use trine_engine_core::Fork;
    use trine_protocol::Epoch;

    use super::*;

    fn start(files: &[(u64, u64)], forks: &[(u64, u64)], timeline: u64, end: u64) -> Option<u64> {
        let forks = forks.iter().map(|&(epoch, end)| Fork { epoch: Epoch(epoch), end }).collect();
        find(&files.iter().copied().collect(), &TimelineHistory { timeline, forks }, end, 100)
    }

    #[test]
    fn the_log_begins_after_the_last_file_that_is_missing() {
        assert_eq!(start(&[(1, 0), (1, 1), (1, 2)], &[], 1, 250), Some(0));
        assert_eq!(start(&[(1, 2), (1, 3), (1, 4)], &[], 1, 350), Some(200));
        assert_eq!(start(&[(1, 0), (1, 2)], &[], 1, 250), Some(200));
        // The next file is made when something is written to it.
        assert_eq!(start(&[(1, 1)], &[], 1, 200), Some(100));
        assert_eq!(start(&[], &[], 1, 250), None);
    }

    #[test]
    fn a_file_is_sent_from_the_next_timeline() {
        let forks = [(1, 150), (5, 170), (6, 320)];
        let all = [(1, 0), (5, 1), (6, 1), (6, 2), (7, 3)];
        assert_eq!(start(&all, &forks, 7, 350), Some(0));
        // This primary was copied in epoch 6. Who has only the log of epoch 1 would need a file of epoch 5.
        assert_eq!(start(&[(6, 1), (6, 2), (7, 3)], &forks, 7, 350), Some(150));
        assert_eq!(start(&[(7, 3)], &forks, 7, 350), Some(300));
    }
}
