//! The log as bytes in WAL files.

use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use trine_engine_core::LogRead;
use trine_engine_core::common::safe_fs;
use trine_platform::if_found;
use trine_store::LogHistory;

/// The size of the header of a file's first page, and of the other pages (`XLogLongPageHeaderData`).
const LONG_HEADER: u64 = 40;
const SHORT_HEADER: u64 = 24;
/// The place of `xlp_pageaddr` in the header: the page's own offset in the log.
const PAGE_ADDRESS: std::ops::Range<usize> = 8..16;
/// The size of a record's header (`XLogRecord`). No record is shorter.
const RECORD_HEADER: u64 = 24;

/// The sizes of a WAL file and of its pages, in bytes. Both are powers of two.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WalLayout {
    pub(crate) segment: u64,
    pub(crate) page: u64,
}

impl WalLayout {
    /// The offset of the first byte of the file that contains `offset`.
    pub(crate) fn segment_start(self, offset: u64) -> u64 {
        offset - offset % self.segment
    }

    /// The name of the file that contains `offset`. A new timeline begins with a copy of the file in which
    /// the old timeline ends, so the name has the timeline of the file's last byte.
    pub(super) fn file_name(self, history: &LogHistory, offset: u64) -> String {
        self.file_of_timeline(history.epoch_before(self.segment_start(offset) + self.segment).0, offset)
    }

    /// The files that begin at `start`, oldest first: one for each timeline that has log there. Each comes
    /// with the number of bytes before the end of its timeline.
    pub(super) fn files(self, history: &LogHistory, start: u64) -> Vec<(String, u64)> {
        let forks = history.earlier.iter().map(|end| end.offset.saturating_sub(start));
        let mut lengths: Vec<u64> = forks.filter(|length| (1..self.segment).contains(length)).collect();
        lengths.dedup();
        let file = |length| (self.file_of_timeline(history.epoch_before(start + length).0, start), length);
        lengths.into_iter().chain([self.segment]).map(file).collect()
    }

    /// The offset of the first byte of the file with this name.
    pub(crate) fn file_start(self, name: &str) -> Option<u64> {
        let number = |place| u64::from_str_radix(name.get(place)?, 16).ok();
        Some((number(8..16)? << 32) + number(16..24)? * self.segment)
    }

    pub(crate) fn file_of_timeline(self, timeline: u64, offset: u64) -> String {
        format!("{timeline:08X}{:08X}{:08X}", offset >> 32, (offset & 0xFFFF_FFFF) / self.segment)
    }

    /// Reads from `from` up to `to`, or up to the end of the file.
    pub(super) fn read(self, path: &Path, from: u64, to: u64) -> io::Result<LogRead> {
        Ok(if_found(self.read_if_present(path, from, to))?.unwrap_or(LogRead::Gone))
    }

    fn read_if_present(self, path: &Path, from: u64, to: u64) -> io::Result<LogRead> {
        let start = self.segment_start(from);
        let to = to.min(start + self.segment);
        let file = safe_fs::open(path)?;
        let (mut header, mut bytes) = ([0; PAGE_ADDRESS.end], vec![0; to_index(to - from)?]);
        file.read_exact_at(&mut header, 0)?;
        file.read_exact_at(&mut bytes, from - start)?;
        // PostgreSQL reuses an old file under a new name, perhaps while the file is read here.
        let has_its_name = safe_fs::open(path)?.metadata()?.ino() == file.metadata()?.ino();
        let is_this_log = page_address(&header) == Some(start) && self.pages_fit(from, &bytes)?;
        Ok(if has_its_name && is_this_log { LogRead::Bytes(bytes) } else { LogRead::Gone })
    }

