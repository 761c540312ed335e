//! What the tasks for the store share, and the messages between the nodes.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify, watch};
use trine_api::{BackupRequest, BackupStatus, StoreStatus};
use trine_engine_core::{BackupSource, OffsetUnit};
use trine_platform::RelayThreads;
use trine_protocol::{Epoch, Moment, NodeName, Position};
use trine_store::{LogHistory, Manifest, Mark, Marks, Store, StoreAuditor, StoreLoss};

use super::catalog_cache::CatalogCache;
use super::log_witness::LogWitness;

/// A sample of the log's end that is older than this says nothing about the present.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(1);

/// This node's part in the backups. Everything is empty if the cluster has no store.
#[derive(Debug, Default)]
pub(crate) struct StoreState {
    /// The log and the files of the database.
    pub(crate) source: Option<Arc<dyn BackupSource>>,
    /// The threads for work with the store. They are set before the store is open.
    pub(crate) threads: OnceLock<RelayThreads>,
    /// The store, once it is open.
    pub(crate) open: watch::Sender<Option<OpenStore>>,
    /// What the store contains, for the API.
    pub(crate) catalog: CatalogCache,
    /// The latest order of the newest primary.
    pub(crate) order: watch::Sender<Option<ShipOrder>>,
    /// The marks of the latest order, and those that this node has added.
    pub(crate) witness: LogWitness,
    /// The last part of the log of which this node has said that it can't be replayed.
    pub(crate) reported_gap: watch::Sender<Option<std::ops::Range<u64>>>,
    /// What this node has shipped.
    pub(crate) shipped: watch::Sender<Option<ShipProgress>>,
    /// On the shipper: which base backup the log in the store continues.
    pub(crate) survey: watch::Sender<Option<BackupSurvey>>,
    /// On the shipper: the auditor of the store, and its last result.
    pub(crate) audit: Mutex<(StoreAuditor, Option<Audit>)>,
    /// When a backup was last verified, as this node has read it, in milliseconds since the Unix epoch.
    pub(crate) verified_ms: watch::Sender<Option<u64>>,
    /// Whether this node makes a base backup now.
    pub(crate) is_backing_up: watch::Sender<bool>,
    /// The latest base backup that a person has asked this node for.
    pub(crate) requested: watch::Sender<Option<(BackupRequest, BackupStatus)>>,
    /// On the primary: the state of the shipping.
    pub(crate) shipping: watch::Sender<Option<Shipping>>,
    /// On the primary: sends the next order before the end of the interval.
    pub(crate) ship_now: Notify,
    /// On the primary: takes the next sample of the log's end at once.
    pub(crate) sample_now: Notify,
    /// On the primary: the store has the settings of this moment.
    pub(crate) settings_as_of: watch::Sender<Option<Moment>>,
    /// On the primary: looks at the settings at once.
    pub(crate) publish_now: Notify,
    /// Set while this node is a clone that lacks data.
    pub(crate) is_hydrating: AtomicBool,
}

/// A store that has passed its test.
#[derive(Clone, Debug)]
pub(crate) struct OpenStore {
    pub(crate) store: Store,
    pub(crate) can_delete: bool,
    /// Whether the storage refuses to overwrite an object.
    pub(crate) is_conditional: bool,
}

/// Identifies a log in a store. What a node knows about the store holds for one such log only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogId {
    pub(crate) series: String,
    /// The [instance](trine_store::Descriptor::instance) of the store. `None`: no node has opened it yet.
    pub(crate) instance: Option<String>,
    pub(crate) epoch: Epoch,
    /// The offset at which the primary of this epoch has begun the log anew, in an empty store or after a
    /// gap.
    pub(crate) begun_at: Option<u64>,
}

/// What the primary tells all nodes in each interval. Every node keeps the latest order, so that the next
/// primary has the marks that are not in the store yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ShipOrder {
    pub(crate) log: LogId,
    /// Counts the orders of an epoch.
    pub(crate) round: u64,
    /// The node that is to ship the log, and to make the base backups.
    pub(crate) shipper: NodeName,
    pub(crate) history: LogHistory,
    /// The offset up to which the store has the log. `None`: the shipper has to look.
    pub(crate) stored: Option<u64>,
    /// The offset up to which the log is to be shipped.
    pub(crate) end: u64,
    pub(crate) marks: Marks,
    /// When the newest base backup of this log began, in milliseconds since the Unix epoch.
    pub(crate) last_backup_ms: Option<u64>,
    /// When a backup was last restored and checked, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub(crate) last_verified_ms: Option<u64>,
    /// The node that makes a base backup now.
    pub(crate) backup_on: Option<NodeName>,
    /// Whether a node has answered the last order with other settings than the primary's.
    #[serde(default)]
    pub(crate) settings_differ: bool,
    /// Grows when the shipper's last audit is out of date.
    #[serde(default)]
    pub(crate) audit_round: u64,
    /// See [`BackupSurvey::restorable_to_ms`].
    #[serde(default)]
    pub(crate) restorable_to_ms: Option<u64>,
    /// Whether the node gives itself this order, for the last log of a site whose primary has stopped.
    #[serde(skip)]
    pub(crate) is_last: bool,
}

