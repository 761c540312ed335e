//! Repeats the source's binary log as transactions of the cluster's own. So the cluster's positions stay its
//! own, and the source needs no GTIDs. The server applies the rows itself, and fires no trigger for them.
//!
//! # Invariants
//! The table `trine.source` has the position up to which the log is applied, and changes in the same
//! transactions. A definition commits by itself, so a row marks its time.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use mysql_async::binlog::events::Event;
use tokio::time::Instant;

use super::events::{BinlogPosition, Entry, LogFile, ends_statement, write};
use super::statement::{Purpose, Statement};
use super::{NO_SUCH_TABLE, OWN_DATABASES, literal, quoted};
use crate::error::{MoveInError, MoveResult, answer};
use crate::server::Session;
use crate::state::{Move, log, stranded};

/// The source's transactions of this time share one commit, because each commit waits for a standby.
const BATCH_TIME: Duration = Duration::from_millis(200);
/// The rows of a larger statement are applied in parts.
const MAX_PART_BYTES: usize = 1 << 20;
/// The ids of the rows in `trine.source`.
const POSITION: u8 = 1;
const FILE_TIME: u8 = 2;
const DEFINING: u8 = 3;

/// How far the log is applied.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Applied {
    /// The source's `server_id`.
    pub(super) server: String,
    pub(super) position: BinlogPosition,
    /// When its file was begun, or 0.
    pub(super) began: u32,
    /// Whether the definition at the position may have been applied, too.
    pub(super) is_defining: bool,
}

impl Applied {
    /// `None`: the first copy is not complete.
    pub(super) async fn load(target: &mut Session) -> MoveResult<Option<Self>> {
        // The lock waits for a commit of an earlier worker.
        let rows = match target.rows("select id, server, file, place from trine.source for update").await {
            Err(error) if error.has_code(NO_SUCH_TABLE) => return Ok(None),
            rows => rows?,
        };
        let find = |id: u8| rows.iter().find(|row| row.number(0).ok() == Some(id));
        let Some(row) = find(POSITION) else { return Ok(None) };
        let position = BinlogPosition { file: row.text(2), offset: row.number(3)? };
        let began =
            find(FILE_TIME).filter(|row| row.text(2) == position.file).map_or(Ok(0), |row| row.number(3))?;
        Ok(Some(Self { server: row.text(1), position, began, is_defining: find(DEFINING).is_some() }))
    }

    /// Commits it with the open transaction.
    pub(super) async fn save(&self, target: &mut Session) -> MoveResult {
        let Self { position: BinlogPosition { file, offset }, began, .. } = self;
        let (server, file) = (literal(&self.server), literal(file));
        let mark = match self.is_defining {
            true => format!("replace into trine.source (id) values ({DEFINING})"),
            false => format!("delete from trine.source where id = {DEFINING}"),
        };
        target.run(format!(
            "set autocommit = 0; replace into trine.source values ({POSITION}, {server}, {file}, {offset}), \
             ({FILE_TIME}, '', {file}, {began}); {mark}; commit; set autocommit = 1"
        )).await
    }
}

/// What a part of the log has changed.
#[derive(Clone, Copy, Default)]
pub(super) struct Changes {
    /// The rows or the schema of users.
    pub(super) data: bool,
    pub(super) schema: bool,
    pub(super) accounts: bool,
    pub(super) zones: bool,
}

impl Changes {
    fn add(&mut self, entry: &Entry) {
        match entry {
            Entry::Table(database, ..) if !OWN_DATABASES.contains(&&**database) => self.data = true,
            Entry::Table(_, table, _) if table.starts_with("time_zone") => self.zones = true,
            Entry::Table(_, table, _) => self.accounts |= !table.contains("heartbeat"),
            Entry::Statement(statement) => match statement.purpose() {
                Purpose::Definition => {
                    (self.data, self.schema) = (true, true);
                    // Rights and events come and go with these, and a right may have waited for its table.
                    let names = statement.names();
                    self.accounts |= ["create", "drop", "rename"].iter().any(|word| names.contains(*word));
                }
                Purpose::Unsupported(_) => self.data = true,
                Purpose::Administration => self.accounts |= !statement.names().contains("rds_heartbeat2"),
                _ => {}
            },
            _ => {}
        }
    }

