//! The log on this node's disk.

mod append;
mod control;
mod segments;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::entry::{Entries, EntrySpan, HEADER, Header, LogMark, decode};
use crate::storage::{CopyFile, Folder, Storage};
use crate::tuning::Tuning;
use crate::{Op, VolumeError};

pub(crate) use control::CONTROL_FILES;
use control::{APPLIED, DURABLE};
use parking_lot::Mutex;

/// The log, in files (segments) of [`Tuning::segment_size`] bytes.
///
/// Only one thread writes at a time. Any number of threads can read what is written. Written log is visible
/// to readers at once. Log is durable once [`Journal::flush`] has returned for it.
#[derive(Debug)]
pub(crate) struct Journal {
    storage: Arc<dyn Storage>,
    tuning: Tuning,
    tail: Mutex<Tail>,
    durable: AtomicU64,
    /// See [`APPLIED`].
    applied: AtomicU64,
    /// A write or a sync has failed. The state of the data on the disk is unknown then. A second sync could
    /// succeed although data is lost.
    failed: AtomicBool,
    /// Held by the thread that flushes.
    flushing: Mutex<()>,
}

#[derive(Debug)]
struct Tail {
    end: LogMark,
    /// Checksums at some LSNs, at least one in each segment. The log is kept from the first of these LSNs on.
    marks: BTreeMap<u64, u64>,
    /// See [`Tuning::segment_size`].
    segment: u64,
    /// See [`Tuning::mark_interval`].
    mark_interval: u64,
    segments: BTreeSet<u64>,
    /// Segments whose space is all allocated. A write to such a segment can't fail because the disk is full.
    allocated: BTreeSet<u64>,
    /// Segments were added or removed since the names were last synced.
    names_changed: bool,
    buffer: Vec<u8>,
}

