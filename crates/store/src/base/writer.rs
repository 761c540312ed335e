//! Writes a base backup.

use std::collections::HashMap;

use trine_protocol::Position;

use super::frame::{FRAME_BYTES, Frame};
use super::index::{BLOCK_BYTES, Block, FileExtent, FrameLocation, IndexPart, hash_block};
use super::manifest::FileReading;
use super::packer::Packer;
use super::parent::ParentIndex;
use super::sources::Sources;
use super::{BackupId, DATA, IndexParts, Manifest};
use crate::inventory::Pin;
use crate::keyring::random_hex;
use crate::{Store, StoreError};

/// The size of a [`FileChunk`] in bytes, except the last chunk of a file.
pub const CHUNK_BYTES: usize = 1 << 20;

/// This many frames are compressed while the next one is filled. Each takes a thread and up to 3 MiB.
const FRAMES_IN_BACKGROUND: usize = 2;

/// A part of the index is stored when it has this many blocks and extents: 256 MiB of files, and about 1 MiB
/// of memory.
const PART_ENTRIES: usize = 32_768;

/// A backup is resumed at most this often. A block that changes between two attempts takes space twice.
const MAX_RESUMPTIONS: u32 = 10;

/// A folder, or a chunk of a file. An empty file has one empty chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChunk {
    /// The relative path, with `/` between its parts.
    pub path: String,
    /// The offset in the file: a multiple of [`CHUNK_BYTES`].
    pub offset: u64,
    /// The content. `None`: the path is a folder.
    pub bytes: Option<Vec<u8>>,
}

/// What is known about a backup when it begins.
#[derive(Clone, Debug)]
pub struct NewBackup {
    /// The name that a person has given to the backup. Such a backup has no parent.
    pub name: Option<String>,
    /// The node whose files are read.
    pub node: String,
    /// The present time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The backup that this one is compared with. `None`: a full backup. Any backup is correct here, because
    /// blocks are compared by their content. A parent that has a name or has expired is ignored, and so is
    /// one whose sources are unknown.
    pub parent: Option<Manifest>,
}

/// A block of a chunk.
struct ComparedBlock {
    hash: [u8; 16],
    length: usize,
    /// The same block in the store, with its frame.
    stored: Option<(Block, FrameLocation)>,
}

/// Writes one base backup. After an error, the writer must be [resumed](Self::resume) or
/// [aborted](Self::abort). A backup that is neither finished nor aborted leaves objects that no manifest
/// names; they expire like a backup.
#[derive(Debug)]
pub struct BaseWriter {
    store: Store,
    /// The manifest so far.
    manifest: Manifest,
    /// The backups that this one may refer to.
    sources: Sources,
    parent: Option<ParentIndex>,
    /// The earlier attempt that has come furthest.
    attempt: Option<ParentIndex>,
    /// The size of the files that `attempt` has read, in bytes.
    attempt_size: u64,
    resumptions: u32,
    packer: Packer,
    part: IndexPart,
    part_entries: usize,
    /// The stored frames that `part` refers to, with their indexes in `part.frames`.
    inherited: HashMap<FrameLocation, usize>,
    /// The frame that is being filled: its index in `part.frames`, and its blocks.
    open_frame: Option<(usize, Frame)>,
}

impl BaseWriter {
    /// Begins a backup.
    ///
    /// # Errors
    /// [`StoreError::NameInUse`], or the storage fails.
    pub async fn begin(store: &Store, new: NewBackup) -> Result<Self, StoreError> {
        let NewBackup { name, node, started_ms, parent } = new;
        if let Some(name) = &name
            && store.backups().await?.iter().any(|other| other.is_called(name))
        {
            return Err(StoreError::NameInUse(name.clone()));
        }
        // A named backup is deleted on its own, so it is the only backup of its chain.
        let mut parent = parent.filter(|parent| name.is_none() && parent.name.is_none());
        if let Some(pin) = parent.as_ref().map(Pin::of)
            && !store.boundaries().await?.allows_parent(&pin)
        {
            parent = None;
        }
        let sources = parent.as_ref().and_then(|parent| parent.sources.as_ref());
        let sources = sources.map(Sources::for_next_backup).unwrap_or_default();
        let id = BackupId::new(started_ms)?;
        let (chain, chain_bytes, seed) = match &parent {
            Some(parent) => (parent.chain.clone(), parent.chain_bytes, parent.seed),
            None => (id.clone(), 0, xxhash_rust::xxh3::xxh3_64(random_hex(16)?.as_bytes())),
        };
        let parent = match parent {
            Some(parent) => Some(ParentIndex::open(store, parent, &sources).await?),
            None => None,
        };
        let packer = Packer::new(store.clone(), chain.clone(), id.clone());
        let manifest = Manifest {
            id,
            chain,
            name,
            node,
            started_ms,
            finished_ms: 0,
            start: 0,
            end: Position::default(),
            size: 0,
            stored_bytes: 0,
            damage: None,
            suspect_since_ms: None,
            reading: None,
            chain_bytes,
            sources: None,
            index_parts: IndexParts::default(),
            seed,
        };
        Ok(Self {
            store: store.clone(),
            manifest,
            sources,
            parent,
            attempt: None,
            attempt_size: 0,
            resumptions: 0,
            packer,
            part: IndexPart::default(),
            part_entries: 0,
            inherited: HashMap::new(),
            open_frame: None,
        })
    }

