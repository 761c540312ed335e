//! An agent with all engines of trine. No other file of this crate knows them.

use std::path::Path;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use trine_config::{Config, Secrets};
use trine_engine::Engine;
use trine_engine::volume::DatabaseSpec;
use trine_platform::{BoxFuture, Clock};

use crate::{AgentError, StoreClaim, run_with};

/// [`run_with`] the engine that the configuration names.
pub fn run(
    config: Config,
    heartbeat: Handle,
    claim: Option<Arc<dyn StoreClaim>>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), AgentError>> {
    run_with(trine_engine::engine, config, heartbeat, claim, shutdown)
}

/// [`trine_engine::engine`], with the error of an agent.
pub fn engine(
    config: &Config,
    secrets: &Secrets,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Engine>, AgentError> {
    Ok(trine_engine::engine(config, secrets, clock)?)
}

/// [`trine_engine::engine_in`], with the error of an agent.
pub fn engine_in(
    dir: &Path,
    config: &Config,
    secrets: &Secrets,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Engine>, AgentError> {
    Ok(trine_engine::engine_in(dir, config, secrets, clock)?)
}

/// [`trine_engine::database_spec`], with the error of an agent.
pub fn database_spec(config: &Config, secrets: &Secrets) -> Result<Option<DatabaseSpec>, AgentError> {
    Ok(trine_engine::database_spec(config, secrets)?)
}
