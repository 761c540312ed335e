//! Decides where the data of a new holder comes from, and says what is lost.

use trine_engine_core::OffsetUnit;
use trine_protocol::{Epoch, Position};
use trine_store::{Catalog, LogHistory, RestorePlan, RestorePoint, RestoreTarget, Store, StoreError};

use crate::SoloError;
use crate::folder::DiskRecord;
use crate::record::ServedLog;

/// Where the data comes from.
#[derive(Debug)]
pub(crate) enum DataOrigin {
    /// The instance's own disk has led the newest epoch. [`is_behind_store`] still has to be asked.
    Disk,
    /// The store.
    Store(Box<(Catalog, RestorePlan)>),
    /// The database is new.
    Nowhere,
}

/// What the choice of the origin depends on, beside the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OriginFacts<'a> {
    /// `None`: the disk has no data.
    pub(crate) disk: Option<&'a DiskRecord>,
    pub(crate) served: Option<&'a ServedLog>,
    pub(crate) accepts_loss: bool,
}

impl OriginFacts<'_> {
    /// Whether the disk's log may continue the store. `newest` is the newest epoch that the store lists.
    fn allows_disk(&self, newest: Epoch) -> bool {
        // A listing may be old, and somebody may have removed a history. The claim knows better.
        let newest = self.served.map_or(newest, |served| newest.max(served.stored.epoch));
        self.disk.is_some_and(|disk| !disk.is_outdated && disk.epochs.contains(&newest))
    }

    /// The position that the store has had, if a restore up to `end` lacks it.
    fn missing(&self, newest: &LogHistory, end: Position) -> Option<Position> {
        let stored = self.served?.stored;
        // A later epoch may have cut off an incomplete record, or log whose loss a person has accepted.
        let is_missing = match newest.shared_with(stored.epoch) {
            Some(shared) => end.offset < stored.offset.min(shared),
            None => newest.epoch < stored.epoch,
        };
        is_missing.then_some(stored)
    }

    /// Chooses the origin. Changes nothing.
    ///
    /// # Errors
    /// [`SoloError::Incomplete`], [`SoloError::NothingRestorable`], or the store fails.
    pub(crate) async fn choose(&self, store: &Store) -> Result<DataOrigin, SoloError> {
        let newest = store.newest_history().await?;
        if self.allows_disk(newest.as_ref().map_or(Epoch::ZERO, |history| history.epoch)) {
            return Ok(DataOrigin::Disk);
        }
        let Some(newest) = newest else { return self.begin_anew(store).await };
        let catalog = Catalog::read_for(store, &RestoreTarget::Latest, |_| true).await?;
        let Some(window) = catalog.windows().pop() else {
            return if catalog.damaged.is_empty() {
                self.begin_anew(store).await
            } else {
                Err(SoloError::NothingRestorable)
            };
        };
        let unit = OffsetUnit::of_store(store.descriptor());
        let end = unit.format(window.to.position);
        let plan = match catalog.plan(&RestoreTarget::Latest).await {
            Err(StoreError::OutsideWindows) if self.accepts_loss => {
                let plan = catalog.plan(&RestoreTarget::Offset(window.to.position.offset)).await?;
                RestorePlan { point: window.to, ..plan }
            }
            Err(StoreError::OutsideWindows) => {
                return Err(SoloError::Incomplete(format!(
                    "the transaction log in the store has a gap after {end}"
                )));
            }
            plan => plan?,
        };
        if let Some(had) = self.missing(&newest, plan.point.position).filter(|_| !self.accepts_loss) {
            let had = unit.format(had);
            return Err(SoloError::Incomplete(format!(
                "the transaction log in the store ends at {end}, but has reached {had}"
            )));
        }
        Ok(DataOrigin::Store(Box::new((catalog, plan))))
    }

    /// An empty database must never take the place of one that clients have used.
    async fn begin_anew(&self, store: &Store) -> Result<DataOrigin, SoloError> {
        if self.served.is_none() && store.backups().await?.is_empty() && store.allows_new_database().await? {
            return Ok(DataOrigin::Nowhere);
        }
        Err(SoloError::NothingRestorable)
    }

    /// Says for people what a restore up to `point` loses. All times are from the clock of the instance that
    /// has written the log. `is_in_history` says whether a position is a part of the newest history.
    pub(crate) fn describe_restore(
        &self,
        point: RestorePoint,
        unit: OffsetUnit,
        is_in_history: impl Fn(Position) -> bool,
    ) -> String {
        let is_restored = |stored: Position| is_in_history(stored) && point.position.offset >= stored.offset;
        let time = point.time_ms.map_or_else(|| "an unknown time".to_owned(), format_time);
        let loss = match self.served {
            Some(ServedLog { address, stored, is_complete: true, .. }) if is_restored(*stored) => {
                format!("no commit is lost: the instance at {address} has stopped cleanly")
            }
            Some(ServedLog { address, until_ms, .. }) => format!(
                "later commits are lost: the instance at {address} may have served until {}",
                format_time(*until_ms)
            ),
            None => "later commits are lost, if there were any".to_owned(),
        };
        format!(
            "restored from the store up to position {}, as of {time}; {loss}",
            unit.format(point.position)
        )
    }
}

