//! Gives a standby the log that its primary no longer has, from the store.
//!
//! A standby without an upstream reads its folder `pg_wal` again and again, so it replays the files as they
//! come. To the rules, this is the same as log from the primary.
//!
//! # Invariants
//! - The log is that of the primary's history, and ends no later than the primary's own.
//! - A file gets its name when it is durable, and only under the lock of the operations. So no log arrives
//!   after a seal.

use std::io::{self, Write};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::common::safe_fs;
use trine_engine_core::fetched_backup::report_replay;
use trine_engine_core::guard::blocking;
use trine_engine_core::{CopyState, EngineError, EpochHistory, Progress};
use trine_store::{LogHistory, Store, check_space};

use super::wal::{WalLayout, to_index};
use crate::control_data::{ControlData, parse_lsn};
use crate::paths::sync_dir;
use crate::session::PgSession;
use crate::{Postgres, timeline};

/// How far the files may be ahead of the replay, in bytes.
pub(super) const MAX_AHEAD: u64 = 256 << 20;
/// A new copy is faster than the replay of a log that is longer than this, and than twice the data.
const SHORT_LOG: u64 = 16 << 30;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Postgres {
    pub(crate) async fn fetch_log(
        &self,
        store: &Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let (control, is_rewound) = (self.control().await?, self.is_rewound());
        let (end, session) = if is_rewound {
            self.stop_locked().await?;
            (self.replay_start(&control), None)
        } else if self.copy_state() == CopyState::Complete {
            let session = self.session_unless_closed().await?;
            self.cut_replication().await?;
            let (end, own) = self.own_history(session.as_ref()).await?;
            let is_part = own.common_prefix(history).is_some_and(|fork| own.end <= fork.end);
            if own.identity != history.identity || !is_part {
                return Ok(false);
            }
            (end, session)
        } else {
            return Ok(false);
        };
        let data_size = store.backups().await?.last().map_or(0, |backup| backup.size);
        let is_long = history.end.saturating_sub(end) > SHORT_LOG.max(data_size.saturating_mul(2));
        if is_long || history.log_start.is_none_or(|start| end >= start) {
            return Ok(false);
        }
        let (wal, layout) =
            (self.paths.wal(), WalLayout { segment: control.segment, page: control.wal_page });
        let log = store.read_log(&LogHistory::from(history), layout.segment_start(end), history.end).await?;
        // Log that ends too early would only delay the new copy.
        let Some(mut log) = log.filter(|log| Some(log.to) >= history.log_start) else { return Ok(false) };
        if session.is_none() {
            check_space(&wal, 2 * log.length()).map_err(trine_store::StoreError::from)?;
        }
        self.lock_tablespaces_for(history)?;
        timeline::write_histories(&wal, &self.account, &log.history, 1)?;
        self.mark_archived(&wal, layout, &log)?;
        let (fetched, size) = (report_replay(&log, progress), to_index(layout.segment).unwrap_or(usize::MAX));
        let (mut start, mut bytes) = (log.from, Vec::new());
        while start < log.to {
            while bytes.len() < size
                && let Some(more) = log.next_bytes().await?
            {
                bytes.extend_from_slice(&more);
            }
            let rest = bytes.split_off(size.min(bytes.len()));
            fetched(bytes.len() as u64);
            for (name, length) in layout.files(&log.history, start) {
                let part = bytes.get(..to_index(length).unwrap_or(usize::MAX)).unwrap_or(&bytes);
                self.add_wal_file(&name, part.to_vec(), layout).await?;
            }
            (start, bytes) = (start + layout.segment, rest);
            if let Some(session) = &session {
                self.await_replay(session, start.saturating_sub(MAX_AHEAD)).await?;
            }
        }
        // A replay that does not take this log must not lead here again and again.
        Ok(is_rewound || self.own_history(session.as_ref()).await?.0 > end)
    }

    /// Where the replay of a rewound copy begins.
    fn replay_start(&self, control: &ControlData) -> u64 {
        let label = safe_fs::read_to_string(&self.paths.data.join("backup_label")).unwrap_or_default();
        let start = label.strip_prefix("START WAL LOCATION: ").and_then(|rest| rest.split(' ').next());
        start.and_then(parse_lsn).unwrap_or(control.redo)
    }

    async fn add_wal_file(&self, name: &str, bytes: Vec<u8>, layout: WalLayout) -> Result<(), EngineError> {
        let (wal, owner) = (self.paths.wal(), self.account.owner());
        // PostgreSQL itself removes what an interruption leaves under such a name.
        let fresh = wal.join(format!("xlogtemp.{}", self.clock.wall().as_nanos()));
        let write = move || -> io::Result<_> {
            let mut file = safe_fs::create(&fresh, 0o600, owner)?;
            file.write_all(&bytes).and(file.set_len(layout.segment))?;
            file.sync_all().map(|()| fresh)
        };
        let named = blocking(write).await.and_then(|fresh| safe_fs::rename(&fresh, &wal.join(name)));
        named.map_err(EngineError::io("write", wal.join(name)))?;
        sync_dir(&wal)
    }

    /// Waits until the replay has reached `offset`, or needs more log for a long record.
    pub(super) async fn await_replay(&self, session: &PgSession, offset: u64) -> Result<(), EngineError> {
        while self.replay_state(session).await.map(|now| now.replayed < offset && !now.waiting)? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
