//! The work on the data before the agent runs.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use trine_agent::{AgentError, fit_specification, hand_down};
use trine_config::Config;
use trine_engine_core::{Engine, ProcessState};
use trine_platform::error_chain;
use trine_protocol::{Epoch, NodeSpecification};
use trine_store::{BackupFetch, Catalog, RestorePlan, Store, StoreError};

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

/// Gives the node the settings and the tokens of the instance before it. Returns its configuration with them,
/// and what it goes without, for people.
pub(crate) async fn inherit_specification(
    config: &Config,
    store: &Store,
) -> Result<(Config, Vec<String>), SoloError> {
    let mut stored = match store.specification().await {
        // The data matters more than its settings.
        Err(error) if error.is_damage() => {
            let lost =
                format!("named tokens and all that `trine set` has set are lost: {}", error_chain(&error));
            return Ok((config.clone(), vec![lost]));
        }
        // Each instance has an address of its own.
        stored => NodeSpecification { members: None, ..stored? },
    };
    let (config, dropped) = fit_specification(config, &mut stored);
    hand_down(&config.dir, &stored).map_err(AgentError::from)?;
    Ok((
        config,
        dropped.keys().map(|key| format!("{key} is unset, because this instance refuses it")).collect(),
    ))
}

/// Makes the node's copy from the store. The copy will be promoted in `epoch`.
pub(crate) async fn restore(
    engine: &dyn Engine,
    data_home: &Path,
    (catalog, plan): (Catalog, RestorePlan),
    epoch: Epoch,
) -> Result<(), SoloError> {
    let source = engine.enable_backups().ok_or(SoloError::NoStore)?;
    let scratch = data_home.join(SCRATCH);
    fs::DirBuilder::new().mode(0o700).create(&scratch).map_err(SoloError::file("create", &scratch))?;
    // Nobody watches a takeover, so it is refused only if the backup alone does not fit.
    let plan =
        BackupFetch::new(&scratch).with_fallback(catalog, plan, |_| 0).await.map_err(StoreError::from)?;
    source.take_over(&scratch, plan.log, epoch, &|_| {}).await.map_err(SoloError::Restore)
}
