//! Reads the files of a running database, between `pg_backup_start` and `pg_backup_stop`.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, Snapshot};
use trine_protocol::Position;
use trine_store::FileChunk;

use super::PostgresBackups;
use super::file_reader::FileReader;
use super::files::{self, CONTROL_FILE};
use super::pages::{PAGE_BYTES, PageCheck};
use crate::Postgres;
use crate::control_data::parse_lsn;
use crate::observe::damage::is_disk_fault;
use crate::session::PgSession;

/// How often a standby is asked how far it has applied the log.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a standby may take to apply the log that the primary had when the backup began.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause before the last read of pages with wrong checksums, so that a write under way can end.
const REREAD_PAUSE: Duration = Duration::from_secs(1);

/// A backup that PostgreSQL knows of. The backup ends with its session, so a database that is stopped,
/// rewound or replaced meanwhile can't complete it. PostgreSQL itself refuses to complete it after a
/// promotion.
pub(super) struct PostgresSnapshot {
    postgres: Arc<Postgres>,
    /// The process number of the database.
    database: u32,
    session: PgSession,
    major: u32,
    data: PathBuf,
    /// `None`: the files are read, or a read has failed or was dropped.
    reader: Option<FileReader>,
    /// The chunks that are read, and not yet returned.
    chunks: VecDeque<FileChunk>,
    damage: Option<String>,
    stage: Stage,
    /// The beginning of the WAL file in which the replay begins. PostgreSQL checks the header of this file.
    start: u64,
}

enum Stage {
    Files,
    Label,
    Complete { end: u64 },
}

impl PostgresBackups {
    pub(super) async fn begin_snapshot(&self, after: Position) -> Result<PostgresSnapshot, EngineError> {
        let postgres = &self.postgres;
        let data = postgres.paths.data.clone();
        let (database, session) = (postgres.database_pid()?, postgres.new_session().await?);
        let began = postgres.clock.now();
        let layout = loop {
            let state = self.log_state().await?;
            if state.flushed.is_some_and(|end| end.epoch == after.epoch) && state.applied >= after.offset {
                break state.layout;
            }
            if session.client.is_closed() || postgres.clock.now().since(began) > CATCH_UP_TIMEOUT {
                return Err(failed("this node does not catch up with the primary"));
            }
            sleep(POLL_INTERVAL).await;
        };
        let major =
            session.client.query_one("select current_setting('server_version_num')::int / 10000", &[]);
        let major =
            major.await.map_err(EngineError::sql("report its version"))?.get::<_, i32>(0).cast_unsigned();
        if major >= 14 {
            session.run("keep the session of a backup", "set idle_session_timeout = 0").await?;
        }
        let begin = if major >= 15 {
            "select pg_backup_start('trine', true)::text"
        } else {
            "select pg_start_backup('trine', true, false)::text"
        };
        let row = session.client.query_one(begin, &[]).await.map_err(EngineError::sql("begin a backup"))?;
        let start = parse_lsn(row.get(0)).ok_or_else(|| failed("PostgreSQL has named no start"))?;
        let (listed, before) = (data.clone(), tablespaces(&session).await?);
        let (roots, entries) =
            blocking(move || files::list(&listed, major).map_err(EngineError::io("list", listed))).await?;
        // A link may lead to a disk that is not mounted. The log has the newer tablespaces.
        for (number, name) in tablespaces(&session).await?.intersection(&before) {
            let folder = format!("pg_tblspc/{number}/");
            if !entries.iter().any(|entry| entry.path.starts_with(&folder)) {
                return Err(failed(&format!(
                    "the tablespace {name} has no files in {folder}: check its disk"
                )));
            }
        }
        let reader = Some(FileReader::new(roots, entries, page_check(&session, start).await?));
        let start = layout.segment_start(start);
        let (postgres, stage, chunks, damage) = (Arc::clone(postgres), Stage::Files, VecDeque::new(), None);
        Ok(PostgresSnapshot {
            postgres,
            database,
            session,
            major,
            data,
            reader,
            chunks,
            damage,
            stage,
            start,
        })
    }
}

