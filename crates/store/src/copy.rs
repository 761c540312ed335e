//! Copies a series into another storage, for example in another region.

use std::collections::HashMap;

use futures::{StreamExt, stream};

use crate::base::BASES;
use crate::claims::CLAIMS;
use crate::damage_notes::DAMAGED;
use crate::descriptor::DESCRIPTOR;
use crate::inventory::{BOUNDARIES, HOLDS, VERIFIED};
use crate::log::LOG;
use crate::sites::{SITES, VISITS};
use crate::store::{PARALLEL_REQUESTS, PROBES};
use crate::{Bucket, BucketError, BucketFeatures, Descriptor, ObjectInfo, Store, StoreError, StoredClaim};

/// The folders whose objects need other objects, in the order in which they are copied. All other folders
/// come before them. The folders are listed in the opposite order, so the listings have everything that a
/// listed object needs.
const LATE_FOLDERS: [&str; 5] = [LOG, HOLDS, BOUNDARIES, BASES, VERIFIED];

/// The objects that another storage lacks. They are copied as they are, so the same keys open the copy.
///
/// The copy is a valid store at any moment, and a later copy goes on where an earlier one has ended. Nothing
/// is deleted in either storage.
#[derive(Debug)]
pub struct StoreCopy<'a> {
    source: &'a Store,
    target: &'a dyn Bucket,
    /// The missing objects of each stage, with names below the folder of the series.
    missing: Vec<Vec<ObjectInfo>>,
    /// The number of objects that the target has already.
    pub present: usize,
}

impl<'a> StoreCopy<'a> {
    /// Tests the target, and compares it with the source.
    ///
    /// # Errors
    /// [`StoreError::OtherCopy`]: the target has other content under one of the names.
    /// [`StoreError::CopyInUse`], [`StoreError::OtherProgram`], or a storage fails.
    pub async fn plan(source: &'a Store, target: &'a dyn Bucket) -> Result<Self, StoreError> {
        let series = &source.descriptor().series;
        match Descriptor::read(target, series).await? {
            Some(found) if found == *source.descriptor() => {}
            Some(_) => return Err(StoreError::OtherCopy(source.full_name(DESCRIPTOR))),
            None => Descriptor::check_not_foreign(target, series).await?,
        }
        BucketFeatures::probe(target, &source.full_name(PROBES)).await?;
        let listed = target.list(series, "").await.map_err(StoreError::bucket("list", series))?;
        // Claims are not copied. So these are from an instance that has chosen its epochs in the target.
        let claims = format!("{}/", source.full_name(CLAIMS));
        if listed.iter().any(|object| object.name.starts_with(&claims)) {
            return Err(StoreError::CopyInUse(series.clone()));
        }
        let has_own_chain = Self::check_sites(source, target, &listed).await?;
        let sizes: HashMap<String, u64> = listed.into_iter().map(|o| (o.name, o.size)).collect();
        let mut this = Self { source, target, missing: Vec::new(), present: 0 };
        for folder in LATE_FOLDERS.into_iter().rev() {
            let objects = source.list(folder, "").await?.into_iter();
            this.add_stage(
                objects.map(|o| ObjectInfo { name: format!("{folder}/{}", o.name), ..o }),
                &sizes,
            )?;
        }
        let is_early = |object: &ObjectInfo| {
            let folder = object.name.split_once('/').map(|(folder, _)| folder);
            // Claims, visits and notes on damage hold in their own storage only.
            !object.name.starts_with(if has_own_chain { SITES } else { VISITS })
                && folder.is_some_and(|folder| {
                    ![PROBES, CLAIMS, DAMAGED].contains(&folder) && !LATE_FOLDERS.contains(&folder)
                })
        };
        this.add_stage(source.list_all().await?.into_iter().filter(is_early), &sizes)?;
        Ok(this)
    }

