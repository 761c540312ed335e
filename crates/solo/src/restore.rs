//! The work on the data before the agent runs.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use trine_agent::AgentError;
use trine_engine::{Engine, ProcessState};
use trine_protocol::Epoch;
use trine_store::{BackupFetch, Catalog, RestorePlan, StoreError};

use crate::SoloError;

/// The folder in which the copy is made, in the node's folder.
const SCRATCH: &str = "data.restore";

/// Ends the database of an earlier agent, if it still runs.
pub(crate) async fn end_database(engine: &dyn Engine) -> Result<(), SoloError> {
    engine.attach().await.map_err(AgentError::from)?;
    engine.kill();
    let _ = engine.process().wait_for(|process| *process == ProcessState::Stopped).await;
    Ok(())
}

/// Makes the node's copy from the store. The copy will be promoted in `epoch`.
pub(crate) async fn restore(
    engine: &dyn Engine,
    node_dir: &Path,
    (catalog, plan): (Catalog, RestorePlan),
    epoch: Epoch,
) -> Result<(), SoloError> {
    let source = engine.enable_backups().ok_or(SoloError::NoStore)?;
    let scratch = node_dir.join(SCRATCH);
    fs::DirBuilder::new().mode(0o700).create(&scratch).map_err(SoloError::file("create", &scratch))?;
    // Nobody watches a takeover, so it is refused only if the backup alone does not fit.
    let plan =
        BackupFetch::new(&scratch).with_fallback(catalog, plan, |_| 0).await.map_err(StoreError::from)?;
    source.take_over(&scratch, plan.log, epoch, &|_| {}).await.map_err(SoloError::Restore)
}
