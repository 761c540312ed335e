//! Starts the database on a restored copy, as a read replica would. So the database gets a port and folders
//! of its own, beside those of the node.

use std::fs;
use std::path::Path;

use trine_description::Instance;
use trine_engine_core::EngineError;

use super::copy::ReplicaCopy;
use super::slot::ViewSlot;
use super::view_database::ViewDatabase;
use crate::state::EngineState;

/// Kills the database of an interrupted test restore. Its guard would wait for the deadline.
struct KillOnDrop(Instance);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// Starts the database on the restored copy in `folder`, waits for its health check, and ends it.
pub(crate) async fn start_restored(engine: &EngineState, folder: &Path) -> Result<(), EngineError> {
    let (dir, account) = (&engine.paths.dir, &engine.config.spec.account);
    let dir = fs::canonicalize(dir).map_err(EngineError::io("open", dir))?;
    if account.is_other() {
        account.allow_traversal(&engine.config.spec.placeholders.dir)?;
        account.allow_traversal(&dir)?;
        account.check_traversal(&dir)?;
    }
    let slot = ViewSlot::of_test_restore(&engine.config, dir);
    slot.clear().await?;
    let copy = ReplicaCopy::default();
    copy.open_restored(folder).await?;
    let mut database = ViewDatabase::mount(slot, &copy, engine.clock.clone()).await?;
    let _kill = KillOnDrop(database.instance().clone());
    let started = database.start().await;
    started.and(database.close().await)
}
