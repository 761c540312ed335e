//! Reads the transactions after a number from the files of the binary log.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trine_engine_core::{LargeTransaction, LogRead};
use trine_store::{LogHistory, LoggedTransaction, MAX_PIECE_BYTES, MAX_PIECE_TRANSACTIONS, TransactionBatch};

use super::log_file::{Extent, LogFile, LogFormat};
use crate::dialect::Dialect;
use crate::log_end::{self, count_of, epoch_of};
use crate::replication::binlogs_in;

/// What is to be read.
#[derive(Debug)]
pub(super) struct LogRequest {
    /// The folder of the files.
    pub(super) data: PathBuf,
    /// The id of the database's process. Another process may have cut or replaced the files.
    pub(super) process: u32,
    pub(super) format: LogFormat,
    pub(super) history: LogHistory,
    /// The last transaction that is not wanted.
    pub(super) from: u64,
    /// The last transaction that is wanted.
    pub(super) to: u64,
    /// The last transaction that this node has.
    pub(super) end: u64,
}

/// What was read.
#[derive(Debug)]
pub(super) struct FoundLog {
    pub(super) log: LogRead,
    /// The last transaction that comes with events that a restore refuses.
    pub(super) last_with_foreign_events: Option<u64>,
}

impl From<LogRead> for FoundLog {
    fn from(log: LogRead) -> Self {
        Self { log, last_with_foreign_events: None }
    }
}

/// A place between two transactions.
#[derive(Clone, Debug)]
struct Bookmark {
    path: PathBuf,
    /// The transaction before the place.
    last: u64,
    /// The offset in the file.
    at: u64,
    /// The transaction after the place, if it is known.
    next: Option<Extent>,
}

/// Reads the binary log. Remembers where the last read began and ended, so that neither the next read nor a
/// repeated one searches a file.
#[derive(Debug, Default)]
pub(super) struct BinlogReader {
    process: u32,
    bookmarks: Vec<Bookmark>,
}

