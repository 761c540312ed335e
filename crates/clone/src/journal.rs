//! The durable list of the ranges that are no longer missing.
//!
//! Each record is five numbers of 8 bytes: the file, the start and the end of a range, the length of the
//! journal that was durable before this record, and a checksum. A crash can damage only the records of the
//! last append, which was never acknowledged. The fourth number tells this from damage to older records.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::CloneError;

const RECORD_BYTES: usize = 40;

/// A range of a file, with the file's number in the backup.
pub(crate) type FileRange = (usize, Range<u64>);

#[derive(Debug)]
pub(crate) struct Journal {
    file: File,
    length: u64,
}

impl Journal {
    /// Opens an existing journal, and cuts off what a crash has left of the last append.
    pub(crate) fn open(path: &Path) -> Result<(Self, Vec<FileRange>), CloneError> {
        let mut bytes = Vec::new();
        let opened = File::options().read(true).write(true).open(path);
        let file = opened.and_then(|mut file| file.read_to_end(&mut bytes).map(|_| file));
        let file = file.map_err(CloneError::file("read", path))?;
        let records = || bytes.as_chunks().0.iter().map(decode);
        let ranges: Vec<FileRange> = records().map_while(|record| Some(record?.0)).collect();
        let length = (ranges.len() * RECORD_BYTES) as u64;
        if records().flatten().any(|(_, durable)| durable > length) {
            return Err(CloneError::damaged(path, "a record has the wrong checksum"));
        }
        file.set_len(length).and_then(|()| file.sync_all()).map_err(CloneError::file("write", path))?;
        Ok((Self { file, length }, ranges))
    }

    /// Adds ranges, durably. After an error, the journal must be opened again.
    pub(crate) fn append(&mut self, ranges: &[FileRange]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(ranges.len() * RECORD_BYTES);
        for (number, range) in ranges {
            let fields = [*number as u64, range.start, range.end, self.length].map(u64::to_le_bytes);
            bytes.extend_from_slice(fields.as_flattened());
            bytes.extend_from_slice(&xxh3_64(fields.as_flattened()).to_le_bytes());
        }
        self.file.write_all_at(&bytes, self.length)?;
        self.file.sync_data()?;
        self.length += bytes.len() as u64;
        Ok(())
    }
}

/// Returns the range, and the length of the journal that was durable before it.
fn decode(record: &[u8; RECORD_BYTES]) -> Option<(FileRange, u64)> {
    let (fields, checksum) = record.split_last_chunk::<8>()?;
    let &[number, start, end, durable] = fields.as_chunks::<8>().0 else { return None };
    let [number, start, end, durable] = [number, start, end, durable].map(u64::from_le_bytes);
    let range = (usize::try_from(number).ok()?, start..end);
    (xxh3_64(fields).to_le_bytes() == *checksum).then_some((range, durable))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_released_record_is_read() {
        let fields = [1_u64, 2, 3, 40].map(u64::to_le_bytes).concat();
        let record = [&fields[..], &xxh3_64(&fields).to_le_bytes()].concat();
        assert_eq!(decode(&record.try_into().unwrap()), Some(((1, 2..3), 40)), "see docs/formats.md");
    }

    #[test]
    fn only_the_last_append_may_be_damaged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let ranges = [(1, 0..5), (2, 3..4), (3, 7..9)];
        let (mut journal, _) = Journal::open(file.path()).unwrap();
        journal.append(&ranges[..1]).unwrap();
        journal.append(&ranges[1..]).unwrap();
        let intact = fs::read(file.path()).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            fs::write(file.path(), flipped).unwrap();
            let found = Journal::open(file.path()).ok().map(|(_, found)| found);
            assert_eq!(found.as_deref(), (at >= RECORD_BYTES).then(|| &ranges[..at / RECORD_BYTES]), "{at}");
        }
    }
}
