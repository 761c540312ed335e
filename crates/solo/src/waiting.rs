//! Waits until the claim is free, and takes it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_platform::{Clock, error_chain};
use trine_protocol::Epoch;
use trine_store::{Store, StoreError};

use crate::folder::SoloFolder;
use crate::record::ClaimRecord;
use crate::rules::{ClaimHolder, ClaimWatcher, first_epoch_after};

/// How often a waiting instance looks at the store during one lease.
const POLLS_PER_LEASE: u32 = 10;
/// How long one look and the claim may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// An instance without the claim.
#[derive(Debug)]
pub(crate) struct WaitingInstance {
    store: Store,
    clock: Arc<dyn Clock>,
    folder: Arc<SoloFolder>,
    /// The claim to write, without what it takes over from the newest record.
    own: ClaimRecord,
    watcher: ClaimWatcher,
    /// The newest record, and its number.
    newest: Option<(u64, ClaimRecord)>,
}

impl WaitingInstance {
    /// `address` and `lease` are what the claim will say.
    pub(crate) fn new(
        store: Store,
        clock: Arc<dyn Clock>,
        folder: Arc<SoloFolder>,
        (address, lease): (String, Duration),
    ) -> Self {
        let holder = uuid::Uuid::new_v4().to_string();
        let own = ClaimRecord { holder, address, epoch: Epoch::ZERO, lease, served: None };
        Self { store, clock, folder, own, watcher: ClaimWatcher::default(), newest: None }
    }

    /// Returns when this instance has the claim.
    ///
    /// # Errors
    /// The newest record is damaged, or has an unknown key. Other failures of the store are waited out.
    pub(crate) async fn claim(mut self) -> Result<(ClaimHolder, ClaimRecord), StoreError> {
        loop {
            let failure = match timeout(ATTEMPT_TIMEOUT, self.attempt()).await {
                Ok(Ok(Some(claimed))) => return Ok(claimed),
                Ok(Ok(None)) => None,
                Ok(Err(error @ (StoreError::Damaged { .. } | StoreError::WrongKey { .. }))) => {
                    return Err(error);
                }
                Ok(Err(error)) => Some(error_chain(&error)),
                Err(_) => Some("it does not answer".to_owned()),
            };
            if let Some(why) = failure {
                self.folder.set_phase(Some(&format!("it waits for the store: {why}")));
                // The holder may not have reached the store either. It loses no commit if it goes on.
                self.watcher = ClaimWatcher::default();
            }
            let poll = self.own.lease / POLLS_PER_LEASE;
            let left = self.watcher.time_left(self.clock.now()).filter(|left| !left.is_zero());
            sleep(left.map_or(poll, |left| left.min(poll))).await;
        }
    }

    /// Reads the records after the newest known one. A listing may be old. An instance that fell behind the
    /// holder would claim a number that the holder has deleted.
    async fn follow_chain(&mut self) -> Result<(), StoreError> {
        loop {
            let next = self.newest.as_ref().map_or(1, |(number, _)| number.saturating_add(1));
            let Some(record) = self.store.read_claim(next).await? else { return Ok(()) };
            self.newest = Some((next, record));
        }
    }

