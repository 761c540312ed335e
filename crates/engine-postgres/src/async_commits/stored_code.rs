//! What the functions, views and sequences of one database mean for the requests that name them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use trine_engine_core::EngineError;

use super::words::{BINDS_NAME, COUNTS, DECODES, LOWERS, Names, RISKS, SEQUENCE, Search, hash};
use crate::Postgres;

/// A client's own definitions are read at once. This is for what has come past the endpoints.
const MAX_AGE: Duration = Duration::from_secs(10);
/// How long a login waits for the catalogs. Until they have been read, each request counts as risky.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The columns: a name, its code (null for a sequence), and whether it can run without being named. Parsed
/// code is not printed, because this would lock its tables: its text is the names that it depends on.
const CODE: &str = "with parsed (class, id, name, tree) as (\
        select r.tableoid, r.oid, relname, ev_action::text from pg_rewrite r \
        join pg_class c on c.oid = ev_class where r.oid >= 16384 \
        union all select tableoid, oid, proname, SQL_BODY from pg_proc \
        where oid >= 16384 and SQL_BODY is not null), \
    code (class, id, name, text) as (\
        select tableoid, oid, proname, prosrc from pg_proc where oid >= 16384 and prolang not in (12, 13) \
        union all select class, id, name, concat_ws(' ', \
            case when strpos(tree, ':funcid 1574 ') > 0 then 'nextval' end, \
            case when strpos(tree, ':funcid 2078 ') > 0 then 'synchronous_commit' end, \
            case when tree ~ ':funcid 378[2-5] ' then 'pg_logical_slot_get_changes' end, \
            (select string_agg(coalesce(proname, 'from ' || relname), ' ') from pg_depend \
                left join pg_proc p on (p.tableoid, p.oid) = (refclassid, refobjid) \
                left join pg_class c on (c.tableoid, c.oid) = (refclassid, refobjid) \
                where (classid, objid) = (class, id))) from parsed) \
    select textsend(name), textsend(text), exists (select from pg_depend \
        where (refclassid, refobjid) = (class, id) \
        and classid not in ('pg_rewrite'::regclass, 'pg_proc'::regclass)) from code \
    union all select textsend(relname), null, false from pg_class \
        where relkind = 'S' and relpersistence = 'p'";

/// For each sequence, a statement that changes nothing, but writes its position to the WAL under a lock.
const REWRITES: &str = "select format('alter sequence %s cache %s', seqrelid::regclass, seqcache) \
    from pg_sequence join pg_class c on c.oid = seqrelid where relpersistence = 'p'";

#[derive(Debug)]
pub(super) struct StoredCode {
    database: String,
    /// With the time at which they are to be read again.
    names: Mutex<(Arc<Names>, Instant)>,
    /// Locked during a reading.
    read_at: tokio::sync::Mutex<Option<Instant>>,
    pub(super) levelled: OnceCell<()>,
}

/// What holds while nothing is known.
pub(super) fn unknown() -> Arc<Names> {
    Arc::new(Names { always: LOWERS | COUNTS | DECODES, ..Names::default() })
}

impl StoredCode {
    pub(super) fn new(database: String) -> Self {
        let names = Mutex::new((unknown(), Instant::now()));
        Self { database, names, read_at: Default::default(), levelled: OnceCell::new() }
    }

    /// Also says to one caller that it is time for [`Self::read`].
    pub(super) fn names(&self) -> (Arc<Names>, bool) {
        let ((names, due), now) = (&mut *self.names.lock(), Instant::now());
        let is_due = now >= *due;
        if is_due {
            *due = now + MAX_AGE;
        }
        (Arc::clone(names), is_due)
    }

    /// Whether a login can do without [`Self::read`].
    pub(super) fn is_known(&self) -> bool {
        // A reading under way is the first one if there are no names yet.
        let (names, due) = &*self.names.lock();
        Instant::now() < *due && names.always & COUNTS == 0
    }

    /// Reads the catalogs, unless a reading has begun after `asked`.
    pub(super) async fn read(&self, engine: &Postgres, asked: Instant) {
        let mut read_at = self.read_at.lock().await;
        if *read_at > Some(asked) {
            return;
        }
        *read_at = Some(Instant::now());
        let read = timeout(engine.clock.patient(READ_TIMEOUT), self.read_names(engine)).await;
        let read = read.unwrap_or(Err(EngineError::Timeout("list its stored code")));
        let names = read.map(Arc::new).unwrap_or_else(|error| {
            tracing::info!(self.database, error = error.chain(), "all answers wait for the standbys");
            unknown()
        });
        *self.names.lock() = (names, Instant::now() + MAX_AGE);
    }

    async fn read_names(&self, engine: &Postgres) -> Result<Names, EngineError> {
        let body = if engine.binaries()?.major >= 14 { "prosqlbody::text" } else { "null::text" };
        let session = engine.new_session_in(&self.database).await?;
        let action = "list its stored code";
        // The agent reads bytes, which need not be valid in any encoding.
        session.run(action, "set jit = off; set client_encoding = sql_ascii").await?;
        let rows = session.client.query_typed(&CODE.replace("SQL_BODY", body), &[]).await;
        let rows = rows.map_err(EngineError::sql(action))?;
        let names = move || names_of(&rows);
        tokio::task::spawn_blocking(names).await.map_err(|_| EngineError::NotRunning)
    }

    /// Gives all copies this primary's positions of the sequences.
    ///
    /// PostgreSQL logs a sequence 32 steps ahead, so a promoted standby is further than the former primary.
    /// A client that has seen this position would later see the lower one again.
    pub(super) async fn level_sequences(&self, engine: &Postgres) -> Result<(), EngineError> {
        const ACTION: &str = "write its sequences to the WAL";
        let session = engine.new_session_in(&self.database).await?;
        let quietly = "set lock_timeout = '1ms'; set synchronous_commit = off; \
            set session_replication_role = replica; set log_min_messages = fatal";
        let rewrites = session.client.query(REWRITES, &[]).await.map_err(EngineError::sql(ACTION))?;
        session.run(ACTION, quietly).await?;
        for rewrite in rewrites {
            // Whoever holds the lock has called `nextval`, which has logged the position.
            let harmless =
                [SqlState::LOCK_NOT_AVAILABLE, SqlState::UNDEFINED_TABLE, SqlState::INVALID_SCHEMA_NAME];
            match session.client.batch_execute(rewrite.get(0)).await {
                Err(error) if error.code().is_some_and(|code| harmless.contains(code)) => {}
                done => done.map_err(EngineError::sql(ACTION))?,
            }
        }
        Ok(())
    }
}

/// Passes the effects on from code to its callers, until nothing changes.
fn names_of(rows: &[Row]) -> Names {
    let (mut names, mut has_changed) = (Names::default(), true);
    while std::mem::take(&mut has_changed) {
        for row in rows {
            let (name, code, is_implicit): (&[u8], Option<&[u8]>, bool) =
                (row.get(0), row.get(1), row.get(2));
            let effects = code.map_or(SEQUENCE, |code| {
                let mut search = Search::default();
                search.read(code, &names, &mut BTreeSet::new());
                let found = search.finish(&names);
                found & RISKS | if found & BINDS_NAME != 0 { LOWERS } else { 0 }
            });
            // A trigger or a default runs only in a transaction that writes, and its commit covers numbers.
            names.always |= if is_implicit { effects & LOWERS } else { 0 };
            if effects & !names.of(hash(name)) != 0 {
                *names.by_hash.entry(hash(name)).or_default() |= effects;
                has_changed = true;
            }
        }
    }
    names
}
