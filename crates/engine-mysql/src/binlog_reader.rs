//! The one reader of binary logs and relay logs. It tells what a crash has left unfinished from damage.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crc32fast::Hasher;
use trine_engine_core::common::safe_fs;

use crate::binlog_format::{CRC_RESIDUE, HEADER, MAGIC, has_checksums, kind};

/// How many bytes of an event's body are looked at, at most: enough for a list of GTIDs, and for a statement.
pub(crate) const MAX_BODY: usize = 1 << 20;
/// The least that a disk writes or loses at once, in bytes.
const SECTOR: u64 = 512;

/// The events whose checksums are checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Checked {
    All,
    /// A relay log mixes the events of two servers' files, and not all of them have a checksum.
    Transactions,
    Nothing,
}

/// Reads a file event by event.
#[derive(Debug)]
pub(crate) struct EventFile<R = BufReader<File>> {
    input: R,
    pub(crate) checked: Checked,
    has_checksums: bool,
    /// The header of the next event, if it is read already.
    next_header: Option<[u8; HEADER]>,
    /// The offset of the next event.
    pub(crate) at: u64,
    /// The beginning of the last event's body.
    pub(crate) body: Vec<u8>,
    /// Whether the events have ended because only zeros follow. A power loss leaves such space.
    pub(crate) ends_with_zeros: bool,
}

impl EventFile {
    pub(crate) fn open(path: &Path, checked: Checked) -> io::Result<Self> {
        Self::new(BufReader::with_capacity(1 << 16, safe_fs::open(path)?), checked)
    }

    pub(crate) fn file(&self) -> &File {
        self.input.get_ref()
    }

    /// Goes on with the event at the offset `at`. The format event must have been read.
    pub(crate) fn seek(&mut self, at: u64) -> io::Result<()> {
        (self.at, self.next_header) = (self.input.seek(SeekFrom::Start(at))?, None);
        Ok(())
    }
}

impl<R: BufRead> EventFile<R> {
    fn new(mut input: R, checked: Checked) -> io::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        let there = fill(&mut input, &mut magic)?;
        let ends_with_zeros = !MAGIC.starts_with(magic.get(..there).unwrap_or_default());
        if ends_with_zeros {
            only_zeros(&magic, &mut input, "it is encrypted, or not a binlog")?;
        }
        let (at, body) = (MAGIC.len() as u64, Vec::new());
        Ok(Self { input, checked, has_checksums: false, next_header: None, at, body, ends_with_zeros })
    }

    /// Returns the kind of the next event, which need not be complete. `None`: no whole header follows.
    pub(crate) fn next_kind(&mut self) -> io::Result<Option<u8>> {
        let mut header = [0; HEADER];
        if self.next_header.is_none() && fill(&mut self.input, &mut header)? == HEADER {
            self.next_header = Some(header);
        }
        Ok(self.next_header.map(|header| header[4]))
    }

    /// Reads the next event. `None`: there is none, or it is unfinished. The file can't be read any further
    /// then.
    ///
    /// # Errors
    /// The file can't be read. [`io::ErrorKind::InvalidData`]: it is damaged or encrypted.
    pub(crate) fn next_event(&mut self) -> io::Result<Option<Event>> {
        self.next_kind()?;
        let (Some(header), at) = (self.next_header.take(), self.at) else { return Ok(None) };
        let Some(event) = Event::parse(&header) else {
            // The zeros may begin anywhere before the length.
            return self.end_at_zeros(&header[9..], &format!("there is no event at byte {at}"));
        };
        let is_checked = match self.checked {
            _ if !self.has_checksums || event.kind == kind::FORMAT => false,
            Checked::All => true,
            Checked::Transactions => !kind::OF_NO_TRANSACTION.contains(&event.kind),
            Checked::Nothing => false,
        };
        let (mut sum, mut rest, mut tail) = (Hasher::new(), event.length, Vec::new());
        sum.update(&header);
        self.body.clear();
        while rest > 0 {
            let piece = self.input.fill_buf()?;
            let piece = piece.get(..rest).unwrap_or(piece);
            if piece.is_empty() {
                return cut_off(&[&header[..], &self.body, &tail].concat(), at).map(|()| None);
            }
            if is_checked {
                sum.update(piece);
            }
            let (begin, end) = piece.split_at(piece.len().min(MAX_BODY - self.body.len()));
            self.body.extend_from_slice(begin);
            if tail.len() > 2 * MAX_BODY {
                tail.drain(..MAX_BODY);
            }
            tail.extend_from_slice(end);
            let length = piece.len();
            self.input.consume(length);
            rest -= length;
        }
        if is_checked && sum.finalize() != CRC_RESIDUE {
            let last_byte = tail.last().or(self.body.last()).copied();
            let damaged = format!("the event at byte {at} is damaged: its checksum is wrong");
            return self.end_at_zeros(last_byte.as_slice(), &damaged);
        }
        match event.kind {
            kind::MARIADB_ENCRYPTION => return Err(invalid("it is encrypted")),
            kind::FORMAT => self.has_checksums = has_checksums(&self.body),
            _ => {}
        }
        self.at += (HEADER + event.length) as u64;
        Ok(Some(event))
    }

    /// Reads the first event, and returns all its bytes if it is a format event.
    pub(crate) fn format_event(&mut self) -> io::Result<Option<Vec<u8>>> {
        let event = self.next_event()?.filter(|event| event.kind == kind::FORMAT);
        Ok(event.map(|event| [&event.header[..], &self.body].concat()))
    }

    fn end_at_zeros(&mut self, begun: &[u8], otherwise: &str) -> io::Result<Option<Event>> {
        only_zeros(begun, &mut self.input, otherwise)?;
        self.ends_with_zeros = true;
        Ok(None)
    }
}