impl BinlogReader {
    /// Reads at most one piece, from one file. This blocks.
    ///
    /// # Errors
    /// The folder or a file can't be read. What is in a damaged file counts as gone.
    pub(super) fn read(&mut self, request: &LogRequest) -> io::Result<FoundLog> {
        if std::mem::replace(&mut self.process, request.process) != request.process {
            self.bookmarks.clear();
        }
        // The listing comes first. So each file but the last is complete when it is read.
        let files = binlogs_in(&request.data)?;
        let mut bookmark = self.bookmarks.iter().find(|mark| mark.last == request.from).cloned();
        bookmark.take_if(|mark| !files.contains(&mark.path));
        let first = match &bookmark {
            Some(mark) => files.iter().position(|path| *path == mark.path),
            // The file with the transaction `from` may end with foreign events, so the search begins there.
            None => file_after(&files, &request.format, request.from.saturating_sub(1))?.or(file_after(
                &files,
                &request.format,
                request.from,
            )?),
        };
        let Some(first) = first else { return Ok(LogRead::Gone.into()) };
        for (index, path) in files.iter().enumerate().skip(first) {
            let is_last = index + 1 == files.len();
            match self.read_file(path, bookmark.take(), is_last, request) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                // The number of the next file's first transaction shows whether anything is lost.
                Err(error) if is_lost(&error) => {
                    tracing::warn!(file = %path.display(), %error, "can't read a file of the binlog");
                    if is_last {
                        return Ok(LogRead::Gone.into());
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(LogRead::NotYet.into())
    }

    /// `None`: the file has no transaction after `request.from`.
    fn read_file(
        &mut self,
        path: &Path,
        bookmark: Option<Bookmark>,
        is_last: bool,
        request: &LogRequest,
    ) -> io::Result<Option<FoundLog>> {
        let Some(mut file) = LogFile::open(path, &request.format)? else { return Ok(None) };
        let mut next = match bookmark {
            Some(Bookmark { next: Some(next), .. }) => {
                file.seek(next.bytes.end, next.number)?;
                Some(next)
            }
            Some(Bookmark { at, last, .. }) => {
                file.seek(at, last)?;
                file.next_transaction(request.end)?
            }
            None => file.next_transaction(request.end)?,
        };
        while next.as_ref().is_some_and(|extent| extent.number <= request.from) {
            next = file.next_transaction(request.end)?;
        }
        let Some(first) = next else {
            // No transaction in this file takes these events to the store.
            return Ok((file.ends_with_foreign_events && !is_last).then(|| LogRead::Gone.into()));
        };
        if !request.history.contains(log_end::position(first.number)) {
            // This node has to drop the end of its log, or knows a newer primary.
            return Ok(Some(LogRead::NotYet.into()));
        }
        if !is_successor(request.format.dialect(), &request.history, request.from, first.number) {
            return Ok(Some(LogRead::Gone.into()));
        }
        let extents = fill_piece(&mut file, first.clone(), request);
        let mark = |last, at, next| Bookmark { path: path.to_owned(), last, at, next };
        self.bookmarks = vec![mark(request.from, first.bytes.start, Some(first))];
        self.bookmarks.extend(extents.last().map(|last| mark(last.number, last.bytes.end, None)));
        let last_with_foreign_events = extents.iter().rfind(|e| e.has_foreign_events).map(|e| e.number);
        Ok(Some(FoundLog { log: load(&file, &extents)?, last_with_foreign_events }))
    }
}

impl LogFormat {
    fn dialect(&self) -> Dialect {
        match self {
            Self::MariaDb => Dialect::MariaDb,
            Self::MySql { .. } => Dialect::MySql,
        }
    }
}

/// Whether the transaction `next` directly follows the offset `last` in the log of `history`.
pub(super) fn is_successor(dialect: Dialect, history: &LogHistory, last: u64, next: u64) -> bool {
    let first_count = match dialect {
        Dialect::MariaDb => 0,
        Dialect::MySql => count_of(last) + 1,
    };
    let begins_epoch = count_of(next) == first_count
        && history.earlier.iter().any(|end| end.offset == last)
        && history.epoch_before(last.saturating_add(1)) == epoch_of(next);
    next > last && (next - last == 1 || begins_epoch)
}

/// The index of the last file that begins at or before the offset `from`.
pub(super) fn file_after(files: &[PathBuf], format: &LogFormat, from: u64) -> io::Result<Option<usize>> {
    for (index, path) in files.iter().enumerate().rev() {
        match LogFile::open(path, format) {
            Ok(Some(file)) if file.last <= from => return Ok(Some(index)),
            Err(error) if !is_lost(&error) => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}

/// MariaDB: whether events of another domain follow `end`, the last transaction in `folder`. This blocks.
pub(super) fn has_events_after(folder: &Path, end: u64) -> io::Result<bool> {
    let (files, format) = (binlogs_in(folder)?, LogFormat::MariaDb);
    for path in files.iter().skip(file_after(&files, &format, end.saturating_sub(1))?.unwrap_or(0)) {
        let Some(mut file) = LogFile::open(path, &format)? else { continue };
        while file.next_transaction(end)?.is_some() {}
        if file.ends_with_foreign_events {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the file was purged, or is damaged.
fn is_lost(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

fn size(extent: &Extent) -> u64 {
    extent.bytes.end - extent.bytes.start
}

/// Returns `first`, and the transactions after it that fit into the same piece.
fn fill_piece(file: &mut LogFile, first: Extent, request: &LogRequest) -> Vec<Extent> {
    let shared = request.history.shared_with(epoch_of(first.number)).unwrap_or(0);
    // After a jump of the numbers, this limit is below the first transaction.
    let limit =
        request.to.min(request.end).min(shared).min(request.from.saturating_add(MAX_PIECE_TRANSACTIONS));
    let (mut last, mut bytes) = (first.number, size(&first));
    let mut extents = vec![first];
    // The next read meets an error again, and deals with it.
    while last < limit
        && let Ok(Some(next)) = file.next_transaction(last + 1)
        && next.number == last + 1
        && bytes + size(&next) <= MAX_PIECE_BYTES as u64
    {
        (last, bytes) = (next.number, bytes + size(&next));
        extents.push(next);
    }
    extents
}

fn load(log: &LogFile, extents: &[Extent]) -> io::Result<LogRead> {
    let header = log.format_event.clone();
    if let [only] = extents
        && size(only) > MAX_PIECE_BYTES as u64
    {
        let (file, rest) = (Arc::new(log.file().try_clone()?), only.bytes.clone());
        return Ok(LogRead::LargeTransaction(LargeTransaction { number: only.number, header, file, rest }));
    }
    let read = |extent: &Extent| {
        let mut bytes = vec![0; usize::try_from(size(extent)).map_err(io::Error::other)?];
        log.file().read_exact_at(&mut bytes, extent.bytes.start)?;
        Ok(LoggedTransaction { number: extent.number, bytes })
    };
    let transactions = extents.iter().map(read).collect::<io::Result<_>>()?;
    Ok(LogRead::Transactions(TransactionBatch { header, transactions }))
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Epoch, Position};

    use super::super::testing::{at, mariadb_rows, mariadb_start};
    use super::*;

    /// Epoch 2 ends with its transaction 3, and epoch 4 follows.
    fn history() -> LogHistory {
        LogHistory { earlier: vec![Position { epoch: Epoch(2), offset: at(2, 3) }], epoch: Epoch(4) }
    }

    fn file(before: u64, numbers: &[u64]) -> Vec<u8> {
        [mariadb_start(before)]
            .into_iter()
            .chain(numbers.iter().map(|n| mariadb_rows(*n, 10)))
            .flatten()
            .collect()
    }

    /// Reads until there is nothing more. Returns the numbers of each piece, and the last answer.
    fn pieces(files: &[Vec<u8>], mut from: u64) -> (Vec<Vec<u64>>, LogRead) {
        let folder = tempfile::tempdir().unwrap();
        for (bytes, number) in files.iter().zip(1..) {
            std::fs::write(folder.path().join(format!("binlog.{number:06}")), bytes).unwrap();
        }
        let (mut reader, mut all) = (BinlogReader::default(), Vec::new());
        loop {
            let (data, format, end) = (folder.path().to_owned(), LogFormat::MariaDb, at(4, 9999));
            let request = LogRequest { data, process: 1, format, history: history(), from, to: end, end };
            let numbers: Vec<u64> = match reader.read(&request).unwrap().log {
                LogRead::Transactions(batch) => {
                    let numbers = batch.transactions.iter().map(|t| t.number).collect();
                    assert_eq!(reader.read(&request).unwrap().log, LogRead::Transactions(batch), "again");
                    numbers
                }
                LogRead::LargeTransaction(large) => vec![large.number],
                last => return (all, last),
            };
            from = *numbers.last().unwrap();
            all.push(numbers);
        }
    }

    #[test]
    fn the_first_transaction_of_an_epoch_has_a_piece_of_its_own() {
        let files =
            [file(0, &[at(2, 1), at(2, 2)]), file(at(2, 2), &[at(2, 3), at(4, 0), at(4, 1), at(4, 2)])];
        let expected = vec![vec![at(2, 2)], vec![at(2, 3)], vec![at(4, 0)], vec![at(4, 1), at(4, 2)]];
        assert_eq!(pieces(&files, at(2, 1)), (expected, LogRead::NotYet));
        assert_eq!(pieces(&files, at(4, 0) - 1).0, [[at(4, 0), at(4, 1), at(4, 2)]]);
    }

    #[test]
    fn no_transaction_is_left_out() {
        let is_gone = |file| pieces(&[file], at(2, 1)) == (Vec::new(), LogRead::Gone);
        assert!(is_gone(file(at(2, 2), &[at(2, 3)])), "purged");
        assert!(is_gone(file(0, &[at(2, 3)])), "a new copy");
        assert!(is_gone(file(0, &[at(2, 1), at(4, 0)])), "the end of an epoch");
        assert_eq!(pieces(&[file(0, &[at(4, 1)])], at(2, 3)).1, LogRead::Gone, "the beginning of an epoch");
    }

    #[test]
    fn what_the_history_does_not_contain_is_not_read() {
        let stale = [file(0, &[at(2, 2), at(2, 3), at(2, 4)])];
        assert_eq!(pieces(&stale, at(2, 1)), (vec![vec![at(2, 2), at(2, 3)]], LogRead::NotYet));
    }

    #[test]
    fn the_end_of_a_file_that_a_crash_has_torn_is_passed() {
        for rest in [mariadb_rows(at(2, 3), 10)[..50].to_vec(), vec![0; 50]] {
            let files = [[file(0, &[at(2, 2)]), rest].concat(), file(at(2, 2), &[at(2, 3)])];
            assert_eq!(pieces(&files, at(2, 1)).0, [[at(2, 2)], [at(2, 3)]]);
        }
    }

    #[test]
    fn pieces_keep_their_limits() {
        let many: Vec<u64> = (1..=MAX_PIECE_TRANSACTIONS + 1).map(|count| at(4, count)).collect();
        let lengths: Vec<usize> = pieces(&[file(0, &many)], at(4, 0)).0.iter().map(Vec::len).collect();
        assert_eq!(lengths, [many.len() - 1, 1]);
        let large =
            [file(0, &[at(4, 1)]), mariadb_rows(at(4, 2), MAX_PIECE_BYTES), mariadb_rows(at(4, 3), 1)];
        assert_eq!(pieces(&[large.concat()], at(4, 0)).0, [[at(4, 1)], [at(4, 2)], [at(4, 3)]]);
    }
}
