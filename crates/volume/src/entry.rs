//! The format of an entry in the log.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::Op;

/// The size of an entry's header in bytes: the length of the body (4) and the checksum (8).
pub(crate) const HEADER: usize = 12;

/// The largest body, in bytes. The largest operation is a write, and the mount sends at most 1 MiB in one
/// write.
pub(crate) const MAX_BODY: usize = 4 << 20;

/// A mark in the log, between two entries: the LSN (the number of bytes of log before the mark), and the
/// checksum of the entry that ends there.
///
/// An entry's checksum is a hash of its content *and of the previous entry's checksum*. So two logs with the
/// same checksum at the same LSN are identical up to there. What an older log has left on the disk never
/// looks like the next entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogMark {
    /// The LSN: the number of bytes of log before this mark.
    pub lsn: u64,
    /// The checksum of the entry that ends here. At the start of the log, this is the volume's identity.
    pub check: u64,
}

/// The place of an entry in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EntrySpan {
    /// Bytes of log before the entry.
    pub(crate) from: u64,
    /// The mark at the end of the entry.
    pub(crate) end: LogMark,
}

/// The header of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    /// The length of the body, in bytes.
    pub(crate) length: usize,
    pub(crate) check: u64,
}

impl Header {
    /// Reads a header. Returns `None` if the bytes are not a header.
    pub(crate) fn parse(bytes: &[u8; HEADER]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (check, _) = rest.split_first_chunk::<8>()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        // An entry is never empty. Zeros mark the end of the log.
        let sound = (1..=MAX_BODY).contains(&length);
        sound.then(|| Self { length, check: u64::from_le_bytes(*check) })
    }

    /// Whether the header belongs to this body, if the previous entry has the checksum `before`.
    pub(crate) fn fits(&self, before: u64, body: &[u8]) -> bool {
        self.length == body.len() && self.check == checksum(before, body)
    }
}

fn checksum(before: u64, body: &[u8]) -> u64 {
    xxh3_64_with_seed(body, before)
}

/// Writes an entry into `buffer`, which is cleared first. Returns the mark at the end of the entry, or `None`
/// if the entry is too large.
pub(crate) fn encode(op: &Op<'_>, after: LogMark, buffer: &mut Vec<u8>) -> Option<LogMark> {
    buffer.clear();
    buffer.resize(HEADER, 0);
    postcard::to_extend(op, buffer).ok()?;
    let body = buffer.get(HEADER..)?;
    if body.len() > MAX_BODY {
        return None;
    }
    let (length, check) = (u32::try_from(body.len()).ok()?, checksum(after.check, body));
    let header = length.to_le_bytes().into_iter().chain(check.to_le_bytes());
    for (to, from) in buffer.iter_mut().zip(header) {
        *to = from;
    }
    Some(LogMark { lsn: after.lsn + buffer.len() as u64, check })
}

/// The complete and valid entries at the start of `bytes`, which follow the mark `at`.
pub(crate) struct Entries<'a> {
    bytes: &'a [u8],
    at: LogMark,
}

impl<'a> Entries<'a> {
    pub(crate) fn new(bytes: &'a [u8], at: LogMark) -> Self {
        Self { bytes, at }
    }

    /// The length of the next entry in bytes, including its header. `None` if the header is incomplete or
    /// invalid.
    pub(crate) fn next_length(&self) -> Option<usize> {
        let header = Header::parse(self.bytes.first_chunk::<HEADER>()?)?;
        Some(HEADER + header.length)
    }
}

impl<'a> Iterator for Entries<'a> {
    /// The body of an entry, and the mark at the end of the entry.
    type Item = (&'a [u8], LogMark);

    fn next(&mut self) -> Option<Self::Item> {
        let header = Header::parse(self.bytes.first_chunk::<HEADER>()?)?;
        let body = self.bytes.get(HEADER..HEADER + header.length)?;
        if !header.fits(self.at.check, body) {
            return None;
        }
        self.bytes = self.bytes.get(HEADER + header.length..)?;
        self.at = LogMark { lsn: self.at.lsn + (HEADER + header.length) as u64, check: header.check };
        Some((body, self.at))
    }
}

/// Decodes the operation in an entry's body.
///
/// # Errors
/// The body is not an operation of this version of the log.
pub(crate) fn decode(body: &[u8]) -> Result<Op<'_>, impl std::error::Error + use<>> {
    // Further bytes are a field of a newer version. Without it, the operation would have another effect.
    postcard::from_bytes_exact(body)
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;
    use crate::{FileTime, Ino};

    const START: LogMark = LogMark { lsn: 0, check: 77 };

    fn write(data: &[u8]) -> Op<'_> {
        Op::Write { ino: Ino(9), offset: 4096, data: Cow::Borrowed(data), at: FileTime { secs: 1, nanos: 2 } }
    }

    #[test]
    fn what_is_written_is_read_back() {
        let (mut log, mut buffer) = (Vec::new(), Vec::new());
        let ops = [write(b"one"), Op::Barrier, write(&[7; 100_000])];
        let mut at = START;
        for op in &ops {
            at = encode(op, at, &mut buffer).unwrap();
            log.extend_from_slice(&buffer);
        }
        let read: Vec<(Op<'_>, LogMark)> =
            Entries::new(&log, START).map(|(b, m)| (decode(b).unwrap(), m)).collect();
        assert_eq!(read.iter().map(|(op, _)| op.clone()).collect::<Vec<_>>(), ops);
        assert_eq!(read.last().unwrap().1, at);
        assert_eq!(at.lsn, log.len() as u64);
        // The data is borrowed, not copied.
        assert!(matches!(&read[0].0, Op::Write { data: Cow::Borrowed(_), .. }));
    }

    #[test]
    fn what_follows_another_log_is_no_entry() {
        let mut buffer = Vec::new();
        encode(&Op::Barrier, START, &mut buffer).unwrap();
        assert_eq!(Entries::new(&buffer, LogMark { check: 78, ..START }).count(), 0);
        assert_eq!(Entries::new(&buffer, START).count(), 1);
        for bit in 0..buffer.len() * 8 {
            let mut torn = buffer.clone();
            torn[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Entries::new(&torn, START).count(), 0, "bit {bit}");
        }
        for length in 0..buffer.len() {
            assert_eq!(Entries::new(&buffer[..length], START).count(), 0);
        }
    }

    #[test]
    fn a_body_can_be_anything() {
        for length in 0..40 {
            for byte in 0..=255 {
                let _ = decode(&vec![byte; length]);
            }
        }
    }
}
