//! Gives the store's log to the database, and decides when the copy is replaced.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_config::StoreConfig;
use trine_engine_core::{EngineError, OffsetUnit, ReplicaDatabase};
use trine_platform::{Clock, error_chain};
use trine_protocol::{Moment, Position};
use trine_store::{BackupId, LogTail, Store, StoreError, TailRead};

use crate::access::reopen;
use crate::copy::{make_copy, newest_backup};
use crate::folder::CopyRecord;
use crate::{ReplicaError, ReplicaFolder, ReplicaHandle};

/// The time between two questions to the database.
const STEP: Duration = Duration::from_millis(100);
/// The pause after a failure. It doubles with each further failure, up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The longest pause before the next poll of a store that has failed.
const MAX_POLL_PAUSE: Duration = Duration::from_secs(4);
/// After this time without new log, the replica says so, and lists the log thoroughly.
const SILENCE: Duration = Duration::from_secs(15);
/// The time between two polls, unless the cluster's interval or the limit of the staleness asks for another.
/// A provider charges as much for a listing as for an upload.
const POLL_INTERVAL: Duration = Duration::from_millis(1400);
/// How often the replica asks for a newer history, although no piece belongs to one.
const HISTORY_INTERVAL: Duration = Duration::from_secs(15);
/// How often the replica asks whether its replay has crossed log that gives another result.
const GAP_INTERVAL: Duration = Duration::from_secs(60);
/// After this time without room for new log, the replica says that its database is slow.
const MAX_TIME_FULL: Duration = Duration::from_secs(5);
/// The copy is replaced when the database has failed this often without getting further.
const MAX_FAILURES: u32 = 4;

/// The problem of a replica that has applied all of the log, and is stale.
const NO_NEW_LOG: &str = "the store receives no new transaction log: check the cluster. If its database is \
                          only idle, give the replica --api, so that the primary confirms the end of its \
                          transaction log";

/// The task that keeps the database running and up to date.
#[derive(Debug)]
pub(crate) struct Follower {
    pub(crate) handle: ReplicaHandle,
    pub(crate) database: Arc<dyn ReplicaDatabase>,
    pub(crate) folder: Arc<ReplicaFolder>,
    pub(crate) store: Store,
    pub(crate) config: StoreConfig,
    pub(crate) max_staleness: Option<Duration>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) attempts: Attempts,
}

/// What keeps the follower from repeating work that does not help.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// The failures of any kind, and those of the database, since the copy last got further.
    failures: u32,
    database_failures: u32,
    /// The furthest offset that clients could see in this copy.
    furthest: Option<u64>,
    /// The base backup that has last replaced a copy because its database failed.
    tried: Option<BackupId>,
    /// The base backup for which a copy was last given up at a gap. If this backup is damaged, the new copy
    /// comes from an older one, and gets stuck at the same place.
    tried_for_gap: Option<BackupId>,
}

/// When the store is asked next.
struct Polling {
    due: Moment,
    /// When the store is next asked for a newer history.
    history_due: Moment,
    /// When the last new log was found, or the last thorough poll began.
    silent_since: Moment,
    /// When the follower may look for a base backup beyond a gap, and how often it has done so.
    search: (Moment, u32),
    failures: u32,
}

impl Follower {
    /// Runs until something fails that only a person can repair.
    pub(crate) async fn run(mut self) -> ReplicaError {
        loop {
            let ended = self.follow().await;
            self.handle.close();
            let Err(error) = ended else { continue };
            if error.is_fatal() {
                return error;
            }
            self.report(&error).await;
            if let ReplicaError::Engine(error) = &error
                && let Err(error) = self.replace_failing_copy(error).await
            {
                tracing::warn!(error = error_chain(&error), "can't decide on a new copy");
            }
            // The wait for the first base backup is no failure of this replica.
            let is_early = matches!(error, ReplicaError::Store(StoreError::NothingRestorable));
            sleep(pause(self.attempts.failures)).await;
            self.attempts.failures = if is_early { 2 } else { self.attempts.failures + 1 };
        }
    }

