//! The content of this node's copy, to compare it with the other nodes' copies.
//!
//! | file | what |
//! |---|---|
//! | `after_ddl.rs` | compares the tables that DDL has changed |
//! | `unreadable.rs` | tables that this copy can't read |
//! | `objects.rs` | everything but rows: databases, tables, routines, accounts |
//! | `layout.rs` | how a table is read: in the order of which key, and each column in which form |
//! | `part.rs` | a part of a table, and the statement that reads it |
//!
//! The session is a superuser's, so it must never open a view: a view with `SQL SECURITY INVOKER` runs its
//! owner's functions with the rights of the session. MariaDB does this even for `show create table`, for
//! `information_schema.columns`, and for the sizes in `information_schema.tables`. So these are asked only
//! about one table at a time, after [`MysqlContentReader::lock`].

mod after_ddl;
mod layout;
mod objects;
mod part;
mod unreadable;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mysql_async::{Error, Value};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_engine_core::compare::{ComparedTable, Comparison, Content, PartRead, Reader, RemoteReader, serve};
use trine_engine_core::{EngineError, PeerRequest, Verification};
use trine_platform::BoxStream;
use xxhash_rust::xxh3::xxh3_64;

use self::layout::ACTION;
use self::objects::add;
use self::part::{KeyValues, RowRange};
use super::damage::Damage;
use super::ddl_state::TableWords;
use super::diagnose::SYSTEM_DATABASES;
use super::dialect::Dialect;
use super::session::{MysqlSession, USER, column, literal, quoted};
use super::state::Mysql;

/// The time limit of a statement, in seconds. Statements that read a whole table take longest.
const STATEMENT_TIMEOUT_S: u64 = 60;
/// How long a statement waits for a lock, in seconds. A table that stays locked is compared another time.
const LOCK_TIMEOUT_S: u64 = 5;
/// How many rows are read at once, at most. This takes a few ms.
const MAX_ROWS: u64 = 2000;
/// How many bytes are read at once, about.
const MAX_BYTES: u64 = 4 << 20;
/// A standby may have more rows in a part than the primary has read. Reading up to this many times as many
/// rows is enough to see the difference.
const STANDBY_ROWS_FACTOR: u64 = 4;
/// The size of the largest table without a key that is compared, in bytes. It is read in one go.
const MAX_KEYLESS_BYTES: u64 = 256 << 20;
/// The rows of a table without a key are summed up in this many entries.
const KEYLESS_ENTRIES: u64 = 1 << 16;
/// How long the primary may take to commit what its standbys have already.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The error codes for a table that no longer exists or was replaced: unknown database, column, table, key.
const TABLE_REPLACED: [u16; 4] = [1049, 1054, 1146, 1176];

/// A connection that reads the copy. It is not registered as one of the agent's own connections, so that a
/// failover can end it if it blocks the applier.
#[derive(Debug)]
struct MysqlContentReader {
    session: MysqlSession,
    dialect: Dialect,
    damage: Arc<Damage>,
    /// The tables that are listed. `None`: all.
    only: Option<TableWords>,
    /// Whether they are listed with their sizes. That opens each table, and takes too long for an answer.
    measures: bool,
    was_interrupted: bool,
}

impl Mysql {
    /// On a primary: compares its copy with those of the standbys.
    pub(super) async fn verify(
        &self,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        self.comparison(max_bytes_per_s, progress).await?.run().await
    }

    /// On a primary: returns whether one node has something that another has not. Rows are not compared.
    pub(super) async fn has_object_differences(&self) -> Result<bool, EngineError> {
        let seen = watch::channel(Verification::default()).0;
        let mut comparison = self.comparison(None, &seen).await?;
        Ok(!comparison.objects().await?.is_empty())
    }

