//! Checks the checksums of the pages that a base backup reads.
//!
//! PostgreSQL writes pages while they are read, so one wrong checksum proves nothing. Such a page is read
//! again at once, and once more after the last file. It is damaged only if it has not changed by then.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use trine_engine_core::common::safe_fs;
use trine_platform::if_found;
use trine_store::FileChunk;

/// The size of a page in bytes. The pages of a PostgreSQL that was built with another size are not checked.
pub(crate) const PAGE_BYTES: usize = 8192;
/// At most this many pages are remembered.
const MAX_SUSPECTS: usize = 1000;
/// No backup lasts for this many bytes of log. A page whose LSN is further ahead has a damaged header.
const MAX_LOG_BYTES: u64 = 1 << 44;

/// The checksum has 32 sums, which begin with these values (`storage/checksum_impl.h`).
const FIRST_SUMS: [u32; 32] = [
    0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
    0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
    0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
    0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
];
const FNV_PRIME: u32 = 16_777_619;
/// The bytes that change each sum once.
const ROW_BYTES: usize = size_of::<[u32; 32]>();

type Page = [u8; PAGE_BYTES];

/// The check of the pages of one backup.
#[derive(Debug)]
pub(super) struct PageCheck {
    /// The LSN at which the replay begins. The log has the whole content of each page that is newer.
    start: u64,
    /// The number of pages in each file of a relation, except the last file.
    pages_per_file: u32,
    suspects: Vec<Suspect>,
}

/// A page that has had a wrong checksum twice.
#[derive(Debug)]
struct Suspect {
    path: String,
    /// The offset in the file, in bytes.
    offset: u64,
    /// The number of the page in its relation.
    block: u32,
    /// The checksum of what was read.
    checksum: u16,
}

impl PageCheck {
    pub(super) fn new(start: u64, pages_per_file: u32) -> Self {
        Self { start, pages_per_file, suspects: Vec::new() }
    }

