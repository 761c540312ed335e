//! Finds out what a storage can do.

use std::time::Duration;

use bytes::Bytes;

use super::{Bucket, BucketError};
use crate::StoreError;
use crate::keyring::random_hex;

/// How far a machine's clock may be from the storage's clock. S3 refuses requests beyond the same limit.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(15 * 60);

/// What a storage can do besides creating, reading and listing objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketFeatures {
    /// Whether the storage refuses to overwrite an object.
    pub is_conditional: bool,
    /// Whether the credentials allow deleting.
    pub can_delete: bool,
    /// The storage's clock during the test, in milliseconds since the Unix epoch.
    pub time_ms: u64,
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
        let tested = async {
            let read = bucket.read(&name, Some(1..5)).await.map_err(StoreError::bucket("read", &name))?;
            let find_after = async |after| {
                let listed = bucket.list(folder, after).await.map_err(StoreError::bucket("list", folder))?;
                let found = listed.into_iter().find(|object| object.name == name);
                found.ok_or_else(|| StoreError::Forgetful(name.clone()))
            };
            if read != content.slice(1..5) {
                return Err(StoreError::Forgetful(name.clone()));
            }
            let time_ms = find_after("").await?.created_ms;
            // The listings of the log begin at a name that no object has.
            find_after(name.get(..name.len() - 1).unwrap_or_default()).await?;
            match bucket.create(&name, content.clone()).await {
                Ok(()) => Ok((false, time_ms)),
                Err(BucketError::Exists) => Ok((true, time_ms)),
                Err(error) => Err(StoreError::bucket("write", &name)(error)),
            }
        };
        let tested = tested.await;
        let can_delete = try_delete(bucket, &name).await.map_err(StoreError::bucket("delete", &name));
        let (is_conditional, time_ms) = tested?;
        Ok(Self { is_conditional, can_delete: can_delete?, time_ms })
    }

    /// Compares this machine's clock with the storage's. The clock shows `now_ms`, in milliseconds since the
    /// Unix epoch, and the test was `age` ago.
    ///
    /// # Errors
    /// [`StoreError::ClockSkew`].
    pub fn check_clock(&self, now_ms: u64, age: Duration) -> Result<(), StoreError> {
        let (own, storage) = (Duration::from_millis(now_ms), Duration::from_millis(self.time_ms) + age);
        let skew = own.abs_diff(storage);
        if skew <= MAX_CLOCK_SKEW {
            return Ok(());
        }
        Err(StoreError::ClockSkew { minutes: (skew.as_secs() + 30) / 60, is_ahead: own > storage })
    }
}

/// Returns whether the storage allows deleting. Azure and directories refuse in the same way as they fail. So
/// a deletion that fails twice, while reading works, counts as refused.
async fn try_delete(bucket: &dyn Bucket, name: &str) -> Result<bool, BucketError> {
    match bucket.delete(name).await {
        Ok(()) => return Ok(true),
        Err(BucketError::Denied(_)) => return Ok(false),
        Err(_) => {}
    }
    let Err(why) = bucket.delete(name).await else { return Ok(true) };
    match bucket.read(name, None).await {
        Ok(_) => tracing::warn!(%why, "the store refuses to delete, so nothing expires"),
        Err(_) => return Err(why),
    }
    Ok(false)
}