    async fn comparison<'a>(
        &'a self,
        max_bytes_per_s: Option<u64>,
        progress: &'a watch::Sender<Verification>,
    ) -> Result<Comparison<'a, MysqlContentReader>, EngineError> {
        self.must_be_primary("compare the copies")?;
        let peers = self.peers()?;
        let mut others = BTreeMap::new();
        for node in self.standby_registry.standbys(self.clock.now()).into_keys() {
            match peers.open(&node, PeerRequest::Compare).await {
                Ok(stream) => drop(others.insert(node, RemoteReader::new(stream))),
                Err(error) => tracing::info!(%node, %error, "the node's copy can't be compared now"),
            }
        }
        Ok(Comparison {
            me: &self.config.me,
            own: self.content_reader().await?,
            others,
            max_bytes_per_s,
            progress,
        })
    }

    /// Answers the primary's questions about the content of this node's copy.
    pub(super) async fn serve_comparison(&self, stream: BoxStream) -> io::Result<()> {
        // Until then, a table's definition and triggers differ from those on the other nodes.
        if self.may_lack_rows() {
            return Err(io::Error::other("the MEMORY tables are not refilled yet"));
        }
        let contents = self.content_reader().await.map_err(|e| io::Error::other(e.chain()))?;
        serve(stream, MysqlContentReader { measures: false, ..contents }).await
    }

    async fn content_reader(&self) -> Result<MysqlContentReader, EngineError> {
        self.database_pid()?;
        let (socket, dialect) = (self.paths.socket(), self.config.dialect);
        let mut session =
            MysqlSession::open(&socket, self.info(), USER, &self.credentials.get().superuser).await?;
        let limit = match dialect {
            Dialect::MariaDb => format!("max_statement_time = {STATEMENT_TIMEOUT_S}"),
            Dialect::MySql => format!("max_execution_time = {}", STATEMENT_TIMEOUT_S * 1000),
        };
        // Texts come in the character set in which they are stored, and times in the same time zone from all
        // nodes. Each date that a key has must also be valid as a bound.
        let set = format!(
            "set session character_set_results = NULL, time_zone = '+00:00', \
             sql_mode = 'ALLOW_INVALID_DATES', \
             lock_wait_timeout = {LOCK_TIMEOUT_S}, {limit}"
        );
        session.run(ACTION, &set).await?;
        // With `serializable`, a transaction would lock the rows that it reads.
        session.run(ACTION, "set session transaction isolation level repeatable read").await?;
        Ok(MysqlContentReader {
            session,
            dialect,
            damage: Arc::clone(&self.damage),
            only: None,
            measures: true,
            was_interrupted: false,
        })
    }
}

#[async_trait]
impl Reader for MysqlContentReader {
    type Part = RowRange;

    async fn version(&mut self) -> Result<String, EngineError> {
        // 0.3.0 reads no indexes. A change of what is read needs another word here, too.
        self.session.value("report its version", "select concat('indexes of ', @@version)").await
    }

    async fn log_position(&mut self) -> Result<u64, EngineError> {
        Ok(self.dialect.log_end(&mut self.session).await?.number)
    }

