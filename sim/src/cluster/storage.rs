//! The simulated storage of a store, and each site's way to it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;
use trine_store::{Bucket, BucketError, ObjectInfo};

use super::entry::Entry;

/// The content of each object, and when it was created.
pub(super) type Objects = BTreeMap<String, (Bytes, u64)>;

/// What the sites share.
#[derive(Debug)]
pub(super) struct Storage {
    rng: StdRng,
    /// The time in milliseconds since the Unix epoch.
    pub(super) now_ms: u64,
    pub(super) objects: Objects,
    /// The bucket of the second site, if it follows a copy.
    pub(super) copy: Option<Objects>,
    /// For a site: the share of its requests that fail, and until when.
    pub(super) failures: BTreeMap<usize, (f64, u64)>,
    /// An offset of the log counts records, so the store has one byte for each. The byte chooses among the
    /// records that any log has had at this offset.
    records: BTreeMap<usize, Vec<Entry>>,
}

impl Storage {
    pub(super) fn new(rng: StdRng, has_copy: bool) -> Self {
        let (objects, copy) = (Objects::new(), has_copy.then(Objects::new));
        Self { rng, now_ms: 0, objects, copy, failures: BTreeMap::new(), records: BTreeMap::new() }
    }

    pub(super) fn encode(&mut self, from: usize, log: &[Entry]) -> Vec<u8> {
        let byte = |(entry, at): (&Entry, usize)| {
            let known = self.records.entry(at).or_default();
            let index = known.iter().position(|other| other == entry).unwrap_or(known.len());
            known.extend((index == known.len()).then_some(entry));
            u8::try_from(index).unwrap_or(u8::MAX)
        };
        log.iter().zip(from..).map(byte).collect()
    }

    pub(super) fn decode(&self, from: usize, bytes: &[u8]) -> Vec<Entry> {
        let entry = |(byte, at): (&u8, usize)| self.records.get(&at)?.get(usize::from(*byte)).copied();
        bytes.iter().zip(from..).map_while(entry).collect()
    }

    /// Gives the copy what it lacks, as the replication of a bucket does.
    pub(super) fn replicate(&mut self) {
        let Some(copy) = &mut self.copy else { return };
        for (name, object) in &self.objects {
            copy.entry(name.clone()).or_insert_with(|| object.clone());
        }
    }

    pub(super) fn failure_rate(&self, site: usize) -> f64 {
        self.failures.get(&site).filter(|(_, until)| self.now_ms < *until).map_or(0.0, |(rate, _)| *rate)
    }
}

/// The storage as one site reaches it.
#[derive(Clone, Debug)]
pub(super) struct SimBucket {
    pub(super) storage: Arc<Mutex<Storage>>,
    pub(super) site: usize,
}

impl SimBucket {
    pub(super) fn lock(&self) -> MutexGuard<'_, Storage> {
        self.storage.lock()
    }

    /// The way of a request, or of its answer.
    async fn travel(&self) -> Result<(), BucketError> {
        let (ms, fails) = {
            let mut storage = self.lock();
            let rate = storage.failure_rate(self.site);
            (storage.rng.random_range(0..if rate > 0.0 { 200 } else { 8 }), storage.rng.random_bool(rate))
        };
        sleep(Duration::from_millis(ms)).await;
        if fails { Err(BucketError::Failed("503".to_owned())) } else { Ok(()) }
    }

    async fn request<T>(&self, act: impl FnOnce(&mut Objects, u64) -> T) -> Result<T, BucketError> {
        self.travel().await?;
        let answer = {
            let Storage { objects, copy, now_ms, .. } = &mut *self.lock();
            act(copy.as_mut().filter(|_| self.site == 1).unwrap_or(objects), *now_ms)
        };
        self.travel().await.map(|()| answer)
    }
}

#[async_trait]
impl Bucket for SimBucket {
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        let create = |objects: &mut Objects, now_ms| {
            let is_free = !objects.contains_key(name);
            objects.entry(name.to_owned()).or_insert((content, now_ms));
            is_free.then_some(())
        };
        self.request(create).await?.ok_or(BucketError::Exists)
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let (content, _) =
            self.request(|all, _| all.get(name).cloned()).await?.ok_or(BucketError::NotFound)?;
        let index = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(content.len());
        Ok(range.map_or(content.clone(), |range| content.slice(index(range.start)..index(range.end))))
    }

    async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError> {
        let list = |objects: &mut Objects, _| {
            let below = objects.range(format!("{folder}/")..format!("{folder}0"));
            let info = |(name, (content, created_ms)): (&String, &(Bytes, u64))| ObjectInfo {
                name: name.clone(),
                size: content.len() as u64,
                created_ms: *created_ms,
            };
            below.filter(|(name, _)| name.as_str() > after).map(info).collect()
        };
        self.request(list).await
    }

    async fn top_folders(&self) -> Result<Vec<String>, BucketError> {
        let top = |name: &String| Some(name.split_once('/')?.0.to_owned());
        let mut folders: Vec<_> = self.request(|all, _| all.keys().filter_map(top).collect()).await?;
        folders.dedup();
        Ok(folders)
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.request(|objects, _| drop(objects.remove(name))).await
    }
}
