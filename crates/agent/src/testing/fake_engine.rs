//! An engine without a database.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use trine_engine_core::{
    AdoptionResult, BackupSource, CommitTimes, Connections, CopyId, CopyState, Credentials, DataOrigin,
    Diagnostics, Engine, EngineError, EpochHistory, Fencing, FetchedBackup, Finding, FollowOutcome,
    Inspection, Measurements, Observation, OffsetUnit, OptionalParts, Passwords, PeerConnector, PeerRequest,
    PendingRestart, ProcessState, Progress, ReplayFault, ReplicaDatabase, ReplicaOptions, Replication,
    ReplicationStopped, Role, Sealed, SyncBarrier, Upstream, Verification, Verifier, Versions, WriterProbe,
};
use trine_platform::BoxStream;
use trine_protocol::{
    ClientOrigin, DrillRows, DrillRowsRequest, Epoch, Moment, NodeName, Position, SyncSetting,
};

use super::{POSITION, wait_for};

/// Records the calls that change the database, by the names of their methods. A call succeeds at once unless
/// a test says otherwise. At first, the copy is complete and the database is stopped.
#[derive(Debug)]
pub(crate) struct FakeEngine {
    inspection: Mutex<Inspection>,
    process: watch::Sender<ProcessState>,
    calls: watch::Sender<Vec<&'static str>>,
    /// The method whose calls wait.
    held: watch::Sender<Option<&'static str>>,
    /// The errors of the next calls.
    failures: Mutex<BTreeMap<&'static str, EngineError>>,
    deadline: Mutex<Option<Moment>>,
    log_reset: AtomicBool,
    /// The answer of the next `follow`.
    follow_outcome: Mutex<Option<FollowOutcome>>,
}

impl FakeEngine {
    pub(crate) fn new() -> Self {
        let inspection = Inspection {
            position: Some(POSITION),
            timeline: Some(POSITION.epoch.0),
            ..Inspection::of(CopyState::Complete, ProcessState::Stopped)
        };
        Self {
            inspection: Mutex::new(inspection),
            process: watch::Sender::new(ProcessState::Stopped),
            calls: watch::Sender::default(),
            held: watch::Sender::default(),
            failures: Mutex::default(),
            deadline: Mutex::default(),
            log_reset: AtomicBool::default(),
            follow_outcome: Mutex::default(),
        }
    }

    /// Changes what the next inspection finds.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Inspection)) {
        let mut inspection = self.inspection.lock();
        change(&mut inspection);
        let process = match inspection.process {
            ProcessState::Hung => ProcessState::Running,
            other => other,
        };
        self.process.send_if_modified(|old| std::mem::replace(old, process) != process);
    }

    /// Lets all calls of `method` wait until [`resume`](Self::resume). With `kill`: the database outlives its
    /// kill until [`end`](Self::end).
    pub(crate) fn hold(&self, method: &'static str) {
        self.held.send_replace(Some(method));
    }

    /// Lets the calls go on that wait.
    pub(crate) fn resume(&self) {
        self.held.send_replace(None);
    }

    /// Lets the next call of `method` fail.
    pub(crate) fn fail(&self, method: &'static str, error: EngineError) {
        self.failures.lock().insert(method, error);
    }

    /// Sets the answer of the next `follow`.
    pub(crate) fn answer_follow(&self, outcome: FollowOutcome) {
        *self.follow_outcome.lock() = Some(outcome);
    }

    /// Resets the log of the copy: from now on, each seal says so.
    pub(crate) fn reset_log(&self) {
        self.log_reset.store(true, Ordering::Relaxed);
    }

    /// Ends the last process of the database.
    pub(crate) fn end(&self) {
        self.change(|seen| {
            (seen.process, seen.role, seen.streaming) = (ProcessState::Stopped, None, false);
        });
    }

    /// The calls so far.
    pub(crate) fn calls(&self) -> Vec<&'static str> {
        self.calls.borrow().clone()
    }

    /// Waits until `method` was called.
    pub(crate) async fn called(&self, method: &'static str) {
        wait_for(self.calls.subscribe(), |calls| calls.contains(&method)).await;
    }

    /// The deadline of the guard. `None`: the guard is not armed.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        *self.deadline.lock()
    }

    /// Records a call, and waits while the method is held.
    async fn begin(&self, method: &'static str) -> Result<(), EngineError> {
        self.calls.send_modify(|calls| calls.push(method));
        let _ = self.held.subscribe().wait_for(|held| *held != Some(method)).await;
        self.failures.lock().remove(method).map_or(Ok(()), Err)
    }

    fn seen(&self) -> Inspection {
        self.inspection.lock().clone()
    }
}

