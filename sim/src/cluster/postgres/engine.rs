//! The engine of the simulated PostgreSQL.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::{
    AdoptionResult, BackupSource, CopyId, CopyState, DataOrigin, Engine, EngineError, EpochHistory,
    FetchedBackup, FollowOutcome, Inspection, Observation, OptionalParts, PeerConnector, ProcessState,
    Progress, ReplicaDatabase, ReplicaOptions, Replication, ReplicationStopped, Role, Sealed, SyncBarrier,
    Upstream,
};
use trine_protocol::{Epoch, NodeName, Position, SyncSetting};

use super::inspection::inspect_database;
use crate::cluster::engine::{Kind, SimulatedEngine};
use crate::cluster::entry::EntryKind;
use crate::cluster::handle::POLL_INTERVAL;
use crate::cluster::plan::InjectedBug;
use crate::cluster::receiver::Receiver;
use crate::cluster::world::{MS, World};

/// The engine of one node's database.
pub(in crate::cluster) type SimEngine = SimulatedEngine<false>;

impl SimEngine {
    /// Checks that the log or the data can be copied from `upstream` now, and returns the index of that node.
    fn check_source(
        &self,
        upstream: &Upstream,
        history: Option<&EpochHistory>,
    ) -> Result<usize, EngineError> {
        let failed = |output: String| EngineError::Tool { tool: "copy", output };
        self.handle.with(|w, i| {
            let up =
                w.index(&upstream.node).ok_or_else(|| failed(format!("{} is unknown", upstream.node)))?;
            if !w.is_linked(up, i) || !w.is_linked(i, up) || !w.log_opens(i, up) || !w.log_flows(i, up) {
                return Err(failed(format!("{} can't be reached", upstream.node)));
            }
            let db = &w.machine(up).db;
            let right = history.is_none_or(|h| h.epoch.0 == db.timeline());
            if !db.is_primary() || db.faults.hung || !right {
                return Err(failed(format!("{} is not the primary", upstream.node)));
            }
            Ok(up)
        })
    }

    /// An atomic rewind: removes the records that `upstream` does not have.
    fn truncate(&self, upstream: &Upstream, history: &EpochHistory) -> Result<(), EngineError> {
        let up = self.check_source(upstream, Some(history))?;
        self.handle.with(|w, i| {
            let source = w.machine(up).db.log.clone();
            let db = &mut w.machine(i).db;
            let common = db.log.iter().zip(&source).take_while(|(own, other)| own.id == other.id).count();
            db.receiver = None;
            db.log.truncate(common);
            (db.flushed, db.replayed) = (db.flushed.min(common), db.replayed.min(common));
            w.trace(format!("{} has truncated its log", w.name(i)));
        });
        Ok(())
    }
}

#[async_trait]
impl Engine for SimEngine {
    fn set_peers(&self, _: Arc<dyn PeerConnector>) {}

    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        Some(Arc::new(self.handle.clone()))
    }

    fn replica(&self, _: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        None
    }

    fn optional_parts(self: Arc<Self>) -> OptionalParts {
        OptionalParts {
            major_upgrade: Some(Arc::new(self.handle.clone())),
            parameters: Some(self),
            ..OptionalParts::default()
        }
    }

    async fn attach(&self) -> Result<ProcessState, EngineError> {
        self.handle.delay(1, 10).await;
        Ok(self.handle.with(|w, i| w.process(i)))
    }

    async fn adopt(&self, from: &Path, _: DataOrigin) -> Result<AdoptionResult, EngineError> {
        Err(EngineError::AdoptRefused { path: from.to_owned(), why: "it is simulated".to_owned() })
    }
}

#[async_trait]
impl SyncBarrier for SimEngine {
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        let run_id = self.handle.require_role(Role::Primary, "pass a barrier")?;
        let place = self.handle.with(|w, i| w.append(i, EntryKind::Barrier(epoch.0)));
        let passed = |w: &mut World, i: usize| (w.machine(i).db.released >= place).then_some(());
        self.handle
            .wait(run_id, passed)
            .await
            .map_err(|e| EngineError::BarrierFailed { epoch, why: e.to_string() })
    }
}

