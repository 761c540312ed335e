//! Reads the files of a copy that goes on applying its log.

use std::collections::{BTreeMap, VecDeque};

use trine_protocol::Position;

use super::{END_FILE, START_FILE, to_index};
use crate::checkpoint::Checkpoint;
use crate::storage::CopyFile;
use crate::{Ino, Volume, VolumeError};

/// A part of a file of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotChunk {
    /// The file.
    pub file: CopyFile,
    /// The offset in the file, in bytes: a multiple of the size of a chunk.
    pub offset: u64,
    /// The content. Empty if the chunk of an object has only zeros.
    pub bytes: Vec<u8>,
}

/// The files of a copy, on a primary or on a standby. The copy does not wait for the snapshot, and keeps no
/// log for it. A [`LogReplay`](crate::LogReplay) makes a copy from these files and the log.
#[derive(Debug)]
pub struct VolumeSnapshot {
    volume: Volume,
    chunk_size: usize,
    start: u64,
    end: Option<u64>,
    /// The objects that are not read completely, with their sizes at `start`. Later growth is in the log.
    objects: VecDeque<(Ino, u64)>,
    checkpoint: Vec<u8>,
    /// The offset of the next chunk: in the first of `objects`, or else in `checkpoint`.
    offset: u64,
    /// The memory for the next chunk of an object.
    buffer: Vec<u8>,
}

impl Volume {
    /// Begins a snapshot whose chunks have at most `chunk_size` bytes. `None`: this copy has not applied the
    /// log up to `after` yet, or is in another epoch.
    ///
    /// `after` must contain all log that was acknowledged before the machine last lost its power. The objects
    /// may have this log already, although no file says so.
    ///
    /// # Errors
    /// [`VolumeError::Closed`], or [`VolumeError::TooLarge`] if the tree can't be encoded.
    pub fn snapshot(
        &self,
        after: Position,
        chunk_size: usize,
    ) -> Result<Option<VolumeSnapshot>, VolumeError> {
        self.check_open()?;
        let files = self.shared.applied_state.lock();
        // If the files are behind the journal's note, the last step has failed halfway, or the copy was
        // opened a moment ago.
        let needed = after.offset.max(self.shared.journal.applied());
        if files.lineage.epoch() != after.epoch || files.at.lsn < needed {
            return Ok(None);
        }
        let (at, lineage, tree) = (files.at, files.lineage.clone(), files.tree.clone());
        drop(files);
        let objects =
            tree.iter().filter_map(|(ino, _)| Some((ino, tree.size(ino).filter(|size| *size > 0)?)));
        let objects = objects.collect();
        let checkpoint = Checkpoint::new(self.identity(), at, lineage, BTreeMap::new(), tree).to_bytes()?;
        let (volume, chunk_size) = (self.clone(), chunk_size.max(size_of::<u64>()));
        Ok(Some(VolumeSnapshot {
            volume,
            chunk_size,
            start: at.lsn,
            end: None,
            objects,
            checkpoint,
            offset: 0,
            buffer: Vec::new(),
        }))
    }

    fn check_open(&self) -> Result<(), VolumeError> {
        if self.shared.state.lock().progress.closed { Err(VolumeError::Closed) } else { Ok(()) }
    }
}

impl VolumeSnapshot {
    /// The LSN from which on a replay needs the log.
    #[must_use]
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The LSN that a replay must reach. `None`: the snapshot is not complete.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        self.end
    }

    /// Takes a buffer for the next chunk.
    pub fn reuse(&mut self, buffer: Vec<u8>) {
        self.buffer = buffer;
    }

    /// Reads the next chunk. The chunks are sorted by path and offset. `None`: the snapshot is complete.
    ///
    /// # Errors
    /// [`VolumeError::Closed`], a wrong checksum, or an error of the disk. The snapshot is useless then.
    pub fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, VolumeError> {
        if let Some(&(ino, size)) = self.objects.front() {
            return self.read_object(ino, size).map(Some);
        }
        let offset = self.offset;
        let rest = self.checkpoint.get(to_index(offset)..).unwrap_or_default();
        if let Some(bytes) = rest.chunks(self.chunk_size).next() {
            self.offset += bytes.len() as u64;
            return Ok(Some(SnapshotChunk {
                file: CopyFile::Control(START_FILE),
                offset,
                bytes: bytes.into(),
            }));
        }
        if self.end.is_some() {
            return Ok(None);
        }
        // The journal notes each step before the step changes an object.
        let end = *self.end.insert(self.volume.shared.journal.applied());
        Ok(Some(SnapshotChunk {
            file: CopyFile::Control(END_FILE),
            offset: 0,
            bytes: end.to_le_bytes().into(),
        }))
    }

    fn read_object(&mut self, ino: Ino, size: u64) -> Result<SnapshotChunk, VolumeError> {
        let (shared, file, offset) = (&self.volume.shared, CopyFile::Object(ino), self.offset);
        let range = offset..size.min(offset + self.chunk_size as u64);
        let mut bytes = std::mem::take(&mut self.buffer);
        bytes.clear();
        bytes.reserve_exact(self.chunk_size);
        let read = shared.read_content(ino, &range, &mut bytes).and_then(|read| {
            if read < bytes.len() {
                shared.check_end(ino, offset + read as u64)?;
            }
            Ok(read)
        });
        // The folder of a closed copy may be removed or replaced, and a missing object reads as zeros.
        self.volume.check_open()?;
        let read = read.map_err(shared.failed("read a file's content in"))?;
        self.offset += read as u64;
        let is_zeros = bytes.iter().all(|byte| *byte == 0);
        if is_zeros {
            let data = shared.sums.next_content(ino, self.offset).unwrap_or(u64::MAX);
            self.offset = self.offset.max(data - data % self.chunk_size as u64);
        }
        // The rest of a short object was zeros at the start, or an operation in the log has removed it.
        if read < bytes.len() || self.offset >= size {
            self.objects.pop_front();
            self.offset = 0;
        }
        bytes.truncate(if is_zeros { 0 } else { read });
        Ok(SnapshotChunk { file, offset, bytes })
    }
}
