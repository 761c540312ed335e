//! Reads as much of the binary log's format as is needed to find the last complete transaction in a file: the
//! headers of the events, and the GTIDs. The database itself can't be asked: it deletes its relay log when it
//! starts.

use std::io;
use std::path::Path;

use trine_engine_core::common::safe_fs;

use super::gtid::{DOMAIN, Gtid};
use crate::binlog_format::{HEADER, MAGIC, kind};
use crate::binlog_reader::{Event, each_event, events_in, invalid};
use crate::log_end::count_of;

/// The flags of a transaction with only one event: a DDL statement (`FL_STANDALONE`), or the end of a
/// prepared transaction (`FL_COMPLETED_XA`).
const SINGLE_EVENT: u8 = 1 | 128;

/// Returns the last transaction of the cluster's domain that is complete in this file, and not after `limit`.
/// An event that is cut off ends the search, as it ends the database's own recovery.
///
/// # Errors
/// The file can't be read or understood. Then it is unknown which transactions it has.
pub(crate) fn last_complete(file: &Path, limit: u64) -> io::Result<Option<Gtid>> {
    let mut found = TransactionScan { limit, ..TransactionScan::default() };
    each_event(file, |event, body| found.add(event, body))?;
    Ok(found.last)
}

/// Returns where a file has its format events, and the complete transactions after `done` up to `limit`.
/// Advances `done`.
///
/// # Errors
/// The file can't be read or understood, or a transaction is missing. The applier would not notice that.
pub(crate) fn parts_to_apply(
    file: &Path,
    done: &mut u64,
    limit: u64,
) -> io::Result<Vec<std::ops::Range<u64>>> {
    let mut found = TransactionScan { limit, ..TransactionScan::default() };
    let (mut at, mut parts, mut open) = (MAGIC.len() as u64, Vec::new(), Vec::new());
    let mut gap = None;
    each_event(file, |event, body| {
        let part = at..at + (HEADER + event.length) as u64;
        at = part.end;
        match event.kind {
            kind::FORMAT => parts.push(part),
            kind::MARIADB_GTID => open = Vec::from([part]),
            kind if kind::OF_NO_TRANSACTION.contains(&kind) => {}
            _ => open.push(part),
        }
        found.add(event, body);
        if let Some(last) = found.last.filter(|last| last.number > *done) {
            gap = gap.or((last.number - *done > 1 && count_of(last.number) > 0).then_some(*done));
            *done = last.number;
            parts.append(&mut open);
        }
    })?;
    gap.map_or(Ok(parts), |gap| Err(invalid(&format!("the binlog lacks the transactions after {gap}"))))
}

/// Returns the first log file that the database's recovery would search for uncommitted transactions, as this
/// file names it.
///
/// # Errors
/// The file can't be read or understood.
pub(crate) fn checkpoint(file: &Path) -> io::Result<Option<String>> {
    let mut named = None;
    each_event(file, |event, body| named = file_named(event, body).or(named.take()))?;
    Ok(named)
}

fn file_named(event: &Event, body: &[u8]) -> Option<String> {
    let length =
        u32::from_le_bytes(*body.first_chunk().filter(|_| event.kind == kind::MARIADB_CHECKPOINT)?) as usize;
    body.get(4..4 + length).map(|name| String::from_utf8_lossy(name).into_owned())
}

/// Moves the rest of a transaction from the beginning of a relay log file to the end of the file before it,
/// durably. Returns whether there was such a rest.
///
/// A relay log file begins within a transaction if the connection broke there, or if the file before was
/// full. The transaction's beginning is in the file before, or in an earlier one if the transaction is long.
/// So the caller begins with the last file. Read alone, the rest would be taken for a transaction without a
/// GTID.
///
/// If the file before does not end within a transaction, the rest is deleted. Either the file with the
/// beginning is gone, because everything that began in it is applied. Or an earlier call, which was
/// interrupted, has moved the rest already.
///
/// # Errors
/// A file can't be read, understood, or written.
pub(crate) fn move_rest(file: &Path, before: Option<&Path>) -> io::Result<bool> {
    let (mut at, mut kept, mut rest, mut begin) = (MAGIC.len(), Vec::new(), Vec::new(), None);
    each_event(file, |event, _| {
        let end = at + HEADER + event.length;
        match event.kind {
            _ if begin.is_some() => {}
            kind::MARIADB_GTID => begin = Some(at),
            kind if kind::OF_NO_TRANSACTION.contains(&kind) => kept.push(at..end),
            _ => rest.push(at..end),
        }
        at = end;
    })?;
    if rest.is_empty() {
        return Ok(false);
    }
    let bytes = safe_fs::read(file)?;
    // An incomplete event at the end of the file stays where it is.
    kept.push(begin.unwrap_or(at)..bytes.len());
    let all = |parts: Vec<std::ops::Range<usize>>| -> Vec<u8> {
        parts.into_iter().flat_map(|part| bytes.get(part).unwrap_or_default()).copied().collect()
    };
    if let Some(before) = before {
        add_rest(before, &all(rest))?;
    }
    safe_fs::write(file, &[&MAGIC[..], &all(kept)].concat(), 0o600, None, true)?;
    Ok(true)
}

