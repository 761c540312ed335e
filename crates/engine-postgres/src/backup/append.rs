//! Extends the WAL files of a standby that follows the store, as a WAL receiver would.

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_store::LogReader;

use super::missing_log::MAX_AHEAD;
use super::wal::WalLayout;
use super::wal_writer::WalWriter;
use crate::paths::sync_dir;
use crate::{Postgres, timeline};

const SIZES: &str = "select bytes_per_wal_segment::bigint, wal_block_size::bigint from pg_control_init()";

impl Postgres {
    pub(crate) async fn append_log(&self, mut log: LogReader) -> Result<u64, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let session = self.session_unless_closed().await?;
        let layout = match &session {
            Some(session) => {
                let row = session.client.query_typed_one(SIZES, &[]).await;
                let row = row.map_err(EngineError::sql("report its settings"))?;
                let size = |column: usize| row.get::<_, i64>(column).cast_unsigned();
                WalLayout { segment: size(0), page: size(1) }
            }
            None => self.control().await.map(|c| WalLayout { segment: c.segment, page: c.wal_page })?,
        };
        // The folder of a tablespace may be that of the other site.
        self.lock_tablespaces(&self.paths.data, true)?;
        let (wal, mut at) = (self.paths.wal(), log.from);
        let writer = WalWriter { wal: wal.clone(), layout, owner: self.account.owner(), is_durable: true };
        while let Some(bytes) = log.next_bytes().await? {
            let (writer, history) = (writer.clone(), log.history.clone());
            at = blocking(move || writer.write(&history, at, &bytes)).await?;
        }
        // An empty file of this name stands for an epoch that the log has skipped.
        let announced = safe_fs::read(&wal.join(timeline::file_name(log.history.epoch.0)));
        let is_new = !log.history.earlier.is_empty() && announced.map_or(true, |text| text.is_empty());
        if is_new {
            timeline::write_histories(&wal, &self.account, &log.history, 1)?;
        }
        if is_new || layout.segment_start(log.from) != layout.segment_start(at) {
            self.mark_archived(&wal, layout, &log)?;
        }
        sync_dir(&wal)?;
        if let Some(session) = session {
            self.await_replay(&session, at.saturating_sub(MAX_AHEAD)).await?;
            self.return_session(session);
        }
        Ok(at)
    }
}
