//! One series in a storage, and the reading and writing of its encrypted objects.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trine_platform::Blocking;

use crate::object_cache::ObjectCache;
use crate::{Bucket, BucketError, BucketFeatures, Descriptor, Keyring, NewSeries, ObjectInfo, StoreError};

/// How many requests one operation sends at the same time. A request to S3 takes some tens of milliseconds,
/// and each answer may need some MiB of memory.
pub(crate) const PARALLEL_REQUESTS: usize = 8;

/// The folder for the objects with which a storage is tested.
pub(crate) const PROBES: &str = "probes";

/// The log and the base backups of one cluster. Clones share the connections.
///
/// All methods may be dropped at any time, and called again after an error.
#[derive(Clone, Debug)]
pub struct Store {
    bucket: Arc<dyn Bucket>,
    keys: Arc<Keyring>,
    descriptor: Arc<Descriptor>,
    pub(crate) blocking: Blocking,
    /// Where [`read`](Self::read) looks first, and keeps what it fetches.
    cache: Option<Arc<ObjectCache>>,
    /// See [`ahead`](Self::ahead).
    pub(crate) is_ahead: bool,
}

impl Store {
    /// Opens an existing series. Writes nothing.
    ///
    /// # Errors
    /// [`StoreError::NoSeries`], [`StoreError::WrongKey`], [`StoreError::NewerFormat`], or the storage fails.
    pub async fn open(bucket: Arc<dyn Bucket>, series: &str, keys: Keyring) -> Result<Self, StoreError> {
        let descriptor = Descriptor::read(&*bucket, series).await?;
        let descriptor = descriptor.ok_or_else(|| StoreError::NoSeries(series.to_owned()))?;
        descriptor.check(&keys)?;
        Ok(Self {
            bucket,
            keys: Arc::new(keys),
            descriptor: Arc::new(descriptor),
            blocking: Blocking::Threads,
            cache: None,
            is_ahead: false,
        })
    }

    /// Opens a series for writing, and begins it if it does not exist. Tests the storage first.
    ///
    /// # Errors
    /// Those of [`open`](Self::open), after which nothing was written. [`StoreError::Unconditional`], unless
    /// `allow_unconditional` is set.
    pub async fn open_or_create(
        bucket: Arc<dyn Bucket>,
        new: NewSeries,
        keys: Keyring,
        allow_unconditional: bool,
    ) -> Result<(Self, BucketFeatures), StoreError> {
        let series = new.series.clone();
        let existing = Descriptor::read(&*bucket, &series).await?;
        existing.iter().try_for_each(|descriptor| descriptor.check(&keys))?;
        let features = BucketFeatures::probe(&*bucket, &format!("{series}/{PROBES}")).await?;
        if !features.is_conditional && !allow_unconditional {
            return Err(StoreError::Unconditional);
        }
        if existing.is_none() {
            Descriptor::create(&*bucket, new, &keys).await?;
        }
        Ok((Self::open(bucket, &series, keys).await?, features))
    }

    /// Sets where compression, encryption and the writing of files run. A simulation uses no threads.
    #[must_use]
    pub fn with_blocking(self, blocking: Blocking) -> Self {
        Self { blocking, ..self }
    }

