//! The files of the backup on the disk, and the ranges that they still lack.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rustix::io::Errno;
use trine_store::{BackupLayout, FrameRun};

use crate::disk_file::DiskFile;
use crate::journal::{FileRange, Journal};
use crate::range_set::RangeSet;
use crate::{CloneError, CloneFolder};

/// What a change has touched, and so what a flush has to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    Content,
    Metadata,
}

/// All changes of content pass through this type. Each method may block.
#[derive(Debug)]
pub(crate) struct SparseFiles {
    pub(crate) folder: CloneFolder,
    pub(crate) layout: BackupLayout,
    /// One for each entry of the layout.
    files: Vec<SparseFile>,
    /// The number of each file that has a link in the clone's folder, by its inode.
    numbers: HashMap<u64, usize>,
    has_links: AtomicBool,
    missing_bytes: AtomicU64,
    /// What the database has changed since the last flush, by inode.
    changed: Mutex<HashMap<u64, (Arc<DiskFile>, Change)>>,
    /// `false`: `changed` stays empty.
    notes_changes: bool,
    /// Held during a flush of `changed`, so that a second flush does not end before the first.
    flushing: Mutex<()>,
    journal: Mutex<Journal>,
    /// A flush has failed. Linux then forgets the written data, so no later flush may succeed.
    has_failed: AtomicBool,
    /// Any file on the disk of the clone.
    disk: File,
}

#[derive(Debug, Default)]
struct SparseFile {
    /// The ranges of the backup in their order, each with the number of its frame.
    runs: Vec<(Range<u64>, usize)>,
    /// Held during each write to the file.
    ranges: Mutex<FileRanges>,
}

#[derive(Debug, Default)]
struct FileRanges {
    missing: RangeSet,
    /// No longer missing, but not in the journal yet.
    unrecorded: RangeSet,
}

impl SparseFiles {
    /// The caller has the lock of the folder.
    pub(crate) fn open(folder: &CloneFolder) -> Result<Self, CloneError> {
        let layout = folder.read_layout()?;
        let (journal, recorded) = Journal::open(&folder.journal())?;
        let mut files: Vec<SparseFile> = layout.entries.iter().map(|_| SparseFile::default()).collect();
        for (frame, stored) in layout.frames.iter().enumerate() {
            for run in &stored.runs {
                let Some(file) = files.get_mut(run.entry) else { continue };
                file.runs.push((run.range.clone(), frame));
                file.ranges.lock().missing.insert(run.range.clone());
            }
        }
        for (number, range) in recorded {
            let file =
                files.get(number).ok_or_else(|| CloneError::damaged(&folder.journal(), "no such file"))?;
            file.ranges.lock().missing.remove(&range);
        }
        let (mut numbers, mut missing_bytes) = (HashMap::new(), 0);
        for (number, file) in files.iter_mut().enumerate().filter(|(_, file)| !file.runs.is_empty()) {
            file.runs.sort_by_key(|(range, _)| range.start);
            let link = folder.link(number);
            let found = fs::metadata(&link).map_err(CloneError::file("find", &link))?;
            numbers.insert(found.ino(), number);
            // A truncation may have reached the disk without its record. No fetch may extend the file again.
            let ranges = &mut *file.ranges.lock();
            for cut in ranges.missing.remove(&(found.len()..u64::MAX)) {
                ranges.unrecorded.insert(cut);
            }
            missing_bytes += ranges.missing.iter().map(|range| range.end - range.start).sum::<u64>();
        }
        Ok(Self {
            disk: File::open(folder.path()).map_err(CloneError::file("open", folder.path()))?,
            folder: folder.clone(),
            layout,
            files,
            numbers,
            has_links: AtomicBool::new(true),
            missing_bytes: AtomicU64::new(missing_bytes),
            changed: Mutex::default(),
            notes_changes: true,
            flushing: Mutex::default(),
            journal: Mutex::new(journal),
            has_failed: AtomicBool::new(false),
        })
    }

