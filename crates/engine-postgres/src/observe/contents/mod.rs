//! Reads the files of this node's copy, for a comparison with the copies of the other nodes.
//!
//! | file | what |
//! |---|---|
//! | `listing.rs` | which files are compared |
//! | `relation.rs` | reads the pages of a table, an index or a sequence |
//! | `page.rs` | the bytes of a page that are the same on all copies |
//! | `status_log.rs` | reads `pg_xact` and `pg_multixact` |
//!
//! Queries would show the buffers, which hide a damaged disk. They would also write hint bits, and with them
//! a damaged page to the WAL. So each copy writes a checkpoint first, and then its files are read. A page
//! whose LSN is before the checkpoint's redo point, the *horizon*, must be the same in all files. Any other
//! page has been overwritten on all copies, because the first change after a checkpoint logs a full-page
//! image.

mod listing;
mod page;
mod relation;
mod status_log;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_engine_core::compare::{ComparedTable, Comparison, Content, PartRead, Reader, RemoteReader, serve};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, PeerRequest, Role, Verification};
use trine_platform::{BoxStream, if_found};
use trine_protocol::NodeName;
use xxhash_rust::xxh3::xxh3_64;

use self::page::PageFormat;
use self::relation::PageRules;
use self::status_log::{NeededRecords, Numbers};
use super::damage::{DataFiles, is_disk_fault};
use crate::Postgres;
use crate::backup::pages::PAGE_BYTES;
use crate::session::PgSession;

const ACTION: &str = "read the data for the comparison";
/// The number of pages that are read at once: 4 MiB.
const PAGES_PER_READ: u32 = 512;
/// How long commits may still wait on the primary although standbys already have them.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The entry of a file that is compared as a whole. The entries 0 and 1 have a meaning of their own.
const FIRST_ENTRY: u64 = 2;

/// A file, or a part of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct FilePart {
    /// The path in the data directory. For a relation, that of its first segment.
    path: String,
    kind: ComparedFile,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ComparedFile {
    /// The pages of a relation from `from` up to, but not including, `to`.
    Pages { format: PageFormat, from: u32, to: u32 },
    /// A segment of `pg_xact` or `pg_multixact`.
    Status(Numbers),
    /// A small file that is equal byte for byte.
    Small,
    /// The folder of a database, which stands for a login.
    Database,
}

impl FilePart {
    /// `None`: there is no such file. This blocks.
    fn read(&self, files: &mut DataFiles, rules: PageRules) -> io::Result<Option<Content>> {
        let Self { path, kind } = self;
        let file = if *kind == ComparedFile::Database { None } else { if_found(files.open(path))? };
        let Some(file) = file else { return Ok(None) };
        if let ComparedFile::Pages { format, from, to } = *kind {
            return rules.read(files, path, format, from..to).map(Some);
        }
        let mut bytes = Vec::new();
        file.take(status_log::SEGMENT_BYTES).read_to_end(&mut bytes)?;
        let mut content = Content { bytes: bytes.len() as u64, ..Content::default() };
        match kind {
            ComparedFile::Status(numbers) => numbers.add_to(&mut content, path, &bytes),
            _ => content.add(FIRST_ENTRY, xxh3_64(&bytes)),
        }
        Ok(Some(content))
    }
}

/// Reads the content of a copy.
#[derive(Debug)]
pub(crate) struct PgContentReader {
    postgres: Arc<Postgres>,
    /// The process number of the database.
    database: u32,
    session: PgSession,
    rules: PageRules,
    flushes: u32,
    /// Those of the first flush. Under the numbers of a later checkpoint, settled records could still change
    /// in a standby's file, and such a change would end the suspicion of the damaged ones beside them.
    records: Option<NeededRecords>,
    /// The files that are missing because the log has dropped them.
    dropped: BTreeSet<String>,
    /// The folders of the databases that this node has listed. That serves as the first test of their logins.
    listed: BTreeSet<String>,
    /// The damage that was met in each file, and the number of flushes before that.
    damaged: BTreeMap<String, (String, u32)>,
}

impl Postgres {
    pub(crate) async fn verify(
        self: &Arc<Self>,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        let own = self.content_reader().await?;
        if own.query_one::<bool>("select pg_is_in_recovery()").await? {
            let (found, needed) = (Role::Standby, Role::Primary);
            return Err(EngineError::WrongRole { operation: "compare the copies", found, needed });
        }
        let others = self.standby_readers().await;
        Comparison { me: &self.config.me, own, others, max_bytes_per_s, progress }.run().await
    }

    /// On a primary: whether the database of any copy has reported damage since its last comparison began.
    pub(crate) async fn is_verification_due(&self) -> bool {
        let mut is_due = self.damage.is_doubted();
        for mut standby in self.standby_readers().await.into_values() {
            is_due = is_due || standby.is_doubted().await;
        }
        is_due
    }