    /// Refuses a target in which a site was promoted. Returns whether the leading site has moved there, and
    /// has claimed at least the epochs that it has claimed here.
    async fn check_sites(
        source: &Store,
        target: &dyn Bucket,
        listed: &[ObjectInfo],
    ) -> Result<bool, StoreError> {
        let folder = format!("{}/", source.full_name(SITES));
        let names = listed.iter().filter_map(|object| object.name.strip_prefix(&folder));
        let Some(last) = names.filter(|name| !name.contains('/')).max() else { return Ok(false) };
        let name = format!("{folder}{last}");
        let theirs = target.read(&name, None).await.map_err(StoreError::bucket("read", &name))?;
        match source.read_raw(&format!("{SITES}/{last}"), None).await {
            Ok(own) if own == theirs => return Ok(false),
            Err(error) if !error.is_missing() => return Err(error),
            _ => {}
        }
        let opened = source.decrypt(&format!("{SITES}/{last}"), &theirs).ok();
        let there = opened.and_then(|text| serde_json::from_slice::<StoredClaim>(&text).ok());
        match there.zip(source.site_chain(None).await?.newest).map(|(a, b)| (a.claim, b.claim)) {
            // After a failover during the move, both storages have a claim with the same number.
            Some((there, here)) if (there.term, &there.holder) == (here.term, &here.holder) => {
                Ok(there.epoch >= here.epoch && here.end.is_none())
            }
            _ => Err(StoreError::Unusable {
                url: "that is the target".to_owned(),
                why: "a site was promoted in it. Make sure that only one site writes, and use another target"
                    .to_owned(),
            }),
        }
    }

    /// Adds objects that are copied before those so far. `sizes` has the target's objects.
    fn add_stage(
        &mut self,
        objects: impl Iterator<Item = ObjectInfo>,
        sizes: &HashMap<String, u64>,
    ) -> Result<(), StoreError> {
        let mut missing = Vec::new();
        for object in objects {
            let name = self.source.full_name(&object.name);
            match sizes.get(&name) {
                None => missing.push(object),
                Some(size) if *size == object.size => self.present += 1,
                Some(_) => return Err(StoreError::OtherCopy(name)),
            }
        }
        self.missing.insert(0, missing);
        Ok(())
    }

    /// The number of objects to copy.
    #[must_use]
    pub fn objects(&self) -> usize {
        self.missing.iter().map(Vec::len).sum()
    }

    /// The size of the objects to copy, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.missing.iter().flatten().map(|object| object.size).sum()
    }

    /// Copies the objects. `progress` is called with the number of bytes since its last call.
    ///
    /// Returns the number of objects that a janitor has deleted meanwhile. If there are any, only another
    /// copy is sure to have the whole log.
    ///
    /// # Errors
    /// A storage fails.
    pub async fn carry_out(&self, progress: &(dyn Fn(u64) + Sync)) -> Result<usize, StoreError> {
        let mut vanished = 0;
        for objects in &self.missing {
            let copy =
                |object: ObjectInfo| async move { self.copy(&object.name).await.map(|()| object.size) };
            let mut results = stream::iter(objects.clone()).map(copy).buffered(PARALLEL_REQUESTS);
            while let Some(result) = results.next().await {
                match result {
                    Ok(bytes) => progress(bytes),
                    // A janitor deletes a manifest before its blocks, so this manifest is not copied either.
                    Err(error) if error.is_missing() => vanished += 1,
                    Err(error) => return Err(error),
                }
            }
        }
        // Without the descriptor, nobody restores from a first copy that is incomplete.
        self.copy(DESCRIPTOR).await.map(|()| vanished)
    }

    async fn copy(&self, name: &str) -> Result<(), StoreError> {
        let (object, name) = (self.source.read_raw(name, None).await?, self.source.full_name(name));
        let failed = |error| StoreError::Copy { name: name.clone(), source: error };
        match self.target.create(&name, object.clone()).await {
            // S3 also answers so while another request for this name is under way, which may still fail.
            Err(BucketError::Exists) if self.target.read(&name, None).await.map_err(failed)? == object => {
                Ok(())
            }
            Err(BucketError::Exists) => Err(StoreError::OtherCopy(name.clone())),
            created => created.map_err(failed),
        }
    }
}
