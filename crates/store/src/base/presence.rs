//! Compares a listing with the objects that a base backup needs.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};

use super::index::{FrameLocation, IndexPart};
use super::{BackupId, DATA, Manifest};
use crate::store::PARALLEL_REQUESTS;
use crate::{BucketError, Store, StoreError};

/// The sizes of packs and indexes in bytes, by their names.
#[derive(Debug)]
pub(crate) struct ListedData(BTreeMap<String, u64>);

impl ListedData {
    pub(crate) async fn of_chain(store: &Store, chain: &BackupId) -> Result<Self, StoreError> {
        Self::of_folder(store, &format!("{DATA}/{chain}")).await
    }

    pub(crate) async fn of_folder(store: &Store, folder: &str) -> Result<Self, StoreError> {
        let objects = store.list(folder, "").await?.into_iter();
        Ok(Self(objects.map(|object| (format!("{folder}/{}", object.name), object.size)).collect()))
    }

    pub(crate) fn objects(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().copied().fold(0, u64::saturating_add)
    }

    pub(super) fn has_frame(&self, chain: &BackupId, frame: &FrameLocation) -> bool {
        let size = self.0.get(&frame.pack_name(chain));
        size.is_some_and(|size| frame.offset.saturating_add(frame.length) <= *size)
    }

    /// The size of the packs that one backup has stored, in bytes.
    pub(super) fn packed(&self, chain: &BackupId, source: &BackupId) -> u64 {
        self.packs(chain, source).map(|(_, size)| *size).fold(0, u64::saturating_add)
    }

    fn packs(&self, chain: &BackupId, source: &BackupId) -> impl Iterator<Item = (&String, &u64)> {
        let prefix = format!("{DATA}/{chain}/{source}/pack-");
        self.0.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix))
    }

    /// Fails with [damage](StoreError::is_damage) if an object of `backup` is missing, cut or archived.
    ///
    /// The index of a terabyte has gigabytes. So it is read only if the packs do not have the sizes in
    /// `backup`. If nothing is missing all the same, `backup` gets the present sizes for the next check.
    pub(crate) async fn check(&self, store: &Store, backup: &mut Manifest) -> Result<(), StoreError> {
        let lost = |name: &str| match self.0.get(name) {
            Some(_) => StoreError::damaged(&store.full_name(name), "it is cut"),
            None => StoreError::bucket("find", &store.full_name(name))(BucketError::NotFound),
        };
        for number in backup.index_parts.numbers() {
            let name = backup.index_name(number);
            self.0.get(&name).filter(|size| **size > 0).ok_or_else(|| lost(&name))?;
        }
        let chain = &backup.chain.clone();
        if !backup.sources.as_ref().is_some_and(|sources| sources.are_packed(|id| self.packed(chain, id))) {
            let backup = &*backup;
            let read = |number| IndexPart::read(store, backup, number);
            let mut parts = stream::iter(backup.index_parts.numbers()).map(read).buffered(PARALLEL_REQUESTS);
            while let Some(part) = parts.try_next().await? {
                if let Some(frame) = part.frames.iter().find(|frame| !self.has_frame(chain, frame)) {
                    return Err(lost(&frame.pack_name(chain)));
                }
            }
        }
        let Some(sources) = &mut backup.sources else { return Ok(()) };
        sources.set_packed(|id| self.packed(chain, id));
        // An archived object is still listed. A rule that archives by age takes the oldest pack first.
        let oldest = sources.ids().first().and_then(|id| Some(self.packs(chain, id).next()?.0.clone()));
        let Some(oldest) = oldest else { return Ok(()) };
        store.read_raw(&oldest, Some(0..1)).await.map(drop)
    }
}
