//! Lowers the limits of `config/limits.rs`: a database that has just been promoted restarts as a primary.
//!
//! This is the only start that is not a standby's. No client or standby has come yet, no commit can pass, and
//! the new guard gets the deadline of the old one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::{EngineError, ProcessState};

use crate::Postgres;
use crate::config::LiveSettings;
use crate::config::limits::{self, Limits};
use crate::session::PgSession;

/// How long clients wait for the checkpoint. After this time, the limits stay until the next switchover.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(5);
/// A clean stop waits for the user's `archive_command`. After the checkpoint, a kill costs little.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

impl Postgres {
    /// Returns a session of the database that runs afterwards.
    pub(crate) async fn lower_limits(self: &Arc<Self>, session: PgSession) -> Result<PgSession, EngineError> {
        let high = limits::above(limits::running(&session).await?, &self.wanted_limits()?);
        if high.is_empty() || self.tuning.lock().refusal.is_some() {
            return Ok(session);
        }
        if !matches!(timeout(CHECKPOINT_TIMEOUT, self.checkpoint()).await, Ok(Ok(()))) {
            tracing::warn!(?high, "the limits are not lowered now: the checkpoint takes too long");
            return Ok(session);
        }
        tracing::info!(?high, "the new primary restarts to lower its limits");
        if let Err(error) = self.restart_as_primary(Limits::new()).await {
            tracing::warn!(error = error.chain(), "the primary does not start with the lower limits");
            self.restart_as_primary(high).await?;
            self.tuning.lock().refusal = Some(error.chain());
        }
        self.tuning.lock().floor.clear();
        self.session().await
    }

    async fn restart_as_primary(self: &Arc<Self>, floor: Limits) -> Result<(), EngineError> {
        let _ = timeout(STOP_TIMEOUT, self.stop_locked()).await;
        self.guard.kill();
        let _ = self.guard.state().wait_for(|state| *state == ProcessState::Stopped).await;
        if self.deadline.lock().is_some_and(|deadline| deadline <= self.clock.now()) {
            return Err(EngineError::NotRunning);
        }
        self.write_live(&LiveSettings::default())?;
        self.log_mark.store(self.log_length(), Ordering::Relaxed);
        let (this, spec) = (Arc::clone(self), self.launch_spec(floor)?);
        // The guard is armed even if the promotion is dropped.
        let armed = tokio::spawn(async move {
            let spawned = this.guard.spawn(&spec).await;
            if let Some(deadline) = *this.deadline.lock() {
                this.guard.extend_deadline(deadline);
            }
            spawned
        });
        armed.await.unwrap_or(Err(EngineError::NotRunning))?;
        self.wait_until_up().await
    }
}
