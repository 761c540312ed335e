//! What the engines of the simulated databases have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::{
    CommitTimes, Connections, Credentials, DatabaseSettings, Diagnostics, EngineError, EpochHistory, Fencing,
    Finding, Inspection, Measurements, Observation, OffsetUnit, Passwords, PeerRequest, PendingRestart,
    ProcessState, ReplayFault, Role, ServerParameters, SyncBarrier, Upstream, Verification, Verifier,
    Versions, WriterProbe,
};
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, DrillRows, DrillRowsRequest, Epoch, Moment, NodeName};

use super::handle::{DatabaseHandle, POLL_INTERVAL};
use super::world::{Shared, World};

/// The engine of one node's database. `postgres` and `semisync` implement the other traits.
#[derive(Debug)]
pub(super) struct SimulatedEngine<const IS_SEMISYNC: bool> {
    pub(super) handle: DatabaseHandle,
}

impl<const IS_SEMISYNC: bool> SimulatedEngine<IS_SEMISYNC> {
    pub(super) fn new(world: Shared, i: usize) -> Self {
        Self { handle: DatabaseHandle { world, i } }
    }
}

/// What the kinds of databases do differently outside of replication. `i` is the index of this node.
#[async_trait]
pub(super) trait Kind: SyncBarrier {
    fn inspection(w: &mut World, i: usize) -> Inspection;

    fn primary_history(w: &mut World, i: usize) -> EpochHistory;

    /// Whether `other` accepts a connection for the log. `None`: the network is cut, so there is no answer.
    fn accepts(w: &mut World, i: usize, other: usize) -> Option<bool>;

    fn visible_offset(w: &mut World, i: usize, role: Role) -> u64;

    async fn shut_down(&self, hands_over: bool) -> Result<(), EngineError>;
}

#[async_trait]
impl<const IS_SEMISYNC: bool> Observation for SimulatedEngine<IS_SEMISYNC>
where
    Self: Kind,
{
    fn kind(&self) -> &'static str {
        "simulated"
    }

    fn offset_unit(&self) -> OffsetUnit {
        OffsetUnit::Bytes
    }

    fn has_atomic_rewind(&self) -> bool {
        !IS_SEMISYNC && self.handle.with(|w, _| w.atomic_rewind)
    }

    fn process(&self) -> watch::Receiver<ProcessState> {
        self.handle.process()
    }

    async fn inspect(&self) -> Inspection {
        self.handle.inspect(Self::inspection).await
    }

    fn request_progress(&self) {}

    async fn history(&self) -> Result<EpochHistory, EngineError> {
        self.handle.delay(0, 3).await;
        self.handle.require_role(Role::Primary, "tell its history")?;
        Ok(self.handle.with(Self::primary_history))
    }

    fn damage(&self) -> Option<String> {
        None
    }

    fn replay_fault(&self) -> Option<ReplayFault> {
        if IS_SEMISYNC { self.handle.with(World::replay_fault) } else { None }
    }

    fn exit_reason(&self) -> Option<String> {
        None
    }

    fn exit_signal(&self) -> Option<i32> {
        None
    }

    async fn versions(&self) -> Versions {
        self.handle.versions()
    }

    async fn check_reachable(&self, other: &Upstream) -> io::Result<()> {
        self.handle.delay(1, 5).await;
        loop {
            match self.handle.with(|w, i| w.index(&other.node).and_then(|other| Self::accepts(w, i, other))) {
                Some(true) => return Ok(()),
                Some(false) => return Err(io::ErrorKind::ConnectionRefused.into()),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

#[async_trait]
impl<const IS_SEMISYNC: bool> Fencing for SimulatedEngine<IS_SEMISYNC>
where
    Self: Kind,
{
    fn kill(&self) {
        self.handle.kill();
    }

    fn extend_deadline(&self, deadline: Moment) {
        self.handle.extend_deadline(deadline);
    }

    async fn prepare_stop(&self) -> Result<(), EngineError> {
        self.handle.with(World::note_switchover);
        self.handle.disk_delay(1, 50).await;
        Ok(())
    }

    fn is_stop_slow(&self) -> bool {
        false
    }

    async fn stalled(&self, limit: std::time::Duration) {
        tokio::time::sleep(limit).await;
    }

    async fn stop(&self) -> Result<(), EngineError> {
        self.shut_down(false).await
    }

    async fn hand_over(&self) -> Result<(), EngineError> {
        self.shut_down(true).await
    }

    async fn hand_over_without_checkpoint(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.barrier(epoch).await
    }
}

#[async_trait]
impl<const IS_SEMISYNC: bool> Connections for SimulatedEngine<IS_SEMISYNC>
where
    Self: Kind,
{
    async fn connect(&self, _: ClientOrigin) -> io::Result<BoxStream> {
        self.handle.connect().await
    }

    async fn read_offset(&self, role: Role) -> Result<u64, EngineError> {
        self.handle.read_offset(role, Self::visible_offset).await
    }

    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>> {
        None
    }

    async fn drill_rows(&self, _: DrillRowsRequest) -> Result<DrillRows, EngineError> {
        Err(EngineError::Unsupported { operation: "keep the rows of a drill beside", kind: self.kind() })
    }

    async fn serve(&self, _: &NodeName, _: PeerRequest, _: BoxStream) {}

    async fn set_members(&self, _: &BTreeSet<NodeName>) -> Result<(), EngineError> {
        self.handle.require_role(Role::Primary, "name its members").map(|_| ())
    }

    async fn admit_only(&self, _: &BTreeMap<NodeName, u64>) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl<const IS_SEMISYNC: bool> Passwords for SimulatedEngine<IS_SEMISYNC> {
    fn set_credentials(&self, credentials: &Credentials) -> Option<PendingRestart> {
        self.handle.set_credentials(credentials);
        None
    }

    async fn load_credentials(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn set_app_password(&self, _: bool) -> Result<(), EngineError> {
        self.handle.set_app_password()
    }
}

#[async_trait]
impl<const IS_SEMISYNC: bool> Verifier for SimulatedEngine<IS_SEMISYNC> {
    async fn is_verification_due(&self, _: std::time::Duration) -> bool {
        false
    }

    async fn verify(
        &self,
        _: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        self.handle.verify(progress).await
    }

    async fn check_ddl(&self, _: &BTreeSet<NodeName>) -> Result<Option<ReplayFault>, EngineError> {
        Ok(None)
    }
}

#[async_trait]
impl<const IS_SEMISYNC: bool> Diagnostics for SimulatedEngine<IS_SEMISYNC> {
    async fn measure(&self) -> Option<Measurements> {
        None
    }

    async fn commit_times(&self) -> Option<CommitTimes> {
        None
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

#[async_trait]
impl<const IS_SEMISYNC: bool> ServerParameters for SimulatedEngine<IS_SEMISYNC> {
    async fn validate_settings(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn fit(&self, _: BTreeMap<String, String>, _: Option<u64>) {}

    async fn judge_settings(
        &self,
        _: &DatabaseSettings,
    ) -> Result<trine_engine_core::SettingsForecast, EngineError> {
        Ok(trine_engine_core::SettingsForecast::default())
    }

    async fn reconfigure(&self, settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError> {
        Ok(self.handle.reconfigure(settings).await)
    }

    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError> {
        Ok(BTreeMap::new())
    }
}