    /// Checks a chunk that was read from `file`. Replaces each wrong page by a second read. This blocks.
    pub(super) fn check(&mut self, file: &File, chunk: &mut FileChunk) -> io::Result<()> {
        let (Some(segment), Some(bytes)) = (segment_number(&chunk.path), &mut chunk.bytes) else {
            return Ok(());
        };
        let first = u64::from(segment) * u64::from(self.pages_per_file);
        for (page, offset) in bytes.as_chunks_mut().0.iter_mut().zip((chunk.offset..).step_by(PAGE_BYTES)) {
            let Ok(block) = u32::try_from(first + offset / PAGE_BYTES as u64) else { break };
            if self.is_wrong(page, block)
                && read_page(file, offset, page)?
                && self.is_wrong(page, block)
                && self.suspects.len() < MAX_SUSPECTS
            {
                let (path, checksum) = (chunk.path.clone(), checksum(page, block));
                self.suspects.push(Suspect { path, offset, block, checksum });
            }
        }
        Ok(())
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Reads the wrong pages once more, and describes those that are damaged. This blocks.
    pub(super) fn finish(self, locate: impl Fn(&str) -> PathBuf) -> io::Result<Option<String>> {
        let (mut damaged, mut page) = (Vec::new(), [0; PAGE_BYTES]);
        for suspect in &self.suspects {
            let Some(file) = if_found(safe_fs::open(&locate(&suspect.path)))? else { continue };
            if read_page(&file, suspect.offset, &mut page)?
                && self.is_wrong(&page, suspect.block)
                && checksum(&page, suspect.block) == suspect.checksum
            {
                damaged.push(suspect);
            }
        }
        let Some(Suspect { path, block, .. }) = damaged.first() else { return Ok(None) };
        let at_least = if self.suspects.len() == MAX_SUSPECTS { "at least " } else { "" };
        Ok(Some(match damaged.len() {
            1 => format!("block {block} of {path} has a wrong checksum"),
            count => format!("{at_least}{count} pages have wrong checksums, first block {block} of {path}"),
        }))
    }

    fn is_wrong(&self, page: &Page, block: u32) -> bool {
        // The header begins with the two halves of the LSN, and the checksum.
        let [a, b, c, d, e, f, g, h, i, j, ..] = *page;
        let lsn =
            u64::from(u32::from_ne_bytes([a, b, c, d])) << 32 | u64::from(u32::from_ne_bytes([e, f, g, h]));
        let is_in_log = lsn.checked_sub(self.start).is_some_and(|ahead| ahead < MAX_LOG_BYTES);
        // A page that was never written has only zeros.
        !is_in_log && checksum(page, block) != u16::from_ne_bytes([i, j]) && *page != [0; PAGE_BYTES]
    }
}

/// Returns `false` if the file was truncated meanwhile. The replay truncates it, too.
fn read_page(file: &File, offset: u64, page: &mut Page) -> io::Result<bool> {
    match file.read_exact_at(page, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

/// The number of a file among the files of its relation. `None`: the file has no pages with checksums.
fn segment_number(path: &str) -> Option<u32> {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let (folder, name) = path.rsplit_once('/')?;
    let (name, segment) = name.split_once('.').unwrap_or((name, "0"));
    let relation = ["_fsm", "_vm", "_init"].iter().find_map(|fork| name.strip_suffix(fork)).unwrap_or(name);
    let in_tablespace = || folder.strip_prefix("pg_tblspc/")?.splitn(3, '/').nth(2);
    let has_relations =
        folder == "global" || folder.strip_prefix("base/").or_else(in_tablespace).is_some_and(is_number);
    segment.parse().ok().filter(|_| has_relations && is_number(relation))
}

/// PostgreSQL's `pg_checksum_page`.
pub(crate) fn checksum(page: &Page, block: u32) -> u16 {
    let (mut sums, mut header) = (FIRST_SUMS, [0; ROW_BYTES]);
    let (first, rest) = page.split_at(ROW_BYTES);
    header.copy_from_slice(first);
    // The checksum itself counts as zero.
    (header[8], header[9]) = (0, 0);
    for rows in [&header, rest, &[0; 2 * ROW_BYTES]] {
        sums = add_rows(sums, rows);
    }
    let sum = sums.iter().fold(block, |all, sum| all ^ sum);
    u16::try_from(sum % u32::from(u16::MAX)).map_or(0, |rest| rest + 1)
}

/// Uses AVX2 where the processor has it. This is four times as fast as the instructions that all processors
/// of x86-64 have.
fn add_rows(sums: [u32; 32], rows: &[u8]) -> [u32; 32] {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        #[target_feature(enable = "avx2")]
        fn with_avx2(sums: [u32; 32], rows: &[u8]) -> [u32; 32] {
            mix_rows(sums, rows)
        }
        // SAFETY: the processor has AVX2.
        #[allow(unsafe_code)]
        return unsafe { with_avx2(sums, rows) };
    }
    mix_rows(sums, rows)
}

/// The compiler turns the inner loop into the vector instructions that the caller may use.
#[inline(always)]
fn mix_rows(mut sums: [u32; 32], rows: &[u8]) -> [u32; 32] {
    for row in rows.as_chunks::<ROW_BYTES>().0 {
        for (sum, word) in sums.iter_mut().zip(row.as_chunks().0) {
            let mixed = *sum ^ u32::from_ne_bytes(*word);
            *sum = mixed.wrapping_mul(FNV_PRIME) ^ (mixed >> 17);
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const PATH: &str = "base/5/16384.2";
    /// The number of the first page of [`PATH`].
    const BLOCK: u32 = 20;
    const START: u32 = 1000;

    fn page(lsn: u32) -> Page {
        let mut page = [7; PAGE_BYTES];
        page[..8].copy_from_slice(&[0, lsn].map(u32::to_ne_bytes).concat());
        let sum = checksum(&page, BLOCK);
        page[8..10].copy_from_slice(&sum.to_ne_bytes());
        page
    }

    fn changed(mut page: Page, at: usize) -> Page {
        page[at] ^= 1;
        page
    }

    /// Returns what the backup stores, and the damage, if the three reads of a page give this content.
    fn back_up([first, second, last]: [&[u8]; 3]) -> (Vec<u8>, Option<String>) {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(PATH);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, second).unwrap();
        let mut check = PageCheck::new(START.into(), 10);
        let mut chunk = FileChunk { path: PATH.into(), offset: 0, bytes: Some(first.into()) };
        check.check(&File::open(&path).unwrap(), &mut chunk).unwrap();
        fs::write(&path, last).unwrap();
        (chunk.bytes.unwrap(), check.finish(|path| data.path().join(path)).unwrap())
    }

    #[test]
    fn a_page_is_damaged_only_if_it_stays_wrong() {
        let (good, bad) = (page(START - 1), changed(page(START - 1), 5000));
        assert_eq!(back_up([&bad; 3]).1.unwrap(), "block 20 of base/5/16384.2 has a wrong checksum");
        assert_eq!(back_up([&bad, &good, &bad]), (good.into(), None));
        for last in [&good[..], &changed(good, 6000), &[]] {
            assert_eq!(back_up([&bad, &bad, last]).1, None);
        }
        assert_eq!(back_up([&bad, &[], &bad]).1, None);
    }

    #[test]
    fn new_pages_are_exempt_unless_their_header_is_damaged() {
        assert_eq!(back_up([&changed(page(START), 5000); 3]).1, None);
        assert_eq!(back_up([&[0; PAGE_BYTES]; 3]).1, None);
        assert!(back_up([&changed([0; PAGE_BYTES], 5000); 3]).1.is_some());
        assert!(back_up([&[0xAB; PAGE_BYTES]; 3]).1.is_some());
    }

    #[test]
    fn only_the_files_of_relations_are_checked() {
        assert_eq!(segment_number("pg_tblspc/7/PG_15_1/5/9.2"), Some(2));
        assert_eq!(["global/1262", "base/1/9_vm", "base/1/9_fsm.3"].map(segment_number), [0, 0, 3].map(Some));
        for other in ["global/pg_control", "base/1/pg_filenode.map", "base/1/t3_9", "pg_xact/0000", "1"] {
            assert_eq!(segment_number(other), None, "{other}");
        }
    }
}