    async fn attempt(&mut self) -> Result<Option<(ClaimHolder, ClaimRecord)>, StoreError> {
        let asked = self.clock.now();
        let known = self.newest.as_ref().map_or(0, |(number, _)| *number);
        // A listing costs a dozen reads, and reads alone keep up with a holder that renews.
        let may_claim_soon = self.watcher.time_left(asked).is_none_or(|left| left <= self.own.lease / 2);
        if may_claim_soon && let Some(number) = self.store.newest_claim(known).await? {
            let Some(record) = self.store.read_claim(number).await? else { return Ok(None) };
            self.newest = Some((number, record));
        }
        self.follow_chain().await?;
        // The same holds for an outage that has only delayed the answer.
        if self.clock.now().since(asked) > self.own.lease / 2 && known > 0 {
            self.watcher = ClaimWatcher::default();
        }
        let (newest, record) = self.newest.as_ref().map_or((0, None), |(n, record)| (*n, Some(record)));
        self.watcher.observe(newest, record.map_or(Duration::ZERO, |record| record.lease), self.clock.now());
        let Some(number) = self.watcher.number_to_claim(self.clock.now()) else {
            if let Some(ClaimRecord { address, lease, .. }) = record {
                let seconds = lease.as_secs_f64();
                let text =
                    format!("it waits until the instance at {address} stops, or is silent for {seconds} s");
                self.folder.set_phase(Some(&text));
            }
            return Ok(None);
        };
        // A copy of a store has the log, but no claims.
        let logged = self.store.newest_history().await?.map(|history| history.epoch);
        let used = logged.max(record.map(|record| record.epoch)).unwrap_or(Epoch::ZERO);
        let served = record.and_then(|record| record.served.clone());
        let claim = ClaimRecord { epoch: first_epoch_after(used), served, ..self.own.clone() };
        let sent = self.clock.now();
        if !self.store.create_claim(number, &claim).await? {
            return self.follow_chain().await.map(|()| None);
        }
        let created = self.clock.now();
        let highest = self.store.newest_claim(newest).await?.unwrap_or(0);
        // A slow listing may miss all renewals of a holder, who deletes the old ones meanwhile.
        if self.clock.now().since(created) > claim.lease {
            tracing::warn!("a listing of the store takes longer than the lease: raise --lease-ms");
            return Ok(None);
        }
        Ok(ClaimHolder::conclude(number, sent, claim.lease, highest).map(|holder| (holder, claim)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::{AtomicU64, Ordering};

    use trine_protocol::Moment;
    use trine_store::{Keyring, NewSeries, StoreUrl};

    use super::*;

    /// Goes on by one second whenever it is read.
    #[derive(Debug, Default)]
    struct SteppingClock(AtomicU64);

    impl Clock for SteppingClock {
        fn now(&self) -> Moment {
            Moment::ZERO + Duration::from_secs(self.0.fetch_add(1, Ordering::Relaxed))
        }

        fn wall(&self) -> Duration {
            Duration::ZERO
        }
    }

    async fn instance(dir: &Path, lease: Duration) -> WaitingInstance {
        let url: StoreUrl = dir.to_str().unwrap().parse().unwrap();
        let new = NewSeries {
            series: "s".into(),
            cluster: "c".into(),
            engine: "postgres".into(),
            preset: None,
            is_customized: false,
            created_ms: 0,
        };
        let (bucket, keys) = (url.bucket().unwrap(), Keyring::generate().unwrap());
        let (store, _) = Store::open_or_create(bucket, new, keys, false).await.unwrap();
        let folder = Arc::new(SoloFolder::lock(&dir.join("solo")).unwrap());
        WaitingInstance::new(store, Arc::new(SteppingClock::default()), folder, ("a".to_owned(), lease))
    }

    #[tokio::test]
    async fn the_newest_record_is_found_without_a_listing() {
        let dir = tempfile::tempdir().unwrap();
        let mut waiting = instance(dir.path(), Duration::from_secs(5)).await;
        for number in 1..=3 {
            assert!(waiting.store.create_claim(number, &waiting.own).await.unwrap());
        }
        waiting.follow_chain().await.unwrap();
        assert_eq!(waiting.newest.map(|(number, _)| number), Some(3));
    }

    #[tokio::test]
    async fn the_claims_are_listed_only_when_the_holder_seems_silent() {
        let dir = tempfile::tempdir().unwrap();
        let mut waiting = instance(dir.path(), Duration::from_secs(60)).await;
        // Only a listing leads from 1 to 9.
        for number in [1, 9] {
            assert!(waiting.store.create_claim(number, &waiting.own).await.unwrap());
            assert!(waiting.attempt().await.unwrap().is_none());
            assert_eq!(waiting.newest.as_ref().map(|(number, _)| *number), Some(1));
        }
        while waiting.attempt().await.unwrap().is_none() {}
        assert!(waiting.store.read_claim::<ClaimRecord>(2).await.unwrap().is_none());
        assert_eq!(waiting.store.newest_claim(0).await.unwrap(), Some(10));
    }

    #[tokio::test]
    async fn a_claim_counts_only_if_its_listing_takes_at_most_a_lease() {
        for (lease_ms, counts) in [(5000, true), (500, false)] {
            let dir = tempfile::tempdir().unwrap();
            let mut waiting = instance(dir.path(), Duration::from_millis(lease_ms)).await;
            assert_eq!(waiting.attempt().await.unwrap().is_some(), counts);
            assert_eq!(waiting.store.newest_claim(0).await.unwrap(), Some(1));
        }
    }
}
