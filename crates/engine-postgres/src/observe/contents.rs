//! Reads the content of this node's copy, for a comparison with the copies of the other nodes.
//!
//! The copies are equal page by page. Definitions, functions and roles are read from the tables of the system
//! catalog, in each database.
//!
//! A superuser must never `select` from a user's table. The planner runs the functions in the expressions of
//! the table's indexes, statistics and constraints, and the owner can replace the table by a view at any
//! moment. `set role` is not enough, because such a function can undo it. So there are three ways to read:
//!
//! | tables | login | statement |
//! |---|---|---|
//! | of the system catalog | `trine` | `select`, by pages |
//! | of `app` | `app` | `select`, by pages |
//! | all others | `trine` | `copy`, which uses no planner and refuses views, but reads only whole tables |

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Row};
use trine_engine_core::compare::{ComparedTable, Comparison, Content, PartRead, Reader, RemoteReader, serve};
use trine_engine_core::{EngineError, PeerRequest, Role, Verification};
use trine_platform::BoxStream;
use xxhash_rust::xxh3::xxh3_64;

use crate::Postgres;
use crate::applications::quoted;
use crate::message_limit::MAX_MESSAGE_MIB;
use crate::session::PgSession;

const ACTION: &str = "read the data for the comparison";
/// The number of pages that are read at once: 4 MiB.
const PAGES_PER_READ: u32 = 512;
/// The size of the largest table that is read as a whole, in bytes.
const MAX_WHOLE_BYTES: u64 = 256 << 20;
/// The rows of a table that is read as a whole are summed up in this many entries.
const WHOLE_ENTRIES: u64 = 1 << 16;
/// The schema of the system catalog. Only a superuser can change what it contains.
const CATALOG: &str = "pg_catalog";
/// How often a statement is tried again. A standby cancels a statement that blocks the replay of the log.
const MAX_RETRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the agent waits for a part. A function of `app` can defeat `statement_timeout`.
const READ_TIMEOUT: Duration = Duration::from_secs(65);
/// How long commits may still wait on the primary although standbys already have them.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The oldest version in which tables can be read by pages.
const MIN_VERSION: i32 = 140_000;

/// Session settings. With these, each value has the same text on all nodes, and the session does not block
/// others for long and uses at most one core.
const SESSION_SETTINGS: &str = "set datestyle = 'ISO, YMD'; set timezone = 'UTC'; set \
    intervalstyle = 'postgres'; set extra_float_digits = 1; set bytea_output = 'hex'; set lc_monetary = 'C'; \
    set jit = off; set max_parallel_workers_per_gather = 0; set lock_timeout = '5s'; set \
    statement_timeout = '60s'";

const DATABASES: &str =
    "select datname::text from pg_database where datallowconn and not datistemplate order by 1";

/// The tables to compare. Tables that all databases share are read in only one database. The last column
/// says whether `app` owns the table, and can read all of its rows.
const TABLES: &str = "select n.nspname::text, c.relname::text, \
    (pg_relation_size(c.oid) / current_setting('block_size')::bigint)::bigint, pg_table_size(c.oid), \
    pg_get_userbyid(c.relowner) = 'app' and not c.relforcerowsecurity \
    and has_schema_privilege(c.relowner, n.oid, 'usage') \
    and has_table_privilege(c.relowner, c.oid, 'select') \
    from pg_class c join pg_namespace n on n.oid = c.relnamespace \
    where c.relkind in ('r', 'm') and c.relpersistence = 'p' and c.relispopulated \
    and (not c.relisshared or current_database() = 'postgres') order by 1, 2";

/// A table, or a part of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TablePart {
    database: String,
    schema: String,
    table: String,
    extent: Extent,
}

/// The rows that belong to a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Extent {
    /// The pages from `from` up to, but not including, `to`.
    Pages { from: u32, to: u32 },
    /// The whole table, which has this size.
    Whole { bytes: u64 },
}

/// The role with which a session logs in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Login {
    Superuser,
    App,
}

impl TablePart {
    /// The role that can safely read this part.
    fn login(&self) -> Login {
        match self.extent {
            Extent::Pages { .. } if self.schema != CATALOG => Login::App,
            _ => Login::Superuser,
        }
    }

    async fn read(&self, client: &Client) -> Result<Content, tokio_postgres::Error> {
        let name = format!("{}.{}", quoted(&self.schema), quoted(&self.table));
        let mut content = Content::default();
        // The rollback undoes the settings that functions of `app` change.
        client.batch_execute("begin read only").await?;
        // The entries 0 and 1 have a meaning of their own.
        match self.extent {
            Extent::Pages { from, to } => {
                content.bytes = u64::from(to.saturating_sub(from)) * 8192;
                for row in client.query(&page_hashes(&name, from, to), &[]).await? {
                    let (page, hash): (i64, i64) = (row.try_get(0)?, row.try_get(1)?);
                    content.add(page.cast_unsigned().saturating_add(2), hash.cast_unsigned());
                }
            }
            Extent::Whole { bytes } => {
                content.bytes = bytes;
                // With this encoding, texts are not converted. Each message contains one row.
                let statement = format!("copy {name} to stdout (encoding 'SQL_ASCII')");
                let mut rows = std::pin::pin!(client.copy_out(&statement).await?);
                while let Some(row) = rows.try_next().await? {
                    let hash = xxh3_64(&row);
                    content.add(2 + hash % WHOLE_ENTRIES, hash);
                }
            }
        }
        client.batch_execute("rollback").await?;
        Ok(content)
    }
}