    /// Opens the copy, and follows the log. Returns when the copy must be opened again, or replaced.
    async fn follow(&mut self) -> Result<(), ReplicaError> {
        self.database.stop().await?;
        let (mut record, backup) = self.find_or_make_copy().await?;
        let mut tail = LogTail::open(&self.store).await?;
        if !tail.history().contains(record.limit) {
            match tail.history().shared_with(record.limit.epoch) {
                Some(fork) if self.database.can_follow(tail.history()).await? => record.limit.offset = fork,
                _ => return self.give_up_copy("it may have commits that a failover has discarded"),
            }
        }
        self.handle.note_log(&tail, 0, 0);
        let (start, mut gaps_due) = (backup.start, self.clock.now() + GAP_INTERVAL);
        self.database.open(backup).await?;
        let now = self.clock.now();
        let mut had_room = now;
        let mut polling =
            Polling { due: now, history_due: now, silent_since: now, search: (now, 0), failures: 0 };
        loop {
            let progress = self.database.progress().await?;
            self.handle.set_visible(progress.visible);
            if progress.visible > self.attempts.furthest {
                self.attempts.furthest = progress.visible;
                (self.attempts.failures, self.attempts.database_failures) = (0, 0);
            }
            let now = self.clock.now();
            if !progress.is_full {
                had_room = now;
            } else if now.since(had_room) > MAX_TIME_FULL {
                self.handle.set_problem(Some(
                    "the database replays the transaction log more slowly than it arrives".into(),
                ));
            }
            if progress.is_full || now < polling.due {
                sleep(STEP).await;
                continue;
            }
            let is_stuck = match self.feed(&mut tail, &mut record, progress.received, &mut polling).await {
                Ok(is_stuck) => is_stuck,
                Err(ReplicaError::Store(error)) => {
                    let is_damage = error.is_damage();
                    if self.report(&error.into()).await {
                        tail = LogTail::open(&self.store).await.unwrap_or(tail);
                    }
                    polling.failures += 1;
                    is_damage
                }
                Err(error) => return Err(error),
            };
            if !tail.history().contains(record.limit) {
                tracing::warn!(
                    epoch = %tail.history().epoch,
                    "a failover has discarded the end of the transaction log"
                );
                return Ok(());
            }
            if polling.failures > 0 {
                polling.due = now + pause(polling.failures - 1).min(MAX_POLL_PAUSE);
            }
            if now >= gaps_due && self.store.descriptor().counts_transactions() {
                gaps_due = now + GAP_INTERVAL;
                let gaps = self.store.replay_gaps(tail.history()).await.unwrap_or_default();
                if let Some(end) = gaps.iter().map(|gap| gap.end).max().filter(|end| start < *end)
                    && let Ok(newest) = newest_backup(&self.store).await
                    && newest.start >= end
                    && self.attempts.tried_for_gap.as_ref() != Some(&newest.id)
                {
                    self.attempts.tried_for_gap = Some(newest.id);
                    return self.give_up_copy("a statement gives another result here than on the primary");
                }
            }
            if is_stuck && now >= polling.search.0 {
                polling.search = (now + pause(polling.search.1 + 2), polling.search.1 + 1);
                let newest = newest_backup(&self.store).await;
                let later = newest.ok().filter(|backup| backup.start > progress.received);
                let later = later.map(|backup| backup.id);
                if later.is_some() && later != self.attempts.tried_for_gap {
                    self.attempts.tried_for_gap = later;
                    return self.give_up_copy("the store lacks the transaction log that the copy needs next");
                }
            }
        }
    }

    /// Gives the database the log after `from`, if there is any. Returns whether a gap is in the way.
    async fn feed(
        &self,
        tail: &mut LogTail,
        record: &mut CopyRecord,
        from: u64,
        polling: &mut Polling,
    ) -> Result<bool, ReplicaError> {
        let now = self.clock.now();
        let is_silent = now.since(polling.silent_since) > SILENCE.max(self.config.interval * 2);
        // After a failure, the listed pieces may have been joined or deleted.
        if polling.failures > 0 || !matches!(tail.read(from), TailRead::Log(_)) {
            if is_silent {
                self.store.check_present().await?;
                polling.silent_since = now;
            }
            let is_thorough = is_silent || polling.failures > 0;
            if is_thorough || now >= polling.history_due {
                tail.poll(from, is_thorough).await?;
                polling.history_due = now + HISTORY_INTERVAL;
            } else {
                tail.glance(from).await?;
            }
        }
        let due = now + poll_interval(self.config.interval, self.max_staleness, self.clock.now().since(now));
        if !tail.history().contains(record.limit) {
            return Ok(false);
        }
        match tail.read(from) {
            TailRead::Log(log) => {
                let end = Position { epoch: log.history.epoch, offset: log.to };
                if end.offset > record.limit.offset {
                    record.limit = end;
                    self.folder.write_record(record)?;
                }
                self.handle.note_log(tail, from, end.offset);
                self.database.apply(*log).await?;
                self.handle.set_problem(None);
                (polling.silent_since, polling.search.1) = (self.clock.now(), 0);
                if !matches!(tail.read(end.offset), TailRead::Log(_)) {
                    polling.due = due;
                }
            }
            TailRead::End => {
                self.handle.note_log(tail, from, from);
                if is_silent || polling.failures > 0 {
                    // An idle database is fresh if the cluster confirms the end of its log.
                    let is_old = self.handle.condition().borrow().staleness.is_none_or(|age| age > SILENCE);
                    self.handle.set_problem(is_old.then(|| NO_NEW_LOG.to_owned()));
                }
                polling.due = due;
            }
            TailRead::Gap(to) => {
                let unit = OffsetUnit::of_store(self.store.descriptor());
                let [from, to] = [from, to].map(|offset| unit.format(Position { offset, ..record.limit }));
                self.handle.set_problem(Some(format!(
                    "the store lacks the transaction log from {from} to {to}: the replica needs a later base \
                     backup"
                )));
                polling.failures += 1;
                return Ok(true);
            }
        }
        polling.failures = 0;
        Ok(false)
    }

