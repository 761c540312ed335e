//! The engine of the simulated MariaDB and MySQL.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use trine_engine_core::{
    AdoptionResult, BackupSource, CopyId, DataOrigin, Engine, EngineError, EpochHistory, FetchedBackup,
    FollowOutcome, Inspection, Observation, OptionalParts, PeerConnector, ProcessState, Progress,
    ReplicaDatabase, ReplicaOptions, Replication, ReplicationStopped, Role, Sealed, SyncBarrier, Upstream,
};
use trine_protocol::{Epoch, NodeName, Position, SyncSetting};

use super::super::plan::InjectedBug;
use super::super::semisync_state::{Barrier, Stage};
use super::super::world::{MS, World};
use super::inspection::inspect_database;
use super::{copy, log_end};
use crate::cluster::engine::{Kind, SimulatedEngine};

/// The engine of one node's database.
pub(in crate::cluster) type SemiSyncEngine = SimulatedEngine<true>;

impl SemiSyncEngine {
    /// Waits until everything that was received is applied, and returns the number of the last transaction.
    /// The standby must not be receiving.
    pub(super) async fn apply_all(&self, run_id: u64) -> Result<u64, EngineError> {
        let mut blocked_since = None;
        let all = |w: &mut World, i: usize| {
            w.end_blocking_reader(i, &mut blocked_since);
            let product = w.product;
            let db = &w.machine(i).db;
            let still = !db.faults.hung && db.flushed == db.log.len();
            (still && db.replayed == db.log.len()).then(|| db.log_number(product, db.log.len()))
        };
        self.handle.wait(run_id, all).await
    }

    /// Returns the last transaction that was received, if it is still not applied after `wait_ms`. The
    /// standby must not be receiving.
    pub(super) async fn unapplied_end(&self, run_id: u64, wait_ms: u64) -> Result<Option<u64>, EngineError> {
        let wait = std::time::Duration::from_millis(wait_ms);
        if let Ok(applied) = tokio::time::timeout(wait, self.apply_all(run_id)).await {
            return applied.map(|_| None);
        }
        let received = |w: &mut World, i: usize| {
            let product = w.product;
            let db = &w.machine(i).db;
            let end = db.semi.log_reset_at.is_none().then(|| db.log_number(product, db.log.len()));
            (!db.faults.hung).then_some(end)
        };
        self.handle.wait(run_id, received).await
    }

    /// Cuts replication: the standby receives nothing more.
    pub(super) fn cut_replication(&self) {
        self.handle.with(|w, i| {
            if !(w.bug == Some(InjectedBug::StreamsOn) && i + 1 == w.machines.len()) {
                w.machine(i).db.semi.receiver = None;
            }
        });
    }

    /// Completes the log with the part that was set aside at the start. `behind`: only as far as a primary
    /// with this history has it.
    pub(super) async fn complete_log(
        &self,
        run_id: u64,
        behind: Option<&EpochHistory>,
    ) -> Result<(), EngineError> {
        self.handle.wait(run_id, |w, i| (!w.machine(i).db.faults.hung).then_some(())).await?;
        self.handle.with(|w, i| w.restore_tail(i, behind));
        Ok(())
    }

    async fn apply_sync(&self, run_id: u64, setting: &SyncSetting) -> Result<(), EngineError> {
        self.handle.with(|w, i| {
            let counted = w.counted_by(setting);
            let semi = &mut w.machine(i).db.semi;
            semi.changes += 1;
            semi.counted = counted;
        });
        self.handle.delay(0, 15).await;
        let left = |w: &mut World, i: usize| {
            (!w.machine(i).db.faults.hung && !w.has_former_acking_standby(i)).then_some(())
        };
        self.handle.wait(run_id, left).await?;
        self.handle.with(|w, i| w.machine(i).db.settings = vec![setting.clone()]);
        Ok(())
    }
}

#[async_trait]
impl Engine for SemiSyncEngine {
    fn set_peers(&self, _: Arc<dyn PeerConnector>) {}

    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        None
    }

    fn replica(&self, _: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        None
    }

    fn optional_parts(self: Arc<Self>) -> OptionalParts {
        OptionalParts { parameters: Some(self), ..OptionalParts::default() }
    }

    async fn attach(&self) -> Result<ProcessState, EngineError> {
        self.handle.delay(1, 10).await;
        Ok(self.handle.with(|w, i| {
            let db = &mut w.machine(i).db;
            // The connections for the log belonged to the previous agent, and so did its knowledge of the
            // standbys.
            db.semi.receiver = None;
            db.semi.forget_standbys();
            db.semi.barrier = None;
            if db.settings.last() != Some(&SyncSetting::Alone) {
                db.settings = vec![SyncSetting::Wait];
            }
            w.process(i)
        }))
    }

    async fn adopt(&self, from: &Path, _: DataOrigin) -> Result<AdoptionResult, EngineError> {
        Err(EngineError::AdoptRefused { path: from.to_owned(), why: "it is simulated".to_owned() })
    }
}

