//! A bucket whose faults and delays come from a seed. Its clock is the paused clock of the runtime.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};
use trine_store::{Bucket, BucketError, ObjectInfo};

pub(super) const HOUR_MS: u64 = 3_600_000;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
/// The time at which each run begins.
pub(super) const START_MS: u64 = 100 * DAY_MS;

#[derive(Debug)]
struct Object {
    content: Bytes,
    created_ms: u64,
    deleted_ms: Option<u64>,
}

/// The storage that all parties share.
#[derive(Debug)]
pub(super) struct Storage {
    began: Instant,
    objects: Mutex<BTreeMap<String, Object>>,
    random: Mutex<StdRng>,
    /// The times in which the storage is full.
    full_ms: Range<u64>,
    pub(super) requests: AtomicU32,
}

impl Storage {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let full_from = START_MS + random.random_range(0..20 * DAY_MS);
        let full_ms = full_from..full_from + random.random_range(0..2 * DAY_MS);
        let (objects, requests) = (Mutex::default(), AtomicU32::default());
        Self { began: Instant::now(), objects, random: Mutex::new(random), full_ms, requests }
    }

    pub(super) fn now_ms(&self) -> u64 {
        START_MS + u64::try_from(self.began.elapsed().as_millis()).unwrap()
    }

    /// A random number below `limit`.
    pub(super) fn below(&self, limit: u64) -> u64 {
        self.random.lock().unwrap().random_range(0..limit)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Sleeps for a random time of at most `limit_ms`.
    pub(super) async fn pause(&self, limit_ms: u64) {
        sleep(Duration::from_millis(1 + self.below(limit_ms))).await;
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Object>> {
        self.objects.lock().unwrap()
    }
}

/// The connection of one party to the storage.
#[derive(Debug)]
pub(super) struct Connection {
    storage: Arc<Storage>,
    /// Without faults, a request takes no time. So nothing else happens between such requests.
    pub(super) has_faults: AtomicBool,
    /// After this many requests, the party is dead.
    pub(super) requests_left: AtomicU32,
}

impl Connection {
    pub(super) fn new(storage: Arc<Storage>) -> Self {
        Self { storage, has_faults: AtomicBool::new(false), requests_left: AtomicU32::new(u32::MAX) }
    }

    fn fault(&self, one_in: u64) -> bool {
        self.has_faults.load(Relaxed) && self.storage.one_in(one_in)
    }

    /// Carries a request or a reply. Either may be late by days, or lost. `risk` scales the delays.
    async fn carry(&self, risk: u64) -> Result<(), BucketError> {
        if self.fault(240 / risk) {
            self.storage.pause(if self.storage.one_in(3) { 4 * DAY_MS } else { 6 * HOUR_MS }).await;
        }
        if self.fault(300) { Err(BucketError::Failed("timeout".into())) } else { Ok(()) }
    }

    async fn request<T>(
        &self,
        risk: u64,
        serve: impl FnOnce(u64) -> Result<T, BucketError>,
    ) -> Result<T, BucketError> {
        self.storage.requests.fetch_add(1, Relaxed);
        let is_alive = self.requests_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        if !is_alive {
            return Err(BucketError::Failed("killed".into()));
        }
        self.carry(risk).await?;
        let reply = serve(self.storage.now_ms());
        self.carry(1).await?;
        reply
    }
}

#[async_trait]
impl Bucket for Connection {
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        // The races are between these objects and the boundaries.
        let is_record = !name.contains("/log/") && !name.contains("/data/");
        let create = |now_ms| {
            if self.has_faults.load(Relaxed) && self.storage.full_ms.contains(&now_ms) {
                return Err(BucketError::Failed("no space left".into()));
            }
            let mut objects = self.storage.objects();
            if objects.get(name).is_some_and(|object| object.deleted_ms.is_none()) {
                return Err(BucketError::Exists);
            }
            objects.insert(name.to_owned(), Object { content, created_ms: now_ms, deleted_ms: None });
            // The client has repeated a request whose reply was lost.
            if self.fault(10) { Err(BucketError::Exists) } else { Ok(()) }
        };
        self.request(if is_record { 40 } else { 2 }, create).await
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let read = |_| {
            let objects = self.storage.objects();
            let object = objects.get(name).filter(|object| object.deleted_ms.is_none());
            let content = &object.ok_or(BucketError::NotFound)?.content;
            let index = |at: u64| usize::try_from(at).unwrap().min(content.len());
            Ok(range.map_or(content.clone(), |range| content.slice(index(range.start)..index(range.end))))
        };
        self.request(1, read).await
    }

    /// A listing may be an hour old, and may repeat objects.
    async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError> {
        let list = |now_ms: u64| {
            let as_of = if self.fault(3) { now_ms - self.storage.below(HOUR_MS) } else { now_ms };
            let (objects, prefix) = (self.storage.objects(), format!("{folder}/"));
            let mut listed = Vec::new();
            for (name, object) in objects.range(prefix.clone()..).take_while(|(n, _)| n.starts_with(&prefix))
            {
                let Object { content, created_ms, deleted_ms } = object;
                if name.as_str() > after && *created_ms <= as_of && deleted_ms.is_none_or(|ms| ms > as_of) {
                    listed.push(ObjectInfo {
                        name: name.clone(),
                        size: content.len() as u64,
                        created_ms: *created_ms,
                    });
                }
            }
            if self.fault(5) {
                listed.extend_from_within(listed.len() / 2..);
            }
            Ok(listed)
        };
        self.request(2, list).await
    }

    async fn top_folders(&self) -> Result<Vec<String>, BucketError> {
        Ok(Vec::new())
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let delete = |now_ms| {
            if let Some(object) = self.storage.objects().get_mut(name) {
                object.deleted_ms.get_or_insert(now_ms);
            }
            Ok(())
        };
        self.request(2, delete).await
    }
}
