//! The storage below the store: named objects that are created once.

mod aws_profile;
mod credentials;
mod directory;
mod explain;
mod http;
mod hung_calls;
mod object_bucket;
mod probe;
mod providers;
mod url;

use std::fmt;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

pub use hung_calls::limit_hung_calls;
pub use probe::BucketFeatures;
pub use url::{InvalidStoreUrl, StoreUrl};

/// Storage for objects. A name consists of parts with `/` between them.
///
/// After any error, the request may or may not have taken effect.
#[async_trait]
pub trait Bucket: Send + Sync + fmt::Debug + 'static {
    /// Creates an object, durably and atomically.
    ///
    /// # Errors
    /// [`BucketError::Exists`]: the name is in use. This may be the caller's own object, if a reply was lost.
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError>;

    /// Reads an object, or a range of its bytes.
    ///
    /// # Errors
    /// [`BucketError::NotFound`], or another failure of the storage.
    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError>;

    /// Lists all objects below `folder` whose names are greater than `after`, in any order.
    ///
    /// # Errors
    /// A failure of the storage.
    async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError>;

    /// Lists at most `limit` of the objects below `folder`.
    ///
    /// # Errors
    /// A failure of the storage.
    async fn list_some(&self, folder: &str, limit: usize) -> Result<Vec<ObjectInfo>, BucketError> {
        Ok(self.list(folder, "").await?.into_iter().take(limit).collect())
    }

    /// Lists as many of the first names after `after` as one request returns. `None`: this storage has
    /// nothing that is cheaper than [`list`](Self::list).
    ///
    /// # Errors
    /// A failure of the storage.
    async fn list_page(&self, _folder: &str, _after: &str) -> Result<Option<Vec<ObjectInfo>>, BucketError> {
        Ok(None)
    }

    /// Lists the first parts of all names.
    ///
    /// # Errors
    /// A failure of the storage.
    async fn top_folders(&self) -> Result<Vec<String>, BucketError>;

    /// Deletes an object. Succeeds if there is none.
    ///
    /// # Errors
    /// [`BucketError::Denied`], or another failure of the storage.
    async fn delete(&self, name: &str) -> Result<(), BucketError>;

    /// Whether the storage may disappear, and still accept objects. A directory that is moved or unmounted is
    /// created anew by the next write, on another disk.
    fn may_vanish(&self) -> bool {
        false
    }
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The name of the object.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// When the object was created, in milliseconds since the Unix epoch, by the clock of the storage.
    pub created_ms: u64,
}

/// The answer of a storage to a request that has failed.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// The name is in use.
    #[error("the object exists")]
    Exists,
    /// There is no such object.
    #[error("the object is missing")]
    NotFound,
    /// The credentials do not allow the request.
    #[error("access is denied ({0})")]
    Denied(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}