    async fn wait_until_readable(&mut self, place: u64) -> Result<(), EngineError> {
        let settled = async {
            let end = self.dialect.required_end(&mut self.session, place).await?;
            while self.dialect.readable_end(&mut self.session).await? < end {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(COMMIT_TIMEOUT, settled)
            .await
            .unwrap_or(Err(EngineError::Timeout("complete its pending commits")))
    }

    async fn objects(&mut self) -> Result<Content, EngineError> {
        objects::read(&mut self.session, self.dialect).await
    }

    async fn tables(&mut self) -> Result<Vec<ComparedTable<RowRange>>, EngineError> {
        // MEMORY tables are not compared: they are empty after a start of the database. A table whose
        // definition is damaged has no engine.
        let asked = format!(
            "select table_schema, table_name, engine \
             from information_schema.tables where table_type in ('BASE TABLE', 'SYSTEM VERSIONED') \
             and coalesce(engine, '') in ('', 'InnoDB', 'Aria', 'MyISAM', 'ROCKSDB', 'ARCHIVE', 'CSV') \
             and table_schema not in {SYSTEM_DATABASES} and table_name not like '#sql%' order by \
             table_schema, table_name"
        );
        let mut tables = Vec::new();
        for row in self.session.rows(ACTION, &asked).await? {
            let Some((schema, table)) = column::<String>(&row, 0).zip(column::<String>(&row, 1)) else {
                continue;
            };
            if self.only.as_ref().is_some_and(|only| !only.matches(&table)) {
                continue;
            }
            let is_innodb = column::<String>(&row, 2).is_some_and(|engine| engine == "InnoDB");
            let whole =
                |bytes, at_once| RowRange::whole(schema.clone(), table.clone(), bytes, at_once, is_innodb);
            let sizes = if self.measures {
                let sizes = self.sizes(&schema, &table).await;
                self.unlock(sizes).await
            } else {
                Ok((0, 0))
            };
            let (bytes, row_bytes) = match sizes {
                Ok(sizes) => sizes,
                // If the error stays, the attempt to read the table reports it.
                Err(e) if self.unreadable(&whole(0, 1), &e).is_some() || error_code(&e).is_some() => (0, 0),
                Err(e) => return Err(e),
            };
            let whole = whole(bytes, (MAX_BYTES / row_bytes.max(1)).clamp(1, MAX_ROWS));
            tables.push(ComparedTable { name: format!("{schema}.{table}"), bytes, whole });
        }
        Ok(tables)
    }

    async fn read_first(&mut self, part: RowRange) -> Result<PartRead<RowRange>, EngineError> {
        let read = self.read_beginning(part.clone()).await;
        self.unlock(read).await.or_else(|e| match (self.unreadable(&part, &e), error_code(&e)) {
            (Some(content), _) => Ok(PartRead::Read { part, content, rest: None }),
            (None, Some(code)) if TABLE_REPLACED.contains(&code) => Ok(PartRead::Dropped),
            // The table is locked, or takes too long to read.
            (None, Some(_)) => Ok(PartRead::NotRead(e.chain())),
            (None, None) => Err(e),
        })
    }

    async fn rows(&mut self, part: &RowRange) -> Result<Content, EngineError> {
        let read = match self.lock(part.schema(), part.table()).await {
            Ok(()) => self.read(part, part.at_once().saturating_mul(STANDBY_ROWS_FACTOR)).await,
            Err(e) => Err(e),
        };
        match self.unlock(read).await {
            Ok((content, _)) => Ok(content),
            Err(e) => match error_code(&e).filter(|n| TABLE_REPLACED.contains(n)) {
                Some(number) => {
                    let entries = [(Content::UNREADABLE, number.into())].into();
                    Ok(Content { entries, ..Content::default() })
                }
                None => self.unreadable(part, &e).ok_or(e),
            },
        }
    }
}

/// Returns the error code, if the error comes from the server.
pub(crate) fn error_code(error: &EngineError) -> Option<u16> {
    match error {
        EngineError::MySql { source: Error::Server(e), .. } => Some(e.code),
        _ => None,
    }
}

impl MysqlContentReader {
    /// Begins a transaction in which nobody can replace the table. Rows are not locked. Fails if the table is
    /// a view now: the database refuses an index hint for a view before it evaluates anything.
    async fn lock(&mut self, schema: &str, table: &str) -> Result<(), EngineError> {
        self.session.run(ACTION, "start transaction read only").await?;
        let open = format!("select 1 from {}.{} use index () limit 0", quoted(schema), quoted(table));
        self.session.run(ACTION, &open).await
    }

    /// Ends the transaction of [`Self::lock`], and passes its result on.
    async fn unlock<T>(&mut self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        let ended = self.session.run(ACTION, "rollback and no chain no release").await;
        result.and_then(|value| ended.map(|()| value))
    }

    /// Locks a table. Returns its size and the average size of its rows, in bytes.
    async fn sizes(&mut self, schema: &str, table: &str) -> Result<(u64, u64), EngineError> {
        self.lock(schema, table).await?;
        let asked = format!(
            "select coalesce(data_length, 0), coalesce(avg_row_length, 0) from information_schema.tables \
             where table_schema = {} and table_name = {}",
            literal(schema),
            literal(table)
        );
        let row = self.session.row(ACTION, &asked).await?;
        Ok(row.and_then(|row| column(&row, 0).zip(column(&row, 1))).unwrap_or_default())
    }

    /// Locks a table, and reads the first rows of a part of it.
    async fn read_beginning(&mut self, mut part: RowRange) -> Result<PartRead<RowRange>, EngineError> {
        self.lock(part.schema(), part.table()).await?;
        if !part.has_layout() {
            let layouts =
                layout::read_layouts(&mut self.session, part.schema(), part.table(), part.is_innodb());
            let layouts = layouts.await?;
            let Some(first) = part.with_layouts(layouts) else { return Ok(PartRead::Dropped) };
            part = first;
        }
        let bytes = match part.bytes() {
            // The first query for the size may have failed.
            0 if part.is_whole() => self.sizes(part.schema(), part.table()).await?.0,
            bytes => bytes,
        };
        if part.is_whole() && bytes > MAX_KEYLESS_BYTES {
            return Ok(PartRead::NotRead(match part.index() {
                Some(index) => format!("it is large, and its index {index} can't be read in parts"),
                None => "it is large, and has no key to read it in parts".to_owned(),
            }));
        }
        let (content, last) = self.read(&part, part.at_once()).await?;
        let (part, rest) = part.split(last, MAX_ROWS);
        Ok(PartRead::Read { part, content, rest })
    }

    /// Reads at most `max_rows` rows of a part of a locked table. If there were as many, also returns the key
    /// of the last row.
    async fn read(
        &mut self,
        part: &RowRange,
        max_rows: u64,
    ) -> Result<(Content, Option<KeyValues>), EngineError> {
        let mut content = Content::default();
        if part.is_first() {
            content.add(Content::DEFINITION, self.definition(part).await?);
        }
        let (keys, in_order) = (part.keys(), !part.is_whole());
        let (mut count, mut last, mut bytes) = (0, Vec::new(), Vec::new());
        let statement = part.statement(max_rows);
        let read = self.session.for_each_row(ACTION, &statement, |row| {
            bytes.clear();
            let values = row.unwrap_raw();
            for value in &values {
                add(&mut bytes, value.as_ref());
            }
            count += 1;
            content.bytes += bytes.len() as u64;
            let hash = xxh3_64(&bytes);
            if in_order {
                content.add(hash, 1);
                if count == max_rows {
                    let raw = |value| if let Some(Value::Bytes(bytes)) = value { Some(bytes) } else { None };
                    last = values.into_iter().take(keys).map(raw).collect();
                }
            } else {
                content.add(2 + hash % KEYLESS_ENTRIES, hash);
            }
        });
        read.await?;
        Ok((content, (in_order && count == max_rows).then_some(last)))
    }

    async fn definition(&mut self, part: &RowRange) -> Result<u64, EngineError> {
        let row = self.session.row(ACTION, &format!("show create table {}", part.name())).await?;
        let text: Vec<u8> =
            row.and_then(|r| column(&r, 1)).ok_or(EngineError::Unreadable { action: ACTION })?;
        Ok(xxh3_64(without_counter(&String::from_utf8_lossy(&text)).as_bytes()))
    }
}

/// Removes the next value of an `AUTO_INCREMENT` column from a table's definition. Transactions that are
/// rolled back increase this value, too, and they are in no log.
fn without_counter(definition: &str) -> String {
    const COUNTER: &str = " AUTO_INCREMENT=";
    match definition.rsplit_once(COUNTER) {
        Some((before, after)) => before.to_owned() + after.trim_start_matches(|c: char| c.is_ascii_digit()),
        None => definition.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_no_part_of_a_definition() {
        let of = |counter: &str| {
            without_counter(&format!("CREATE TABLE `t` (…) ENGINE=InnoDB{counter} CHARSET=x"))
        };
        assert_eq!(of(" AUTO_INCREMENT=17"), of(""));
        assert_ne!(of(" COMMENT='a'"), of(""));
    }
}