/// Whether the disk may have commits of an earlier process that the store lacks.
pub(crate) fn has_inherited_commits(disk: Option<&DiskRecord>, served: Option<&ServedLog>) -> bool {
    disk.zip(served).is_some_and(|(disk, served)| {
        !served.is_complete && !disk.is_outdated && disk.epochs.contains(&served.stored.epoch)
    })
}

/// Whether the store has log after `position`, the end of the disk's log. The disk may be an old snapshot.
///
/// # Errors
/// The store fails.
pub(crate) async fn is_behind_store(
    store: &Store,
    served: Option<&ServedLog>,
    position: Position,
) -> Result<bool, StoreError> {
    let listed = match store.newest_history().await? {
        Some(history) => store.log_end(&history, position.offset).await?,
        None => None,
    };
    Ok(listed.is_some_and(|end| end > position.offset)
        || served.is_some_and(|served| served.stored > position))
}

fn format_time(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map(|time| format!("{time:.3}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(epoch: u64, offset: u64) -> Position {
        Position { epoch: Epoch(epoch), offset }
    }

    fn served(stored: Position, is_complete: bool) -> ServedLog {
        ServedLog { address: "a".into(), stored, is_complete, until_ms: 7000 }
    }

    #[test]
    fn a_disk_is_used_only_if_no_other_instance_has_led_since() {
        let allows = |epochs: &[u64], is_outdated, listed, served_in| {
            let epochs = epochs.iter().copied().map(Epoch).collect();
            let disk = DiskRecord { store: "s".into(), epochs, is_outdated };
            let served = served(at(served_in, 9), false);
            OriginFacts { disk: Some(&disk), served: Some(&served), accepts_loss: true }
                .allows_disk(Epoch(listed))
        };
        assert!(allows(&[2, 3], false, 3, 3) && allows(&[2, 3, 7], false, 3, 2));
        assert!(!allows(&[2, 3], true, 3, 3) && !allows(&[2, 3], false, 5, 3) && !allows(&[], false, 3, 3));
        assert!(!allows(&[2, 3], false, 3, 5), "the listing is old");
    }

    #[test]
    fn log_that_the_store_has_had_is_missed() {
        let served = served(at(4, 100), false);
        let facts = OriginFacts { disk: None, served: Some(&served), accepts_loss: false };
        let misses = |earlier: &[Position], newest, end| {
            facts.missing(&LogHistory { earlier: earlier.to_vec(), epoch: Epoch(newest) }, end).is_some()
        };
        assert!(misses(&[], 4, at(4, 99)) && misses(&[], 2, at(2, 500)) && !misses(&[], 4, at(4, 100)));
        assert!(misses(&[at(4, 99)], 6, at(4, 98)) && !misses(&[at(4, 99)], 6, at(4, 99)));
        assert!(misses(&[at(4, 120)], 6, at(4, 99)) && !misses(&[at(4, 120)], 6, at(4, 100)));
        assert!(!misses(&[at(2, 50)], 6, at(2, 50)), "a person has accepted the loss of epoch 4");
    }

    #[test]
    fn no_loss_is_claimed_only_after_a_clean_stop_whose_log_is_restored() {
        let text = |is_complete, offset| {
            let served = served(at(4, 100), is_complete);
            let facts = OriginFacts { disk: None, served: Some(&served), accepts_loss: true };
            facts.describe_restore(
                RestorePoint { position: at(4, offset), time_ms: Some(1500) },
                OffsetUnit::Bytes,
                |_| true,
            )
        };
        assert!(text(true, 100).contains("no commit is lost"));
        assert!(text(true, 99).contains("later commits are lost"));
        let crash = text(false, 100);
        assert!(crash.contains("0/00000064, as of 1970-01-01T00:00:01.500Z; later"), "{crash}");
        assert!(crash.ends_with("until 1970-01-01T00:00:07.000Z"), "{crash}");
    }

    #[test]
    fn a_clean_stop_that_a_later_epoch_has_cut_off_is_a_loss() {
        let served = served(at(4, 100), true);
        let facts = OriginFacts { disk: None, served: Some(&served), accepts_loss: false };
        let point = RestorePoint { position: at(6, 200), time_ms: None };
        assert!(
            facts.describe_restore(point, OffsetUnit::Bytes, |_| false).contains("later commits are lost")
        );
    }

    #[test]
    fn only_the_disk_of_an_instance_that_has_crashed_has_its_commits() {
        let has = |epoch, is_outdated, is_complete| {
            let disk = DiskRecord { store: "s".into(), epochs: vec![Epoch(epoch)], is_outdated };
            has_inherited_commits(Some(&disk), Some(&served(at(4, 100), is_complete)))
        };
        assert!(has(4, false, false));
        assert!(!has(4, false, true) && !has(4, true, false) && !has(6, false, false));
    }
}
