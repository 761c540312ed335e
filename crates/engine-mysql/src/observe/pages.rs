//! Checks the pages that the database's log calls damaged.
//!
//! A client can forge any line of the log, because the name of a table may contain a line break. So a line
//! only says where to look. A copy is damaged if the page on the disk fits none of InnoDB's checksums.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crc::{CRC_32_ISCSI, Crc};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;

use crate::state::{Mysql, Space};

static CRC: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);
/// A flood of lines costs at most one search of the folder in this time, for so many pages.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_SUSPECTS: usize = 1024;
/// A read can meet a write of the database, so a page must stay as it is for two such times.
const REREAD_DELAY: Duration = Duration::from_millis(100);

/// The type of a tablespace's first page.
const SPACE_HEADER: usize = 8;
/// The types of pages whose checksums are inside their compressed or encrypted content.
const OPAQUE_TYPES: [usize; 6] = [14, 15, 16, 17, 34354, 37401];
/// MariaDB's flag for a tablespace with one checksum at the end of each page.
const FULL_CRC32: u32 = 1 << 4;
const NO_CHECKSUM: u32 = 0xdead_beef;

impl Mysql {
    /// Starts a check of the pages that `log` names. An inspection that waited for it would count as hung.
    pub(super) fn check_pages_in(self: &Arc<Self>, log: &str) {
        let mut waiting = self.suspect_pages.waiting();
        let before = waiting.len();
        waiting.extend(log.lines().filter_map(named_page).take(MAX_SUSPECTS - before));
        if before > 0 || waiting.is_empty() {
            return;
        }
        let this = Arc::clone(self);
        self.threads.spawn(async move {
            let _turn = this.suspect_pages.turn.lock().await;
            let pages = std::mem::take(&mut *this.suspect_pages.waiting());
            if !this.check_pages(pages).await {
                tracing::info!("the database's error log names a damaged page, but the files show no damage");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        });
    }

    /// Checks the page at which `mariadb-backup` has failed, if there is one. `said` is the tool's output.
    pub(crate) async fn check_page_of_backup(&self, said: &str) {
        let last = |before, after| said.rsplit_once(before)?.1.split_once(after).map(|(between, _)| between);
        let page = last("corruption detected at page ", ",").and_then(|page| page.parse().ok());
        if let Some((file, page)) = last(" retries. File ", " seems to be corrupted").zip(page) {
            self.check_pages([(Space::File(file.into()), page)].into()).await;
        }
    }

    /// Returns whether one of the pages is damaged.
    async fn check_pages(&self, pages: BTreeSet<(Space, u32)>) -> bool {
        let data = self.paths.data.clone();
        let Some((file, page)) = blocking(move || find_damage(&data, &pages)).await else { return false };
        self.damage.add(format!("page {page} of {} has a wrong checksum", file.display()));
        true
    }
}

fn named_page(line: &str) -> Option<(Space, u32)> {
    if let Some((_, rest)) = line.split_once("Failed to read page ") {
        let (page, rest) = rest.split_once(" from file '")?;
        return Some((Space::File(rest.split_once('\'')?.0.into()), page.parse().ok()?));
    }
    let (_, rest) = line.split_once("Database page corruption")?.1.split_once("space=")?;
    let (space, rest) = rest.split_once(", page number=")?;
    Some((Space::Number(space.parse().ok()?), rest.split_once(']')?.0.parse().ok()?))
}

fn find_damage(data: &Path, pages: &BTreeSet<(Space, u32)>) -> Option<(PathBuf, u32)> {
    tablespaces(data).find_map(|path| {
        let (file, mut head) = (safe_fs::open(&path).ok()?, [0; 58]);
        // The first page of a new table may be written after others. Until then the format is unknown.
        file.read_exact_at(&mut head, 0).ok().filter(|()| page_type(&head) == Some(SPACE_HEADER))?;
        let (id, flags) = (word(&head, 38)?, word(&head, 54)?);
        let mut named = pages.iter().filter(|(space, _)| match space {
            Space::File(name) => data.join(name) == path,
            Space::Number(number) => *number == id,
        });
        let (_, page) = named.find(|(_, page)| stays_wrong(&file, id, flags, *page))?;
        Some((path, *page))
    })
}

/// Only InnoDB's files: a client chooses the bytes in those of other storage engines.
fn tablespaces(data: &Path) -> impl Iterator<Item = PathBuf> {
    let list = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_table = |path: &PathBuf| path.extension().is_some_and(|end| end == "ibd" || end == "ibu");
    let shared = list(data).filter(move |path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        is_table(path) || name == "ibdata1" || name.starts_with("undo")
    });
    shared.chain(list(data).flat_map(move |folder| list(&folder)).filter(is_table))
}