impl ShipOrder {
    /// The end of the log in the store, if it is in the order's own epoch. The store has then got this
    /// epoch's history, so the late pieces of an earlier primary no longer count.
    pub(crate) fn stored_in_epoch(&self) -> Option<Position> {
        let begin = self.history.earlier.last().map_or(0, |end| end.offset);
        self.stored.filter(|stored| *stored > begin).map(|offset| Position { epoch: self.log.epoch, offset })
    }
}

/// How far a node has come with an order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ShipProgress {
    pub(crate) log: LogId,
    pub(crate) round: u64,
    /// The offset up to which the store has the log.
    pub(crate) stored: Option<u64>,
    /// How many parts of large transactions the node has stored for this order.
    #[serde(default)]
    pub(crate) parts: u64,
    /// `None`: the node still works on the order.
    pub(crate) outcome: Option<ShipOutcome>,
}

/// How the work on an order has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ShipOutcome {
    /// The node has shipped the log, or has found its end in the store.
    Done,
    /// The store has no log of this history.
    Empty,
    /// The node no longer has the log that the store needs next.
    Gone,
    /// The node does not answer, or its database does not have the log of this epoch: the reason.
    Unavailable(String),
    /// The node can't use the store: the reason.
    Failed(String),
}

/// A node's answer to an order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ShipAnswer {
    /// The instance of the store that the node has opened.
    pub(crate) instance: Option<String>,
    pub(crate) progress: Option<ShipProgress>,
    pub(crate) survey: Option<BackupSurvey>,
    #[serde(default)]
    pub(crate) verified_ms: Option<u64>,
    pub(crate) is_backing_up: bool,
    /// The node's settings that must be the same on all nodes.
    #[serde(default)]
    pub(crate) settings: BTreeMap<String, String>,
}

/// What the shipper has found in the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BackupSurvey {
    pub(crate) log: LogId,
    /// When the newest base backup without a name began, in milliseconds since the Unix epoch. `None`: there
    /// is no backup from which the log in the store leads to the present.
    pub(crate) started_ms: Option<u64>,
    /// If there is none because a statement can't be replayed: the last time before it that can be restored.
    #[serde(default)]
    pub(crate) restorable_to_ms: Option<u64>,
    /// Whether this backup is suspect and the shipper's own, so that another node has to make the next one.
    #[serde(default)]
    pub(crate) wants_relief: bool,
}

/// What the store had when the shipper last compared it with the needs of a restore.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    pub(crate) log: LogId,
    /// The newest base backup without a name, if it leads to the newest state.
    pub(crate) backup: Option<Manifest>,
    pub(crate) loss: Option<Arc<StoreLoss>>,
    pub(crate) restorable_to_ms: Option<u64>,
    /// See [`ShipOrder::audit_round`].
    pub(crate) round: u64,
    /// When the next audit is due.
    pub(crate) until: Moment,
}

/// The state of the shipping on the primary.
#[derive(Clone, Debug)]
pub(crate) struct Shipping {
    /// The next order.
    pub(crate) order: ShipOrder,
    /// The latest sample of the log's end, and when it was taken.
    pub(crate) sample: (Mark, Moment),
    /// When the database was asked for this sample. `None`: for the first one, this is unknown.
    pub(crate) sample_asked: Option<Moment>,
    /// Like the marks of the order, but with the milliseconds since this machine's boot. So a wall clock that
    /// jumps hides no lag.
    pub(crate) ages: Marks,
}

fn boot_ms(now: Moment) -> u64 {
    now.as_nanos() / 1_000_000
}