#[async_trait]
impl SyncBarrier for SemiSyncEngine {
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        let failed = |why: String| EngineError::BarrierFailed { epoch, why };
        let run_id = self.handle.require_role(Role::Primary, "pass a barrier")?;
        let begun = self.handle.with(|w, i| {
            let at = w.now + w.between(1, 5) * MS;
            let db = &mut w.machine(i).db;
            let changes = db.semi.changes;
            let joins = db.semi.barrier.is_some_and(|b| {
                let under_way = matches!(b.stage, Stage::Requested(_) | Stage::Written(_));
                (b.epoch, b.changes) == (epoch.0, changes) && under_way
            });
            if !joins {
                db.semi.barrier = Some(Barrier { epoch: epoch.0, changes, stage: Stage::Requested(at) });
            }
            (db.epoch == epoch.0).then_some(changes)
        });
        let Some(changes) = begun else {
            return Err(failed("it is the primary of another epoch".to_owned()));
        };
        let over = |w: &mut World, i: usize| match w.machine(i).db.semi.barrier {
            Some(b) if b.changes == changes => match b.stage {
                Stage::Passed => Some(Ok(())),
                Stage::Cancelled => Some(Err(EngineError::BarrierCancelled(epoch))),
                Stage::Requested(_) | Stage::Written(_) => None,
            },
            _ => Some(Err(failed("another has taken its place".to_owned()))),
        };
        self.handle.wait(run_id, over).await.map_err(|e| failed(e.to_string()))?
    }
}