/// The query for one hash per page. The owner of a table can decide what a row becomes when it is cast to
/// text, but not what it becomes when it is shown. The query therefore casts no row.
fn page_hashes(table: &str, from: u32, to: u32) -> String {
    format!(
        "select split_part(substr(t.ctid::text, 2), ',', 1)::bigint, \
         bit_xor(hashtextextended(textin(record_out(t.*)) collate \"C\", hashtextextended(t.ctid::text \
         collate \"C\", 0))) from only {table} t where t.ctid >= '({from},0)'::tid and \
         t.ctid < '({to},0)'::tid group by 1 limit {PAGES_PER_READ}"
    )
}

/// Reads the content of a copy, one database after the other.
#[derive(Debug)]
pub(crate) struct PgContentReader {
    sockets: PathBuf,
    port: u16,
    password: String,
    app_password: String,
    /// The session in the database `postgres`.
    session: PgSession,
    /// The session in the database that is being read.
    current: Option<(String, Login, PgSession)>,
}

impl Postgres {
    pub(crate) async fn verify(
        &self,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        self.database_pid()?;
        let contents = self.content_reader().await?;
        if contents.query_one::<bool>("select pg_is_in_recovery()").await? {
            let (found, needed) = (Role::Standby, Role::Primary);
            return Err(EngineError::WrongRole { operation: "compare the copies", found, needed });
        }
        if contents.query_one::<i32>("select current_setting('server_version_num')::int").await? < MIN_VERSION
        {
            return Err(EngineError::Config("comparing copies needs PostgreSQL 14 or later".to_owned()));
        }
        let peers = self.peers.get().ok_or(EngineError::NotRunning)?;
        let mut others = BTreeMap::new();
        for node in self.inspections.last().map(|seen| seen.standbys).unwrap_or_default().into_keys() {
            match peers.open(&node, PeerRequest::Compare).await {
                Ok(stream) => drop(others.insert(node, RemoteReader::new(stream))),
                Err(error) => tracing::info!(%node, %error, "the node's copy can't be compared now"),
            }
        }
        Comparison { me: &self.config.me, own: contents, others, max_bytes_per_s, progress }.run().await
    }

    /// Answers the primary's questions about the content of this node's copy.
    pub(crate) async fn serve_comparison(&self, stream: BoxStream) -> io::Result<()> {
        let contents = self.content_reader().await.map_err(|e| io::Error::other(e.chain()))?;
        serve(stream, contents).await
    }

