//! A bucket in memory, with faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use async_trait::async_trait;
use bytes::Bytes;
use trine_store::{Bucket, BucketError, ObjectInfo};

#[derive(Debug, Default)]
pub(crate) struct MemoryBucket(Mutex<BucketState>);

#[derive(Clone, Debug, Default)]
pub(crate) struct BucketState {
    /// The content of each object, and the time of its creation.
    pub(crate) objects: BTreeMap<String, (Bytes, u64)>,
    pub(crate) now_ms: u64,
    /// The first reply to each creation is lost, so the repeated request finds the object.
    pub(crate) loses_replies: bool,
    pub(crate) overwrites: bool,
    pub(crate) denies_delete: bool,
    pub(crate) denies_list: bool,
    /// Listings leave out this object.
    pub(crate) unlisted: Option<String>,
    /// Listings begin at the first object, whatever the request says.
    pub(crate) ignores_start: bool,
    /// Listings that begin at a name leave out the first object after this name.
    pub(crate) starts_late: bool,
    /// This object is listed, but can't be read.
    pub(crate) archived: Option<String>,
    /// Makes the bucket a directory on NFS: a name that was found missing stays so for reads.
    pub(crate) missing_names: Option<BTreeSet<String>>,
    /// The bucket is full when it has this many objects.
    pub(crate) capacity: Option<usize>,
    /// After this many further creations and deletions, all of them fail.
    pub(crate) writes_left: Option<usize>,
}

impl MemoryBucket {
    pub(crate) fn state(&self) -> MutexGuard<'_, BucketState> {
        self.0.lock().unwrap()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }
}

impl BucketState {
    fn count_write(&mut self) -> Result<(), BucketError> {
        if let Some(left) = &mut self.writes_left {
            *left = left.checked_sub(1).ok_or(BucketError::Failed("503 Slow Down".into()))?;
        }
        Ok(())
    }
}

#[async_trait]
impl Bucket for MemoryBucket {
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        let state = &mut *self.state();
        state.count_write()?;
        if state.capacity.is_some_and(|most| state.objects.len() >= most) {
            return Err(BucketError::Failed("No space left on device".into()));
        }
        if state.objects.contains_key(name) && !state.overwrites {
            return Err(BucketError::Exists);
        }
        state.objects.insert(name.to_owned(), (content, state.now_ms));
        if state.loses_replies { Err(BucketError::Exists) } else { Ok(()) }
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        if self.state().archived.as_deref() == Some(name) {
            return Err(BucketError::Denied("InvalidObjectState".into()));
        }
        if let BucketState { objects, missing_names: Some(missing), .. } = &mut *self.state()
            && (missing.contains(name) || !objects.contains_key(name))
        {
            missing.insert(name.to_owned());
            return Err(BucketError::NotFound);
        }
        let content = self.state().objects.get(name).ok_or(BucketError::NotFound)?.0.clone();
        let index = |at: u64| usize::try_from(at).unwrap().min(content.len());
        Ok(range.map_or(content.clone(), |range| content.slice(index(range.start)..index(range.end))))
    }

    /// Each object comes twice, and the order is reversed.
    async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError> {
        let state = self.state();
        if state.denies_list {
            return Err(BucketError::Denied("403".into()));
        }
        let next = state.objects.keys().find(|name| name.as_str() > after);
        let after = match next {
            _ if state.ignores_start => "",
            Some(next) if state.starts_late && !after.is_empty() => next,
            _ => after,
        };
        let is_listed = |name: &String| {
            name.starts_with(&format!("{folder}/"))
                && name.as_str() > after
                && state.unlisted.as_ref() != Some(name)
        };
        let objects = state.objects.iter().rev().filter(|(name, _)| is_listed(name));
        let info = |(name, (content, created_ms)): (&String, &(Bytes, u64))| ObjectInfo {
            name: name.clone(),
            size: content.len() as u64,
            created_ms: *created_ms,
        };
        Ok(objects.clone().chain(objects).map(info).collect())
    }

    fn may_vanish(&self) -> bool {
        self.state().missing_names.is_some()
    }

    async fn top_folders(&self) -> Result<Vec<String>, BucketError> {
        let mut folders: Vec<String> =
            self.names().iter().filter_map(|n| Some(n.split_once('/')?.0.into())).collect();
        folders.dedup();
        Ok(folders)
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let mut state = self.state();
        if state.denies_delete {
            return Err(BucketError::Denied("403".into()));
        }
        state.count_write()?;
        state.objects.remove(name);
        Ok(())
    }
}