    /// Whether each page in `bytes` names its own offset. The pages after a switch to the next file are zero.
    fn pages_fit(self, from: u64, bytes: &[u8]) -> io::Result<bool> {
        let first = from.next_multiple_of(self.page);
        let pages = bytes.get(to_index(first - from)?..).unwrap_or_default().chunks(to_index(self.page)?);
        let offsets = (0..).map(|number| first + number * self.page);
        Ok(pages
            .zip(offsets)
            .all(|(page, offset)| page_address(page).is_none_or(|at| at == offset || at == 0)))
    }

    /// The offset of the record that follows a record that ends at `end`.
    pub(super) fn next_record(self, end: u64) -> u64 {
        match end {
            _ if end.is_multiple_of(self.segment) => end + LONG_HEADER,
            _ if end.is_multiple_of(self.page) => end + SHORT_HEADER,
            _ => end,
        }
    }

    /// The offset at which a record ends that begins at `start`, and has `length` bytes without the headers
    /// of the pages that it crosses. `None`: no record has this length.
    pub(super) fn record_end(self, start: u64, length: u32) -> Option<u64> {
        (u64::from(length) >= RECORD_HEADER).then(|| self.advance(start, length.into()))
    }

    /// The offset after `left` more bytes of a record.
    pub(super) fn advance(self, mut at: u64, mut left: u64) -> u64 {
        loop {
            let room = self.page - at % self.page;
            if left <= room {
                return at + left;
            }
            left -= room;
            at = self.next_record(at + room);
        }
    }
}

pub(super) fn page_address(page: &[u8]) -> Option<u64> {
    Some(u64::from_ne_bytes(page.get(PAGE_ADDRESS)?.try_into().ok()?))
}

pub(super) fn to_index(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Epoch, Position};

    use super::*;

    const LAYOUT: WalLayout = WalLayout { segment: 1024, page: 256 };

    fn file_of(start: u64) -> Vec<u8> {
        let mut bytes = vec![7; 1024];
        for page in 0..4 {
            bytes[page * 256 + 8..][..8].copy_from_slice(&(start + page as u64 * 256).to_ne_bytes());
        }
        bytes
    }

    #[test]
    fn a_reused_file_is_not_taken_for_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wal");
        assert_eq!(LAYOUT.read(&path, 2100, 2200).unwrap(), LogRead::Gone);
        std::fs::write(&path, file_of(2048)).unwrap();
        assert_eq!(LAYOUT.read(&path, 2100, 9999).unwrap(), LogRead::Bytes(file_of(2048)[52..].to_vec()));
        assert_eq!(LAYOUT.read(&path, 4100, 4200).unwrap(), LogRead::Gone);
        std::fs::write(&path, [&file_of(2048)[..512], &file_of(1024)[512..]].concat()).unwrap();
        assert_eq!(LAYOUT.read(&path, 2100, 3000).unwrap(), LogRead::Gone);
    }

    #[test]
    fn a_file_has_the_timeline_of_its_last_byte() {
        let layout = WalLayout { segment: 16 << 20, page: 8192 };
        let end = |epoch, offset| Position { epoch: Epoch(epoch), offset };
        let history = LogHistory { earlier: vec![end(2, 0x200_0000), end(3, 0x300_0148)], epoch: Epoch(10) };
        assert_eq!(layout.file_name(&history, 0x1FF_FFFF), "000000020000000000000001");
        assert_eq!(layout.file_name(&history, 0x200_0000), "000000030000000000000002");
        assert_eq!(layout.file_name(&history, 0x300_0000), "0000000A0000000000000003");
        assert_eq!(layout.file_name(&history, 0x16_B374_D848), "0000000A00000016000000B3");
    }

    #[test]
    fn a_record_passes_over_the_headers_of_pages() {
        assert_eq!(LAYOUT.record_end(100, 156), Some(256));
        assert_eq!(LAYOUT.record_end(100, 157), Some(281));
        assert_eq!(LAYOUT.record_end(1000, 25), Some(1065));
        assert_eq!(LAYOUT.record_end(100, 0), None);
    }
}