#[async_trait]
impl Engine for FakeEngine {
    fn set_peers(&self, _: Arc<dyn PeerConnector>) {}

    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        None
    }

    fn replica(&self, _: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        None
    }

    fn optional_parts(self: Arc<Self>) -> OptionalParts {
        OptionalParts::default()
    }

    async fn attach(&self) -> Result<ProcessState, EngineError> {
        Ok(self.seen().process)
    }

    async fn adopt(&self, from: &Path, _: DataOrigin) -> Result<AdoptionResult, EngineError> {
        Err(EngineError::AdoptRefused { path: from.to_owned(), why: "this is a test".to_owned() })
    }
}

#[async_trait]
impl Observation for FakeEngine {
    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn offset_unit(&self) -> OffsetUnit {
        OffsetUnit::Bytes
    }

    fn has_atomic_rewind(&self) -> bool {
        false
    }

    fn process(&self) -> watch::Receiver<ProcessState> {
        self.process.subscribe()
    }

    async fn inspect(&self) -> Inspection {
        self.seen()
    }

    fn request_progress(&self) {}

    async fn history(&self) -> Result<EpochHistory, EngineError> {
        let seen = self.seen();
        Ok(EpochHistory {
            identity: CopyId(1),
            forks: Vec::new(),
            epoch: Epoch(seen.timeline.unwrap_or_default()),
            end: seen.position.unwrap_or_default().offset,
            rewind_ready: seen.rewind_ready,
            standby_names: None,
            machine: None,
            log_start: None,
        })
    }

    fn damage(&self) -> Option<String> {
        None
    }

    fn replay_fault(&self) -> Option<ReplayFault> {
        None
    }

    fn exit_reason(&self) -> Option<String> {
        None
    }

    fn exit_signal(&self) -> Option<i32> {
        None
    }

    async fn versions(&self) -> Versions {
        Versions::default()
    }

    async fn check_reachable(&self, _: &Upstream) -> io::Result<()> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

#[async_trait]
impl SyncBarrier for FakeEngine {
    async fn barrier(&self, _: Epoch) -> Result<(), EngineError> {
        self.begin("barrier").await
    }
}

#[async_trait]
impl Replication for FakeEngine {
    async fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        Ok(Some(CopyId(1)))
    }

    async fn bootstrap(&self) -> Result<CopyId, EngineError> {
        self.begin("bootstrap").await?;
        self.change(|seen| seen.copy = CopyState::Complete);
        Ok(CopyId(1))
    }

    async fn start(&self) -> Result<(), EngineError> {
        self.begin("start").await?;
        self.change(|seen| {
            if seen.process == ProcessState::Stopped {
                (seen.process, seen.role) = (ProcessState::Running, Some(Role::Standby));
            }
        });
        Ok(())
    }

    async fn seal(&self) -> Result<Sealed, EngineError> {
        self.begin("seal").await?;
        self.change(|seen| seen.streaming = false);
        let position = self.seen().position.ok_or(EngineError::NotRunning)?;
        let is_reset = self.log_reset.load(Ordering::Relaxed);
        Ok(if is_reset { Sealed::with_reset_log(position) } else { Sealed::at(position) })
    }

