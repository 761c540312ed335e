//! Keeps a mount that hangs from taking all threads of the process.
//!
//! A call to a file system can't be cancelled. Its thread waits on after the caller has given up, and each
//! new try takes another thread.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::object_bucket::ObjectBucket;
use super::{Bucket, BucketError, ObjectInfo};

/// With this many more calls that hang, the pause before the next try doubles.
const CALLS_PER_DOUBLING: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A call whose caller has given up.
struct AbandonedCall {
    place: String,
    at: Instant,
    task: tokio::task::AbortHandle,
}

/// The abandoned calls that have not ended, the newest last. Threads belong to the process, and so does this.
fn abandoned() -> MutexGuard<'static, Vec<AbandonedCall>> {
    static CALLS: Mutex<Vec<AbandonedCall>> = Mutex::new(Vec::new());
    let mut calls = CALLS.lock();
    calls.retain(|call| !call.task.is_finished());
    calls
}

/// A fixed limit would last for ever if the mount is replaced, because the calls to the old one never end.
fn must_wait(place: &str) -> bool {
    let calls = abandoned();
    let here = || calls.iter().filter(|call| call.place == place);
    let pause = Duration::from_secs((1 << (here().count() / CALLS_PER_DOUBLING).min(32)) - 1);
    here().next_back().is_some_and(|newest| newest.at.elapsed() < pause)
}

struct RunningCall<'a, T>(&'a str, JoinHandle<T>);

impl<T> Drop for RunningCall<'_, T> {
    fn drop(&mut self) {
        if !self.1.is_finished() {
            let (place, task) = (self.0.to_owned(), self.1.abort_handle());
            abandoned().push(AbandonedCall { place, at: Instant::now(), task });
        }
    }
}

/// Runs a call that blocks a thread while the files at `place` hang. The more calls to this place have been
/// given up and still hang, the longer a new one waits before it begins. So a year costs about 100 threads.
pub async fn limit_hung_calls<T: Send + 'static>(
    place: &str,
    call: impl Future<Output = T> + Send + 'static,
) -> T {
    while must_wait(place) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let mut running = RunningCall(place, tokio::spawn(call));
    match (&mut running.1).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime shuts down, and nobody waits for the result any more.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The bucket in a directory, whose calls go through [`limit_hung_calls`].
#[derive(Debug)]
pub(super) struct MountedBucket {
    pub(super) place: String,
    pub(super) files: Arc<ObjectBucket>,
}

#[async_trait]
impl Bucket for MountedBucket {
    async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        let (files, name) = (self.files.clone(), name.to_owned());
        limit_hung_calls(&self.place, async move { files.create(&name, content).await }).await
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let (files, name) = (self.files.clone(), name.to_owned());
        limit_hung_calls(&self.place, async move { files.read(&name, range).await }).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError> {
        let (files, folder, after) = (self.files.clone(), folder.to_owned(), after.to_owned());
        limit_hung_calls(&self.place, async move { files.list(&folder, &after).await }).await
    }

    async fn list_some(&self, folder: &str, limit: usize) -> Result<Vec<ObjectInfo>, BucketError> {
        let (files, folder) = (self.files.clone(), folder.to_owned());
        limit_hung_calls(&self.place, async move { files.list_some(&folder, limit).await }).await
    }

    async fn top_folders(&self) -> Result<Vec<String>, BucketError> {
        let files = self.files.clone();
        limit_hung_calls(&self.place, async move { files.top_folders().await }).await
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let (files, name) = (self.files.clone(), name.to_owned());
        limit_hung_calls(&self.place, async move { files.delete(&name).await }).await
    }

    fn may_vanish(&self) -> bool {
        true
    }
}
