//! A bucket in an object store or in a directory.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use trine_platform::{Blocking, error_chain};

use super::directory::{Directory, inherit_owner};
use super::explain::{bucket_error, is_not_implemented};
use super::{Bucket, BucketError, ObjectInfo};
use crate::claims::CLAIMS;

/// How many names S3 returns for one request.
const PAGE: usize = 1000;

/// A [`Bucket`] that the crate `object_store` provides.
#[derive(Debug)]
pub(super) struct ObjectBucket {
    objects: Box<dyn ObjectStore>,
    directory: Option<Arc<Directory>>,
    /// Whether the first upload that succeeded had the condition that its name is free.
    takes_condition: OnceLock<bool>,
}

impl ObjectBucket {
    pub(super) fn directory(path: &std::path::Path) -> Result<Self, Box<dyn std::error::Error>> {
        let objects = Box::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true));
        let directory = Some(Arc::new(Directory::new(path.canonicalize()?)));
        Ok(Self { objects, directory, takes_condition: true.into() })
    }

    pub(super) fn below(prefix: &Path, objects: impl ObjectStore) -> Self {
        let objects = Box::new(PrefixStore::new(objects, prefix.clone()));
        Self { objects, directory: None, takes_condition: OnceLock::new() }
    }

    /// A server that rejects the condition is treated like one that ignores it, which the probe finds. A
    /// claim is worthless without the condition.
    async fn put(&self, path: &Path, content: Bytes) -> Result<(), Error> {
        let is_claim = path.parts().any(|part| part.as_ref() == CLAIMS);
        let known = if is_claim { Some(true) } else { self.takes_condition.get().copied() };
        let put = |is_conditional: bool| {
            let mode = if is_conditional { PutMode::Create } else { PutMode::Overwrite };
            let sent = self.objects.put_opts(path, content.clone().into(), mode.into());
            sent.map_ok(move |_| _ = self.takes_condition.set(is_conditional))
        };
        match put(known.unwrap_or(true)).await {
            Err(error) if known.is_none() && is_not_implemented(&error) => put(false).await,
            done => done,
        }
    }

    /// Root writes to a directory on behalf of its owner. An NFS server may deny root the change of an
    /// owner, so only the write itself decides the result.
    async fn put_for_owner(&self, path: &Path, content: Bytes) -> Result<(), Error> {
        let Some(directory) = self.directory.clone().filter(|_| rustix::process::geteuid().is_root()) else {
            return self.put(path, content).await;
        };
        let (name, file) = (path.to_string(), path.filename().unwrap_or_default().to_owned());
        let folder = Blocking::Threads.run(move || directory.make_folders(&name)).await;
        self.put(path, content).await?;
        let _ = Blocking::Threads.run(move || inherit_owner(&folder?, &file)).await;
        Ok(())
    }

    async fn read_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Error> {
        let error = match self.objects.get_range(path, range.clone()).await {
            Err(error @ Error::Generic { .. }) => error,
            read => return read,
        };
        // A range after the end of an object is refused. Such an object is cut, and the storage works.
        match self.objects.head(path).await {
            Ok(object) if object.size <= range.start => Ok(Bytes::new()),
            _ => Err(error),
        }
    }
}

#[async_trait]
impl Bucket for ObjectBucket {
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        let path = Path::from(name);
        match self.put_for_owner(&path, content).await {
            // S3 answers 409 while another request for this name is under way, and writes nothing. A caller
            // that reads the object back would take its absence for damage.
            Err(Error::AlreadyExists { .. })
                if self.directory.is_none()
                    && matches!(self.objects.head(&path).await, Err(Error::NotFound { .. })) =>
            {
                Err(BucketError::Failed("the server reports a conflict with another request".to_owned()))
            }
            created => created.map_err(bucket_error),
        }
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let path = Path::from(name);
        match range {
            Some(range) => self.read_range(&path, range).await.map_err(bucket_error),
            None => self.objects.get(&path).await.map_err(bucket_error)?.bytes().await.map_err(bucket_error),
        }
    }

    async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError> {
        let folder = Path::from(folder);
        if let Some(directory) = self.directory.clone() {
            let after = Path::from(after);
            let listed = Blocking::Threads.run(move || directory.list(folder.as_ref(), after.as_ref())).await;
            return listed.map_err(|error| BucketError::Failed(error_chain(&error)));
        }
        let objects = match after {
            "" => self.objects.list(Some(&folder)),
            after => self.objects.list_with_offset(Some(&folder), &Path::from(after)),
        };
        objects.map_ok(object_info).try_collect().await.map_err(bucket_error)
    }

    async fn list_some(&self, folder: &str, limit: usize) -> Result<Vec<ObjectInfo>, BucketError> {
        let objects = self.objects.list(Some(&Path::from(folder))).take(limit);
        objects.map_ok(object_info).try_collect().await.map_err(bucket_error)
    }

    async fn list_page(&self, folder: &str, after: &str) -> Result<Option<Vec<ObjectInfo>>, BucketError> {
        let objects = self.objects.list_with_offset(Some(&Path::from(folder)), &Path::from(after)).take(PAGE);
        objects.map_ok(object_info).try_collect().await.map(Some).map_err(bucket_error)
    }

    async fn top_folders(&self) -> Result<Vec<String>, BucketError> {
        let listing = self.objects.list_with_delimiter(None).await.map_err(bucket_error)?;
        Ok(listing.common_prefixes.into_iter().map(String::from).collect())
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        match self.objects.delete(&Path::from(name)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(bucket_error(error)),
        }
    }
}

fn object_info(object: ObjectMeta) -> ObjectInfo {
    ObjectInfo {
        name: object.location.into(),
        size: object.size,
        created_ms: u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0),
    }
}
