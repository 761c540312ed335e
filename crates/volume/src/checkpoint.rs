//! Checkpoints: the state of a volume at an LSN of its log.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::storage::{CHECKPOINT, CopyFile, NEW_CHECKPOINT, Storage, read_file, write_control_file};
use crate::sums::SumsState;
use crate::{Lineage, LogMark, Tree, VolumeError};

/// The version of the file format. Files of another version are refused.
const VERSION: u32 = 1;

/// The state of the volume at one LSN of its log. The content of the files up to this LSN is durable in the
/// objects.
///
/// The objects can also contain changes of later operations. This does no harm: all of these operations are
/// in the log, and are applied again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    version: u32,
    pub(crate) identity: u64,
    pub(crate) at: LogMark,
    pub(crate) lineage: Lineage,
    /// See [`crate::journal::Journal::marks`].
    pub(crate) marks: BTreeMap<u64, u64>,
    pub(crate) tree: Tree,
}

impl Checkpoint {
    pub(crate) fn new(
        identity: u64,
        at: LogMark,
        lineage: Lineage,
        marks: BTreeMap<u64, u64>,
        tree: Tree,
    ) -> Self {
        Self { version: VERSION, identity, at, lineage, marks, tree }
    }

    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>, VolumeError> {
        encode(self)
    }

    /// Like [`Checkpoint::to_bytes`], for a copy with checksums. A version without checksums ignores their
    /// state, and leaves it out of its own checkpoints.
    pub(crate) fn to_bytes_with(&self, sums: &SumsState) -> Result<Vec<u8>, VolumeError> {
        encode(&(self, sums))
    }

    /// Reads a checkpoint that was found at `place`.
    ///
    /// # Errors
    /// [`VolumeError::Damaged`]: the bytes are not a valid checkpoint. [`VolumeError::Version`]: the
    /// checkpoint is valid, but has another version.
    pub(crate) fn parse(bytes: &[u8], place: &str) -> Result<Self, VolumeError> {
        Self::parse_with_sums(bytes, place).map(|(this, _)| this)
    }

    fn parse_with_sums(bytes: &[u8], place: &str) -> Result<(Self, Option<SumsState>), VolumeError> {
        let damaged =
            || VolumeError::Damaged { place: place.to_owned(), lsn: 0, what: "its checkpoint can't be read" };
        let (body, check) = bytes.split_last_chunk::<8>().ok_or_else(damaged)?;
        if xxh3_64(body) != u64::from_le_bytes(*check) {
            return Err(damaged());
        }
        // Every version of the format begins with the version number. The format of the rest depends on this
        // number.
        let (found, _) = postcard::take_from_bytes::<u32>(body).map_err(|_| damaged())?;
        if found != VERSION {
            return Err(VolumeError::Version { place: place.to_owned(), found, known: VERSION });
        }
        let (this, rest) = postcard::take_from_bytes(body).map_err(|_| damaged())?;
        Ok((this, postcard::from_bytes(rest).ok()))
    }

    /// Reads the checkpoint. Returns `None` if there is no volume.
    ///
    /// # Errors
    /// The errors of [`Checkpoint::parse`] and of the disk.
    pub(crate) fn read(storage: &dyn Storage) -> Result<Option<Self>, VolumeError> {
        Ok(Self::read_with_sums(storage)?.map(|(this, _)| this))
    }

    /// Like [`Checkpoint::read`], with the state of the checksums if the checkpoint has one.
    pub(crate) fn read_with_sums(
        storage: &dyn Storage,
    ) -> Result<Option<(Self, Option<SumsState>)>, VolumeError> {
        let failed = |source: io::Error| VolumeError::Io { action: "read", place: storage.place(), source };
        let bytes = read_file(storage, CopyFile::Control(CHECKPOINT)).map_err(failed)?;
        bytes.map(|bytes| Self::parse_with_sums(&bytes, &storage.place())).transpose()
    }

    pub(crate) fn write(bytes: &[u8], storage: &dyn Storage) -> Result<(), VolumeError> {
        write_control_file(storage, CHECKPOINT, NEW_CHECKPOINT, bytes).map_err(|source| VolumeError::Io {
            action: "write the checkpoint in",
            place: storage.place(),
            source,
        })
    }
}

fn encode(content: &impl Serialize) -> Result<Vec<u8>, VolumeError> {
    let mut bytes = postcard::to_vec(content).map_err(|_| VolumeError::TooLarge)?;
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_another_version_has_written_is_not_called_damaged() {
        let at = LogMark { lsn: 0, check: 5 };
        let lineage = Lineage::new(trine_protocol::Epoch(1));
        let mut checkpoint = Checkpoint::new(5, at, lineage, BTreeMap::new(), Tree::default());
        let bytes = checkpoint.to_bytes().unwrap();
        assert_eq!(Checkpoint::parse(&bytes, "here").unwrap().tree, Tree::default());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let found = Checkpoint::parse(&damaged, "here");
            assert!(matches!(found, Err(VolumeError::Damaged { .. })), "bit {bit}");
        }
        for length in 0..bytes.len() {
            let found = Checkpoint::parse(&bytes[..length], "here");
            assert!(matches!(found, Err(VolumeError::Damaged { .. })), "{length} bytes");
        }
        checkpoint.version = VERSION + 1;
        let found = Checkpoint::parse(&checkpoint.to_bytes().unwrap(), "here");
        assert!(matches!(found, Err(VolumeError::Version { found: 2, known: 1, .. })), "{found:?}");
    }
}