    async fn content_reader(&self) -> Result<PgContentReader, EngineError> {
        let (sockets, port) = (self.paths.sockets.clone(), self.config.port);
        let password = self.credentials.get().superuser.clone();
        let session = PgSession::open(&sockets, port, &password, "postgres").await?;
        let app_password = self.credentials.get().app.clone();
        Ok(PgContentReader { sockets, port, password, app_password, session, current: None })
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

    async fn session_in(&mut self, database: &str, login: Login) -> Result<&PgSession, EngineError> {
        let session = match self.current.take() {
            Some((name, role, session))
                if name == database && role == login && !session.client.is_closed() =>
            {
                session
            }
            _ => {
                let account = match login {
                    Login::Superuser => ("trine", self.password.as_str()),
                    Login::App => ("app", self.app_password.as_str()),
                };
                let session =
                    PgSession::login_with_message_limit(&self.sockets, self.port, account, database).await?;
                session.run(ACTION, SESSION_SETTINGS).await?;
                session
            }
        };
        Ok(&self.current.insert((database.to_owned(), login, session)).2)
    }

    async fn list_tables(&mut self, database: &str) -> Result<Vec<Row>, EngineError> {
        let mut tries = 0;
        loop {
            let session = self.session_in(database, Login::Superuser).await?;
            match session.client.query(TABLES, &[]).await {
                Err(e) if is_transient(e.code()) && tries < MAX_RETRIES => tries += 1,
                answer => return answer.map_err(EngineError::sql(ACTION)),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read(&mut self, part: &TablePart) -> Result<Content, EngineError> {
        let mut tries = 0;
        loop {
            let session = self.session_in(&part.database, part.login()).await?;
            let answer = timeout(READ_TIMEOUT, part.read(&session.client)).await;
            if !matches!(answer, Ok(Ok(_))) {
                // The session is still in its transaction.
                self.current = None;
            }
            match answer.map_err(|_| EngineError::Timeout(ACTION))? {
                Err(e) if is_transient(e.code()) && tries < MAX_RETRIES => tries += 1,
                answer => return answer.map_err(EngineError::sql(ACTION)),
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Whether the error passes: the statement blocked the replay, or conflicted with a change of the table.
fn is_transient(code: Option<&SqlState>) -> bool {
    code.is_some_and(|c| {
        [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED, SqlState::LOCK_NOT_AVAILABLE]
            .contains(c)
    })
}

fn sql_state(error: &EngineError) -> Option<&SqlState> {
    if let EngineError::Sql { source, .. } = error { source.code() } else { None }
}

fn is_missing(code: &SqlState) -> bool {
    [SqlState::UNDEFINED_TABLE, SqlState::INVALID_SCHEMA_NAME, SqlState::INVALID_CATALOG_NAME].contains(code)
}

#[async_trait]
impl Reader for PgContentReader {
    type Part = TablePart;

    async fn version(&mut self) -> Result<String, EngineError> {
        self.query_one("select current_setting('server_version')").await
    }

    async fn log_position(&mut self) -> Result<u64, EngineError> {
        const LOG_POSITION: &str = "select (case when pg_is_in_recovery() then pg_last_wal_replay_lsn() \
            else pg_current_wal_flush_lsn() end - '0/0'::pg_lsn)::bigint";
        self.query_one::<i64>(LOG_POSITION).await.map(i64::cast_unsigned)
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

    async fn objects(&mut self) -> Result<Content, EngineError> {
        // Everything except rows is in the tables of the system catalog.
        Ok(Content::default())
    }

    async fn tables(&mut self) -> Result<Vec<ComparedTable<TablePart>>, EngineError> {
        let mut tables = Vec::new();
        let databases = self.session.client.query(DATABASES, &[]).await.map_err(EngineError::sql(ACTION))?;
        for database in databases.iter().filter_map(|row| row.try_get::<_, String>(0).ok()) {
            let rows = self.list_tables(&database).await?;
            let is_of_app = |row: &Row| row.try_get(4).unwrap_or(false);
            // Users may have changed the password of `app`.
            let has_login =
                rows.iter().any(is_of_app) && self.session_in(&database, Login::App).await.is_ok();
            let table = |row: &Row| -> Result<Option<ComparedTable<TablePart>>, tokio_postgres::Error> {
                let (schema, table): (String, String) = (row.try_get(0)?, row.try_get(1)?);
                let pages = u32::try_from(row.try_get::<_, i64>(2)?).unwrap_or(u32::MAX);
                let (bytes, extent) = if schema == CATALOG || (has_login && is_of_app(row)) {
                    (u64::from(pages) * 8192, Extent::Pages { from: 0, to: pages })
                } else {
                    let bytes = row.try_get::<_, i64>(3)?.cast_unsigned();
                    (bytes, Extent::Whole { bytes })
                };
                let name = format!("{schema}.{table} in {database}");
                let whole = TablePart { database: database.clone(), schema, table, extent };
                Ok((pages > 0).then_some(ComparedTable { name, bytes, whole }))
            };
            for row in &rows {
                tables.extend(table(row).map_err(EngineError::sql(ACTION))?);
            }
        }
        Ok(tables)
    }

    async fn read_first(&mut self, mut part: TablePart) -> Result<PartRead<TablePart>, EngineError> {
        let rest = match part.extent {
            Extent::Pages { from, to: end } => {
                let to = end.min(from.saturating_add(PAGES_PER_READ));
                part.extent = Extent::Pages { from, to };
                (to < end).then(|| TablePart { extent: Extent::Pages { from: to, to: end }, ..part.clone() })
            }
            Extent::Whole { bytes } if bytes > MAX_WHOLE_BYTES => {
                let why = "it is large, and the role app can't read it as its owner";
                return Ok(PartRead::NotRead(why.to_owned()));
            }
            Extent::Whole { .. } => None,
        };
        match self.read(&part).await {
            Ok(content) => Ok(PartRead::Read { part, content, rest }),
            Err(e @ EngineError::Timeout(ACTION)) => Ok(PartRead::NotRead(e.chain())),
            Err(EngineError::Sql { source, .. }) if source.is_closed() => Ok(PartRead::NotRead(format!(
                "a row is longer than {MAX_MESSAGE_MIB} MiB, or the database has closed the connection"
            ))),
            Err(e) => match sql_state(&e) {
                Some(code) if is_missing(code) => Ok(PartRead::Dropped),
                Some(_) => Ok(PartRead::NotRead(e.chain())),
                None => Err(e),
            },
        }
    }

    async fn rows(&mut self, part: &TablePart) -> Result<Content, EngineError> {
        match self.read(part).await {
            // The table is missing or damaged.
            Err(e) if sql_state(&e).is_some_and(|c| is_missing(c) || c.code().starts_with("XX")) => {
                Ok(Content { entries: [(Content::UNREADABLE, 1)].into(), ..Content::default() })
            }
            other => other,
        }
    }
}
