//! The work on the data before the agent runs.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use trine_agent::AgentError;
use trine_engine::{Engine, ProcessState};
use trine_platform::error_chain;
use trine_protocol::Epoch;
use trine_store::{Catalog, RestorePlan, RestoreTarget, Store};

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
    store: &Store,
    (mut catalog, mut plan): (Catalog, RestorePlan),
    epoch: Epoch,
) -> Result<(), SoloError> {
    let source = engine.enable_backups().ok_or(SoloError::NoStore)?;
    let scratch = node_dir.join(SCRATCH);
    loop {
        fs::DirBuilder::new().mode(0o700).create(&scratch).map_err(SoloError::file("create", &scratch))?;
        let damage = match store.read_backup(&plan.backup, Some(&scratch), &|_| {}).await {
            Ok(()) => break,
            Err(error) if error.is_damage() => error,
            Err(error) => return Err(error.into()),
        };
        tracing::warn!(backup = %plan.backup.id, error = error_chain(&damage), "trying an older base backup");
        catalog.backups.retain(|backup| backup.id != plan.backup.id);
        plan = catalog.plan(&RestoreTarget::Offset(plan.point.position.offset)).await.map_err(|_| damage)?;
        fs::remove_dir_all(&scratch).map_err(SoloError::file("remove", &scratch))?;
    }
    source.take_over(&scratch, plan.log, epoch, &|_| {}).await.map_err(SoloError::Restore)
}