    /// For a caller that uses only [`flush_disk`](Self::flush_disk). A changed file would otherwise stay open
    /// for ever, and keep its space after its removal.
    pub(crate) fn without_noted_changes(self) -> Self {
        Self { notes_changes: false, ..self }
    }

    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing_bytes.load(Ordering::SeqCst)
    }

    /// Whether one of the file's links is that of the clone's folder, which the database must not count.
    pub(crate) fn has_link(&self, file: &DiskFile) -> bool {
        self.has_links.load(Ordering::SeqCst) && self.numbers.contains_key(&file.inode)
    }

    /// Frees the files that the database has removed. The folder must be marked as hydrated.
    pub(crate) fn remove_links(&self) {
        self.has_links.store(false, Ordering::SeqCst);
        // What stays is removed with the clone's folder.
        let _ = fs::remove_dir_all(self.folder.links());
    }

    fn find(&self, file: &DiskFile) -> Option<&SparseFile> {
        self.files.get(*self.numbers.get(&file.inode)?)
    }

    /// Whether a range can be read from the disk. If so, this stays so.
    pub(crate) fn is_local(&self, file: &DiskFile, range: &Range<u64>) -> bool {
        self.find(file).is_none_or(|sparse| sparse.ranges.lock().missing.within(range).is_empty())
    }

    /// The frames that have the missing bytes of a range.
    pub(crate) fn frames_for(&self, file: &DiskFile, range: &Range<u64>) -> BTreeSet<usize> {
        let Some(sparse) = self.find(file) else { return BTreeSet::new() };
        let missing = sparse.ranges.lock().missing.within(range);
        let frames = |part: Range<u64>| {
            let first = sparse.runs.partition_point(|(run, _)| run.end <= part.start);
            let runs = sparse.runs.get(first..).unwrap_or_default().iter();
            runs.take_while(move |(run, _)| run.start < part.end).map(|(_, frame)| *frame)
        };
        missing.into_iter().flat_map(frames).collect()
    }

    /// The runs of a frame, each with its file.
    fn runs(&self, frame: usize) -> impl Iterator<Item = (&FrameRun, &SparseFile)> {
        let runs = self.layout.frames.get(frame).into_iter().flat_map(|frame| &frame.runs);
        runs.filter_map(|run| Some((run, self.files.get(run.entry)?)))
    }

    /// How many of the frame's bytes are missing.
    pub(crate) fn missing_in(&self, frame: usize) -> u64 {
        let parts = self.runs(frame).flat_map(|(run, file)| file.ranges.lock().missing.within(&run.range));
        parts.map(|part| part.end - part.start).sum()
    }

    /// Writes the content of a frame into those of its ranges that are still missing.
    pub(crate) fn fill(&self, frame: usize, content: &[u8]) -> Result<(), CloneError> {
        for (run, sparse) in self.runs(frame) {
            let (link, mut ranges) = (self.folder.link(run.entry), sparse.ranges.lock());
            let parts = ranges.missing.within(&run.range);
            if parts.is_empty() {
                continue;
            }
            let file = File::options().write(true).open(&link).map_err(CloneError::file("open", &link))?;
            for part in parts {
                let bytes = run.bytes(content, &part).ok_or(io::ErrorKind::UnexpectedEof.into());
                let written = bytes.and_then(|bytes| file.write_all_at(bytes, part.start));
                written.map_err(CloneError::file("write", &link))?;
                self.mark_local(&mut ranges, &part);
            }
        }
        Ok(())
    }

    fn mark_local(&self, ranges: &mut FileRanges, range: &Range<u64>) {
        for part in ranges.missing.remove(range) {
            let length = part.end - part.start;
            ranges.unrecorded.insert(part);
            // Whoever sees that nothing is missing also finds the last range among the unrecorded ones.
            self.missing_bytes.fetch_sub(length, Ordering::SeqCst);
        }
    }

    /// A write needs nothing from the store, even if it covers only a part of a block.
    pub(crate) fn write(&self, file: &Arc<DiskFile>, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let range = offset..offset.saturating_add(bytes.len() as u64);
        self.replace(file, &range, || file.file.write_all_at(bytes, offset))
    }

    pub(crate) fn set_len(&self, file: &Arc<DiskFile>, length: u64) -> io::Result<()> {
        self.replace(file, &(length..u64::MAX), || file.file.set_len(length))
    }

    /// Makes a change after which `range` no longer has the bytes of the backup.
    fn replace(
        &self,
        file: &Arc<DiskFile>,
        range: &Range<u64>,
        change: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut ranges = self.find(file).map(|sparse| sparse.ranges.lock());
        change()?;
        if let Some(ranges) = &mut ranges {
            self.mark_local(ranges, range);
        }
        self.note(file, Change::Content);
        Ok(())
    }

    /// Includes a file or a folder in the next flush.
    pub(crate) fn note(&self, file: &Arc<DiskFile>, change: Change) {
        if self.notes_changes && file.has_content {
            let mut changed = self.changed.lock();
            let (_, noted) = changed.entry(file.inode).or_insert_with(|| (file.clone(), change));
            *noted = change.max(*noted);
        }
    }

    /// Makes all changes of the database durable, not only those of one file. FUSE does not pass `syncfs` on,
    /// so this call of a database takes effect with its next `fsync`.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let _one = self.flushing.lock();
        let changed = std::mem::take(&mut *self.changed.lock());
        let numbers = changed.keys().filter_map(|inode| self.numbers.get(inode).copied());
        self.record(numbers, || {
            changed.values().try_for_each(|(file, change)| match change {
                Change::Content => file.file.sync_data(),
                Change::Metadata => file.file.sync_all(),
            })
        })
    }

    /// Also makes the fetched ranges durable, and what a killed process has written.
    pub(crate) fn flush_disk(&self) -> Result<(), CloneError> {
        let flushed = self.record(0..self.files.len(), || Ok(rustix::fs::syncfs(&self.disk)?));
        flushed.map_err(CloneError::file("flush", self.folder.path()))
    }

    /// Writes the unrecorded ranges of these files into the journal, after `sync` has made them durable. A
    /// range counts as unrecorded until the end, so that a concurrent flush does not rely on this one.
    fn record(
        &self,
        numbers: impl Iterator<Item = usize>,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut ranges: Vec<FileRange> = Vec::new();
        for (number, file) in numbers.filter_map(|number| Some((number, self.files.get(number)?))) {
            ranges.extend(file.ranges.lock().unrecorded.iter().map(|range| (number, range)));
        }
        self.unless_failed(sync)?;
        if !ranges.is_empty() {
            let mut journal = self.journal.lock();
            self.unless_failed(|| journal.append(&ranges))?;
        }
        for (number, range) in ranges {
            if let Some(file) = self.files.get(number) {
                file.ranges.lock().unrecorded.remove(&range);
            }
        }
        Ok(())
    }

    fn unless_failed(&self, step: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if self.has_failed.load(Ordering::SeqCst) {
            return Err(Errno::IO.into());
        }
        step().inspect_err(|error| {
            self.has_failed.store(true, Ordering::SeqCst);
            tracing::error!(%error, "can't flush the clone's files: check the disk, and restart the agent");
        })
    }
}