    async fn standby_readers(&self) -> BTreeMap<NodeName, RemoteReader<FilePart>> {
        let mut others = BTreeMap::new();
        let Some(peers) = self.peers.get() else { return others };
        for node in self.inspections.last().map(|seen| seen.standbys).unwrap_or_default().into_keys() {
            match peers.open(&node, PeerRequest::Compare).await {
                Ok(stream) => drop(others.insert(node, RemoteReader::new(stream))),
                Err(error) => tracing::info!(%node, %error, "the node's copy can't be compared now"),
            }
        }
        others
    }

    /// Answers the primary's questions about the content of this node's copy.
    pub(crate) async fn serve_comparison(self: &Arc<Self>, stream: BoxStream) -> io::Result<()> {
        let contents = self.content_reader().await.map_err(|e| io::Error::other(e.chain()))?;
        serve(stream, contents).await
    }

    async fn content_reader(self: &Arc<Self>) -> Result<PgContentReader, EngineError> {
        const SETTINGS: &str = "select setting::oid, current_setting('data_checksums') = 'on' \
            from pg_settings where name = 'segment_size' and current_setting('block_size') = '8192'";
        let (database, session) = (self.database_pid()?, self.new_session().await?);
        let row = session.client.query_opt(SETTINGS, &[]).await.map_err(EngineError::sql(ACTION))?;
        let row = row.ok_or_else(|| EngineError::config("comparing copies needs pages of 8 kB"))?;
        let rules =
            PageRules { pages_per_file: row.get(0), has_checksums: row.get(1), horizon: 0, position: 0 };
        let (dropped, listed, damaged) = Default::default();
        Ok(PgContentReader {
            postgres: Arc::clone(self),
            database,
            session,
            rules,
            flushes: 0,
            records: None,
            dropped,
            listed,
            damaged,
        })
    }
}

impl PgContentReader {
    async fn query_one<T: for<'a> tokio_postgres::types::FromSql<'a>>(
        &self,
        statement: &str,
    ) -> Result<T, EngineError> {
        let row = self.session.client.query_one(statement, &[]).await.map_err(EngineError::sql(ACTION))?;
        row.try_get(0).map_err(EngineError::sql(ACTION))
    }

    /// The content of a part for which [`FilePart::read`] has returned `read`.
    async fn content_of(
        &mut self,
        part: &FilePart,
        read: io::Result<Option<Content>>,
    ) -> Result<Content, EngineError> {
        match read {
            _ if part.kind == ComparedFile::Database => self.try_login(&part.path).await,
            Ok(Some(content)) => Ok(self.note_damage(part, content)),
            Ok(None) => self.without_file(part).await,
            Err(error) if is_disk_fault(&error) => Ok(self.note_damage(part, unreadable(&error.to_string()))),
            Err(error) => Err(EngineError::io("read", self.postgres.paths.data.join(&part.path))(error)),
        }
    }

    /// The content of a file that is missing.
    async fn without_file(&mut self, part: &FilePart) -> Result<Content, EngineError> {
        if !self.dropped.contains(&part.path) {
            match self.postgres.is_in_catalog(&self.session, &part.path).await {
                Ok(false) => drop(self.dropped.insert(part.path.clone())),
                Ok(true) if matches!(part.kind, ComparedFile::Pages { .. }) => {
                    return Ok(self.note_damage(part, unreadable("the file is missing")));
                }
                Err(error) if !listing::is_lasting(&error) => return Err(error),
                _ => return Ok(unreadable("the file is missing")),
            }
        }
        let entries = match part.kind {
            ComparedFile::Pages { from, to, .. } => relation::entry(from)..relation::entry(to),
            _ => FIRST_ENTRY..FIRST_ENTRY + 1,
        };
        Ok(Content { overwritten: entries.chain([Content::UNREADABLE]).collect(), ..Content::default() })
    }

    /// Damage that outlasts a flush is no write under way, so it needs no vote.
    fn note_damage(&mut self, part: &FilePart, content: Content) -> Content {
        if let Some(what) = content.names.get(&Content::UNREADABLE) {
            match self.damaged.get(&part.path) {
                Some((before, flushes)) if before == what && *flushes == self.flushes => {}
                Some((before, _)) if before == what => {
                    self.postgres.mark_damaged(self.database, format!("{}: {what}", part.path));
                }
                _ => drop(self.damaged.insert(part.path.clone(), (what.clone(), self.flushes))),
            }
        }
        content
    }
}

/// The content of a part that can't be read for this reason.
fn unreadable(why: &str) -> Content {
    let mut content = Content::default();
    content.add(Content::UNREADABLE, 1);
    content.names.insert(Content::UNREADABLE, why.to_owned());
    content
}

#[async_trait]
impl Reader for PgContentReader {
    type Part = FilePart;
    const IS_PHYSICAL: bool = true;

    async fn version(&mut self) -> Result<String, EngineError> {
        // 0.3.0 compares rows. A change of what is hashed needs another word here, too. Minor versions
        // of PostgreSQL have the same files.
        self.query_one("select 'pages of ' || current_setting('server_version_num')::int / 10000").await
    }