impl Journal {
    /// Opens the log and reads all entries after `base`. The entry that ends at `base` must be durable.
    /// `visit` gets each operation and its place in the log. Anything after the last valid entry was never
    /// acknowledged, and is ignored.
    ///
    /// When this returns, the whole log is durable.
    ///
    /// # Errors
    /// [`VolumeError::Damaged`]: an entry that was durable is damaged. [`VolumeError::NewerLog`]: a newer
    /// version has written an entry; no file has changed. The errors of `visit` and of the disk.
    pub(crate) fn open(
        storage: Arc<dyn Storage>,
        tuning: Tuning,
        base: LogMark,
        marks: BTreeMap<u64, u64>,
        mut visit: impl FnMut(&Op<'_>, EntrySpan) -> Result<(), VolumeError>,
    ) -> Result<Self, VolumeError> {
        let list = storage.list(Folder::Segments).map_err(failed("list", &*storage))?;
        let segments: BTreeSet<u64> = list.into_iter().collect();
        // Goes back from the base, as long as no segment is missing.
        let mut first = base.lsn / tuning.segment_size;
        while first > 0 && segments.contains(&(first - 1)) {
            first -= 1;
        }
        let first = if segments.contains(&first) { first * tuning.segment_size } else { base.lsn };
        let marks: BTreeMap<u64, u64> =
            marks.into_iter().filter(|(lsn, _)| (first..=base.lsn).contains(lsn)).collect();
        let tail = Tail {
            end: base,
            marks,
            segment: tuning.segment_size,
            mark_interval: tuning.mark_interval,
            segments,
            allocated: BTreeSet::new(),
            names_changed: true,
            buffer: Vec::new(),
        };
        let this = Self {
            storage,
            tuning,
            tail: Mutex::new(tail),
            durable: AtomicU64::new(base.lsn),
            applied: AtomicU64::new(base.lsn),
            failed: AtomicBool::new(false),
            flushing: Mutex::new(()),
        };
        this.tail.lock().add_mark(base);
        this.scan(base, &mut visit)?;
        let end = this.end().lsn;
        let applied = this.read_lsn(APPLIED)?;
        if this.read_lsn(DURABLE)?.max(applied) > end {
            return Err(this.damaged(end, "the log was once longer: an entry that was durable is damaged"));
        }
        this.applied.fetch_max(applied, Ordering::AcqRel);
        this.flush()?;
        // Writes both control files now, so that they have their space even if the disk becomes full later.
        this.save_durable()?;
        this.ignore_disk_full(this.write_lsn(APPLIED, this.applied()))?;
        Ok(this)
    }

    fn scan(
        &self,
        base: LogMark,
        visit: &mut impl FnMut(&Op<'_>, EntrySpan) -> Result<(), VolumeError>,
    ) -> Result<(), VolumeError> {
        let mut at = base;
        let mut chunk = Vec::new();
        let mut want = self.tuning.read_size;
        loop {
            self.read_chunk(at.lsn, want, &mut chunk)?;
            let before = at;
            for (body, mark) in Entries::new(&chunk, at) {
                // The checksum is right, so the entry is what somebody has written.
                let op = decode(body)
                    .map_err(|_| VolumeError::NewerLog { place: self.storage.place(), lsn: at.lsn })?;
                visit(&op, EntrySpan { from: at.lsn, end: mark })?;
                at = mark;
                let mut tail = self.tail.lock();
                tail.end = at;
                tail.add_mark(at);
            }
            if at != before {
                want = self.tuning.read_size;
                continue;
            }
            match Entries::new(&chunk, at).next_length() {
                // The entry may be valid, but longer than the part that was read. Reads again with the
                // entry's length.
                Some(length) if length > chunk.len() && chunk.len() >= want => want = length,
                _ => break,
            }
        }
        Ok(())
    }

    fn damaged(&self, lsn: u64, what: &'static str) -> VolumeError {
        VolumeError::Damaged { place: self.storage.place(), lsn, what }
    }

    /// Reads up to `length` bytes of the files, or as much as they have. The bytes may be log or not.
    fn read_chunk(&self, from: u64, length: usize, chunk: &mut Vec<u8>) -> Result<(), VolumeError> {
        chunk.clear();
        chunk.resize(length, 0);
        let read = self.read_files(from, chunk).map_err(failed("read", &*self.storage))?;
        chunk.truncate(read);
        Ok(())
    }

    fn read_files(&self, from: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            let at = from + done as u64;
            let segment = self.tuning.segment_size;
            let room = usize::try_from(segment - at % segment).unwrap_or(usize::MAX).min(buffer.len() - done);
            let piece = buffer.get_mut(done..done + room).unwrap_or_default();
            let read = self.storage.read(CopyFile::Segment(at / segment), at % segment, piece)?;
            done += read;
            if read < room {
                break;
            }
        }
        Ok(done)
    }

    /// Returns the end of the log.
    pub(crate) fn end(&self) -> LogMark {
        self.tail.lock().end
    }

    /// Returns the LSN up to which the log is durable.
    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    /// Returns the LSN from which on the log is kept. An entry with a known checksum ends there.
    pub(crate) fn start(&self) -> u64 {
        let tail = self.tail.lock();
        tail.marks.first_key_value().map_or(tail.end.lsn, |(lsn, _)| *lsn)
    }

    /// Returns the last known checksum at or before `lsn`. `None`: this part of the log is no longer kept.
    pub(crate) fn last_mark_up_to(&self, lsn: u64) -> Option<LogMark> {
        self.tail.lock().marks.range(..=lsn).next_back().map(|(&lsn, &check)| LogMark { lsn, check })
    }

    /// Returns some LSNs with their checksums, for the next call of [`Journal::open`].
    pub(crate) fn marks(&self) -> BTreeMap<u64, u64> {
        self.tail.lock().marks.clone()
    }

    /// Checks that the log can be used.
    ///
    /// # Errors
    /// [`VolumeError::Closed`]: the disk has failed before.
    fn check_usable(&self) -> Result<(), VolumeError> {
        if self.is_usable() { Ok(()) } else { Err(VolumeError::Closed) }
    }

    /// Whether no write and no sync has failed so far.
    pub(crate) fn is_usable(&self) -> bool {
        !self.failed.load(Ordering::Acquire)
    }

    /// Passes the result on. After an error the log can't be used any more, because its state on the disk is
    /// unknown.
    fn check_result<T>(&self, done: io::Result<T>, action: &'static str) -> Result<T, VolumeError> {
        done.map_err(failed(action, &*self.storage))
            .inspect_err(|_| self.failed.store(true, Ordering::Release))
    }

    /// Reads the log from an LSN on: up to `buffer.len()` bytes, or as much as there is.
    ///
    /// # Errors
    /// The errors of the disk.
    pub(crate) fn read(&self, from: u64, buffer: &mut [u8]) -> Result<usize, VolumeError> {
        let there =
            usize::try_from(self.end().lsn.saturating_sub(from)).unwrap_or(usize::MAX).min(buffer.len());
        let buffer = buffer.get_mut(..there).unwrap_or_default();
        let read = self.read_files(from, buffer).map_err(failed("read the log in", &*self.storage))?;
        if read < there {
            return Err(self.damaged(from, "a part of the log is missing"));
        }
        Ok(read)
    }

    /// Makes everything that is written durable: see [`Journal::durable`].
    ///
    /// # Errors
    /// The errors of the disk. The state of the data on the disk is unknown then. Later calls return
    /// [`VolumeError::Closed`], because the disk could report success although data is lost.
    pub(crate) fn flush(&self) -> Result<(), VolumeError> {
        let _one = self.flushing.lock();
        self.check_usable()?;
        let (end, names) = {
            let mut tail = self.tail.lock();
            (tail.end.lsn, std::mem::take(&mut tail.names_changed))
        };
        let durable = self.durable();
        if names {
            self.check_result(self.storage.sync_names(Folder::Segments), "sync the log in")?;
        }
        if end > durable {
            self.sync(durable, end)?;
            self.durable.store(end, Ordering::Release);
        }
        Ok(())
    }

    fn sync(&self, from: u64, upto: u64) -> Result<(), VolumeError> {
        for number in from / self.tuning.segment_size..upto.div_ceil(self.tuning.segment_size) {
            self.check_result(self.storage.sync(CopyFile::Segment(number)), "sync the log in")?;
        }
        Ok(())
    }

    /// Returns the checksum at an LSN between two entries. `None` if no entry ends at this LSN, or if this
    /// part of the log is no longer kept.
    ///
    /// # Errors
    /// The errors of the disk.
    pub(crate) fn checksum_at(&self, lsn: u64) -> Result<Option<u64>, VolumeError> {
        let (mut at, end) = {
            let tail = self.tail.lock();
            if tail.end.lsn == lsn {
                return Ok(Some(tail.end.check));
            }
            match tail.marks.range(..=lsn).next_back() {
                Some((&lsn, &check)) => (LogMark { lsn, check }, tail.end),
                None => return Ok(None),
            }
        };
        let mut header = [0; HEADER];
        while at.lsn < lsn && at.lsn < end.lsn {
            self.read(at.lsn, &mut header)?;
            let Some(header) = Header::parse(&header) else {
                return Err(self.damaged(at.lsn, "an entry of the log is damaged"));
            };
            at = LogMark { lsn: at.lsn + (HEADER + header.length) as u64, check: header.check };
        }
        Ok((at.lsn == lsn).then_some(at.check))
    }

    /// Removes everything after `at`, durably. The removed entries are overwritten on the disk, so that they
    /// can't reappear when the log continues with the same entries as before.
    ///
    /// # Errors
    /// The errors of the disk.
    pub(crate) fn truncate(&self, at: LogMark) -> Result<(), VolumeError> {
        // The control file is about to say that the log is durable up to `at`.
        self.flush()?;
        let _one = self.flushing.lock();
        self.check_usable()?;
        let mut tail = self.tail.lock();
        let end = tail.end.lsn;
        if at.lsn >= end {
            return Ok(());
        }
        // The control file must be written first. Otherwise the log would seem to have lost data after a
        // crash.
        self.write_lsn(DURABLE, at.lsn)?;
        self.check_result(self.storage.sync(DURABLE), "sync the log's progress in")?;
        self.check_result(self.storage.sync_names(Folder::Control), "sync the log's progress in")?;
        // Without its first entry the rest is no longer valid log, whatever a crash leaves of it.
        let first = (at.lsn + HEADER as u64).min(end);
        self.write_log(at.lsn, &[0; HEADER])?;
        self.sync(at.lsn, first)?;
        tail.end = at;
        tail.marks.retain(|lsn, _| *lsn <= at.lsn);
        self.durable.fetch_min(at.lsn, Ordering::AcqRel);
        let segment = self.tuning.segment_size;
        for number in first / segment..end.div_ceil(segment) {
            let begin = first.saturating_sub(number * segment);
            let upto = (end - number * segment).min(segment);
            self.check_result(
                self.write_zeros(CopyFile::Segment(number), begin, upto),
                "truncate the log in",
            )?;
        }
        self.sync(first, end)
    }
}

impl Tail {
    fn add_mark(&mut self, at: LogMark) {
        let last = self.marks.last_key_value().map(|(lsn, _)| *lsn);
        let far =
            |last: u64| at.lsn >= last + self.mark_interval || at.lsn / self.segment > last / self.segment;
        if last.is_none_or(far) {
            self.marks.insert(at.lsn, at.check);
        }
    }
}

fn failed<'a>(action: &'static str, storage: &'a dyn Storage) -> impl FnOnce(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { action, place: storage.place(), source }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use trine_protocol::Epoch;
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    use super::*;
    use crate::entry::encode;
    use crate::{DirectoryStorage, FileTime, Tree, Volume, VolumeSettings};

    fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let entries = [folder.to_owned(), folder.join("journal")].map(|f| std::fs::read_dir(f).unwrap());
        let paths = entries.into_iter().flatten().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.is_file()).map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
    }

    #[test]
    fn an_entry_of_a_newer_version_is_not_damage() {
        // An unknown operation, and a barrier with an additional field.
        for body in [&[100, 1, 2][..], &[1, 7]] {
            let folder = tempfile::tempdir().unwrap();
            let disk = DirectoryStorage::open(folder.path()).unwrap();
            let tree = Tree::new(0, 0, FileTime { secs: 1, nanos: 0 });
            Volume::create(&disk, 7, Epoch(1), tree).unwrap();
            let mut log = Vec::new();
            let known = encode(&Op::Barrier, LogMark { lsn: 0, check: 7 }, &mut log).unwrap();
            log.extend(u32::try_from(body.len()).unwrap().to_le_bytes());
            log.extend(xxh3_64_with_seed(body, known.check).to_le_bytes());
            log.extend(body);
            disk.write(CopyFile::Segment(0), 0, &log).unwrap();
            let before = files(folder.path());
            let opened = Volume::open(Arc::new(disk), VolumeSettings::default());
            assert!(matches!(opened, Err(VolumeError::NewerLog { lsn, .. }) if lsn == known.lsn), "{body:?}");
            assert_eq!(files(folder.path()), before);
        }
    }
}
