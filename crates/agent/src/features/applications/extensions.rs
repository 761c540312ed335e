//! Gives the engine `engine.allowed_extensions`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use trine_config::Config;
use trine_engine_core::{Accounts, EngineError, Inspection};

/// How soon an extension is found that somebody has installed or upgraded.
const INTERVAL: Duration = Duration::from_secs(10);

/// Never returns.
pub(crate) async fn run_extension_list(
    engine: Arc<dyn Accounts>,
    mut configs: watch::Receiver<Arc<Config>>,
    mut inspections: watch::Receiver<Inspection>,
) {
    loop {
        let names = configs.borrow_and_update().engine.allowed_extensions.clone();
        match engine.allow_extensions(&names).await {
            Ok(()) | Err(EngineError::NotRunning) => {}
            Err(error) => {
                tracing::info!(error = error.chain(), "engine.allowed_extensions is not loaded yet")
            }
        }
        tokio::select! {
            () = sleep(INTERVAL) => {}
            Ok(()) = configs.changed() => {}
            // Each start of the database forgets the list.
            Ok(()) = inspections.changed(), if !names.is_empty() => {}
        }
    }
}