#[async_trait]
impl Replication for SemiSyncEngine {
    async fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        Ok(self.handle.identity().await)
    }

    async fn bootstrap(&self) -> Result<CopyId, EngineError> {
        Ok(self.handle.bootstrap().await)
    }

    async fn start(&self) -> Result<(), EngineError> {
        self.handle.disk_delay(5, 60).await;
        if self.handle.check_can_start()? {
            self.handle.with(World::start_semisync);
        }
        let (run_id, leads) = self.handle.with(|w, i| (w.machine(i).db.run_id, w.machine(i).db.is_primary()));
        if !leads {
            // What the standby received before is applied before anything else.
            let mut blocked_since = None;
            let applied = |w: &mut World, i: usize| {
                w.end_blocking_reader(i, &mut blocked_since);
                let db = &w.machine(i).db;
                (db.semi.receiver.is_some() || db.replayed == db.log.len()).then_some(())
            };
            self.handle.wait(run_id, applied).await?;
        }
        Ok(())
    }

    async fn seal(&self) -> Result<Sealed, EngineError> {
        self.handle.delay(0, 5).await;
        let run_id = self.handle.require_role(Role::Standby, "seal it")?;
        self.complete_log(run_id, None).await?;
        self.cut_replication();
        let drops = self.handle.with(|w, _| w.bug == Some(InjectedBug::DropsReceived));
        let number = match drops {
            true => self.handle.with(|w, i| log_end::number(w.product, &w.machine(i).db.log)),
            false => self.apply_all(run_id).await?,
        };
        let position = log_end::position(number);
        let is_reset = self.handle.with(|w, i| {
            w.trace(format!("{} is sealed at {position}", w.name(i)));
            w.machine(i).db.semi.log_reset_at.is_some()
        });
        Ok(if is_reset { Sealed::with_reset_log(position) } else { Sealed::at(position) })
    }

    async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        let run_id = self.handle.require_role(Role::Standby, "seal it")?;
        self.complete_log(run_id, None).await?;
        self.cut_replication();
        Ok(self.unapplied_end(run_id, 300).await?.map(log_end::position))
    }

    async fn promote(&self, epoch: Epoch, _: &BTreeSet<NodeName>, _: Sealed) -> Result<(), EngineError> {
        let failed = |why: &str| EngineError::PromoteFailed { epoch, why: why.to_owned() };
        self.handle.disk_delay(5, 60).await;
        let (runs, leads, run_id) = self.handle.with(|w, i| {
            let db = &w.machine(i).db;
            (db.is_running(), db.is_primary().then_some(db.epoch), db.run_id)
        });
        match leads {
            _ if !runs => return Err(EngineError::NotRunning),
            Some(leading) if leading == epoch.0 => return Ok(()),
            Some(_) => return Err(failed("it is the primary of another epoch")),
            None => {}
        }
        self.complete_log(run_id, None).await?;
        self.cut_replication();
        if self.handle.with(|w, _| w.bug == Some(InjectedBug::DropsReceived)) {
            self.handle.with(|w, i| {
                let db = &mut w.machine(i).db;
                db.log.truncate(db.replayed);
                db.flushed = db.flushed.min(db.replayed);
            });
        }
        let last = self.apply_all(run_id).await?;
        if log_end::epoch_of(last) >= epoch.0 {
            return Err(failed("its log is of this epoch already, or of a later one"));
        }
        let sync = self.handle.with(|w, i| {
            w.record_promotion(i, epoch.0);
            let db = &mut w.machine(i).db;
            let base = db.log.len();
            (db.role, db.epoch, db.base) = (Role::Primary, epoch.0, base);
            (db.flushed, db.released, db.cancelled) = (base, base, 0);
            db.semi.forget_standbys();
            (db.semi.crashed_primary, db.semi.receiver, db.semi.acked) = (true, None, base);
            // The new epoch begins behind everything that the copy has.
            db.semi.log_reset_at = None;
            db.settings.last().cloned().unwrap_or(SyncSetting::Wait)
        });
        self.apply_sync(run_id, &sync).await
    }

    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        if let SyncSetting::Any { acks, .. } = setting
            && *acks != 1
        {
            return Err(EngineError::config(format!("one acknowledgement is waited for, and not {acks}")));
        }
        let (runs, leads, run_id) = self.handle.with(|w, i| {
            let db = &w.machine(i).db;
            (db.is_running(), db.is_primary(), db.run_id)
        });
        if !runs {
            return Err(EngineError::NotRunning);
        }
        if !leads {
            // The setting takes effect at the promotion.
            self.handle.with(|w, i| w.machine(i).db.settings = vec![setting.clone()]);
            return Ok(());
        }
        let same = self.handle.with(|w, i| {
            let counted = w.counted_by(setting);
            let db = &w.machine(i).db;
            db.settings.last() == Some(setting)
                && db.semi.counted == counted
                && !w.has_former_acking_standby(i)
        });
        if same { Ok(()) } else { self.apply_sync(run_id, setting).await }
    }

    async fn refuse_writes(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        self.follow_primary(upstream, history).await
    }

    async fn rejoin(
        &self,
        _: &Upstream,
        _: &EpochHistory,
        _: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        Err(EngineError::NeedsRebuild("what it has committed can't be taken back".to_owned()))
    }

    async fn fetch_log(
        &self,
        _: trine_store::Store,
        _: &EpochHistory,
        _: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        Ok(false)
    }

    async fn append_log(&self, _: trine_store::LogReader) -> Result<u64, EngineError> {
        Err(EngineError::Unsupported { operation: "follow the store of", kind: self.kind() })
    }

    async fn check_room(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn discard_new_copy(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn make_room(&self) -> Result<bool, EngineError> {
        Ok(false)
    }

    async fn rebuild_from(
        &self,
        upstream: &Upstream,
        _: ReplicationStopped,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        copy::rebuild_from(&self.handle, upstream, identity, progress).await
    }

    async fn rebuild_from_backup(
        &self,
        _: FetchedBackup,
        _: ReplicationStopped,
        _: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        Err(EngineError::Unsupported { operation: "restore a node of", kind: self.kind() })
    }
}

#[async_trait]
impl Kind for SemiSyncEngine {
    fn inspection(w: &mut World, i: usize) -> Inspection {
        inspect_database(w, i)
    }

    fn primary_history(w: &mut World, i: usize) -> EpochHistory {
        let (product, length) = (w.product, w.own_length(i));
        let db = &w.machine(i).db;
        log_end::primary_history(product, db.log.get(..length).unwrap_or_default(), db.base, db.id, db.epoch)
    }

    fn accepts(w: &mut World, i: usize, other: usize) -> Option<bool> {
        // The other agent answers, whatever the state of its database.
        w.can_open_stream(other, i).then_some(true)
    }

    fn visible_offset(w: &mut World, i: usize, role: Role) -> u64 {
        let (product, applied) = (w.product, w.machine(i).db.replayed);
        if role == Role::Primary { w.own_position(i) } else { w.machine(i).db.log_number(product, applied) }
    }

    async fn shut_down(&self, hands_over: bool) -> Result<(), EngineError> {
        if hands_over { self.stop_for_hand_over().await } else { self.stop_cleanly().await }
    }
}