    /// Reads the log up to `end`, and applies nothing.
    pub(super) async fn between(
        work: &Move,
        source: &mut Session,
        from: &BinlogPosition,
        end: &BinlogPosition,
    ) -> MoveResult<Self> {
        let (mut this, files) = (Self::default(), source.texts("show binary logs").await?);
        for start in starts(&files, from, end) {
            let mut file = LogFile::open(&work.source, &start).await?;
            let mut is_prefixed = false;
            while (is_prefixed || start.file != end.file || file.offset < end.offset)
                && let Some(entry) = file.next().await?
            {
                is_prefixed = !matches!(entry, Entry::Commit | Entry::Nothing);
                this.add(&entry);
            }
        }
        Ok(this)
    }
}

/// Where the reading of each file begins.
fn starts(files: &[String], from: &BinlogPosition, end: &BinlogPosition) -> Vec<BinlogPosition> {
    let at = |position: &BinlogPosition| files.iter().position(|file| *file == position.file);
    let later =
        at(from).zip(at(end)).and_then(|(first, last)| files.get(first + 1..=last)).unwrap_or_default();
    let later = later.iter().map(|file| BinlogPosition { file: file.clone(), offset: 4 });
    [from.clone()].into_iter().chain(later).filter(|_| from != end).collect()
}

/// After an error, it must be dropped.
pub(super) struct Applier {
    target: Session,
    server_id: u32,
    pub(super) applied: Applied,
    saved: Applied,
    /// When the open transaction began.
    batch: Option<Instant>,
    /// The users' tables of the present statement with their names, and its rows that are not applied yet.
    tables: Vec<(String, Event)>,
    rows: Vec<Event>,
}

impl Applier {
    pub(super) async fn new(work: &Move, applied: Applied) -> MoveResult<Self> {
        let mut target = work.target()?.open(None).await?;
        let server_id = target.row("select @@server_id").await?.number(0)?;
        Ok(Self {
            target,
            server_id,
            saved: applied.clone(),
            applied,
            batch: None,
            tables: Vec::new(),
            rows: Vec::new(),
        })
    }

    async fn save(&mut self) -> MoveResult {
        if self.batch.take().is_some() || self.applied != self.saved {
            self.applied.save(&mut self.target).await?;
            self.saved.clone_from(&self.applied);
        }
        Ok(())
    }

    async fn begin(&mut self) -> MoveResult {
        if self.batch.is_none() {
            self.target.run("begin").await?;
            self.batch = Some(Instant::now());
        }
        Ok(())
    }

    /// Applies the log up to `end`.
    pub(super) async fn apply(
        &mut self,
        work: &Move,
        files: &[String],
        end: &BinlogPosition,
        changes: &mut Changes,
    ) -> MoveResult {
        for start in starts(files, &self.applied.position, end) {
            let mut file = LogFile::open(&work.source, &start).await?;
            if start.file == self.applied.position.file && ![0, file.began].contains(&self.applied.began) {
                return Err(MoveInError::failed("the source's binlog was reset"));
            }
            (self.applied.position.file, self.applied.position.offset, self.applied.began) =
                (start.file, file.offset, file.began);
            if self.batch.is_some() || self.saved.is_defining {
                self.save().await?;
            }
            // After the format of a file, MySQL expects transactions without a GTID.
            let reset = if self.target.is_mariadb() { "" } else { "; set gtid_next = automatic" };
            self.target.run(format!("binlog '{}'{reset}", BASE64_STANDARD.encode(&file.format))).await?;
            self.apply_file(work, &mut file, end, changes).await?;
        }
        let reached = &self.applied.position;
        if reached.file != end.file || reached.offset != end.offset || reached.offset > u32::MAX.into() {
            return Err(MoveInError::failed("the source's binlog ends early"));
        }
        self.save().await
    }