impl Shipping {
    /// Begins with the first order of an epoch, and the first sample.
    pub(crate) fn new(order: ShipOrder, sample: Mark, now: Moment) -> Self {
        let mut ages = Marks::default();
        // Only the wall clocks tell the age of what an earlier primary has written.
        if let Some(oldest) = order.marks.first_after(order.stored.unwrap_or(0)) {
            let age_ms = sample.time_ms.saturating_sub(oldest.time_ms);
            ages.add(Mark { time_ms: boot_ms(now).saturating_sub(age_ms), ..oldest });
        }
        let mut shipping = Self { order, sample: (sample, now), sample_asked: None, ages };
        shipping.add_sample(sample, now);
        shipping
    }

    /// Adds a sample of the log's end, and forgets the marks that the store has.
    pub(crate) fn add_sample(&mut self, sample: Mark, now: Moment) {
        self.sample = (sample, now);
        self.order.marks.add(sample);
        self.ages.add(Mark { time_ms: boot_ms(now), ..sample });
        self.order.marks.forget_before(self.order.stored.unwrap_or(0));
        self.ages.forget_before(self.order.stored.unwrap_or(0));
    }

    /// The latest sample of the log's end, and when the database was asked for it.
    pub(crate) fn asked_sample(&self) -> Option<(Position, Moment)> {
        Some((Position { epoch: self.order.log.epoch, offset: self.sample.0.offset }, self.sample_asked?))
    }

    /// The age of the oldest log that the store may lack.
    pub(crate) fn behind(&self, now: Moment) -> Duration {
        let oldest = self.ages.first_after(self.order.stored.unwrap_or(0));
        let known = Duration::from_millis(oldest.map_or(0, |mark| boot_ms(now).saturating_sub(mark.time_ms)));
        // A database that does not answer may have written anything since the last sample.
        if self.is_silent(now) { known.max(now.since(self.sample.1)) } else { known }
    }

    /// Whether the latest sample is too old to say anything about the present.
    pub(crate) fn is_silent(&self, now: Moment) -> bool {
        now.since(self.sample.1) > MAX_SAMPLE_AGE
    }

    pub(crate) fn status(&self, url: String, unit: OffsetUnit, now: Moment) -> StoreStatus {
        let (order, sample) = (&self.order, self.sample.0);
        let restorable_to = |(stored, backup_ms): (u64, u64)| {
            let mark = if stored >= sample.offset { Some(sample) } else { order.marks.last_up_to(stored) };
            mark.map_or(0, |mark| mark.time_ms).max(backup_ms)
        };
        StoreStatus {
            url,
            series: order.log.series.clone(),
            shipper: order.shipper.clone(),
            behind_seconds: self.behind(now).as_secs_f64(),
            behind_bytes: order
                .stored
                .filter(|_| unit == OffsetUnit::Bytes)
                .map(|stored| sample.offset.saturating_sub(stored)),
            restorable_to_ms: order
                .stored
                .zip(order.last_backup_ms)
                .map(restorable_to)
                .or(order.restorable_to_ms),
            last_backup_ms: order.last_backup_ms,
            last_verified_ms: order.last_verified_ms,
            backup_on: order.backup_on.clone(),
        }
    }
}

impl StoreState {
    /// The instance of the open store.
    pub(crate) fn instance(&self) -> Option<String> {
        self.open.borrow().as_ref().map(|open| open.store.descriptor().instance.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_that_jumps_hides_no_lag() {
        let at = |seconds: u64| Moment::from_nanos(seconds * 1_000_000_000);
        let order = ShipOrder {
            is_last: false,
            log: LogId { series: "c".into(), instance: None, epoch: Epoch(2), begun_at: None },
            round: 0,
            shipper: "n2".parse().unwrap(),
            history: LogHistory { earlier: Vec::new(), epoch: Epoch(2) },
            stored: Some(10),
            end: 10,
            marks: Marks::default(),
            last_backup_ms: None,
            last_verified_ms: None,
            backup_on: None,
            settings_differ: false,
            audit_round: 0,
            restorable_to_ms: None,
        };
        let mut shipping = Shipping::new(order, Mark { time_ms: 5000, offset: 10 }, at(100));
        assert_eq!(shipping.behind(at(100)), Duration::ZERO);
        assert_eq!(shipping.behind(at(103)), Duration::from_secs(3), "silence is not 0");
        shipping.add_sample(Mark { time_ms: 3_600_000, offset: 20 }, at(104));
        shipping.add_sample(Mark { time_ms: 15_000, offset: 30 }, at(110));
        assert_eq!(shipping.behind(at(110)), Duration::from_secs(6));
    }
}