#[async_trait]
impl Replication for SimEngine {
    async fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        Ok(self.handle.identity().await)
    }

    async fn bootstrap(&self) -> Result<CopyId, EngineError> {
        Ok(self.handle.bootstrap().await)
    }

    async fn start(&self) -> Result<(), EngineError> {
        self.handle.disk_delay(5, 60).await;
        if self.handle.check_can_start()? {
            self.handle.with(|w, i| {
                let now = w.now;
                let db = &mut w.machine(i).db;
                db.start();
                db.last_answer = now;
                w.trace(format!("the database of {} starts", w.name(i)));
            });
        }
        Ok(())
    }

    async fn seal(&self) -> Result<Sealed, EngineError> {
        self.handle.delay(0, 5).await;
        let run_id = self.handle.require_role(Role::Standby, "seal it")?;
        let streams_on = self.handle.with(|w, i| {
            let streams_on = w.bug == Some(InjectedBug::StreamsOn) && i + 1 == w.machines.len();
            if !streams_on {
                w.machine(i).db.receiver = None;
            }
            streams_on
        });
        let mut blocked_since = None;
        let read = |w: &mut World, i: usize| {
            w.end_blocking_reader(i, &mut blocked_since);
            let db = &w.machine(i).db;
            let still = (db.receiver.is_none() || streams_on) && !db.faults.hung;
            (still && db.flushed == db.log.len() && db.replayed == db.log.len())
                .then(|| db.position(db.flushed))
        };
        let position = self.handle.wait(run_id, read).await?;
        self.handle.with(|w, i| w.trace(format!("{} is sealed at {position}", w.name(i))));
        Ok(Sealed::at(position))
    }

    async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        Ok(None)
    }

    async fn promote(&self, epoch: Epoch, _: &BTreeSet<NodeName>, _: Sealed) -> Result<(), EngineError> {
        let failed = |why: &str| EngineError::PromoteFailed { epoch, why: why.to_owned() };
        self.handle.disk_delay(5, 60).await;
        self.handle.with(|w, i| {
            let streams_on = w.bug == Some(InjectedBug::StreamsOn) && i + 1 == w.machines.len();
            let db = &w.machine(i).db;
            if db.is_primary() && db.epoch == epoch.0 {
                return Ok(());
            }
            if !db.is_running() {
                return Err(EngineError::NotRunning);
            }
            if db.role == Role::Primary || (db.receiver.is_some() && !streams_on) {
                return Err(failed("it is not a sealed standby"));
            }
            if db.timeline() >= epoch.0 {
                return Err(failed("its log is numbered as far as this"));
            }
            w.record_promotion(i, epoch.0);
            let base = w.append(i, EntryKind::EpochStart(epoch.0));
            let db = &mut w.machine(i).db;
            (db.role, db.epoch, db.base) = (Role::Primary, epoch.0, base);
            (db.flushed, db.released, db.cancelled) = (base, base, 0);
            db.confirmed.clear();
            Ok(())
        })
    }

    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        let run_id = self.handle.with(|w, i| {
            let db = &mut w.machine(i).db;
            if !db.is_running() {
                return Err(EngineError::NotRunning);
            }
            if db.settings.last() != Some(setting) {
                db.settings.push(setting.clone());
            }
            Ok(db.run_id)
        })?;
        if self.handle.with(|w, i| w.machine(i).db.settings.len() == 1) {
            return Ok(());
        }
        self.handle.delay(0, 15).await;
        let taken = |w: &mut World, i: usize| (!w.machine(i).db.faults.hung).then_some(());
        self.handle.wait(run_id, taken).await?;
        self.handle.with(|w, i| {
            let db = &mut w.machine(i).db;
            if db.run_id != run_id || db.settings.last() != Some(setting) {
                return Err(EngineError::NotConfirmed(format!("{setting:?}")));
            }
            db.settings = vec![setting.clone()];
            Ok(())
        })
    }

    async fn refuse_writes(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        self.handle.delay(0, 10).await;
        let run_id = self.handle.require_role(Role::Standby, "follow")?;
        let begun = self.handle.with(|w, i| {
            let Some(up) = w.index(&upstream.node) else { return Err(EngineError::NotRunning) };
            let now = w.now;
            let db = &mut w.machine(i).db;
            if db.id != Some(history.identity.0) {
                let found = CopyId(db.id.unwrap_or(0));
                return Err(EngineError::OtherCluster {
                    what: "data".to_owned(),
                    found,
                    expected: history.identity,
                });
            }
            let epoch = history.epoch.0;
            if let Some(receiver) = db.receiver.as_ref().filter(|r| r.upstream == up && r.epoch == epoch) {
                // The primary refuses a stream with an error only if the logs have diverged.
                return Ok(receiver.error.clone().map(FollowOutcome::Diverged));
            }
            if let Some(why) = db.divergence_from(history) {
                db.receiver = None;
                return Ok(Some(FollowOutcome::Diverged(why)));
            }
            db.receiver = Some(Receiver::new(up, epoch, now));
            Ok(None)
        })?;
        if let Some(answer) = begun {
            return Ok(answer);
        }
        for _ in 0..50 {
            if self.handle.with(|w, i| w.machine(i).db.receiver.as_ref().is_some_and(Receiver::is_streaming))
            {
                return Ok(FollowOutcome::Streaming);
            }
            if self.handle.with(|w, i| w.machine(i).db.run_id != run_id) {
                return Err(EngineError::NotRunning);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(FollowOutcome::Connecting)
    }

    async fn rejoin(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
        _: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let up = self.check_source(upstream, Some(history))?;
        self.handle.disk_delay(5, 20).await;
        if self.has_atomic_rewind() {
            return self.truncate(upstream, history);
        }
        self.handle.with(|w, i| {
            let db = &mut w.machine(i).db;
            if db.copy == CopyState::Incomplete {
                return Err(EngineError::NeedsRebuild("a rewind has begun".to_owned()));
            }
            db.kill();
            db.copy = CopyState::Incomplete;
            w.trace(format!("{} begins to rewind", w.name(i)));
            Ok(())
        })?;
        self.handle.disk_delay(20, 150).await;
        self.check_source(upstream, Some(history)).map_err(|e| EngineError::NeedsRebuild(e.to_string()))?;
        self.handle.with(|w, i| {
            let (now, source) = (w.now, &w.machine(up).db);
            let log = source.log.get(..source.flushed).unwrap_or_default().to_vec();
            if w.machine(i).db.faults.full {
                return Err(EngineError::NeedsRebuild("the disk is full".to_owned()));
            }
            let db = &mut w.machine(i).db;
            db.replace(log);
            db.start();
            db.last_answer = now;
            db.receiver = Some(Receiver::new(up, history.epoch.0, now));
            w.trace(format!("{} is rewound", w.name(i)));
            Ok(())
        })
    }

    async fn fetch_log(
        &self,
        _: trine_store::Store,
        _: &EpochHistory,
        _: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        Ok(false)
    }

    async fn append_log(&self, log: trine_store::LogReader) -> Result<u64, EngineError> {
        self.handle.append_log(log).await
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
        let up = self.check_source(upstream, None)?;
        self.handle.check_cut_off(|db| db.receiver.is_some());
        let run_id = self.handle.with(|w, _| w.machine(up).db.run_id);
        let parts = self.handle.with(|w, _| w.between(2, 8));
        for part in 0..parts {
            let phase = "copying".to_owned();
            progress.send_replace(Progress { phase, done: part * 1000, total: Some(parts * 1000) });
            self.handle.disk_delay(10, 60).await;
            if self.handle.with(|w, i| w.machine(i).db.faults.full) {
                return Err(self.handle.disk_full_error());
            }
            self.check_source(upstream, None)?;
        }
        self.handle.with(|w, i| {
            let source = &w.machine(up).db;
            if source.run_id != run_id {
                return Err(EngineError::Tool {
                    tool: "copy",
                    output: "the primary has restarted".to_owned(),
                });
            }
            let id = source.id;
            if let Some(expected) = identity.filter(|e| Some(e.0) != id) {
                let found = CopyId(id.unwrap_or(0));
                return Err(EngineError::OtherCluster { what: "the primary".to_owned(), found, expected });
            }
            let log = source.log.get(..source.flushed).unwrap_or_default().to_vec();
            w.note_rebuild(i, up);
            let db = &mut w.machine(i).db;
            db.kill();
            db.replace(log);
            db.id = id;
            w.trace(format!("{} has a new copy of the data of {}", w.name(i), w.name(up)));
            Ok(())
        })
    }

    async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        _: ReplicationStopped,
        _: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        self.handle.restore(backup).await
    }
}

