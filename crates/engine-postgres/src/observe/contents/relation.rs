//! Reads the pages of a table, an index or a sequence.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use trine_engine_core::compare::Content;
use trine_platform::if_found;

use super::page::{Page, PageFormat};
use super::{FIRST_ENTRY, bytes_of};
use crate::backup::pages::PAGE_BYTES;
use crate::observe::damage::DataFiles;

/// The number of a table's pages that one page of its visibility map covers.
const PAGES_PER_MAP_PAGE: u32 = (8192 - 24) * 4;
/// The log does not grow by this many bytes between two questions. A page that is further ahead is damaged.
const MAX_AHEAD: u64 = 1 << 34;

/// How the pages of a copy are read. The methods block.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageRules {
    pub(super) pages_per_file: u32,
    pub(super) has_checksums: bool,
    /// The redo point of the comparison's first checkpoint.
    pub(super) horizon: u64,
    /// The offset that the log has reached lately.
    pub(super) position: u64,
}

/// The entry of a page. The next one is that of its bits in the visibility map.
pub(super) const fn entry(block: u32) -> u64 {
    FIRST_ENTRY + 2 * block as u64
}

fn segment_path(path: &str, segment: u32) -> String {
    if segment == 0 { path.to_owned() } else { format!("{path}.{segment}") }
}

impl PageRules {
    /// The size of a relation. For PostgreSQL, it ends with the first segment that is not full.
    pub(super) fn count_pages(&self, files: &mut DataFiles, path: &str) -> io::Result<u32> {
        let (mut all, mut segment) = (0_u32, 0);
        loop {
            let pages = self.pages_in(files, path, segment)?;
            (all, segment) = (all.saturating_add(pages), segment + 1);
            if pages < self.pages_per_file {
                return Ok(all);
            }
        }
    }

    fn pages_in(&self, files: &mut DataFiles, path: &str, segment: u32) -> io::Result<u32> {
        let size = if_found(files.open(&segment_path(path, segment)).and_then(|file| file.metadata()))?;
        Ok(u32::try_from(size.map_or(0, |file| file.len()) / bytes_of(1)).unwrap_or(u32::MAX))
    }

    /// The bytes of these pages, up to the relation's end.
    fn read_bytes(&self, files: &mut DataFiles, path: &str, mut blocks: Range<u32>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while !blocks.is_empty() {
            let (segment, first) = (blocks.start / self.pages_per_file, blocks.start % self.pages_per_file);
            let count = (blocks.end - blocks.start).min(self.pages_per_file - first);
            if segment > 0 && self.pages_in(files, path, segment - 1)? < self.pages_per_file {
                break;
            }
            let Some(mut file) = if_found(files.open(&segment_path(path, segment)))? else { break };
            file.seek(SeekFrom::Start(bytes_of(first)))?;
            bytes.reserve(count as usize * PAGE_BYTES);
            if (file.take(bytes_of(count)).read_to_end(&mut bytes)? as u64) < bytes_of(count) {
                break;
            }
            blocks.start += count;
        }
        Ok(bytes)
    }

    /// Calls `each` with the sound pages that have content, and records the damaged ones.
    fn read_pages(
        &self,
        (files, path): (&mut DataFiles, &str),
        blocks: Range<u32>,
        content: &mut Content,
        mut each: impl FnMut(&mut Content, u32, Page<'_>),
    ) -> io::Result<()> {
        let fault = |page: Page<'_>, block| {
            let is_ahead = page.lsn() > self.position.saturating_add(MAX_AHEAD);
            page.fault(block, self.has_checksums).or(is_ahead.then_some("a wrong LSN"))
        };
        let bytes = self.read_bytes(files, path, blocks.clone())?;
        content.bytes += bytes.len() as u64;
        for (first, block) in bytes.as_chunks().0.iter().zip(blocks) {
            let (mut page, again);
            page = Page(first);
            if fault(page, block).is_some() {
                // The read may have met a write.
                again = self.read_bytes(files, path, block..block + 1)?;
                let Some(second) = again.first_chunk() else { continue };
                page = Page(second);
                if let Some(fault) = fault(page, block) {
                    content.add(Content::UNREADABLE, entry(block));
                    let map = if path.ends_with("_vm") { " of the visibility map" } else { "" };
                    let name = content.names.entry(Content::UNREADABLE);
                    name.or_insert_with(|| format!("block {block}{map} has {fault}"));
                    continue;
                }
            }
            if !page.is_new() {
                each(content, block, page);
            }
        }
        Ok(())
    }

    /// A page of zeros has no entry, like one beyond the end: a primary extends a file without the log.
    pub(super) fn read(
        &self,
        files: &mut DataFiles,
        path: &str,
        format: PageFormat,
        blocks: Range<u32>,
    ) -> io::Result<Content> {
        let (mut content, mut map) = (Content::default(), Vec::new());
        if format == PageFormat::Heap && !blocks.is_empty() {
            let covering = blocks.start / PAGES_PER_MAP_PAGE..(blocks.end - 1) / PAGES_PER_MAP_PAGE + 1;
            let keep = |_: &mut Content, block, page: Page<'_>| map.push((block, Box::new(*page.0)));
            self.read_pages((files, &format!("{path}_vm")), covering, &mut content, keep)?;
            content.bytes = 0;
        }
        self.read_pages((files, path), blocks, &mut content, |content, block, page| {
            if page.lsn() > self.horizon {
                content.overwritten.insert(entry(block));
            } else if let Some(hash) = page.hash(format, block) {
                content.add(entry(block), hash);
            }
            if let Some((_, map)) = map.iter().find(|(at, _)| *at == block / PAGES_PER_MAP_PAGE) {
                self.check_map(content, block, page, Page(map));
            }
        })?;
        Ok(content)
    }

    /// Adds an entry if the visibility map claims more than the page says. Missing bits change no result, and
    /// sound copies differ in them. No full-page image mends a bit, because the log clears it without one.
    fn check_map(&self, content: &mut Content, block: u32, page: Page<'_>, map: Page<'_>) {
        // A newer map may have reached the disk before the page.
        let is_comparable = map.lsn() <= self.horizon || page.lsn() > map.lsn();
        if is_comparable && page.contradicts(map.map_bits(block % PAGES_PER_MAP_PAGE)) {
            // If the bit is set again meanwhile, the map has another LSN.
            content.add(entry(block) + 1, map.lsn());
            content.names.insert(entry(block) + 1, "a wrong visibility map".to_owned());
            if page.lsn() > self.horizon {
                content.unflushed.insert(entry(block) + 1);
            }
        }
    }
}
