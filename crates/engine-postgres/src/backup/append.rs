//! Extends the WAL files of a standby that follows the store, as a WAL receiver would.

use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs::{self, Owner};
use trine_engine_core::guard::blocking;
use trine_store::{LogHistory, LogReader};

use super::missing_log::MAX_AHEAD;
use super::wal::{WalLayout, to_index};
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
        while let Some(bytes) = log.next_bytes().await? {
            let (folder, history, owner) = (wal.clone(), log.history.clone(), self.account.owner());
            let written = blocking(move || write(&folder, layout, &history, at, &bytes, owner)).await;
            at = written.map_err(EngineError::io("write the log into", &wal))?;
        }
        // An empty file of this name stands for an epoch that the log has skipped.
        let announced = safe_fs::read(&wal.join(timeline::file_name(log.history.epoch.0)));
        if !log.history.earlier.is_empty() && announced.map_or(true, |text| text.is_empty()) {
            self.write_histories(&wal, &log.history)?;
        }
        if layout.segment_start(log.from) != layout.segment_start(at) {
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

/// Writes each byte into the file of its own timeline, durably. Returns the offset after the last one.
fn write(
    wal: &Path,
    layout: WalLayout,
    history: &LogHistory,
    mut at: u64,
    mut bytes: &[u8],
    owner: Owner,
) -> io::Result<u64> {
    while !bytes.is_empty() {
        let [earlier, path] =
            [at, at + 1].map(|end| wal.join(layout.file_of_timeline(history.epoch_before(end).0, at)));
        let within = at % layout.segment;
        // A new timeline begins with a copy of the file in which the old one ends.
        let is_fork = within > 0 && earlier != path && earlier.exists();
        if is_fork || !path.exists() {
            let fresh = wal.join("xlogtemp.trine");
            let mut file = safe_fs::create(&fresh, 0o600, owner)?;
            if is_fork {
                io::copy(&mut safe_fs::open(&earlier)?.take(within), &mut file)?;
            }
            file.set_len(layout.segment).and(file.sync_all())?;
            safe_fs::rename(&fresh, &path)?;
        }
        let to_fork =
            history.earlier.iter().find(|end| end.offset > at).map_or(u64::MAX, |end| end.offset - at);
        let (part, rest) = bytes.split_at(bytes.len().min(to_index(to_fork.min(layout.segment - within))?));
        let file = safe_fs::open_for_update(&path)?;
        file.write_all_at(part, within).and_then(|()| file.sync_data())?;
        (at, bytes) = (at + part.len() as u64, rest);
    }
    Ok(at)
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Epoch, Position};

    use super::*;

    #[test]
    fn each_timeline_gets_its_own_bytes_after_those_of_the_one_before() {
        let (wal, layout) = (tempfile::tempdir().unwrap(), WalLayout { segment: 8, page: 4 });
        let history = LogHistory { earlier: vec![Position { epoch: Epoch(2), offset: 11 }], epoch: Epoch(5) };
        let at = write(wal.path(), layout, &history, 8, b"ab", None).unwrap();
        assert_eq!(write(wal.path(), layout, &history, at, b"cDEFGHI", None).unwrap(), 17);
        let read =
            |timeline, at| std::fs::read(wal.path().join(layout.file_of_timeline(timeline, at))).unwrap();
        assert_eq!(
            [read(2, 8), read(5, 8), read(5, 16)],
            [b"abc\0\0\0\0\0", b"abcDEFGH", b"I\0\0\0\0\0\0\0"]
        );
    }
}