    /// Opens another series in the same storage, with the same keys.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub async fn open_other(&self, series: &str) -> Result<Self, StoreError> {
        Ok(Self::open(self.bucket.clone(), series, (*self.keys).clone())
            .await?
            .with_blocking(self.blocking.clone()))
    }

    /// The same series in a storage that has a copy of it.
    #[must_use]
    pub fn in_bucket(&self, bucket: Arc<dyn Bucket>) -> Self {
        Self { bucket, cache: None, ..self.clone() }
    }

    /// The same store, for pieces of the log whose predecessors may still be on their way. Their names have
    /// no time. So a reader can tell an upload that was interrupted from a piece that is lost: only a gap
    /// before a piece with a time is a loss.
    #[must_use]
    pub fn ahead(&self) -> Self {
        Self { is_ahead: true, ..self.clone() }
    }

    /// The same store, for objects that each node must read, whichever later keys it has.
    pub(crate) fn with_first_key(&self) -> Self {
        Self { keys: Arc::new(self.keys.encrypting_with(&self.descriptor.key_id)), ..self.clone() }
    }

    pub(crate) fn with_cache(self, cache: ObjectCache) -> Self {
        Self { cache: Some(Arc::new(cache)), ..self }
    }

    /// Tests the storage with a small object.
    ///
    /// # Errors
    /// Those of [`BucketFeatures::probe`].
    pub async fn probe(&self) -> Result<BucketFeatures, StoreError> {
        BucketFeatures::probe(&*self.bucket, &self.full_name(PROBES)).await
    }

    /// Describes the series.
    #[must_use]
    pub fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    /// Describes all series in the same storage, oldest first.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn all_series(&self) -> Result<Vec<Descriptor>, StoreError> {
        Descriptor::list(&*self.bucket).await
    }

    /// Checks that the storage still has this series. A directory may be unmounted, and a bucket emptied.
    ///
    /// # Errors
    /// [`StoreError::NoSeries`], or the storage fails.
    pub async fn check_present(&self) -> Result<(), StoreError> {
        let series = &self.descriptor.series;
        let found = Descriptor::read(&*self.bucket, series).await?;
        found.filter(|found| *found == *self.descriptor).map(drop).ok_or(StoreError::NoSeries(series.clone()))
    }

    pub(crate) async fn check_not_vanished(&self) -> Result<(), StoreError> {
        if self.bucket.may_vanish() { self.check_present().await } else { Ok(()) }
    }

    pub(crate) fn bucket(&self) -> &dyn Bucket {
        &*self.bucket
    }

    pub(crate) fn keys(&self) -> &Keyring {
        &self.keys
    }

    pub(crate) fn full_name(&self, name: &str) -> String {
        format!("{}/{name}", self.descriptor.series)
    }

    /// Compresses and encrypts `content`. This blocks.
    pub(crate) fn encrypt(&self, name: &str, content: &[u8]) -> Result<Vec<u8>, StoreError> {
        self.keys.encrypt(&self.full_name(name), content)
    }

    /// Turns one frame of zstd into an encrypted object, in place.
    pub(crate) fn encrypt_compressed(&self, name: &str, body: &mut Vec<u8>) -> Result<(), StoreError> {
        self.keys.encrypt_compressed(&self.full_name(name), body)
    }

    /// Undoes [`encrypt`](Self::encrypt). This blocks.
    pub(crate) fn decrypt(&self, name: &str, object: &[u8]) -> Result<Vec<u8>, StoreError> {
        self.keys.decrypt(&self.full_name(name), object)
    }

    /// Creates an object. Returns the existing object if the name is in use.
    pub(crate) async fn create_raw(&self, name: &str, object: Bytes) -> Result<Option<Bytes>, StoreError> {
        let full_name = self.full_name(name);
        // The first check keeps objects out of a bare mount point. The second keeps such an object from
        // counting.
        self.check_not_vanished().await?;
        let created = self.bucket.create(&full_name, object).await;
        self.check_not_vanished().await?;
        match created {
            Ok(()) => Ok(None),
            // S3 also answers so while another request for this name is under way, which may still fail.
            Err(BucketError::Exists) => self.read_raw(name, None).await.map(Some),
            Err(error) => Err(StoreError::bucket("write", &full_name)(error)),
        }
    }

    pub(crate) async fn read_raw(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let name = self.full_name(name);
        self.bucket.read(&name, range).await.map_err(StoreError::bucket("read", &name))
    }

    /// Encrypts and creates an object. If the name is in use, `is_same` compares the existing content with
    /// `content`.
    pub(crate) async fn create(
        &self,
        name: &str,
        content: Bytes,
        is_same: fn(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let (this, own_name, own_content) = (self.clone(), name.to_owned(), content.clone());
        let object = self.blocking.run(move || this.encrypt(&own_name, &own_content)).await?;
        let Some(existing) = self.create_raw(name, object.into()).await? else { return Ok(()) };
        let existing = self.decrypt_in_background(name, existing).await?;
        if is_same(&existing, &content) { Ok(()) } else { Err(StoreError::Conflict(self.full_name(name))) }
    }

    /// Reads and decrypts an object.
    pub(crate) async fn read(&self, name: &str) -> Result<Bytes, StoreError> {
        if let Some(cache) = &self.cache
            && let Some(copy) = cache.get(&self.full_name(name)).await
            && let Ok(content) = self.decrypt_in_background(name, copy).await
        {
            return Ok(content);
        }
        let object = self.read_raw(name, None).await?;
        if let Some(cache) = &self.cache {
            cache.put(&self.full_name(name), &object).await;
        }
        self.decrypt_in_background(name, object).await
    }

    async fn decrypt_in_background(&self, name: &str, object: Bytes) -> Result<Bytes, StoreError> {
        let (this, name) = (self.clone(), name.to_owned());
        self.blocking.run(move || this.decrypt(&name, &object)).await.map(Bytes::from)
    }

    pub(crate) async fn create_json(&self, name: &str, value: &impl Serialize) -> Result<(), StoreError> {
        let text = serde_json::to_vec(value).map_err(|_| StoreError::Encode(name.to_owned()))?;
        self.create(name, text.into(), |a, b| a == b).await
    }

    pub(crate) async fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T, StoreError> {
        serde_json::from_slice(&self.read(name).await?).map_err(|_| self.undecodable(name))
    }

    /// The error for an authentic object whose content this version does not understand.
    pub(crate) fn undecodable(&self, name: &str) -> StoreError {
        StoreError::damaged(&self.full_name(name), "its content can't be decoded")
    }

    /// Lists the objects in `folder` whose names are greater than `after`. The names are relative to
    /// `folder`, sorted and unique.
    pub(crate) async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, StoreError> {
        self.list_below(self.full_name(folder), after).await
    }

    /// Lists the whole series.
    pub(crate) async fn list_all(&self) -> Result<Vec<ObjectInfo>, StoreError> {
        self.list_below(self.descriptor.series.clone(), "").await
    }

    async fn list_below(&self, folder: String, after: &str) -> Result<Vec<ObjectInfo>, StoreError> {
        let after = if after.is_empty() { String::new() } else { format!("{folder}/{after}") };
        let listed = self.bucket.list(&folder, &after).await.map_err(StoreError::bucket("list", &folder))?;
        let relative = |object: ObjectInfo| {
            let name = object.name.strip_prefix(&folder)?.strip_prefix('/')?.to_owned();
            Some(ObjectInfo { name, ..object })
        };
        // A server may begin the listing too early.
        let wanted = listed.into_iter().filter(|object| object.name > after);
        let mut objects: Vec<ObjectInfo> = wanted.filter_map(relative).collect();
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        objects.dedup_by(|a, b| a.name == b.name);
        Ok(objects)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let name = self.full_name(name);
        self.bucket.delete(&name).await.map_err(StoreError::bucket("delete", &name))
    }

    pub(crate) async fn delete_all(&self, names: Vec<String>) -> Result<(), StoreError> {
        let delete = |name: String| async move { self.delete(&name).await };
        stream::iter(names).map(delete).buffer_unordered(PARALLEL_REQUESTS).try_collect().await
    }

    /// Deletes all objects in a folder.
    pub(crate) async fn delete_folder(&self, folder: &str) -> Result<(), StoreError> {
        let objects = self.list(folder, "").await?;
        self.delete_all(objects.iter().map(|object| format!("{folder}/{}", object.name)).collect()).await
    }
}
