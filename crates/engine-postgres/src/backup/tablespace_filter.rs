//! Keeps a replay away from the folders of the original's tablespaces.
//!
//! The record of `create tablespace` has an absolute path. This folder may be missing, or in use by the
//! cluster that the log comes from, and no setting maps it to another one. So the path is made empty before
//! PostgreSQL sees the record. The replay then creates the tablespace within the data directory.

use crc::{CRC_32_ISCSI, Crc};

use super::wal::WalLayout;

static CRC_32C: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);

/// The place of `xlp_rem_len` in the header of a page: what is left of a record of an earlier page.
const REMAINING: u64 = 16;
/// The places of `xl_info`, `xl_rmid` and `xl_crc` in the header of a record, and the size of this header.
const INFO: u64 = 16;
const MANAGER: u64 = 17;
const CHECKSUM: usize = 20;
const HEADER: usize = 24;
/// `RM_TBLSPC_ID`. Its operation 0 is `XLOG_TBLSPC_CREATE`.
const TABLESPACE_MANAGER: u8 = 5;
/// A path has at most 1024 bytes, so no record of a tablespace is longer.
const MAX_LENGTH: u64 = 1100;
/// Each record begins at a multiple of this.
const ALIGNMENT: u64 = 8;

/// Passes the log through. No offset changes.
#[derive(Debug)]
pub(super) struct TablespaceFilter {
    layout: WalLayout,
    /// The beginning of a record that can't be judged yet.
    pub(super) held: Vec<u8>,
    /// The offset of `held`.
    start: u64,
    /// The offset of the next record or page.
    next: u64,
}

impl TablespaceFilter {
    /// `start` is the beginning of a page.
    pub(super) fn new(layout: WalLayout, start: u64) -> Self {
        Self { layout, held: Vec::new(), start, next: start }
    }

    /// Takes the next bytes of the log. Returns those that PostgreSQL may see, with each whole record.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(bytes);
        while let Some(next) = self.step() {
            self.next = next;
        }
        let rest = self.held.split_off(self.index(self.next).min(self.held.len()));
        self.start += self.held.len() as u64;
        std::mem::replace(&mut self.held, rest)
    }

    /// Passes one record, or the beginning of a page. Each page says where its first record is, so a record
    /// that a crash has cut off misleads no further. `None`: more bytes are needed.
    fn step(&mut self) -> Option<u64> {
        let (at, layout) = (self.next, self.layout);
        let page_end = (at + 1).next_multiple_of(layout.page);
        let after = |from: u64, length: u64| page_end.min(from + length.next_multiple_of(ALIGNMENT));
        if at.is_multiple_of(layout.page) {
            return Some(after(layout.next_record(at), self.number(at + REMAINING)?));
        }
        let length = self.number(at)?;
        if length < HEADER as u64 {
            return Some(page_end);
        }
        if length <= MAX_LENGTH && self.byte(MANAGER)? == TABLESPACE_MANAGER && self.byte(INFO)? >> 4 == 0 {
            let record = (0..length).map(|place| self.byte(place)).collect::<Option<Vec<u8>>>()?;
            for (place, byte) in (0..).zip(without_path(record).unwrap_or_default()) {
                let index = self.index_in_record(place);
                *self.held.get_mut(index)? = byte;
            }
        }
        Some(after(at, length))
    }

    fn index(&self, offset: u64) -> usize {
        usize::try_from(offset - self.start).unwrap_or(usize::MAX)
    }

    /// Where the next record has its byte number `place`, after the headers of the pages that it crosses.
    fn index_in_record(&self, place: u64) -> usize {
        self.index(self.layout.advance(self.next, place + 1) - 1)
    }

    fn byte(&self, place: u64) -> Option<u8> {
        self.held.get(self.index_in_record(place)).copied()
    }

    fn number(&self, offset: u64) -> Option<u64> {
        Some(u32::from_ne_bytes(*self.held.get(self.index(offset)..)?.first_chunk()?).into())
    }
}

/// `None`: the record is damaged, and must stay so.
fn without_path(mut record: Vec<u8>) -> Option<Vec<u8>> {
    if record.get(CHECKSUM..HEADER)? != checksum(&record)? {
        return None;
    }
    // The tags are `XLR_BLOCK_ID_*`: the top transaction, the origin, and two forms of the data's length.
    let mut at = HEADER;
    let data = loop {
        match record.get(at)? {
            252 => at += 5,
            253 => at += 3,
            254 => break at + 5,
            _ => break at + 2,
        }
    };
    // The path follows the number of the tablespace.
    record.get_mut(data + size_of::<u32>()..)?.fill(0);
    let sum = checksum(&record)?;
    record.get_mut(CHECKSUM..HEADER)?.copy_from_slice(&sum);
    Some(record)
}

fn checksum(record: &[u8]) -> Option<[u8; 4]> {
    Some(CRC_32C.checksum(&[record.get(HEADER..)?, record.get(..CHECKSUM)?].concat()).to_ne_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAYOUT: WalLayout = WalLayout { segment: 512, page: 256 };

    fn record(manager: u8, path: &[u8]) -> Vec<u8> {
        let mut record = [&[0; HEADER][..], &[253, 1, 0, 255, 0, 1, 2, 3, 4], path].concat();
        let length = record.len() as u32;
        record[..4].copy_from_slice(&length.to_ne_bytes());
        record[MANAGER as usize] = manager;
        let sum = checksum(&record).unwrap();
        record[CHECKSUM..HEADER].copy_from_slice(&sum);
        record
    }

    fn log(records: &[&[u8]]) -> Vec<u8> {
        let mut log = Vec::new();
        for record in records {
            log.resize(log.len().next_multiple_of(8), 0);
            for (place, byte) in record.iter().enumerate() {
                let at = log.len();
                log.resize(LAYOUT.next_record(at as u64) as usize, 0);
                if log.len() > at && place > 0 {
                    log[at + 16..][..4].copy_from_slice(&((record.len() - place) as u32).to_ne_bytes());
                }
                log.push(*byte);
            }
        }
        log
    }

    #[test]
    fn only_the_path_changes_wherever_pages_and_pieces_end() {
        let (create, emptied) = (record(5, b"/mnt/fast\0"), record(5, &[0; 10]));
        let mut damaged = create.clone();
        damaged[35] ^= 1;
        for (before, piece) in (0..600).step_by(7).flat_map(|before| [1, 50, 999].map(|n| (before, n))) {
            // A row may look like a record.
            let row = record(10, &[&vec![5; before][..], &create].concat());
            let mut filter = TablespaceFilter::new(LAYOUT, 0);
            let given = log(&[&row, &damaged, &create]);
            let passed: Vec<u8> = given.chunks(piece).flat_map(|bytes| filter.push(bytes)).collect();
            assert_eq!(passed, log(&[&row, &damaged, &emptied]), "{before} {piece}");
        }
    }
}