/// Returns where the events of a log's last file end: at the end of the file, at an unfinished event, or at a
/// hole. A power loss can leave later blocks on the disk without earlier ones. The database flushes a file
/// when it closes it, so a hole in an earlier file is damage.
///
/// # Errors
/// The file can't be read or understood.
pub(crate) fn end_of_events(file: &Path) -> io::Result<u64> {
    let (input, mut end) = (safe_fs::open(file)?, MAGIC.len() as u64);
    match each_event(file, |event, _| end += (HEADER + event.length) as u64) {
        Err(error) if error.kind() != io::ErrorKind::InvalidData || !has_hole_after(&input, end) => {
            Err(error)
        }
        _ => Ok(end),
    }
}

/// Whether a hole explains that the event at `end` can't be read.
fn has_hole_after(input: &File, end: u64) -> bool {
    let mut header = [0; HEADER];
    let event = input.read_exact_at(&mut header, end).ok().and_then(|()| Event::parse(&header));
    let event_end = end + (HEADER + event.map_or(0, |event| event.length)) as u64;
    if input.read_exact_at(&mut [0], event_end - 1).is_err() {
        // Zeros make no event longer. Those that follow a damaged length may be the users' data.
        return false;
    }
    // A flush ends between two events. The hole begins there, or with a later sector of the broken event,
    // or it has taken the event's checksum.
    let sectors = ((end + 1).next_multiple_of(SECTOR)..event_end).step_by(SECTOR as usize);
    let is_hole = |at: u64| {
        let mut rest = vec![0; (SECTOR - at % SECTOR) as usize];
        input.read_exact_at(&mut rest, at).is_ok() && rest.iter().all(|byte| *byte == 0)
    };
    [end, event_end - 4].into_iter().chain(sectors).any(is_hole)
}

/// Calls `visit` for each event of a file, up to the first event that is cut off.
///
/// # Errors
/// The file can't be read. [`io::ErrorKind::InvalidData`]: the file is not empty, and is not a log that can
/// be understood.
pub(crate) fn each_event(file: &Path, visit: impl FnMut(&Event, &[u8])) -> io::Result<()> {
    let named = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", file.display()));
    safe_fs::open(file)
        .and_then(|input| events_in(BufReader::with_capacity(1 << 16, input), visit))
        .map_err(named)
}

