//! Reads the log files of any node.

use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use trine_api::{ApiError, LogKind, LogLines, LogQuery};
use trine_engine_core::common::safe_fs;
use trine_platform::{Blocking, MAX_LOG_SIZE, if_found, shorten};

use crate::shared::{Core, check_member};

const TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_LINES: usize = 100;
const MAX_LINE_BYTES: usize = 8 << 10;

/// A cursor is an offset of this many bits, below a checksum of the file's first line. That line has a
/// timestamp, and stays with its file through a rotation. JavaScript is exact up to 53 bits.
const OFFSET_BITS: u32 = 34;
const CHECKSUM_BITS: u32 = 53 - OFFSET_BITS;

pub(crate) async fn read_log(node: &Core, query: LogQuery) -> Result<LogLines, ApiError> {
    if query.lines > Some(LogQuery::MAX_LINES) {
        return Err(ApiError::wrong_use(format!("ask for at most {} lines", LogQuery::MAX_LINES)));
    }
    // A node that can't join the cluster is the one whose log is needed most.
    if query.node == *node.me() {
        return own_log(node, query).await;
    }
    check_member(&node.state(), Some(query.node.clone()))?;
    let answer = node.peers.call(&query.node, "log/read", &query, TIMEOUT).await;
    answer.unwrap_or_else(|error| Err(ApiError::failed(error.to_string())))
}

pub(crate) async fn own_log(node: &Core, query: LogQuery) -> Result<LogLines, ApiError> {
    let file = if query.log == LogKind::Agent { "log/agent.log" } else { "log/database.log" };
    let (path, name) = (node.config().dir.join(file), query.node.clone());
    let read = Blocking::Threads.run(move || select(&path, &query)).await;
    read.map_err(|error| ApiError::failed(format!("{name} can't read {file}: {error}")))
}

/// Reads the whole lines of a file that follow `after`, and returns the cursor of the first one too. `None`:
/// the file does not exist, or the cursor belongs to another file.
fn read_from(path: &Path, after: Option<u64>) -> io::Result<Option<(u64, Vec<u8>)>> {
    // The database's user could put a link to the agent's key there.
    let Some(mut file) = if_found(safe_fs::open(path))? else { return Ok(None) };
    let (length, mut bytes) = (file.metadata()?.len(), Vec::new());
    BufReader::new((&file).take(MAX_LINE_BYTES as u64)).read_until(b'\n', &mut bytes)?;
    let base = u64::from(crc32fast::hash(&bytes) % (1 << CHECKSUM_BITS)) << OFFSET_BITS;
    let Some(offset) = after.unwrap_or(base).checked_sub(base).filter(|offset| *offset <= length) else {
        return Ok(None);
    };
    let start = offset.max(length.saturating_sub(2 * MAX_LOG_SIZE));
    file.seek(SeekFrom::Start(start))?;
    bytes.clear();
    file.take(length - start).read_to_end(&mut bytes)?;
    // The last line may still be written.
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
    Ok(Some((base + start, bytes)))
}

fn select(path: &Path, query: &LogQuery) -> io::Result<LogLines> {
    let (most, wanted) = (query.lines.unwrap_or(DEFAULT_LINES), query.contains.to_lowercase());
    let matching = |line: &[u8]| {
        let line = String::from_utf8_lossy(line.strip_suffix(b"\n")?);
        line.to_lowercase().contains(&wanted).then(|| shorten(&line, MAX_LINE_BYTES))
    };
    let older = path.with_added_extension("1");
    let mut read = read_from(path, query.after)?;
    if read.is_none() && query.after.is_some() {
        // The log has been rotated. The rest of the older file comes first.
        let rest = read_from(&older, query.after)?.filter(|(_, rest)| !rest.is_empty());
        read = if rest.is_some() { rest } else { read_from(path, None)? };
    }
    let (mut cursor, bytes) = read.unwrap_or_default();
    let whole = bytes.split_inclusive(|byte| *byte == b'\n');
    let mut lines = Vec::new();
    if query.after.is_some() {
        for line in whole {
            if lines.len() == most {
                break;
            }
            cursor += line.len() as u64;
            lines.extend(matching(line));
        }
        return Ok(LogLines { lines, cursor });
    }
    cursor += bytes.len() as u64;
    lines.extend(whole.rev().filter_map(matching).take(most));
    if lines.len() < most {
        let (_, older) = read_from(&older, None)?.unwrap_or_default();
        let older = older.split_inclusive(|byte| *byte == b'\n').rev();
        lines.extend(older.filter_map(matching).take(most - lines.len()));
    }
    lines.reverse();
    Ok(LogLines { lines, cursor })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_log_is_searched_and_followed_across_its_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("database.log");
        let read = |lines, after, contains: &str| {
            let (node, contains) = ("n1".parse().unwrap(), contains.to_owned());
            select(&log, &LogQuery { node, log: LogKind::Database, lines: Some(lines), after, contains })
        };
        assert_eq!(read(5, None, "").unwrap(), LogLines::default());
        fs::write(folder.path().join("database.log.1"), "ERROR one\ntwo\n").unwrap();
        fs::write(&log, b"error \xff\nfour\nfi").unwrap();
        assert_eq!(read(5, None, "Error").unwrap().lines, ["ERROR one", "error \u{fffd}"]);
        let last = read(1, None, "").unwrap();
        assert_eq!(last.lines, ["four"]);
        let mut cursor = last.cursor;
        let mut follow = |lines| {
            let next = read(lines, Some(cursor), "").unwrap();
            cursor = next.cursor;
            next.lines
        };
        fs::write(&log, b"error \xff\nfour\nfive\nsix\n").unwrap();
        assert_eq!(follow(1), ["five"]);
        fs::rename(&log, folder.path().join("database.log.1")).unwrap();
        fs::write(&log, "the new file is already longer than the old one\n").unwrap();
        assert_eq!(follow(5), ["six"]);
        assert_eq!(follow(5), ["the new file is already longer than the old one"]);
        assert_eq!(follow(5), [""; 0]);
        fs::write(&log, "").unwrap();
        assert_eq!(follow(5), [""; 0]);
        fs::write(&log, "new\n").unwrap();
        assert_eq!(follow(5), ["new"]);
        fs::remove_file(&log).unwrap();
        std::os::unix::fs::symlink(folder.path().join("database.log.1"), &log).unwrap();
        assert!(read(5, None, "").is_err());
    }
}