/// Adds the rest of a transaction to the file that has its beginning. Removes an incomplete event at the end
/// of that file.
fn add_rest(file: &Path, rest: &[u8]) -> io::Result<()> {
    // A file without a beginning may be in the middle of the transaction.
    let middle = Gtid { domain: u32::MAX, server: 0, number: 0 };
    let mut found = TransactionScan { open: Some((middle, false)), ..TransactionScan::default() };
    let mut end = MAGIC.len();
    each_event(file, |event, body| {
        end += HEADER + event.length;
        found.add(event, body);
    })?;
    if found.open.is_none() {
        return Ok(());
    }
    let mut bytes = safe_fs::read(file)?;
    bytes.truncate(end);
    if bytes.ends_with(rest) {
        // An earlier call was interrupted after this step.
        return Ok(());
    }
    bytes.extend_from_slice(rest);
    safe_fs::write(file, &bytes, 0o600, None, true)
}

/// Fuzz target, see `fuzz/`: reads the bytes as a file. The first half never has a later transaction than the
/// whole.
pub(crate) fn fuzz(bytes: &[u8]) {
    let last = |bytes: &[u8]| {
        let mut found = TransactionScan { limit: u64::MAX, ..TransactionScan::default() };
        let read = events_in(bytes, |event, body| {
            let _ = file_named(event, body);
            found.add(event, body);
        });
        read.map(|()| found.last.map(|gtid| gtid.number))
    };
    let (begun, _) = bytes.split_at(bytes.len() / 2);
    match (last(begun), last(bytes)) {
        (Ok(begun), Ok(whole)) => assert!(begun <= whole),
        // The half may end with the image of an event within another one.
        (Err(error), Ok(_)) => assert!(error.to_string().ends_with("its length is wrong")),
        (_, Err(_)) => {}
    }
}

#[derive(Default)]
struct TransactionScan {
    limit: u64,
    last: Option<Gtid>,
    /// The transaction that has begun and not ended, and whether it has only one event.
    open: Option<(Gtid, bool)>,
}

impl TransactionScan {
    fn add(&mut self, event: &Event, body: &[u8]) {
        match (event.kind, self.open) {
            (kind::MARIADB_GTID, _) => self.open = parse_gtid(event.server, body),
            (kind, Some((gtid, is_single))) if ends_transaction(kind, body, is_single) => self.complete(gtid),
            _ => {}
        }
    }

    fn complete(&mut self, gtid: Gtid) {
        self.open = None;
        if gtid.domain == DOMAIN
            && gtid.number <= self.limit
            && self.last.is_none_or(|l| l.number < gtid.number)
        {
            self.last = Some(gtid);
        }
    }
}

/// Reads a GTID event, whose body has a number, a domain and flags. Returns the GTID, and whether the
/// transaction has only one event.
fn parse_gtid(server: u32, body: &[u8]) -> Option<(Gtid, bool)> {
    let number = u64::from_le_bytes(body.get(..8)?.try_into().ok()?);
    let domain = u32::from_le_bytes(body.get(8..12)?.try_into().ok()?);
    Some((Gtid { domain, server, number }, is_single_statement(body)))
}

/// Returns whether the GTID event with this body begins a transaction of one statement.
pub(crate) fn is_single_statement(body: &[u8]) -> bool {
    body.get(12).is_some_and(|flags| flags & SINGLE_EVENT != 0)
}

