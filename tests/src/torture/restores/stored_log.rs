//! The log of a run in the store: its marks, its positions, and the ends of its epochs.

use std::fs;
use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, ensure};
use tokio::runtime::Runtime;
use trine_store::{Catalog, Descriptor, LogHistory, Mark, RestoreTarget, Store, StoreError, StoreUrl};

use super::expected::PositionTimes;
use crate::store::TestStore;

/// The marks of this many last milliseconds of an epoch may be those of a standby, which lags.
const STANDBY_MARKS_MS: u64 = 3000;

/// The number of a transaction has its epoch above this many bits.
const COUNT_BITS: u32 = 40;

/// The part of the log that the clients have written.
pub(super) struct StoredLog {
    runtime: Runtime,
    catalog: Catalog,
    history: LogHistory,
    /// The times of the run, in milliseconds since the Unix epoch.
    pub(super) times: RangeInclusive<u64>,
    /// The offsets of the marks at these times.
    pub(super) offsets: RangeInclusive<u64>,
    /// The numbers of all transactions. `None`: the offsets count bytes.
    transactions: Option<Vec<u64>>,
}

impl StoredLog {
    /// Reads the store, which must have no gap.
    pub(super) fn open(store: &TestStore, times: RangeInclusive<u64>) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (catalog, history, transactions) = runtime.block_on(async {
            let bucket = store.url.parse::<StoreUrl>()?.bucket()?;
            let series = Descriptor::list(&*bucket).await?.pop().context("the store is empty")?.series;
            let store = Store::open(bucket, &series, fs::read_to_string(store.key_file())?.parse()?).await?;
            let mut catalog = Catalog::read(&store).await?;
            ensure!(catalog.windows().len() == 1, "the store has a gap: {:?}", catalog.windows());
            // The plan of the first backup has the whole log.
            let first = catalog.backups.iter().find(|backup| catalog.is_restorable(backup)).cloned();
            catalog.backups = first.into_iter().collect();
            let mut log = catalog.plan(&RestoreTarget::Latest).await?.log;
            let mut numbers = Vec::new();
            while let Some(batch) = log.next_transactions().await? {
                numbers.extend(batch.transactions.iter().map(|transaction| transaction.number));
            }
            Ok((catalog, log.history, log.transactions.map(|_| numbers)))
        })?;
        let log = Self { runtime, catalog, history, times, offsets: 0..=0, transactions };
        Ok(Self { offsets: log.offset_at(*log.times.start())?..=log.offset_at(*log.times.end())?, ..log })
    }

    /// The offsets at which epochs end, oldest first.
    pub(super) fn epoch_ends(&self) -> Vec<u64> {
        self.history.earlier.iter().map(|end| end.offset).collect()
    }

    /// The positions one byte or one transaction before and after `offset`.
    pub(super) fn neighbours(&self, offset: u64) -> [Option<u64>; 2] {
        match &self.transactions {
            None => [Some(offset - 1), Some(offset + 1)],
            Some(all) => {
                [all.iter().rfind(|n| **n < offset).copied(), all.iter().find(|n| **n > offset).copied()]
            }
        }
    }

    /// The position of the run that a random number stands for. `None`: the run has no log.
    pub(super) fn position(&self, random: u64) -> Option<u64> {
        let (first, last) = self.offsets.clone().into_inner();
        let Some(all) = &self.transactions else { return Some(first + random % (last - first + 1)) };
        let of_run: Vec<u64> = all.iter().copied().filter(|number| self.offsets.contains(number)).collect();
        of_run.get(usize::try_from(random).ok()?.checked_rem(of_run.len())?).copied()
    }

    /// A position as the argument of `--to`.
    pub(super) fn format(&self, offset: u64) -> String {
        if self.transactions.is_some() {
            format!("position:{}:{}", offset >> COUNT_BITS, offset % (1 << COUNT_BITS))
        } else {
            format!("{:X}/{:08X}", offset >> 32, offset % (1 << 32))
        }
    }

    /// The offset of the last mark at or before a time of the run.
    pub(super) fn offset_at(&self, time_ms: u64) -> Result<u64> {
        Ok(self.mark_at(time_ms)?.with_context(|| format!("the time {time_ms} can't be restored"))?.offset)
    }

    /// What the marks say about an offset of the run.
    ///
    /// A mark's time is read after its offset, so it says by when the log had reached the offset. When the
    /// offset was read is not known, but it was after the mark before. A backup asks for two marks at once.
    pub(super) fn times_of(&self, offset: u64) -> Result<PositionTimes> {
        let after = self.first_mark_from(offset)?.context("the position is after the last mark")?;
        let before = if after.offset == offset { Some(after) } else { self.mark_at(after.time_ms - 1)? };
        let mut complete_ms = 0;
        if let Some(before) = before.filter(|before| before.offset <= offset)
            && let Some(before) = self.last_complete_mark(before)?
            && let Some(earlier) = self.mark_at(before.time_ms - 1)?
        {
            complete_ms = earlier.time_ms;
        }
        Ok(PositionTimes { complete_ms, reached_ms: after.time_ms })
    }

    /// The last mark up to `mark` that has all that was acknowledged when its offset was read: a mark of a
    /// primary, or the end of an epoch.
    fn last_complete_mark(&self, mark: Mark) -> Result<Option<Mark>> {
        let end = self.epoch_ends().into_iter().find(|end| *end >= mark.offset);
        let Some(end) = end.filter(|end| *end > mark.offset) else { return Ok(Some(mark)) };
        match self.first_mark_from(end)?.filter(|last| last.offset == end) {
            Some(last) => self.mark_at(mark.time_ms.min(last.time_ms - STANDBY_MARKS_MS)),
            None => Ok(Some(mark)),
        }
    }

    /// The last time before the first mark after the end of an epoch.
    pub(super) fn end_of_outage(&self, end: u64) -> Result<Option<u64>> {
        Ok(self.first_mark_from(end + 1)?.map(|next| next.time_ms - 1))
    }

    /// The two states of a time that no mark places. `None`: the time has one state.
    pub(super) fn sides_of(&self, time_ms: u64) -> Option<[u64; 2]> {
        match self.runtime.block_on(self.catalog.plan(&RestoreTarget::Time(time_ms))) {
            Err(StoreError::UnmarkedTime { marked, end, .. }) => Some([marked, end]),
            _ => None,
        }
    }

    /// The first mark of the run at or after an offset.
    fn first_mark_from(&self, offset: u64) -> Result<Option<Mark>> {
        let (mut early, mut late) = self.times.clone().into_inner();
        while early < late {
            let middle = early.midpoint(late);
            (early, late) =
                if self.offset_at(middle)? < offset { (middle + 1, late) } else { (early, middle) };
        }
        Ok(self.mark_at(late)?.filter(|mark| mark.offset >= offset))
    }

    /// The last mark at or before a time. `None`: the time is before the first base backup.
    fn mark_at(&self, time_ms: u64) -> Result<Option<Mark>> {
        let point = match self.runtime.block_on(self.catalog.plan(&RestoreTarget::Time(time_ms))) {
            Err(StoreError::OutsideWindows) => return Ok(None),
            Err(StoreError::UnmarkedTime { marked, marked_ms, .. }) => {
                return Ok(Some(Mark { time_ms: marked_ms, offset: marked }));
            }
            plan => plan.with_context(|| format!("the mark at {time_ms}"))?.point,
        };
        Ok(point.time_ms.map(|time_ms| Mark { time_ms, offset: point.position.offset }))
    }
}