    /// Begins another attempt, to which the caller adds all files again. Blocks that an earlier attempt has
    /// stored are not stored again. `store` has the present keys, and `started_ms` is the present time.
    ///
    /// Returns `false` if the backup has to be aborted: `store` is another one, its name is in use, or the
    /// backup has failed too often.
    ///
    /// # Errors
    /// The storage fails. The call may be repeated.
    pub async fn resume(&mut self, store: &Store, started_ms: u64) -> Result<bool, StoreError> {
        let is_rival =
            |other: &Manifest| self.manifest.name.as_ref().is_some_and(|name| other.is_called(name));
        if self.resumptions >= MAX_RESUMPTIONS
            || store.descriptor() != self.store.descriptor()
            || store.backups().await?.iter().any(is_rival)
        {
            return Ok(false);
        }
        (self.store, self.packer.store) = (store.clone(), store.clone());
        // The index may name frames and packs that were lost with the error. `ParentIndex` finds these.
        let _ = self.packer.wait_for_upload().await;
        self.flush().await?;
        let furthest = self.attempt.as_ref().filter(|_| self.attempt_size > self.manifest.size);
        let furthest = furthest.map_or(&self.manifest, ParentIndex::manifest).clone();
        self.attempt_size = furthest.size;
        self.attempt = Some(ParentIndex::open(store, furthest, &self.sources).await?);
        if let Some(parent) = &mut self.parent {
            *parent = ParentIndex::open(store, parent.manifest().clone(), &self.sources).await?;
        }
        self.sources.restart();
        let next_part = self.manifest.index_parts.numbers().end;
        self.manifest.index_parts = IndexParts::new(next_part..next_part);
        self.resumptions += u32::from(self.manifest.size > 0);
        (self.manifest.started_ms, self.manifest.size) = (started_ms, 0);
        Ok(true)
    }