/// Like [`each_event`], for the bytes of a file.
pub(crate) fn events_in(input: impl BufRead, mut visit: impl FnMut(&Event, &[u8])) -> io::Result<()> {
    let mut file = EventFile::new(input, Checked::Transactions)?;
    while let Some(event) = file.next_event()? {
        visit(&event, &file.body);
    }
    Ok(())
}

/// Succeeds if a crash can have cut off the event at byte `at`, which is longer than the rest of its file.
/// `rest` has the beginning and the end of that rest.
///
/// If the file ends with a whole event, this one or a later one, the length is damaged instead.
fn cut_off(rest: &[u8], at: u64) -> io::Result<()> {
    let is_whole = |start: usize| {
        let Some((header, body)) = rest.get(start..).and_then(<[u8]>::split_first_chunk::<HEADER>) else {
            return false;
        };
        let length = u32::try_from(HEADER + body.len()).unwrap_or_default().to_le_bytes();
        (start == 0 || header[9..13] == length)
            && crc32fast::hash(&[&header[..9], &length, &header[13..], body].concat()) == CRC_RESIDUE
    };
    if (0..rest.len()).any(is_whole) {
        return Err(invalid(&format!("the event at byte {at} is damaged: its length is wrong")));
    }
    Ok(())
}

pub(crate) fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Succeeds if `begun` and everything after it are zeros. A power loss leaves such space, which was never
/// written to. Otherwise returns an error with the text `otherwise`.
fn only_zeros(begun: &[u8], input: &mut impl BufRead, otherwise: &str) -> io::Result<()> {
    let mut zeros = begun.iter().all(|b| *b == 0);
    while zeros {
        let piece = input.fill_buf()?;
        if piece.is_empty() {
            return Ok(());
        }
        zeros = piece.iter().all(|b| *b == 0);
        let length = piece.len();
        input.consume(length);
    }
    Err(invalid(otherwise))
}

/// Reads until the buffer is full or the file ends. Returns the number of bytes that were read.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match input.read(rest) {
            Ok(0) => break,
            Ok(more) => filled += more,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(filled)
}

pub(crate) struct Event {
    header: [u8; HEADER],
    pub(crate) kind: u8,
    pub(crate) server: u32,
    /// The length of the event's body, in bytes.
    pub(crate) length: usize,
}

impl Event {
    fn parse(header: &[u8; HEADER]) -> Option<Self> {
        let number = |at: usize| header.get(at..at + 4)?.try_into().ok().map(u32::from_le_bytes);
        let whole = usize::try_from(number(9)?).ok()?;
        Some(Self {
            header: *header,
            kind: header[4],
            server: number(5)?,
            length: whole.checked_sub(HEADER)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog_format::new_event;

    /// If it were taken for the end of the file, the acknowledged transactions after it would be lost.
    #[test]
    fn a_damaged_length_is_no_unfinished_event() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let begun = [&MAGIC[..], &new_event(kind::FORMAT, &[1; 80], true)].concat();
        let commit = new_event(kind::XID, &[1; 8], true);
        for size in [9, 2000, MAX_BODY - 40, 5 * MAX_BODY] {
            let rows = new_event(30, &vec![0; size], true);
            let whole = [&begun[..], &rows, &commit].concat();
            for at in [begun.len(), begun.len() + rows.len()] {
                let mut damaged = whole.clone();
                damaged[at + 12] ^= 0x40;
                std::fs::write(file.path(), &damaged).unwrap();
                let why = end_of_events(file.path()).unwrap_err().to_string();
                assert!(why.ends_with(&format!("byte {at} is damaged: its length is wrong")), "{why}");
            }
            std::fs::write(file.path(), &whole[..whole.len() - commit.len() - 1]).unwrap();
            assert_eq!(end_of_events(file.path()).unwrap(), begun.len() as u64);
        }
    }
}