fn stays_wrong(file: &File, space: u32, flags: u32, number: u32) -> bool {
    let shifts = if flags & FULL_CRC32 == 0 { [flags >> 1, flags >> 6] } else { [flags, 0] };
    let size =
        shifts.into_iter().find(|shift| shift & 15 != 0).map_or(16 << 10, |shift| 512_u32 << (shift & 15));
    // These two extents are the doublewrite buffer, with pages of any tablespace.
    let extent = ((1 << 20) / size).max(64);
    if space == 0 && (extent..3 * extent).contains(&number) {
        return false;
    }
    let read = || {
        let mut page = vec![0; size as usize];
        file.read_exact_at(&mut page, u64::from(number) * u64::from(size)).ok().map(|()| page)
    };
    let Some(first) = read() else { return false };
    let is_unused = first.iter().all(|byte| *byte == 0);
    if is_unused || (word(&first, 4) == Some(number) && fits_checksum(&first, flags) == Some(true)) {
        return false;
    }
    (0..2).all(|_| {
        std::thread::sleep(REREAD_DELAY);
        read().as_ref() == Some(&first)
    })
}

/// `None`: the page states an impossible length.
fn fits_checksum(page: &[u8], flags: u32) -> Option<bool> {
    let (kind, size) = (page_type(page)?, page.len());
    let crc = |part: Range<usize>| page.get(part).map(|bytes| CRC.checksum(bytes));
    if flags & FULL_CRC32 != 0 {
        // A compressed page has its length in place of its type.
        let end = if kind & 0x8000 == 0 { size } else { (kind & 0x7fff) << 8 }.checked_sub(4)?;
        return Some(crc(0..end)? == word(page, end)?);
    }
    // Adopted data may have the checksums from before MySQL 5.7.
    let (new, old) = if flags & (15 << 1) == 0 {
        let old = fold(page.get(4..26)?).wrapping_add(fold(page.get(38..size - 8)?));
        (crc(4..26)? ^ crc(38..size - 8)?, old)
    } else {
        let old = adler(&[page.get(4..16)?, page.get(24..26)?, page.get(34..)?].concat());
        (crc(4..16)? ^ crc(24..26)? ^ crc(34..size)?, old)
    };
    // MariaDB has the checksum of an encrypted page in the second place.
    let stored = [word(page, 0)?, word(page, 30)?];
    Some(OPAQUE_TYPES.contains(&kind) || [new, old, NO_CHECKSUM].iter().any(|sum| stored.contains(sum)))
}

fn fold(bytes: &[u8]) -> u32 {
    bytes.iter().copied().map(u32::from).fold(0, |sum: u32, byte| {
        (((sum ^ byte ^ 1_653_893_711) << 8).wrapping_add(sum) ^ 1_463_735_687).wrapping_add(byte)
    })
}

fn adler(bytes: &[u8]) -> u32 {
    let add = |(low, high): (u32, u32), byte: u32| ((low + byte) % 65521, (high + low + byte) % 65521);
    let (low, high) = bytes.iter().copied().map(u32::from).fold((0, 0), add);
    (high << 16) | low
}

fn page_type(page: &[u8]) -> Option<usize> {
    Some(word(page, 24)? as usize >> 16)
}

fn word(page: &[u8], at: usize) -> Option<u32> {
    page.get(at..)?.first_chunk().copied().map(u32::from_be_bytes)
}
