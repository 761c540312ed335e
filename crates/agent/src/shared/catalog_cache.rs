//! The latest reading of the store's catalog, which all callers of the API share.
//!
//! A reading lists the whole log, and each request to an object store costs money. So a node reads only while
//! somebody asks, only once at a time, and the less often the longer a reading takes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use trine_api::{ApiError, BackupCatalog, RestorePreview};
use trine_platform::Clock;
use trine_protocol::Moment;
use trine_store::{Catalog, RestoreTarget};

/// How long a caller waits for a reading. The reading goes on without the caller.
const WAIT: Duration = Duration::from_secs(5);
/// How long a reading may take. S3 lists about 10,000 objects a second, and a busy week has 15 million.
const READ_TIMEOUT: Duration = Duration::from_secs(1800);
/// The shortest pause between two readings. The pause is also at least as long as the last reading.
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// A reading is used for this many times its own duration, within [`LIFETIMES`].
const LIFETIME_FACTOR: u32 = 20;
/// The shortest and the longest time for which a reading is used.
const LIFETIMES: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(600));

/// What a reading has found.
#[derive(Debug, Default)]
pub(crate) struct StoreContent {
    /// `None`: the store has no log yet.
    pub(crate) catalog: Option<Catalog>,
    pub(crate) shown: BackupCatalog,
    /// The latest plans from this catalog, newest first. The lock lets one plan at a time read the store.
    pub(crate) previews: Mutex<VecDeque<(RestoreTarget, RestorePreview)>>,
}

/// The latest reading, and whether the next one is under way.
#[derive(Debug, Default)]
pub(crate) struct CatalogCache(watch::Sender<Cached>);

#[derive(Debug, Default)]
struct Cached {
    latest: Option<Reading>,
    /// When the reading began that is under way.
    reading_since: Option<Moment>,
}

#[derive(Debug)]
struct Reading {
    result: Result<Arc<StoreContent>, ApiError>,
    ended: Moment,
    took: Duration,
}

impl Reading {
    fn lifetime(&self) -> Duration {
        self.took.saturating_mul(LIFETIME_FACTOR).clamp(LIFETIMES.0, LIFETIMES.1)
    }

    fn is_current(&self, now: Moment, since_ms: u64) -> bool {
        let is_wanted = self.result.as_ref().is_ok_and(|content| content.shown.read_ms >= since_ms);
        now.since(self.ended) < if is_wanted { self.lifetime() } else { self.took.max(MIN_PAUSE) }
    }
}

impl CatalogCache {
    /// Returns the content of the store. Runs `read` on the caller's runtime if the latest reading is old, or
    /// began before `since_ms` (in milliseconds since the Unix epoch). During the pause after a reading, and
    /// if the new reading is slow, the result is the earlier reading.
    ///
    /// # Errors
    /// The error of the latest reading. [`ApiError::unknown`]: the first reading has not ended yet.
    pub(crate) async fn get(
        &self,
        clock: &Arc<dyn Clock>,
        since_ms: u64,
        read: impl Future<Output = Result<StoreContent, ApiError>> + Send + 'static,
    ) -> Result<Arc<StoreContent>, ApiError> {
        let (now, mut changes) = (clock.now(), self.0.subscribe());
        let mut is_current = false;
        let begins = self.0.send_if_modified(|cached| {
            is_current = cached.latest.as_ref().is_some_and(|latest| latest.is_current(now, since_ms));
            // A reading whose task was lost does not block the next one for ever.
            let is_reading = cached.reading_since.is_some_and(|since| now.since(since) < READ_TIMEOUT + WAIT);
            let begins = !is_current && !is_reading;
            if begins {
                cached.reading_since = Some(now);
            }
            begins
        });
        if begins {
            tokio::spawn(read_and_keep(self.0.clone(), clock.clone(), read));
        }
        if !is_current {
            let _ = timeout(WAIT, changes.wait_for(|cached| cached.reading_since.is_none())).await;
        }
        let result = changes.borrow().latest.as_ref().map(|latest| latest.result.clone());
        result.unwrap_or_else(|| Err(ApiError::unknown("the node still reads the store: ask again")))
    }
}

async fn read_and_keep(
    cache: watch::Sender<Cached>,
    clock: Arc<dyn Clock>,
    read: impl Future<Output = Result<StoreContent, ApiError>>,
) {
    let began = clock.now();
    let result = timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| {
        let seconds = READ_TIMEOUT.as_secs();
        Err(ApiError::failed(format!("the store was not listed within {seconds} s: use `trine backup list`")))
    });
    let ended = clock.now();
    let reading = Reading { result: result.map(Arc::new), ended, took: ended.since(began) };
    let kept_for = reading.lifetime() + READ_TIMEOUT;
    cache.send_replace(Cached { latest: Some(reading), reading_since: None });
    // A catalog needs 80 bytes for each piece. The memory is freed when nobody asks any more.
    sleep(kept_for).await;
    cache.send_modify(|cached| drop(cached.latest.take_if(|latest| latest.ended == ended)));
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use futures::future::join_all;
    use trine_api::ErrorCode;

    use super::*;
    use crate::testing::TestClock;

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_reading_and_never_wait_for_a_store_that_hangs() {
        let (cache, readings) = (CatalogCache::default(), Arc::new(AtomicU64::new(0)));
        let clock: Arc<dyn Clock> = Arc::new(TestClock::start());
        // The time of a reading is its number.
        let ask = async |since_ms, takes_s| {
            let readings = readings.clone();
            let read = async move {
                let read_ms = readings.fetch_add(1, Relaxed) + 1;
                sleep(Duration::from_secs(takes_s)).await;
                let shown = BackupCatalog { read_ms, ..BackupCatalog::default() };
                Ok(StoreContent { shown, ..StoreContent::default() })
            };
            cache.get(&clock, since_ms, read).await.map(|found| found.shown.read_ms).map_err(|e| e.code)
        };
        assert_eq!(join_all((0..50).map(|_| ask(0, 2))).await, [Ok(1); 50]);
        assert_eq!(ask(u64::MAX, 2).await, Ok(1), "nobody can shorten the pause");
        sleep(Duration::from_secs(30)).await;
        assert_eq!((ask(0, 2).await, ask(2, 2).await), (Ok(1), Ok(2)));

        sleep(Duration::from_secs(41)).await;
        assert_eq!((ask(0, 9999).await, ask(0, 2).await), (Ok(2), Ok(2)), "the third reading hangs");
        sleep(READ_TIMEOUT).await;
        assert_eq!((ask(0, 2).await, readings.load(Relaxed)), (Err(ErrorCode::Failed), 3));

        sleep(LIFETIMES.1 + READ_TIMEOUT).await;
        assert!(cache.0.borrow().latest.is_none());
        assert_eq!((ask(0, 7).await, ask(0, 7).await), (Err(ErrorCode::Unknown), Ok(4)));
    }
}
