//! The offsets that strong readers compare.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio_postgres::SimpleQueryMessage;
use trine_engine_core::{EngineError, Role};

use crate::Postgres;
use crate::control_data::parse_lsn;

const ACTION: &str = "say how far its readers see";

/// Each size of a WAL page is a multiple of this.
const PAGE: u64 = 1024;

/// In a busy database, some commit flushes the log within this time.
const FLUSH_DELAY: Duration = Duration::from_millis(3);

const FLUSH: &str = "begin; set local synchronous_commit = local; \
    select pg_logical_emit_message(true, 'trine', ''); commit";

impl Postgres {
    pub(crate) async fn read_offset(self: Arc<Self>, role: Role) -> Result<u64, EngineError> {
        let offset = self.offset(role).await?;
        // Without a commit, the server flushes only whole pages. The log may then end within a record, which
        // no standby can replay.
        if role == Role::Primary
            && offset.is_multiple_of(PAGE)
            && !self.is_flush_due.swap(true, Ordering::SeqCst)
        {
            tokio::spawn(async move {
                tokio::time::sleep(FLUSH_DELAY).await;
                if let Err(error) = self.complete_record().await {
                    tracing::debug!(error = error.chain(), "can't flush the WAL for strong readers");
                }
            });
        }
        Ok(offset)
    }

    async fn complete_record(&self) -> Result<(), EngineError> {
        let _one_at_a_time = self.flush_lock.lock().await;
        self.is_flush_due.store(false, Ordering::SeqCst);
        if self.offset(Role::Primary).await?.is_multiple_of(PAGE) {
            let session = self.session().await?;
            session.run("flush its WAL", FLUSH).await?;
            self.return_session(session);
        }
        Ok(())
    }

    async fn offset(&self, role: Role) -> Result<u64, EngineError> {
        let asked = match role {
            Role::Primary => "select pg_current_wal_flush_lsn()",
            Role::Standby => "select pg_last_wal_replay_lsn()",
        };
        let session = self.session().await?;
        let answer = session.client.simple_query(asked).await.map_err(EngineError::sql(ACTION))?;
        self.return_session(session);
        let offset = answer.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => parse_lsn(row.get(0)?),
            _ => None,
        });
        offset.ok_or(EngineError::Unreadable { action: ACTION })
    }
}
