//! The index of a base backup: where each block of each file is stored.
//!
//! The index is cut into parts, so that the memory for a backup does not grow with the database.

use serde::{Deserialize, Serialize};

use super::{BackupId, Manifest};
use crate::{Store, StoreError};

/// The size of a block in bytes: a page of PostgreSQL. The last block of a file may be shorter.
pub(super) const BLOCK_BYTES: usize = 8192;

/// A part of an index. It refers to no other part.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct IndexPart {
    pub(super) frames: Vec<FrameLocation>,
    pub(super) extents: Vec<FileExtent>,
}

/// The place of a frame: about 1 MiB of blocks that are compressed and encrypted together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct FrameLocation {
    /// The backup of the chain that has stored the frame.
    pub(super) backup: BackupId,
    /// The number of the pack: an object that consists of frames.
    pub(super) pack: u32,
    /// The offset of the frame in the pack, in bytes.
    pub(super) offset: u64,
    /// The length of the encrypted frame, in bytes.
    pub(super) length: u64,
}

/// A folder, or a range of a file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FileExtent {
    /// The relative path, with `/` between its parts.
    pub(super) path: String,
    pub(super) is_folder: bool,
    /// The offset of the first block in the file, in bytes.
    pub(super) offset: u64,
    pub(super) blocks: Vec<Block>,
}

/// A block of a file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Block {
    pub(super) hash: [u8; 16],
    /// The index in [`IndexPart::frames`].
    pub(super) frame: usize,
    /// The offset of the block in the decrypted frame, in bytes.
    pub(super) at: usize,
    /// The length in bytes.
    pub(super) length: usize,
}

pub(super) fn hash_block(block: &[u8], seed: u64) -> [u8; 16] {
    xxhash_rust::xxh3::xxh3_128_with_seed(block, seed).to_le_bytes()
}

impl FrameLocation {
    pub(super) fn pack_name(&self, chain: &BackupId) -> String {
        chain.data_name(&self.backup, "pack", self.pack)
    }

    /// The name that the frame is authenticated with, so that frames can't change places.
    pub(super) fn frame_name(&self, chain: &BackupId) -> String {
        format!("{} at {}", self.pack_name(chain), self.offset)
    }
}

impl IndexPart {
    pub(super) async fn read(store: &Store, manifest: &Manifest, part: u32) -> Result<Self, StoreError> {
        let name = manifest.index_name(part);
        Self::decode(&store.read(&name).await?).ok_or_else(|| store.undecodable(&name))
    }

    pub(super) fn decode(content: &[u8]) -> Option<Self> {
        postcard::from_bytes(content).ok().filter(Self::is_valid)
    }

    /// Whether each block has a frame and a place in its file, and each path stays within the folder of a
    /// restore.
    fn is_valid(&self) -> bool {
        self.extents.iter().all(|extent| {
            extent.path.split('/').all(|part| !matches!(part, "" | "." | ".."))
                && i64::try_from(extent.offset).is_ok()
                && extent.blocks.iter().all(|b| b.frame < self.frames.len() && b.length <= BLOCK_BYTES)
        })
    }
}
