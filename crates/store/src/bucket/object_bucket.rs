//! A bucket in an object store or in a directory.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use trine_platform::{error_chain, shorten};

use super::http::HyperConnector;
use super::{Bucket, BucketError, ObjectInfo};

/// How often a request is repeated after a failure that may pass. The pauses add up to a few seconds.
const MAX_RETRIES: usize = 5;
/// After this time, a request is not repeated any more.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a server's error message, in bytes. Some servers send whole pages.
const MAX_MESSAGE_BYTES: usize = 400;

/// A place in an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BucketLocation {
    /// Azure calls this a container.
    pub(super) bucket: String,
    pub(super) prefix: Path,
    /// Only for S3. `None`: the variable `AWS_REGION`, or `us-east-1`.
    pub(super) region: Option<String>,
    /// Only for Azure. `None`: the variable `AZURE_STORAGE_ACCOUNT_NAME`.
    pub(super) account: Option<String>,
    /// The URL of the server. `None`: the provider's own.
    pub(super) endpoint: Option<String>,
}

/// A [`Bucket`] that the crate `object_store` provides.
#[derive(Debug)]
pub(super) struct ObjectBucket {
    objects: Box<dyn ObjectStore>,
    is_directory: bool,
}

impl ObjectBucket {
    pub(super) fn directory(path: &std::path::Path) -> Result<Self, Error> {
        let objects = Box::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true));
        Ok(Self { objects, is_directory: true })
    }

    pub(super) fn s3(location: &BucketLocation) -> Result<Self, Error> {
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(&location.bucket)
            .with_http_connector(HyperConnector)
            // A bucket with an object lock accepts no object without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            // Only a single deletion says that it was denied.
            .with_disable_bulk_delete(true)
            .with_retry(retry());
        if let Some(region) = &location.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = &location.endpoint {
            builder = builder.with_endpoint(endpoint).with_allow_http(true);
        }
        Ok(Self::below_prefix(builder.build()?, location))
    }

    pub(super) fn azure(location: &BucketLocation) -> Result<Self, Error> {
        let mut builder = MicrosoftAzureBuilder::from_env()
            .with_container_name(&location.bucket)
            .with_http_connector(HyperConnector)
            .with_retry(retry());
        if let Some(account) = &location.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &location.endpoint {
            builder = builder.with_endpoint(endpoint.clone()).with_allow_http(true);
        }
        Ok(Self::below_prefix(builder.build()?, location))
    }

    pub(super) fn gcs(location: &BucketLocation) -> Result<Self, Error> {
        let mut builder = GoogleCloudStorageBuilder::from_env()
            .with_bucket_name(&location.bucket)
            .with_http_connector(HyperConnector)
            .with_retry(retry());
        if let Some(endpoint) = &location.endpoint {
            builder = builder.with_base_url(endpoint.trim_end_matches('/'));
        }
        Ok(Self::below_prefix(builder.build()?, location))
    }

    fn below_prefix(objects: impl ObjectStore, location: &BucketLocation) -> Self {
        Self { objects: Box::new(PrefixStore::new(objects, location.prefix.clone())), is_directory: false }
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

fn retry() -> RetryConfig {
    RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..Default::default() }
}

#[async_trait]
impl Bucket for ObjectBucket {
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        let path = Path::from(name);
        match self.objects.put_opts(&path, content.into(), PutMode::Create.into()).await {
            // S3 answers 409 while another request for this name is under way, and writes nothing. A caller
            // that reads the object back would take its absence for damage.
            Err(Error::AlreadyExists { .. })
                if !self.is_directory
                    && matches!(self.objects.head(&path).await, Err(Error::NotFound { .. })) =>
            {
                Err(BucketError::Failed("the server reports a conflict with another request".to_owned()))
            }
            created => created.map(drop).map_err(bucket_error),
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

    fn may_vanish(&self) -> bool {
        self.is_directory
    }
}

fn object_info(object: ObjectMeta) -> ObjectInfo {
    ObjectInfo {
        name: object.location.into(),
        size: object.size,
        created_ms: u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0),
    }
}

fn bucket_error(error: Error) -> BucketError {
    let text = error_chain(&error).split_whitespace().collect::<Vec<_>>().join(" ");
    match error {
        Error::AlreadyExists { .. } => BucketError::Exists,
        Error::NotFound { .. } if text.contains("NoSuchBucket") || text.contains("ContainerNotFound") => {
            BucketError::Failed("the bucket does not exist: create it".to_owned())
        }
        Error::NotFound { .. } => BucketError::NotFound,
        _ if text.contains("RequestTimeTooSkewed") => BucketError::Failed(
            "the server says that this machine's clock is wrong: set the clock".to_owned(),
        ),
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            BucketError::Denied(shorten(&text, MAX_MESSAGE_BYTES))
        }
        _ => BucketError::Failed(shorten(&text, MAX_MESSAGE_BYTES)),
    }
}
