//! What the engines of the simulated databases have in common.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use tokio::sync::watch;
use trine_engine_core::{
    CommitTimes, Credentials, DatabaseSettings, Diagnostics, EngineError, Finding, Measurements, Passwords,
    PendingRestart, ReplayFault, ServerParameters, Verification, Verifier,
};
use trine_protocol::NodeName;

use super::handle::DatabaseHandle;
use super::world::Shared;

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

    async fn judge_settings(&self, _: &DatabaseSettings) -> Result<BTreeSet<String>, EngineError> {
        Ok(BTreeSet::new())
    }

    async fn reconfigure(&self, settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError> {
        Ok(self.handle.reconfigure(settings).await)
    }

    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError> {
        Ok(BTreeMap::new())
    }
}
