//! The proof that an old copy acknowledges nothing more. No new copy is made without this proof.

use std::time::Duration;

use tokio::time::timeout;

use crate::{ProcessState, Replication};

/// How long a seal may take. The position of the old copy does not matter, so a longer seal is not waited
/// for.
const SEAL_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's old copy receives no log and acknowledges nothing until it is told to follow again.
///
/// The old copy could acknowledge a commit after the new copy was read. That commit would be lost with the
/// old copy, although the primary has told a client that it is safe. [`Replication::rebuild_from`] therefore
/// requires this value, and [`ReplicationStopped::of`] is the only way to get one.
#[derive(Debug)]
#[must_use]
pub struct ReplicationStopped(());

impl ReplicationStopped {
    /// Seals the copy. If the copy can't be sealed, for whatever reason, kills the database and waits for its
    /// end.
    ///
    /// This does not depend on an inspection: a database that does not answer an inspection may still
    /// acknowledge commits.
    pub async fn of(engine: &dyn Replication) -> Self {
        let mut process = engine.process();
        if *process.borrow_and_update() != ProcessState::Stopped {
            match timeout(SEAL_TIMEOUT, engine.seal()).await {
                Ok(Ok(_)) => return Self(()),
                Ok(Err(error)) => {
                    tracing::info!(error = error.chain(), "can't seal the old copy: its database is killed")
                }
                Err(_) => {
                    tracing::info!(
                        "the old copy is not sealed after {SEAL_TIMEOUT:?}: its database is killed"
                    )
                }
            }
            engine.kill();
        }
        let _ = process.wait_for(|p| *p == ProcessState::Stopped).await;
        Self(())
    }
}
