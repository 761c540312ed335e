//! Finds the end of a copy's log in its WAL files, without the database.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crc::{CRC_32_ISCSI, Crc, Table};
use trine_engine_core::common::safe_fs;

use super::wal::{WalLayout, page_address, to_index};
use crate::timeline::TimelineHistory;

static CRC_32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// The flags of a page that continues a record, and of one that replaces the lost rest of a record.
const CONTINUES: u16 = 0x0001;
const OVERWRITES: u16 = 0x0004;
/// Up to this `xlp_magic`, that of version 18, the second flag is another bit.
const MAGIC_OF_18: u16 = 0xD118;
const OVERWRITES_UP_TO_18: u16 = 0x0008;

/// The size of `XLogRecord`, and the places of `xl_prev`, `xl_info`, `xl_rmid` and `xl_crc` in it.
const HEADER: usize = 24;
const PREVIOUS: usize = 8;
const INFO: usize = 16;
const MANAGER: usize = 17;
const CHECKSUM: usize = 20;
/// The manager and the operation of `XLOG_SWITCH`, which takes the rest of its file.
const SWITCH: (u8, u8) = (0, 0x40);

struct WalReader<'a> {
    wal: &'a Path,
    layout: WalLayout,
    line: &'a TimelineHistory,
    /// The open file and the page in memory, each with its offset and the newest timeline that it may have.
    file: Option<((u64, u64), File)>,
    page: (Option<(u64, u64)>, Vec<u8>),
}

/// A whole record with a right checksum.
struct Record {
    start: u64,
    previous: u64,
    end: u64,
}

/// Returns the end of the last whole record, as a replay along `line` finds it. A record begins at `from`.
pub(crate) fn find_end(wal: &Path, layout: WalLayout, line: &TimelineHistory, from: u64) -> io::Result<u64> {
    let page = (None, vec![0; to_index(layout.page)?]);
    let mut reader = WalReader { wal, layout, line, file: None, page };
    let mut last = reader
        .any_record(from)?
        .ok_or_else(|| io::Error::other("the checkpoint record is not in the WAL"))?;
    while let Some(next) =
        reader.any_record(layout.next_record(last.end))?.filter(|r| r.previous == last.start)
    {
        last = next;
    }
    Ok(last.end)
}

impl WalReader<'_> {
    /// A timeline begins with a copy of the file in which the one before ends. Either may be incomplete.
    fn any_record(&mut self, start: u64) -> io::Result<Option<Record>> {
        let line = self.line;
        let earlier = line.forks.iter().filter(|fork| start < fork.end).map(|fork| fork.epoch.0);
        for timeline in earlier.chain([line.timeline]) {
            if let Some(record) = self.record(start, timeline)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn record(&mut self, mut start: u64, timeline: u64) -> io::Result<Option<Record>> {
        let layout = self.layout;
        let (mut at, mut header, mut digest, mut left) = (start, Vec::new(), CRC_32C.digest(), 0);
        loop {
            let Some(page) = self.read_page(at - at % layout.page, timeline)? else { return Ok(None) };
            let [magic, flags] = [0, 2].map(|at| bytes_at(page, at).map_or(0, u16::from_ne_bytes));
            let overwrites = if magic > MAGIC_OF_18 { OVERWRITES } else { OVERWRITES_UP_TO_18 };
            if at != start && flags & overwrites != 0 {
                (start, header, digest) = (at, Vec::new(), CRC_32C.digest());
            } else if at != start && flags & CONTINUES == 0 {
                return Ok(None);
            }
            let rest = page.get(to_index(at % layout.page)?..).unwrap_or_default();
            if at == start {
                left = to_index(bytes_at(rest, 0).map_or(0, u32::from_ne_bytes).into())?;
                if left < HEADER {
                    return Ok(None);
                }
            }
            let part = rest.get(..left).unwrap_or(rest);
            let (head, body) = part.split_at(part.len().min(HEADER - header.len()));
            header.extend_from_slice(head);
            digest.update(body);
            (at, left) = (at + part.len() as u64, left - part.len());
            if left == 0 {
                break;
            }
            at = layout.next_record(at);
        }
        digest.update(header.get(..CHECKSUM).unwrap_or_default());
        let kind = header.get(MANAGER).copied().zip(header.get(INFO).map(|info| info & 0xF0));
        let end = at.next_multiple_of(if kind == Some(SWITCH) { layout.segment } else { 8 });
        let previous = bytes_at(&header, PREVIOUS).map_or(0, u64::from_ne_bytes);
        let is_whole = bytes_at(&header, CHECKSUM).map(u32::from_ne_bytes) == Some(digest.finalize());
        Ok(is_whole.then_some(Record { start, previous, end }))
    }

    /// `None`: there is no file, or it still has the page of an earlier use.
    fn read_page(&mut self, offset: u64, timeline: u64) -> io::Result<Option<&[u8]>> {
        if self.page.0 != Some((offset, timeline)) {
            let key = (self.layout.segment_start(offset), timeline);
            if self.file.as_ref().is_none_or(|(open, _)| *open != key) {
                self.file = self.open(offset, timeline)?.map(|file| (key, file));
            }
            let Some((_, file)) = &self.file else { return Ok(None) };
            self.page.0 = None;
            match file.read_exact_at(&mut self.page.1, offset % self.layout.segment) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            }
            self.page.0 = Some((offset, timeline));
        }
        Ok(Some(self.page.1.as_slice()).filter(|page| page_address(page) == Some(offset)))
    }

    fn open(&self, offset: u64, newest: u64) -> io::Result<Option<File>> {
        let timelines = self.line.forks.iter().map(|fork| fork.epoch.0).chain([self.line.timeline]);
        for timeline in timelines.rev().filter(|timeline| *timeline <= newest) {
            match safe_fs::open(&self.wal.join(self.layout.file_of_timeline(timeline, offset))) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => return opened.map(Some),
            }
        }
        Ok(None)
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record without data.
    fn record(previous: u64) -> Vec<u8> {
        let header = [&24_u32.to_ne_bytes()[..], &[0; 4], &previous.to_ne_bytes(), &[0; 4]].concat();
        [&header[..], &CRC_32C.checksum(&header).to_ne_bytes()].concat()
    }

    #[test]
    fn the_log_goes_on_after_a_record_that_a_crash_has_cut_off() {
        let (layout, wal) = (WalLayout { segment: 1024, page: 256 }, tempfile::tempdir().unwrap());
        let line = TimelineHistory { timeline: 1, forks: Vec::new() };
        for (magic, flags, end) in [(0xD118_u16, 8_u16, 304), (0xD118, 4, 64), (0xD122, 4, 304)] {
            let mut file = vec![0; 1024];
            file[40..64].copy_from_slice(&record(0));
            file[64..68].copy_from_slice(&500_u32.to_ne_bytes());
            file[256..260].copy_from_slice(&[magic, flags].map(u16::to_ne_bytes).concat());
            file[264..272].copy_from_slice(&256_u64.to_ne_bytes());
            file[280..304].copy_from_slice(&record(40));
            std::fs::write(wal.path().join(layout.file_of_timeline(1, 0)), file).unwrap();
            assert_eq!(find_end(wal.path(), layout, &line, 40).unwrap(), end);
        }
    }
}