    async fn log_position(&mut self) -> Result<u64, EngineError> {
        const LOG_POSITION: &str = "select (case when pg_is_in_recovery() then pg_last_wal_replay_lsn() \
            else pg_current_wal_flush_lsn() end - '0/0'::pg_lsn)::bigint";
        self.rules.position = self.query_one::<i64>(LOG_POSITION).await?.cast_unsigned();
        Ok(self.rules.position)
    }

    async fn wait_until_readable(&mut self, _: u64) -> Result<(), EngineError> {
        const WAITING_COMMITS: &str = "select coalesce(array_agg(format('%s %s', pid, query_start)), '{}') \
            from pg_stat_activity where wait_event = 'SyncRep'";
        let settled = async {
            let before: Vec<String> = self.query_one(WAITING_COMMITS).await?;
            while !before.is_empty()
                && self.query_one::<Vec<String>>(WAITING_COMMITS).await?.iter().any(|w| before.contains(w))
            {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(COMMIT_TIMEOUT, settled)
            .await
            .unwrap_or(Err(EngineError::Timeout("complete its pending commits")))
    }

    async fn flush(&mut self) -> Result<u64, EngineError> {
        const REDO: &str = "select (redo_lsn - '0/0'::pg_lsn)::bigint from pg_control_checkpoint()";
        // On a standby, this makes a restartpoint at the primary's checkpoint.
        self.session.run("make a checkpoint", "checkpoint").await?;
        if self.records.is_none() {
            self.records = Some(status_log::needed(&self.session).await?);
        }
        let redo = self.query_one::<i64>(REDO).await?.cast_unsigned();
        if self.flushes == 0 {
            self.rules.horizon = redo;
            self.postgres.damage.end_doubt();
        }
        self.flushes += 1;
        Ok(redo)
    }

    fn is_doubted(&self) -> bool {
        self.postgres.damage.is_doubted()
    }

    async fn objects(&mut self) -> Result<Content, EngineError> {
        // Everything except rows is in the tables of the system catalog.
        Ok(Content::default())
    }

    async fn tables(&mut self) -> Result<Vec<ComparedTable<FilePart>>, EngineError> {
        self.list().await
    }

    /// A path outlasts a rename. The small files that all tables depend on come first.
    fn item(table: &ComparedTable<FilePart>) -> String {
        format!("{} {}", u8::from(matches!(table.whole.kind, ComparedFile::Pages { .. })), table.whole.path)
    }

    fn label(table: &ComparedTable<FilePart>) -> String {
        table.name.clone()
    }

    fn resume(whole: &FilePart, rest: FilePart) -> FilePart {
        match (whole.kind, rest.kind) {
            (ComparedFile::Pages { format, to, .. }, ComparedFile::Pages { from, .. }) => {
                FilePart { kind: ComparedFile::Pages { format, from: from.min(to), to }, ..rest }
            }
            _ => whole.clone(),
        }
    }

    fn split(whole: &FilePart) -> Option<(FilePart, u64, Option<FilePart>)> {
        let ComparedFile::Pages { format, from, to: end } = whole.kind else { return None };
        let pages =
            |from, to| FilePart { path: whole.path.clone(), kind: ComparedFile::Pages { format, from, to } };
        let to = end.min(from.saturating_add(PAGES_PER_READ));
        Some((pages(from, to), bytes_of(to.saturating_sub(from)), (to < end).then(|| pages(to, end))))
    }

    async fn read_first(&mut self, whole: FilePart) -> Result<PartRead<FilePart>, EngineError> {
        let (part, _, rest) = Self::split(&whole).unwrap_or((whole, 0, None));
        match self.rows(&part).await {
            Ok(content) => Ok(PartRead::Read { part, content, rest }),
            Err(error) if part.kind == ComparedFile::Database && listing::is_lasting(&error) => {
                Ok(PartRead::NotRead(error.chain()))
            }
            Err(error) => Err(error),
        }
    }

    async fn rows(&mut self, part: &FilePart) -> Result<Content, EngineError> {
        let (mut files, rules, own) = (DataFiles::new(&self.postgres.paths.data), self.rules, part.clone());
        self.content_of(part, blocking(move || own.read(&mut files, rules)).await).await
    }

    async fn rows_of_each(&mut self, parts: &[FilePart]) -> Vec<Option<Content>> {
        let (mut files, rules, own) = (DataFiles::new(&self.postgres.paths.data), self.rules, parts.to_vec());
        let read: Vec<_> =
            blocking(move || own.iter().map(|part| part.read(&mut files, rules)).collect()).await;
        let mut contents = Vec::new();
        for (part, read) in parts.iter().zip(read) {
            contents.push(self.content_of(part, read).await.ok());
        }
        contents
    }
}

/// The size of so many pages.
const fn bytes_of(pages: u32) -> u64 {
    pages as u64 * PAGE_BYTES as u64
}