#[async_trait]
impl Snapshot for PostgresSnapshot {
    async fn next_chunk(&mut self) -> Result<Option<FileChunk>, EngineError> {
        if self.session.client.is_closed() {
            return Err(failed("the database has ended the session of the backup"));
        }
        match self.stage {
            Stage::Files => match self.next_of_files().await? {
                Some(chunk) => Ok(Some(chunk)),
                None => self.control_file().await.map(Some),
            },
            Stage::Label => self.stop().await.map(Some),
            Stage::Complete { .. } => Ok(None),
        }
    }

    fn reuse(&mut self, buffer: Vec<u8>) {
        if let Some(reader) = self.reader.as_mut().filter(|old| old.buffer.capacity() < buffer.capacity()) {
            reader.buffer = buffer;
        }
    }

    fn damage(&self) -> Option<String> {
        self.damage.clone()
    }

    fn log_range(&self) -> Option<Range<u64>> {
        let Stage::Complete { end } = self.stage else { return None };
        Some(self.start..end)
    }
}

impl PostgresSnapshot {
    async fn next_of_files(&mut self) -> Result<Option<FileChunk>, EngineError> {
        if let Some(chunk) = self.chunks.pop_front() {
            return Ok(Some(chunk));
        }
        let mut reader = self.reader.take().ok_or_else(|| failed("an earlier read has failed"))?;
        let read = blocking(move || reader.next_chunks().map(|chunks| (reader, chunks))).await;
        if let Err(error @ EngineError::Io { source, .. }) = &read
            && is_disk_fault(source)
        {
            self.postgres.mark_damaged(self.database, error.chain());
        }
        let (reader, mut chunks) = read?;
        if let Some(chunk) = chunks.pop_front() {
            (self.reader, self.chunks) = (Some(reader), chunks);
            return Ok(Some(chunk));
        }
        if reader.has_suspect_pages() {
            sleep(REREAD_PAUSE).await;
        }
        self.damage = blocking(move || reader.finish()).await?;
        if let Some(what) = self.damage.clone() {
            self.postgres.mark_damaged(self.database, what);
        }
        Ok(None)
    }

    /// Reads the control file until two reads are equal, because PostgreSQL may be writing it.
    async fn control_file(&mut self) -> Result<FileChunk, EngineError> {
        let path = self.data.join(CONTROL_FILE);
        let mut previous = None;
        loop {
            let path = path.clone();
            let bytes =
                Some(blocking(move || safe_fs::read(&path).map_err(EngineError::io("read", path))).await?);
            if bytes == previous {
                self.stage = Stage::Label;
                return Ok(FileChunk { path: CONTROL_FILE.to_owned(), offset: 0, bytes });
            }
            previous = bytes;
        }
    }

    /// Ends the backup, and returns its label.
    async fn stop(&mut self) -> Result<FileChunk, EngineError> {
        let stop = if self.major >= 15 {
            "select lsn::text, labelfile from pg_backup_stop(false)"
        } else {
            "select lsn::text, labelfile from pg_stop_backup(false, false)"
        };
        let row = self.session.client.query_one(stop, &[]).await.map_err(EngineError::sql("end a backup"))?;
        let end = parse_lsn(row.get(0)).ok_or_else(|| failed("PostgreSQL has named no end"))?;
        self.stage = Stage::Complete { end };
        Ok(FileChunk {
            path: "backup_label".to_owned(),
            offset: 0,
            bytes: Some(row.get::<_, String>(1).into()),
        })
    }
}

/// The numbers and names of the users' tablespaces.
async fn tablespaces(session: &PgSession) -> Result<BTreeSet<(u32, String)>, EngineError> {
    let rows = session.client.query("select oid, spcname::text from pg_tablespace where oid >= 16384", &[]);
    let rows = rows.await.map_err(EngineError::sql("list its tablespaces"))?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// `None`: the pages have no checksums that can be checked.
async fn page_check(session: &PgSession, start: u64) -> Result<Option<PageCheck>, EngineError> {
    let asked = format!(
        "select setting::int from pg_settings where name = 'segment_size' \
        and current_setting('data_checksums') = 'on' and current_setting('block_size')::int = {PAGE_BYTES}"
    );
    let row = session.client.query_opt(&asked, &[]).await.map_err(EngineError::sql("report its settings"))?;
    Ok(row.map(|row| PageCheck::new(start, row.get::<_, i32>(0).cast_unsigned())))
}

fn failed(why: &str) -> EngineError {
    EngineError::BackupFailed(why.to_owned())
}