    async fn apply_file(
        &mut self,
        work: &Move,
        file: &mut LogFile,
        end: &BinlogPosition,
        changes: &mut Changes,
    ) -> MoveResult {
        let mut is_inside = false;
        while (self.applied.position.file != end.file || self.applied.position.offset < end.offset)
            && let Some(entry) = file.next().await?
        {
            changes.add(&entry);
            match entry {
                Entry::Prefix => continue,
                Entry::Nothing => {}
                Entry::Begin => is_inside = true,
                Entry::Commit => is_inside = false,
                Entry::Table(database, ..) if OWN_DATABASES.contains(&&*database) => {}
                Entry::Table(database, table, event) => {
                    self.tables.push((format!("{database}.{table}"), event))
                }
                Entry::Rows(event) => self.take_rows(event).await?,
                Entry::Unknown(kind) => {
                    return Err(stranded(format!("the source's binlog has an event of the kind {kind}")));
                }
                Entry::Statement(statement) => match statement.purpose() {
                    Purpose::Begin => is_inside = true,
                    Purpose::Commit => is_inside = false,
                    Purpose::Administration => {}
                    Purpose::Savepoint => {
                        self.begin().await?;
                        self.target.run(&statement.text).await?;
                    }
                    Purpose::Definition => self.define(work, &statement).await?,
                    Purpose::Unsupported(what) => {
                        return Err(stranded(format!("the source's binlog has {what}")));
                    }
                },
            }
            if !is_inside {
                (self.applied.position.offset, self.applied.is_defining) = (file.offset, false);
                // The source can't begin at a larger offset. The next file comes soon.
                let is_due =
                    self.saved.is_defining || self.batch.is_some_and(|began| began.elapsed() > BATCH_TIME);
                if is_due && file.offset <= u32::MAX.into() {
                    self.save().await?;
                }
            }
        }
        if is_inside { Err(stranded("the source's binlog ends within a transaction")) } else { Ok(()) }
    }

    async fn take_rows(&mut self, event: Event) -> MoveResult {
        let is_last = ends_statement(&event);
        if self.tables.iter().any(|(_, table)| table.data().get(..6) == event.data().get(..6)) {
            self.rows.push(event);
        }
        if (is_last || self.rows.iter().map(|rows| rows.data().len()).sum::<usize>() > MAX_PART_BYTES)
            && let Some(last) = self.rows.pop()
        {
            let mut bytes = Vec::new();
            for event in self.tables.iter().map(|(_, table)| table).chain(&std::mem::take(&mut self.rows)) {
                write(event, self.server_id, false, &mut bytes)?;
            }
            write(&last, self.server_id, true, &mut bytes)?;
            self.begin().await?;
            if let Err(why) =
                answer(self.target.run(format!("binlog '{}'", BASE64_STANDARD.encode(bytes))).await)?
            {
                let names: Vec<&str> = self.tables.iter().map(|(name, _)| name.as_str()).collect();
                return Err(stranded(format!("a change of {} fails in {why}", names.join(", "))));
            }
        }
        if is_last {
            self.tables.clear();
        }
        Ok(())
    }

    async fn define(&mut self, work: &Move, statement: &Statement) -> MoveResult {
        // Its settings would stay with the session that applies rows.
        let mut session = work.target()?.open(None).await?;
        // The event may name the database that it creates.
        drop(answer(session.run(format!("use {}", quoted(&statement.database))).await)?);
        session.run(format!("set {}", statement.settings.join(", "))).await?;
        self.applied.is_defining = !statement.is_maintenance();
        self.save().await?;
        if session.is_mariadb() && statement.is_volatile() {
            // The mark stays. Each node would compute other values than the source has.
            let why = MoveInError::failed(
                "the binlog lacks the values of a new column, so the initial copy begins again",
            );
            log(&why);
            return Err(why);
        }
        let text = statement.standalone();
        let mut outcome = session.run(&text).await;
        // A lock was not free.
        while outcome.as_ref().is_err_and(|error| error.has_code("1205") || error.has_code("1213")) {
            tokio::time::sleep(BATCH_TIME).await;
            outcome = session.run(&text).await;
        }
        if let Err(why) = answer(outcome)? {
            self.applied.is_defining = false;
            self.save().await?;
            let BinlogPosition { file, offset } = &self.applied.position;
            return Err(stranded(format!("the change of the schema at {file}:{offset} fails in {why}")));
        }
        if self.applied.is_defining {
            work.rewritten.borrow_mut().extend(statement.names());
            work.schema_changed.notify_one();
        }
        Ok(())
    }
}
