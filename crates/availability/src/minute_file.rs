//! The format of the files that keep minutes, one file for each month.
//!
//! A file is its header, and then records in any order. Several records of one minute are merged. A record is
//! the minute (4 bytes), its flags (1 byte), those of its three numbers that are not 0 (8 bytes each), and a
//! checksum (2 bytes), all with the lowest byte first. A healthy minute takes 15 bytes.

use crate::MinuteRecord;

/// The first bytes of a file, with the version of the format.
pub const MINUTE_FILE_HEADER: &[u8] = b"trine availability 1\n";

const CONNECTED: u8 = 1;
const FAILED: u8 = 1 << 1;
/// The record contains `written`, `waited` or `planned`.
const NUMBERS: [u8; 3] = [1 << 2, 1 << 3, 1 << 4];

/// The content of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinuteFile {
    /// The readable records, each with its minute.
    pub records: Vec<(u64, MinuteRecord)>,
    /// The length of the readable part, in bytes. 0: the header is missing.
    pub length: usize,
    /// What follows the readable part.
    pub end: FileEnd,
}

/// What follows the readable part of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileEnd {
    /// Nothing.
    Complete,
    /// What a power failure leaves: a part of a record, or zeros.
    Torn,
    /// Anything else: the file is damaged, or a newer version of trine has written it.
    Damaged,
}

impl MinuteFile {
    /// Reads the content of a file, as far as it is readable.
    #[must_use]
    pub fn parse(content: &[u8]) -> Self {
        let Some(mut rest) = content.strip_prefix(MINUTE_FILE_HEADER) else {
            let is_torn = MINUTE_FILE_HEADER.starts_with(content) || is_zero(content);
            let end = if is_torn { FileEnd::Torn } else { FileEnd::Damaged };
            return Self { records: Vec::new(), length: 0, end };
        };
        let mut records = Vec::new();
        let end = loop {
            if rest.is_empty() {
                break FileEnd::Complete;
            }
            match parse_record(rest) {
                Parsed::Record(minute, record, after) => {
                    records.push((minute, record));
                    rest = after;
                }
                Parsed::TooShort => break FileEnd::Torn,
                Parsed::Invalid if is_zero(rest) => break FileEnd::Torn,
                Parsed::Invalid => break FileEnd::Damaged,
            }
        };
        Self { records, length: content.len() - rest.len(), end }
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|b| *b == 0)
}

/// Returns the bytes of one record, to be appended to the file of its month.
#[must_use]
pub fn encode_minute(minute: u64, record: &MinuteRecord) -> Vec<u8> {
    let numbers = [record.written, record.waited, record.planned];
    let known = [(CONNECTED, record.connected), (FAILED, record.failed)];
    let flags = known.into_iter().chain(NUMBERS.into_iter().zip(numbers.map(|number| number != 0)));
    let flags = flags.filter(|(_, is_set)| *is_set).fold(0, |all, (flag, _)| all | flag);
    let mut bytes = u32::try_from(minute).unwrap_or(u32::MAX).to_le_bytes().to_vec();
    bytes.push(flags);
    for number in numbers.into_iter().filter(|number| *number != 0) {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend(checksum(&bytes));
    bytes
}

enum Parsed<'a> {
    /// A record, and the bytes after it.
    Record(u64, MinuteRecord, &'a [u8]),
    /// The record is longer than the bytes.
    TooShort,
    /// The flags or the checksum are wrong.
    Invalid,
}

fn parse_record(bytes: &[u8]) -> Parsed<'_> {
    let Some((minute, rest)) = bytes.split_first_chunk::<4>() else { return Parsed::TooShort };
    let Some((&flags, mut rest)) = rest.split_first() else { return Parsed::TooShort };
    let mut numbers = [0; 3];
    for (flag, number) in NUMBERS.into_iter().zip(&mut numbers) {
        if flags & flag != 0 {
            let Some((value, after)) = rest.split_first_chunk::<8>() else { return Parsed::TooShort };
            *number = u64::from_le_bytes(*value);
            rest = after;
        }
    }
    let Some((sum, after)) = rest.split_first_chunk::<2>() else { return Parsed::TooShort };
    let content = bytes.get(..bytes.len() - rest.len()).unwrap_or_default();
    let known = NUMBERS.iter().fold(CONNECTED | FAILED, |all, flag| all | flag);
    if flags & !known != 0 || checksum(content) != *sum {
        return Parsed::Invalid;
    }
    let [written, waited, planned] = numbers;
    let (connected, failed) = (flags & CONNECTED != 0, flags & FAILED != 0);
    let record = MinuteRecord { connected, failed, written, waited, planned };
    Parsed::Record(u32::from_le_bytes(*minute).into(), record, after)
}

fn checksum(content: &[u8]) -> [u8; 2] {
    let [low, high, ..] = crc32fast::hash(content).to_le_bytes();
    [low, high]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> (Vec<(u64, MinuteRecord)>, Vec<u8>) {
        let healthy = MinuteRecord { connected: true, written: 0x0249_2492_4924, ..Default::default() };
        let outage = MinuteRecord { failed: true, waited: u64::MAX >> 4, planned: 1, ..Default::default() };
        let records =
            vec![(29_900_000, healthy), (29_900_001, outage), (29_900_002, MinuteRecord::default())];
        let bytes = records.iter().flat_map(|(minute, record)| encode_minute(*minute, record));
        let file = MINUTE_FILE_HEADER.iter().copied().chain(bytes).collect();
        (records, file)
    }

    #[test]
    fn the_released_bytes_are_written() {
        let (_, file) = example();
        assert_eq!((file.len(), crc32fast::hash(&file)), (66, 0xabfd_37f0), "see docs/formats.md");
    }

    #[test]
    fn records_come_back() {
        let (records, file) = example();
        let (minute, healthy) = &records[0];
        assert_eq!(encode_minute(*minute, healthy).len(), 15);
        assert_eq!(
            MinuteFile::parse(&file),
            MinuteFile { records, length: file.len(), end: FileEnd::Complete }
        );
    }

    #[test]
    fn a_power_failure_costs_only_the_last_records() {
        let (records, file) = example();
        for length in 0..file.len() {
            let cut = &file[..length];
            let parsed = MinuteFile::parse(cut);
            assert_ne!(parsed.end, FileEnd::Damaged, "cut at {length}");
            assert!(records.starts_with(&parsed.records) && parsed.length <= length);
            // A file system may have extended the file before it wrote the content.
            let zeros = [&file[..parsed.length], &[0; 40]].concat();
            assert_eq!(MinuteFile::parse(&zeros).end, FileEnd::Torn, "zeros from {}", parsed.length);
        }
    }

    #[test]
    fn a_changed_byte_is_noticed() {
        let (records, file) = example();
        for place in 0..file.len() {
            let mut damaged = file.clone();
            damaged[place] ^= 0x20;
            let parsed = MinuteFile::parse(&damaged);
            assert_ne!(parsed.end, FileEnd::Complete, "changed at {place}");
            assert!(records.starts_with(&parsed.records));
        }
        let newer = b"trine availability 2\n and more";
        assert_eq!(MinuteFile::parse(newer).end, FileEnd::Damaged);
    }
}
