//! Reads the files of a running database, between `pg_backup_start` and `pg_backup_stop`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;
use trine_protocol::Position;
use trine_store::{CHUNK_BYTES, FileChunk};

use super::PostgresBackups;
use super::files::{self, CONTROL_FILE, Entry};
use crate::common::safe_fs;
use crate::guard::blocking;
use crate::postgres::control_data::parse_lsn;
use crate::postgres::session::PgSession;
use crate::{EngineError, Snapshot};

/// How often a standby is asked how far it has applied the log.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a standby may take to apply the log that the primary had when the backup began.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// A backup that PostgreSQL knows of. The backup ends with its session, so a database that is stopped,
/// rewound or replaced meanwhile can't complete it. PostgreSQL itself refuses to complete it after a
/// promotion.
pub(super) struct PostgresSnapshot {
    session: PgSession,
    major: u32,
    data: PathBuf,
    /// What is still to be read.
    entries: VecDeque<Entry>,
    /// The file that is being read.
    open: Option<OpenFile>,
    stage: Stage,
    /// The beginning of the WAL file in which the replay begins. PostgreSQL checks the header of this file.
    start: u64,
}

enum Stage {
    Files,
    Label,
    Complete { end: u64 },
}

struct OpenFile {
    path: String,
    /// The rest of the file, up to its size when it was opened. The log has what is appended later.
    rest: io::Take<File>,
    offset: u64,
}

impl PostgresBackups {
    pub(super) async fn begin_snapshot(&self, after: Position) -> Result<PostgresSnapshot, EngineError> {
        let postgres = &self.postgres;
        let data = postgres.paths.data.clone();
        let session = postgres.new_session().await?;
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
        let listed = data.clone();
        let entries = blocking(move || {
            if files::has_tablespaces(&listed) {
                return Err(failed(files::TABLESPACES));
            }
            files::list(&listed).map_err(EngineError::io("list", listed))
        });
        let (entries, start) = (entries.await?.into(), layout.segment_start(start));
        Ok(PostgresSnapshot { session, major, data, entries, open: None, stage: Stage::Files, start })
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

    fn log_range(&self) -> Option<Range<u64>> {
        let Stage::Complete { end } = self.stage else { return None };
        Some(self.start..end)
    }
}

impl PostgresSnapshot {
    async fn next_of_files(&mut self) -> Result<Option<FileChunk>, EngineError> {
        loop {
            let (data, open) = (self.data.clone(), self.open.take());
            let read = match open {
                Some(open) => blocking(move || open.read_chunk(&data).map(Some)).await?,
                None => match self.entries.pop_front() {
                    None => return Ok(None),
                    Some(Entry { path, is_folder: true }) => {
                        Some((FileChunk { path, offset: 0, bytes: None }, None))
                    }
                    Some(Entry { path, .. }) => {
                        blocking(move || {
                            OpenFile::open(&data, path)?.map(|f| f.read_chunk(&data)).transpose()
                        })
                        .await?
                    }
                },
            };
            if let Some((chunk, rest)) = read {
                self.open = rest;
                return Ok(Some(chunk));
            }
        }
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

impl OpenFile {
    /// `None`: the file was removed meanwhile. The replay removes it, too.
    fn open(data: &Path, path: String) -> Result<Option<Self>, EngineError> {
        let opened = safe_fs::open(&data.join(&path)).and_then(|file| Ok((file.metadata()?.len(), file)));
        match opened {
            Ok((size, file)) => Ok(Some(Self { path, rest: file.take(size), offset: 0 })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(EngineError::io("read", data.join(path))(error)),
        }
    }

    /// Returns the next chunk, and the file if there is more to read.
    fn read_chunk(mut self, data: &Path) -> Result<(FileChunk, Option<Self>), EngineError> {
        let size = usize::try_from(self.rest.limit()).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        let mut bytes = Vec::with_capacity(size);
        let read = self.rest.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut bytes);
        let has_more = read.map_err(EngineError::io("read", data.join(&self.path)))? == CHUNK_BYTES;
        let chunk = FileChunk { path: self.path.clone(), offset: self.offset, bytes: Some(bytes) };
        self.offset += CHUNK_BYTES as u64;
        Ok((chunk, Some(self).filter(|file| has_more && file.rest.limit() > 0)))
    }
}

fn failed(why: &str) -> EngineError {
    EngineError::BackupFailed(why.to_owned())
}