    /// The size of the files that the present attempt has added, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.manifest.size
    }

    /// Adds a chunk. A folder must come before its content. Chunks should be sorted by path and offset: a
    /// chunk that is out of order is stored although it has not changed.
    ///
    /// Returns a buffer that is free, into which the caller can read another chunk.
    ///
    /// # Errors
    /// The storage fails, or the index of the parent is damaged.
    pub async fn add(&mut self, chunk: FileChunk) -> Result<Vec<u8>, StoreError> {
        let FileChunk { path, offset, bytes } = chunk;
        let (is_folder, mut content) = (bytes.is_none(), bytes.unwrap_or_default());
        let compared = self.compare(&path, offset, &content).await?;
        let new = compared.iter().filter(|block| block.stored.is_none());
        let new_bytes: usize = new.map(|block| block.length).sum();
        if self.frame_bytes() + new_bytes > FRAME_BYTES {
            self.close_frame(FRAMES_IN_BACKGROUND).await?;
        }
        self.manifest.size += content.len() as u64;
        self.sources.add_stored(&self.manifest.id, new_bytes as u64);
        let blocks: Vec<Block> = if new_bytes == FRAME_BYTES && content.len() == FRAME_BYTES {
            // The chunk becomes the frame, without a copy.
            let (frame, open) = self.open_frame();
            std::mem::swap(&mut open.content, &mut content);
            let places = compared.into_iter().zip((0..).step_by(BLOCK_BYTES));
            places.map(|(ComparedBlock { hash, length, .. }, at)| Block { hash, frame, at, length }).collect()
        } else {
            let place = |(block, compared): (&[u8], ComparedBlock)| match compared.stored {
                Some((old, location)) => self.inherit(old, location),
                None => self.append(block, compared.hash),
            };
            content.chunks(BLOCK_BYTES).zip(compared).map(place).collect()
        };
        self.part_entries += blocks.len() + 1;
        self.part.extents.push(FileExtent { path, is_folder, offset, blocks });
        if self.part_entries >= PART_ENTRIES {
            self.write_part().await?;
        } else if self.frame_bytes() >= FRAME_BYTES {
            self.close_frame(FRAMES_IN_BACKGROUND).await?;
        }
        Ok(content)
    }

    /// Records what the database's own checksums say about the files. See [`Manifest::damage`].
    pub fn set_damage(&mut self, damage: Option<String>) {
        self.manifest.damage = damage;
    }

    /// Records the cluster of the node, and the node's time after it has read the last file.
    pub fn end_reading(&mut self, cluster_id: String, ended_ms: u64) {
        self.manifest.reading = Some(FileReading { cluster_id, ended_ms });
    }

    /// Stores all that was added so far. Unlike [`finish`](Self::finish), this leaves a writer that can be
    /// resumed.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn flush(&mut self) -> Result<(), StoreError> {
        if !self.part.extents.is_empty() || self.manifest.index_parts.numbers().is_empty() {
            self.write_part().await?;
        }
        self.packer.finish().await
    }

    /// Completes the backup. The arguments are those of the [`Manifest`].
    ///
    /// # Errors
    /// [`StoreError::Expired`], or the storage fails.
    pub async fn finish(
        mut self,
        start: u64,
        end: Position,
        finished_ms: u64,
    ) -> Result<Manifest, StoreError> {
        self.flush().await?;
        let stored_bytes = self.packer.stored_bytes;
        let chain_bytes = self.manifest.chain_bytes + stored_bytes;
        self.sources.set_packed(|source| match &self.parent {
            Some(parent) if *source != self.manifest.id => parent.packed(source),
            _ => stored_bytes,
        });
        let sources = Some(self.sources.into_used());
        let manifest =
            Manifest { finished_ms, start, end, stored_bytes, chain_bytes, sources, ..self.manifest };
        let name = manifest.id.manifest_name();
        // Credentials that may not delete can't take the manifest back.
        if self.store.boundaries().await?.is_too_late(&manifest) {
            return Err(StoreError::Expired);
        }
        self.store.create_json(&name, &manifest).await?;
        // The boundary is read after the manifest is written. If the boundary comes later, then so does the
        // listing on which deletions rest, and this listing has the manifest.
        if self.store.boundaries().await?.is_too_late(&manifest) {
            self.store.delete(&name).await?;
            return Err(StoreError::Expired);
        }
        Ok(manifest)
    }

    /// Deletes what the backup has stored so far.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn abort(mut self) -> Result<(), StoreError> {
        // An upload that is under way would create its pack after the listing.
        let _ = self.packer.wait_for_upload().await;
        self.store.delete_folder(&format!("{DATA}/{}/{}", self.manifest.chain, self.manifest.id)).await
    }

    /// Looks for each block of a chunk in the earlier attempt, and in the parent.
    async fn compare(
        &mut self,
        path: &str,
        offset: u64,
        content: &[u8],
    ) -> Result<Vec<ComparedBlock>, StoreError> {
        let mut indexes = Vec::new();
        for index in [&mut self.attempt, &mut self.parent].into_iter().flatten() {
            let blocks = index.blocks(&self.store, path, offset).await?;
            indexes.push((&*index, blocks));
        }
        let compare = |(number, block): (usize, &[u8])| {
            let (hash, length) = (hash_block(block, self.manifest.seed), block.len());
            let stored = indexes.iter().find_map(|(index, blocks)| {
                let old = blocks.get(number).filter(|old| old.hash == hash && old.length == length)?;
                Some((*old, index.frame(old)?.clone()))
            });
            ComparedBlock { hash, length, stored }
        };
        Ok(content.chunks(BLOCK_BYTES).enumerate().map(compare).collect())
    }

    /// Refers to a block that is stored already.
    fn inherit(&mut self, old: Block, location: FrameLocation) -> Block {
        self.sources.add_live(&location.backup, old.length as u64);
        let frame = *self.inherited.entry(location).or_insert_with_key(|location| {
            self.part.frames.push(location.clone());
            self.part.frames.len() - 1
        });
        Block { frame, ..old }
    }

    /// Adds a block to the open frame.
    fn append(&mut self, block: &[u8], hash: [u8; 16]) -> Block {
        let (frame, open) = self.open_frame();
        Block { hash, frame, at: open.push(block), length: block.len() }
    }

    /// The frame that is being filled, with its index in `part.frames`.
    fn open_frame(&mut self) -> (usize, &mut Frame) {
        let (index, frame) = self.open_frame.get_or_insert_with(|| {
            // The location is known when the frame is closed.
            self.part.frames.push(FrameLocation::default());
            (self.part.frames.len() - 1, self.packer.empty_frame())
        });
        (*index, frame)
    }

    fn frame_bytes(&self) -> usize {
        self.open_frame.as_ref().map_or(0, |(_, frame)| frame.content.len())
    }

    /// Returns when all frames have their locations, except the newest `keep`.
    async fn close_frame(&mut self, keep: usize) -> Result<(), StoreError> {
        if let Some((index, frame)) = self.open_frame.take() {
            self.packer.add(index, frame);
        }
        self.packer.pack_frames(keep, &mut self.part.frames).await
    }

    async fn write_part(&mut self) -> Result<(), StoreError> {
        self.close_frame(0).await?;
        let numbers = self.manifest.index_parts.numbers();
        let name = self.manifest.index_name(numbers.end);
        // The part stays until it is stored: a repeated request must have the same content.
        let content = postcard::to_vec(&self.part).map_err(|_| StoreError::Encode(name.clone()))?;
        self.store.create(&name, content.into(), |a, b| a == b).await?;
        self.manifest.index_parts = IndexParts::new(numbers.start..numbers.end + 1);
        self.part = IndexPart::default();
        self.part_entries = 0;
        self.inherited.clear();
        Ok(())
    }
}