/// Returns whether an event is the last one of its transaction.
pub(crate) fn ends_transaction(kind: u8, body: &[u8], is_single: bool) -> bool {
    match kind {
        kind::XID | kind::XA_PREPARE => true,
        kind::QUERY => is_single || is_transaction_end(body),
        kind::MARIADB_COMPRESSED_QUERY => is_single,
        _ => false,
    }
}

/// Reads a list of GTIDs: a number of entries, whose upper four bits are flags, and for each entry a domain,
/// a server and a transaction's number. The cluster writes in domain 0.
pub(crate) fn last_in_gtid_list(body: &[u8]) -> Option<u64> {
    let count = u32::from_le_bytes(*body.first_chunk()?) & 0x0fff_ffff;
    let entries = body.get(4..)?.as_chunks::<16>().0.iter().take(count as usize);
    let numbers = entries.filter(|entry| entry.starts_with(&[0; 4])).filter_map(|entry| {
        let number = entry.get(8..)?.first_chunk()?;
        Some(u64::from_le_bytes(*number))
    });
    Some(numbers.max().unwrap_or(0))
}

/// Returns whether a query event is the `COMMIT` or `ROLLBACK` that ends a transaction on non-transactional
/// tables. The statement is at the end of the body, or before a checksum.
fn is_transaction_end(body: &[u8]) -> bool {
    let ends_with =
        |body: &[u8]| [b"\0COMMIT".as_slice(), b"\0ROLLBACK"].iter().any(|word| body.ends_with(word));
    ends_with(body) || body.len().checked_sub(4).and_then(|n| body.get(..n)).is_some_and(ends_with)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog_reader::{MAX_BODY, end_of_events};

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut e = vec![0; 4];
        e.push(kind);
        e.extend(7_u32.to_le_bytes());
        e.extend(u32::try_from(HEADER + body.len()).unwrap().to_le_bytes());
        e.extend([0; 6]);
        e.extend(body);
        e
    }

    fn gtid_event(number: u64, flags: u8) -> Vec<u8> {
        event(
            kind::MARIADB_GTID,
            &[&number.to_le_bytes()[..], &0_u32.to_le_bytes(), &[flags], &[0; 6]].concat(),
        )
    }

    fn last(bytes: &[u8]) -> Option<u64> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        last_complete(file.path(), u64::MAX).unwrap().map(|g| g.number)
    }

    #[test]
    fn what_is_cut_off_does_not_count() {
        let rows = event(30, &[1; 100]);
        let parts = [
            MAGIC.to_vec(),
            gtid_event(5, 0),
            rows.clone(),
            event(kind::XID, &[0; 8]),
            gtid_event(6, SINGLE_EVENT),
            event(kind::QUERY, b"xxxx\0drop table t"),
            gtid_event(7, 0),
            event(kind::QUERY, b"xxxx\0insert into myisam"),
            event(kind::QUERY, b"xxxx\0COMMIT1234"),
            gtid_event(8, 0),
            rows,
            gtid_event(8, SINGLE_EVENT),
            event(kind::MARIADB_GTID_LIST, &[0; 4]),
        ];
        let log = parts.concat();
        let end_of = |n: usize| parts[..n].concat().len();
        for cut in 0..=log.len() {
            let expected = match cut {
                c if c < end_of(4) => None,
                c if c < end_of(6) => Some(5),
                c if c < end_of(9) => Some(6),
                _ => Some(7),
            };
            assert_eq!(last(&log[..cut]), expected, "cut at {cut}");
        }
    }

    /// An earlier file of the relay log is short or missing.
    #[test]
    fn nothing_is_applied_across_a_gap() {
        use crate::backup::testing::{at, mariadb_rows, mariadb_start};
        let file = tempfile::NamedTempFile::new().unwrap();
        let rows = [at(2, 6), at(4, 0), at(4, 1)].map(|number| mariadb_rows(number, 9)).concat();
        std::fs::write(file.path(), [mariadb_start(0), rows].concat()).unwrap();
        assert!(parts_to_apply(file.path(), &mut at(2, 5), u64::MAX).is_ok());
        assert!(parts_to_apply(file.path(), &mut at(2, 4), u64::MAX).is_err());
    }

    /// Standbys acknowledge prepared transactions, too, and their later commit or rollback.
    #[test]
    fn what_was_prepared_counts() {
        let prepared =
            [MAGIC.to_vec(), gtid_event(5, 64), event(30, &[1; 9]), event(kind::XA_PREPARE, &[0; 9])];
        assert_eq!(last(&prepared[..3].concat()), None);
        assert_eq!(last(&prepared.concat()), Some(5));
        let done = [gtid_event(6, 128), event(kind::QUERY, b"xxxx\0XA COMMIT X'61',X'',1")];
        assert_eq!(last(&[prepared.concat(), done.concat()].concat()), Some(6));
    }

    #[test]
    fn up_to_a_limit_and_from_a_checkpoint() {
        let named = |name: &str| {
            let length = u32::try_from(name.len()).unwrap().to_le_bytes();
            event(kind::MARIADB_CHECKPOINT, &[&length[..], name.as_bytes(), &[1, 2, 3, 4]].concat())
        };
        let commit = event(kind::XID, &[0; 8]);
        let parts = [
            MAGIC.to_vec(),
            named("binlog.000006"),
            gtid_event(5, 0),
            commit.clone(),
            named("binlog.000007"),
            gtid_event(6, 0),
            commit,
        ];
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), parts.concat()).unwrap();
        let last = |limit| last_complete(file.path(), limit).unwrap().map(|g| g.number);
        assert_eq!((last(u64::MAX), last(6), last(5), last(4)), (Some(6), Some(6), Some(5), None));
        assert_eq!(checkpoint(file.path()).unwrap().as_deref(), Some("binlog.000007"));
        std::fs::write(file.path(), parts[..1].concat()).unwrap();
        assert_eq!(checkpoint(file.path()).unwrap(), None);
    }

    /// The database's user can put a link to any file in the place of a log file.
    #[test]
    fn links_are_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let (target, link) = (folder.path().join("target"), folder.path().join("received.000001"));
        let log = [&MAGIC[..], &gtid_event(5, 0), &event(kind::XID, &[0; 8])].concat();
        std::fs::write(&target, &log).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert!(last_complete(&target, u64::MAX).unwrap().is_some());
        assert!(last_complete(&link, u64::MAX).is_err() && checkpoint(&link).is_err());
        assert!(move_rest(&link, None).is_err() && add_rest(&link, b"rest").is_err());
        assert_eq!(std::fs::read(&target).unwrap(), log);
    }

    /// A transaction whose rest is in the next file becomes complete again.
    #[test]
    fn the_rest_of_a_transaction_goes_to_its_beginning() {
        let (format, rotate) = (event(15, &[0; 90]), event(4, b"binlog.000001"));
        let (rows, commit) = (event(30, &[1; 50]), event(kind::XID, &[0; 8]));
        let begun = [MAGIC.to_vec(), format.clone(), gtid_event(5, 0), rows.clone()].concat();
        let after = [gtid_event(6, 0), rows.clone(), commit.clone()].concat();
        let rest = [rows.clone(), commit.clone()].concat();
        let second = [MAGIC.to_vec(), format.clone(), rest.clone(), rotate.clone(), after.clone()].concat();
        let (one, two) = (tempfile::NamedTempFile::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(one.path(), [&begun[..], &rows[..7]].concat()).unwrap();
        assert!(!move_rest(one.path(), None).unwrap());
        // The second pass repeats a call that was interrupted before it wrote the second file.
        for _ in 0..2 {
            std::fs::write(two.path(), &second).unwrap();
            assert!(move_rest(two.path(), Some(one.path())).unwrap());
            assert_eq!(std::fs::read(one.path()).unwrap(), [&begun[..], &rest].concat());
            let left = [&MAGIC[..], &format, &rotate, &after].concat();
            assert_eq!(std::fs::read(two.path()).unwrap(), left);
        }
        assert!(!move_rest(two.path(), Some(one.path())).unwrap());
        assert_eq!(last_complete(one.path(), u64::MAX).unwrap().map(|g| g.number), Some(5));
    }

    /// A transaction that is longer than a file is complete again, too.
    #[test]
    fn the_rest_of_a_transaction_in_three_files_goes_to_its_beginning() {
        let (format, commit) = (event(15, &[0; 90]), event(kind::XID, &[0; 8]));
        let rows = |n: u8| event(30, &[n; 50]);
        let next = [gtid_event(6, 0), rows(4), commit.clone()].concat();
        let parts = [
            [MAGIC.to_vec(), format.clone(), gtid_event(5, 0), rows(1)].concat(),
            [MAGIC.to_vec(), format.clone(), rows(2)].concat(),
            [MAGIC.to_vec(), format.clone(), rows(3), commit.clone(), next.clone()].concat(),
        ];
        let files = parts.each_ref().map(|part| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), part).unwrap();
            file
        });
        for at in (0..files.len()).rev() {
            let before = at.checked_sub(1).map(|before| files[before].path());
            assert_eq!(move_rest(files[at].path(), before).unwrap(), at > 0);
        }
        let read = files.each_ref().map(|file| std::fs::read(file.path()).unwrap());
        assert_eq!(read[0], [&parts[0][..], &rows(2), &rows(3), &commit].concat());
        assert_eq!(read[1], [&MAGIC[..], &format].concat());
        assert_eq!(read[2], [&MAGIC[..], &format, &next].concat());
    }

    fn why_unreadable(bytes: &[u8]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let (last, first) = (last_complete(file.path(), u64::MAX), checkpoint(file.path()));
        assert!(first.is_err() && move_rest(file.path(), None).is_err());
        assert_eq!(std::fs::read(file.path()).unwrap(), bytes, "it is left as it was");
        let why = last.unwrap_err().to_string();
        assert!(why.contains(file.path().to_str().unwrap()), "{why}");
        why
    }

    /// If such a file were taken for an empty one, acknowledged transactions would be lost.
    #[test]
    fn what_cant_be_understood_is_not_empty() {
        assert!(why_unreadable(b"not a log at all, but long enough for a header").contains("binlog"));
        assert!(why_unreadable(&[&MAGIC[..], &[0; 300], b"x"].concat()).contains("no event at byte 4"));
        let encrypted = [&MAGIC[..], &event(15, &[0; 90]), &event(164, &[1; 17]), &[0xa5; 300]].concat();
        assert!(why_unreadable(&encrypted).contains("encrypted"));
        // Space that was never written to, and files that have just begun.
        for nothing in [&b""[..], &MAGIC[..2], &MAGIC, &[0; 300], &[&MAGIC[..], &[0; 300]].concat()] {
            assert_eq!(last(nothing), None);
        }
    }

    #[test]
    fn damage_is_noticed_by_the_checksum() {
        let summed = |kind: u8, body: &[u8]| {
            let mut event = event(kind, &[body, &[0; 4]].concat());
            let end = event.len() - 4;
            let sum = crc32fast::hash(&event[..end]).to_le_bytes();
            event[end..].copy_from_slice(&sum);
            event
        };
        let gtid = [&5_u64.to_le_bytes()[..], &[0; 4], &[0; 7]].concat();
        let long = vec![7; 3 * MAX_BODY];
        let begun =
            [&MAGIC[..], &summed(15, &[&[0; 90][..], &[1]].concat()), &summed(kind::MARIADB_GTID, &gtid)]
                .concat();
        let mut log = [&begun[..], &summed(30, &long), &summed(kind::XID, &[0; 8])].concat();
        assert_eq!(last(&log), Some(5));
        // A power loss can leave zeros from any byte on that was not flushed.
        let next = summed(30, &[1; 9]);
        for written in 0..next.len() {
            assert_eq!(last(&[&log, &next[..written], &[0; 99]].concat()), Some(5));
        }
        // It can also leave a hole before blocks that have reached the disk.
        let end = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), bytes).unwrap();
            end_of_events(file.path()).ok().map(|end| usize::try_from(end).unwrap())
        };
        let (whole, block) =
            ([&log[..], &summed(30, &long), &next].concat(), log.len().next_multiple_of(4096));
        for hole in [log.len()..block, block..block + 4096, block + 4096..block + 4608] {
            let mut holed = whole.clone();
            holed[hole].fill(0);
            assert_eq!(end(&holed), Some(log.len()));
        }
        assert_eq!(end(&whole), Some(whole.len()));
        log[begun.len() + 2 * MAX_BODY] ^= 1;
        assert_eq!(end(&log), None, "a wrong bit is no hole");
        assert!(why_unreadable(&log).contains(&format!("the event at byte {} is damaged", begun.len())));
    }
}