    async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        Ok(None)
    }

    async fn promote(&self, epoch: Epoch, _: &BTreeSet<NodeName>, _: Sealed) -> Result<(), EngineError> {
        self.begin("promote").await?;
        self.change(|seen| (seen.role, seen.timeline) = (Some(Role::Primary), Some(epoch.0)));
        Ok(())
    }

    async fn set_sync(&self, _: &SyncSetting) -> Result<(), EngineError> {
        self.begin("set_sync").await
    }

    async fn refuse_writes(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn follow(&self, _: &Upstream, _: &EpochHistory) -> Result<FollowOutcome, EngineError> {
        self.begin("follow").await?;
        let outcome = self.follow_outcome.lock().take().unwrap_or(FollowOutcome::Streaming);
        self.change(|seen| seen.streaming = outcome == FollowOutcome::Streaming);
        Ok(outcome)
    }

    async fn rejoin(
        &self,
        _: &Upstream,
        _: &EpochHistory,
        _: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        self.begin("rejoin").await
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
        _: &Upstream,
        _: ReplicationStopped,
        _: Option<CopyId>,
        _: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        self.begin("rebuild_from").await?;
        self.change(|seen| seen.copy = CopyState::Complete);
        Ok(())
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
impl Fencing for FakeEngine {
    fn kill(&self) {
        self.calls.send_modify(|calls| calls.push("kill"));
        if *self.held.borrow() != Some("kill") {
            self.end();
        }
    }

    fn extend_deadline(&self, deadline: Moment) {
        let mut known = self.deadline.lock();
        *known = (*known).max(Some(deadline));
    }

    async fn prepare_stop(&self) -> Result<(), EngineError> {
        self.begin("prepare_stop").await
    }

    fn is_stop_slow(&self) -> bool {
        false
    }

    async fn stalled(&self, limit: std::time::Duration) {
        tokio::time::sleep(limit).await;
    }

    async fn stop(&self) -> Result<(), EngineError> {
        self.begin("stop").await?;
        self.end();
        Ok(())
    }

    async fn hand_over(&self) -> Result<(), EngineError> {
        self.stop().await
    }

    async fn hand_over_without_checkpoint(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.barrier(epoch).await
    }
}

#[async_trait]
impl Connections for FakeEngine {
    async fn connect(&self, _: ClientOrigin) -> io::Result<BoxStream> {
        // The other end is dropped: the database closes the connection.
        Ok(Box::new(tokio::io::duplex(1024).0))
    }

    async fn read_offset(&self, _: Role) -> Result<u64, EngineError> {
        Ok(super::POSITION.offset)
    }

    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>> {
        None
    }

    async fn drill_rows(&self, _: DrillRowsRequest) -> Result<DrillRows, EngineError> {
        Err(EngineError::Unsupported { operation: "keep the rows of a drill beside", kind: self.kind() })
    }

    async fn serve(&self, from: &NodeName, request: PeerRequest, stream: BoxStream) {
        tracing::warn!(
            %from,
            ?request,
            kind = self.kind(),
            "this engine accepts no streams from other nodes"
        );
        drop(stream);
    }

    async fn set_members(&self, _: &BTreeSet<NodeName>) -> Result<(), EngineError> {
        Ok(())
    }

    async fn admit_only(&self, _: &BTreeMap<NodeName, u64>) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl Passwords for FakeEngine {
    fn set_credentials(&self, _: &Credentials) -> Option<PendingRestart> {
        None
    }

    async fn load_credentials(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn set_app_password(&self, _: bool) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl Verifier for FakeEngine {
    async fn is_verification_due(&self, _: std::time::Duration) -> bool {
        false
    }

    async fn verify(&self, _: Option<u64>, _: &watch::Sender<Verification>) -> Result<(), EngineError> {
        Err(EngineError::Unsupported { operation: "compare the copies of", kind: self.kind() })
    }

    async fn check_ddl(&self, _: &BTreeSet<NodeName>) -> Result<Option<ReplayFault>, EngineError> {
        Ok(None)
    }
}

#[async_trait]
impl Diagnostics for FakeEngine {
    async fn measure(&self) -> Option<Measurements> {
        self.begin("measure").await.ok()?;
        Some(Measurements { max_connections: Some(100), ..Measurements::default() })
    }

    async fn commit_times(&self) -> Option<CommitTimes> {
        Some(CommitTimes { local: None, replication: Duration::from_millis(2) })
    }

    async fn standby_flush_time(&self) -> Option<std::time::Duration> {
        None
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, EngineError> {
        Ok(Vec::new())
    }

    async fn fullest_sequence(&self) -> Result<Option<trine_protocol::Supply>, EngineError> {
        Ok(None)
    }

    async fn client_error(&self) -> Option<String> {
        None
    }

    async fn client_login_error(&self) -> Option<String> {
        None
    }

    async fn check_version(&self, _: &str) -> Result<(), EngineError> {
        Ok(())
    }

    async fn switchover_blocker(&self) -> Result<Option<String>, EngineError> {
        Ok(None)
    }

    fn outside_folders(&self) -> BTreeSet<std::path::PathBuf> {
        BTreeSet::new()
    }
}
