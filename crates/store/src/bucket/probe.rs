//! Finds out what a storage can do.

use bytes::Bytes;

use super::{Bucket, BucketError};
use crate::StoreError;
use crate::keyring::random_hex;

/// What a storage can do besides creating, reading and listing objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketFeatures {
    /// Whether the storage refuses to overwrite an object.
    pub is_conditional: bool,
    /// Whether the credentials allow deleting.
    pub can_delete: bool,
}

impl BucketFeatures {
    /// Tries each kind of request with a small object in `folder`.
    ///
    /// # Errors
    /// [`StoreError::Forgetful`], or the storage fails.
    pub async fn probe(bucket: &dyn Bucket, folder: &str) -> Result<Self, StoreError> {
        let name = format!("{folder}/{}", random_hex(8)?);
        let content = Bytes::from_static(b"trine tests this store");
        match bucket.create(&name, content.clone()).await {
            // The name is random, so an existing object is the result of a repeated request.
            Ok(()) | Err(BucketError::Exists) => {}
            Err(error) => return Err(StoreError::bucket("write", &name)(error)),
        }
        let is_conditional = async {
            let read = bucket.read(&name, Some(1..5)).await.map_err(StoreError::bucket("read", &name))?;
            let listed = bucket.list(folder, "").await.map_err(StoreError::bucket("list", folder))?;
            if read != content.slice(1..5) || !listed.iter().any(|object| object.name == name) {
                return Err(StoreError::Forgetful(name.clone()));
            }
            match bucket.create(&name, content.clone()).await {
                Ok(()) => Ok(false),
                Err(BucketError::Exists) => Ok(true),
                Err(error) => Err(StoreError::bucket("write", &name)(error)),
            }
        };
        let is_conditional = is_conditional.await;
        let can_delete = match bucket.delete(&name).await {
            Ok(()) => Ok(true),
            Err(BucketError::Denied(_)) => Ok(false),
            Err(error) => Err(StoreError::bucket("delete", &name)(error)),
        };
        Ok(Self { is_conditional: is_conditional?, can_delete: can_delete? })
    }
}