    /// Returns the record of the copy, and the range of the log that its base backup needs.
    async fn find_or_make_copy(&mut self) -> Result<(CopyRecord, std::ops::Range<u64>), ReplicaError> {
        let descriptor = self.store.descriptor();
        let known = self.folder.record()?.filter(|record| record.instance == descriptor.instance);
        if let Some((record, backup)) = known.and_then(|record| Some((record.clone(), record.backup?))) {
            return Ok((record, backup));
        }
        let (series, instance) = (descriptor.series.clone(), descriptor.instance.clone());
        let mut record = CopyRecord { series, instance, backup: None, limit: Position::default() };
        self.folder.write_record(&record)?;
        let backup = make_copy(&self.store, &*self.database, self.folder.path()).await?;
        let range = backup.start..backup.end.offset;
        (record.backup, record.limit) = (Some(range.clone()), backup.end);
        self.folder.write_record(&record)?;
        (self.attempts.furthest, self.attempts.database_failures) = (None, 0);
        self.handle.set_problem(None);
        Ok((record, range))
    }

    /// Makes the next [`follow`](Self::follow) begin with a new copy.
    fn give_up_copy(&self, why: &str) -> Result<(), ReplicaError> {
        tracing::warn!(why, "the copy is replaced by a new one");
        let record = self.folder.record()?;
        record.map_or(Ok(()), |record| self.folder.write_record(&CopyRecord { backup: None, ..record }))
    }

    /// Gives up a copy whose database fails again and again. The cause may be in the log or in the settings,
    /// so each base backup is tried only once.
    async fn replace_failing_copy(&mut self, error: &EngineError) -> Result<(), ReplicaError> {
        self.attempts.database_failures += 1;
        let is_hopeless = matches!(error, EngineError::NeedsRebuild(_) | EngineError::NoCopy(_));
        if is_hopeless || self.attempts.database_failures >= MAX_FAILURES {
            let newest = newest_backup(&self.store).await?.id;
            if self.attempts.tried.replace(newest.clone()) != Some(newest) {
                self.give_up_copy("its database fails")?;
            }
        }
        Ok(())
    }

    /// Shows a failure. Reads the key file again if a key is missing, and then returns `true`.
    async fn report(&mut self, error: &ReplicaError) -> bool {
        self.handle.set_problem(Some(match error {
            ReplicaError::Store(StoreError::NothingRestorable | StoreError::OutsideWindows) => {
                "the store has no base backup with the newest transaction log yet: the replica waits for one"
                    .to_owned()
            }
            error => error_chain(error),
        }));
        matches!(error, ReplicaError::Store(StoreError::WrongKey { .. })) && self.reopen_store().await.is_ok()
    }

    async fn reopen_store(&mut self) -> Result<(), ReplicaError> {
        self.store = reopen(&self.store, &self.config).await?;
        Ok(())
    }
}

/// The time from the start of a poll that `took` so long to the next one. A directory reads all its names for
/// each listing, so a replica lists for only a quarter of its time. Its freshness comes before any saving.
fn poll_interval(shipping: Duration, max_staleness: Option<Duration>, took: Duration) -> Duration {
    let thrifty = POLL_INTERVAL.min(shipping * 3 / 2).max((took * 4).min(MAX_POLL_PAUSE));
    thrifty.min(max_staleness.unwrap_or(Duration::MAX) / 8).max(shipping / 2)
}

/// The pause after a failure that follows this many others.
fn pause(earlier_failures: u32) -> Duration {
    FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_are_saved_only_where_the_replica_stays_fresh() {
        let ms = Duration::from_millis;
        let interval = |shipping, limit, took| poll_interval(ms(shipping), Some(ms(limit)), ms(took));
        assert_eq!(interval(1000, 60_000, 25), ms(1400));
        assert_eq!(interval(1000, 60_000, 800), ms(3200));
        assert_eq!(interval(1000, 2000, 800), ms(500));
        assert_eq!(interval(30_000, 60_000, 25), ms(15_000));
    }
}