#[async_trait]
impl Kind for SimEngine {
    fn inspection(w: &mut World, i: usize) -> Inspection {
        inspect_database(w, i)
    }

    fn primary_history(w: &mut World, i: usize) -> EpochHistory {
        w.history_of(i)
    }

    fn accepts(w: &mut World, i: usize, other: usize) -> Option<bool> {
        let linked = w.is_linked(i, other) && w.is_linked(other, i) && w.log_opens(i, other);
        linked.then(|| w.machine(other).db.is_running())
    }

    fn visible_offset(w: &mut World, i: usize, role: Role) -> u64 {
        let db = &w.machine(i).db;
        (if role == Role::Primary { db.flushed } else { db.replayed }) as u64
    }

    async fn shut_down(&self, _: bool) -> Result<(), EngineError> {
        self.handle.disk_delay(1, 20).await;
        let run_id = self.handle.with(|w, i| {
            let db = &mut w.machine(i).db;
            db.stopping = db.is_running();
            db.is_running().then_some(db.run_id)
        });
        let Some(run_id) = run_id else { return Ok(()) };
        // A primary first sends everything to its standbys. It does not wait for ever for a standby that
        // receives nothing.
        let began = self.handle.with(|w, _| w.now);
        let sent = |w: &mut World, i: usize| {
            let now = w.now;
            let db = &w.machine(i).db;
            let all = db.flushed == db.log.len() && db.confirmed.values().all(|f| *f >= db.flushed);
            let done = db.role == Role::Standby || all || now > began + 2000 * MS;
            (done && !db.faults.hung).then_some(())
        };
        let _ = self.handle.wait(run_id, sent).await;
        self.handle.with(|w, i| {
            let db = &mut w.machine(i).db;
            if db.run_id == run_id {
                db.flushed = db.log.len();
                db.kill();
                w.trace(format!("the database of {} stops", w.name(i)));
            }
        });
        Ok(())
    }
}
