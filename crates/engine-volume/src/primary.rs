//! The primary's side of the engine.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use trine_description::CheckAnswer;
use trine_engine_core::guard::blocking;
use trine_engine_core::{CopyId, EngineError, ProcessState};
use trine_protocol::Epoch;
use trine_volume::{LogMark, Volume};

use super::mounted_database::{DatabaseStatus, MountedDatabase};
use super::state::EngineState;
use super::sync_watch::Activity;

/// How long a primary that stops waits for its standbys to receive the end of its log.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two looks at the files that the database writes.
const FILES_INTERVAL: Duration = Duration::from_secs(5);

impl EngineState {
    pub(super) async fn promote(self: &Arc<Self>, epoch: Epoch) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        let failed = |why: String| EngineError::PromoteFailed { epoch, why };
        let volume = self.volume()?;
        let serving = self.open.lock().database.clone();
        if let Some(serving) = serving {
            return if serving.epoch == epoch {
                Ok(())
            } else {
                Err(failed("it leads another epoch".to_owned()))
            };
        }
        self.stop_replication().await;
        let lead = volume.clone();
        blocking(move || lead.promote(epoch)).await.map_err(|e| failed(e.to_string()))?;
        self.paths.identity.remember(CopyId(volume.identity()));
        let serving = MountedDatabase::mount(epoch, volume, self.instance.clone(), &self.paths).await?;
        {
            let mut open = self.open.lock();
            open.database = Some(Arc::clone(&serving));
            open.end_reason = None;
        }
        self.process.send_replace(ProcessState::Running);
        let (this, run) = (Arc::clone(self), Arc::clone(&serving));
        self.threads.spawn(async move {
            let why = run.run().await;
            // If the database was stopped or killed on purpose, the caller tears the volume down.
            if !run.is_stopping() {
                this.open.lock().end_reason = Some(why.clone());
                run.save_unsynced().await;
                this.close_volume(&run.volume, Some(&run), &why).await;
            }
        });
        let (this, checked) = (Arc::clone(self), serving);
        self.threads.spawn(async move { this.health_check_loop(&checked).await });
        Ok(())
    }

    /// Runs the health check again and again while the database runs, and records the results.
    pub(super) async fn health_check_loop(&self, serving: &MountedDatabase) {
        let mut up = serving.status();
        let ready =
            up.wait_for(|u| *u != DatabaseStatus::Starting).await.map(|u| *u == DatabaseStatus::Ready);
        if !ready.is_ok_and(|ready| ready) {
            return;
        }
        let spec = serving.spec();
        let ask = async {
            let (mut failures, mut since) = (0, None);
            loop {
                let asked = self.clock.now();
                match spec.run_check(&spec.health.check).await {
                    Ok(answer) => {
                        (failures, since) = (0, None);
                        let mut open = self.open.lock();
                        open.hung_since = None;
                        open.problem = match answer {
                            CheckAnswer::Expected => None,
                            CheckAnswer::Alive(said) => {
                                Some(format!("the database is alive, but refuses the health check: {said}"))
                            }
                        };
                    }
                    // The database is well, and its end would lose these writes.
                    Err(_) if serving.volume.waits_for_space() => {}
                    Err(error) => {
                        failures += 1;
                        if failures == spec.health.failures {
                            serving.save_unsynced().await;
                        }
                        let since = *since.get_or_insert(asked);
                        tracing::warn!(%error, failures, "the database fails its health check");
                        let mut open = self.open.lock();
                        open.problem = Some(format!("the database fails its health check: {error}"));
                        if failures >= spec.health.failures {
                            open.hung_since = Some(since);
                        }
                    }
                }
                sleep(spec.health.check.every).await;
            }
        };
        let watch_files = async {
            loop {
                let files = self.instance.written_files().await;
                let (writes, syncs) = serving.volume.writes_and_syncs();
                self.open.lock().sync_watch.add(Activity { written: (writes, files.last_write), syncs });
                self.open.lock().written_files = files;
                sleep(FILES_INTERVAL).await;
            }
        };
        tokio::select! {
            () = ask => {}
            () = watch_files => {}
            _ = up.wait_for(|u| *u != DatabaseStatus::Ready) => {}
        }
        let mut open = self.open.lock();
        (open.hung_since, open.problem, open.written_files, open.sync_watch) = Default::default();
    }

    pub(super) async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        let failed = |why: String| EngineError::BarrierFailed { epoch, why };
        let serving = self.open.lock().database.clone().filter(|s| s.epoch == epoch);
        let Some(serving) = serving else { return Err(failed("it does not lead this epoch".to_owned())) };
        let volume = self.volume()?;
        let (tell, told) = oneshot::channel();
        let done = Box::new(|outcome| {
            let _ = tell.send(outcome);
        });
        volume.barrier(done).map_err(|e| failed(e.to_string()))?;
        match told.await {
            Ok(Ok(())) => {}
            _ => {
                return Err(failed(
                    volume.close_reason().unwrap_or_else(|| "the volume is closed".to_owned()),
                ));
            }
        }
        // The epoch opens to clients after this barrier, so the database must be ready.
        let mut up = serving.status();
        let up = up.wait_for(|u| *u != DatabaseStatus::Starting).await.map(|u| u.clone());
        match up {
            Ok(DatabaseStatus::Ready) => Ok(()),
            Ok(DatabaseStatus::Ended(why)) => Err(failed(why)),
            _ => Err(failed("the database has ended".to_owned())),
        }
    }

    pub(super) async fn stop(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        let (volume, serving) = self.open_volume();
        let Some(volume) = volume else { return Ok(()) };
        if let Some(serving) = &serving {
            serving.stop().await?;
            let flush = volume.clone();
            // A retry would not help: what a failed disk did not write now, it does not write later.
            if let Err(error) = blocking(move || flush.flush()).await {
                tracing::warn!(%error, "the end of the log may not be on this node's disk");
            }
            let end = volume.log_end();
            let _ = timeout(DRAIN_TIMEOUT, wait_for_standbys(&volume, end)).await;
        }
        self.close_volume(&volume, serving.as_ref(), "it was stopped").await;
        Ok(())
    }
}

/// Returns once every node that receives the log has it on disk up to `end`.
async fn wait_for_standbys(volume: &Volume, end: LogMark) {
    let mut progress = volume.progress();
    while volume.standbys().values().any(|f| f.acked.durable < end.lsn) {
        if progress.changed().await.is_err() {
            return;
        }
    }
}
