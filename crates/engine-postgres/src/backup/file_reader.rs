//! Reads the files of a data directory chunk by chunk, while PostgreSQL changes them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};

use trine_engine_core::EngineError;
use trine_engine_core::common::fast_read;
use trine_engine_core::common::safe_fs::Opener;
use trine_platform::if_found;
use trine_store::{CHUNK_BYTES, FileChunk};

use super::files::{Entry, Roots};
use super::pages::PageCheck;

/// The maximum number of chunks that are read in one call.
const MAX_CHUNKS: usize = 256;

/// The files of one base backup. The methods that read block.
pub(super) struct FileReader {
    roots: Roots,
    /// What is still to be read.
    entries: std::vec::IntoIter<Entry>,
    /// The file that is being read.
    open: Option<OpenFile>,
    pages: Option<PageCheck>,
    /// The memory for the next full chunk.
    pub(super) buffer: Vec<u8>,
}

struct OpenFile {
    path: String,
    /// The rest of the file, up to its size when it was opened. The log has what is appended later.
    rest: io::Take<File>,
    offset: u64,
}

impl FileReader {
    pub(super) fn new(roots: Roots, entries: Vec<Entry>, pages: Option<PageCheck>) -> Self {
        Self { roots, entries: entries.into_iter(), open: None, pages, buffer: Vec::new() }
    }

    /// Returns at least one chunk, unless all entries are read. Small files come together, because a change
    /// of threads costs more than reading one.
    pub(super) fn next_chunks(&mut self) -> Result<VecDeque<FileChunk>, EngineError> {
        let (mut chunks, mut bytes, mut opener) = (VecDeque::new(), 0, Opener::default());
        while bytes < CHUNK_BYTES
            && chunks.len() < MAX_CHUNKS
            && let Some(chunk) = self.next_chunk(&mut opener)?
        {
            bytes += chunk.bytes.as_ref().map_or(0, Vec::len);
            chunks.push_back(chunk);
        }
        Ok(chunks)
    }

    /// Returns the next folder, or the next chunk of a file. `None`: all entries are read.
    fn next_chunk(&mut self, opener: &mut Opener) -> Result<Option<FileChunk>, EngineError> {
        loop {
            if let Some(open) = self.open.take() {
                let path = self.roots.locate(&open.path);
                return self.read_chunk(open).map(Some).map_err(EngineError::io("read", path));
            }
            match self.entries.next() {
                None => return Ok(None),
                Some(Entry { path, is_folder: true }) => {
                    return Ok(Some(FileChunk { path, offset: 0, bytes: None }));
                }
                Some(Entry { path, .. }) => self.open = self.open_file(opener, path)?,
            }
        }
    }

    /// Whether [`finish`](Self::finish) reads pages again.
    pub(super) fn has_suspect_pages(&self) -> bool {
        self.pages.as_ref().is_some_and(PageCheck::has_suspects)
    }

    /// Describes the pages that are damaged.
    pub(super) fn finish(self) -> Result<Option<String>, EngineError> {
        let Some(pages) = self.pages else { return Ok(None) };
        pages
            .finish(|path| self.roots.locate(path))
            .map_err(EngineError::io("check the pages in", &self.roots.data))
    }

    /// `None`: the file was removed meanwhile. The replay removes it, too.
    fn open_file(&self, opener: &mut Opener, path: String) -> Result<Option<OpenFile>, EngineError> {
        let full_path = self.roots.locate(&path);
        let opened = opener.open(&full_path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let opened = if_found(opened).map_err(EngineError::io("read", full_path))?;
        Ok(opened.map(|(size, file)| OpenFile { path, rest: file.take(size), offset: 0 }))
    }

    /// Keeps the file open if there is more to read.
    fn read_chunk(&mut self, mut open: OpenFile) -> io::Result<FileChunk> {
        let size = usize::try_from(open.rest.limit()).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        let mut bytes = if size == CHUNK_BYTES { std::mem::take(&mut self.buffer) } else { Vec::new() };
        bytes.clear();
        bytes.reserve_exact(size);
        fast_read::read_to_end(open.rest.by_ref().take(CHUNK_BYTES as u64), &mut bytes)?;
        let read = bytes.len();
        let mut chunk = FileChunk { path: open.path.clone(), offset: open.offset, bytes: Some(bytes) };
        if let Some(pages) = &mut self.pages {
            pages.check(open.rest.get_ref(), &mut chunk)?;
        }
        open.offset += CHUNK_BYTES as u64;
        self.open = Some(open).filter(|open| read == CHUNK_BYTES && open.rest.limit() > 0);
        Ok(chunk)
    }
}
