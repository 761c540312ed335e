//! Takes the rows of unlogged tables through a planned stop of the primary.
//!
//! Standbys do not have these rows, and each promotion empties such tables. So the primary makes them logged
//! when no client works any more, and the next primary makes them unlogged again before it opens. A rewrite
//! beside clients would show an empty table to older snapshots.

use std::collections::BTreeSet;
use std::mem::{replace, take};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tokio_postgres::Error;
use trine_engine_core::common::quoting::postgres::literal;
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, Finding};
use trine_platform::FreeSpace;

use crate::Postgres;
use crate::session::PgSession;

/// Clients wait for both rewrites, so there is a limit for all tables with their indexes.
const MAX_MIB: i64 = 64;
/// A stop goes beyond that limit, up to this fraction of the free space. Each rewrite takes a copy and WAL.
const DISK_SHARE: u64 = 4;
/// Well below the time limit of a promotion.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);
const ACTION: &str = "keep the rows of its unlogged tables";

/// The unlogged tables and sequences that have content and that no pattern names, and those that these refer
/// to, the smallest first. The sizes come from the files, because `pg_relation_size` waits for locks.
const UNLOGGED: &str = "with recursive files as (select c.oid, relkind, reltoastrelid as toast, \
        concat_ws('.', current_database(), nspname, relname) as name, \
        coalesce(head.size, 0) + (select coalesce(sum((pg_stat_file(path || '.' || part, true)).size), 0) \
            from generate_series(1, 1024) part where head.size >= 1 << 30) as size \
        from pg_class c join pg_namespace n on n.oid = relnamespace, pg_relation_filepath(c.oid) path, \
        pg_stat_file(path, true) head where relpersistence = 'u'), \
    kept (oid) as (select oid from files where relkind in ('r', 'S') and size > 0 and not name like any ($1) \
        union select confrelid from pg_constraint join kept on conrelid = kept.oid) \
    select c.oid::regclass::text, name, (select sum(size) from files f where f.oid in (c.oid, c.toast) \
        or f.oid in (select indexrelid from pg_index where indrelid = c.oid))::bigint \
    from files c join kept using (oid) where not name like any ($1) order by 3, 2";

/// The next primary finds the tables in a setting of the agent's role, which needs no login to each database.
/// A dump has this setting too, so each table is there with its OID and its name.
const KEPT: &str = "select datname::text, \
    format('alter role trine in database %I reset trine.unlogged', datname) \
    from pg_db_role_setting join pg_database d on d.oid = setdatabase \
    where setrole = to_regrole('trine') and datallowconn \
    and exists (select from unnest(setconfig) line where line like 'trine.unlogged=%')";
const LISTED: &str =
    "oid || ' ' || relname = any (nullif(current_setting('trine.unlogged', true), '')::text[])";

/// The listed tables, and the statements for the logged sequences that would become unlogged with them.
const RELEASE: &str = "select array(select oid::regclass::text from pg_class where LISTED), \
    (select coalesce(string_agg(format('alter sequence %s set logged', oid::regclass), '; '), '') \
    from pg_class where relkind = 'S' and not (LISTED) \
    and current_setting('server_version_num')::int >= 150000 and oid in (select objid from pg_depend \
    where classid = 'pg_class'::regclass and refobjid in (select oid from pg_class where LISTED)))";

/// The statements that drop the foreign keys among the tables `$1`, and those that create them again.
const KEYS: &str = "select coalesce(string_agg(format('alter table %s drop constraint %I;', \
        conrelid::regclass, conname), ''), ''), \
    coalesce(string_agg(format('alter table %1$s add constraint %2$I %3$s; \
        comment on constraint %2$I on %1$s is %4$L;', conrelid::regclass, conname, \
        pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')), '' order by oid), '') \
    from pg_constraint c where contype = 'f' and conrelid <> confrelid \
    and conrelid::regclass::text = any ($1) and confrelid::regclass::text = any ($1) \
    and not exists (select from pg_trigger where tgconstraint = c.oid and tgenabled <> 'O')";

/// Ends the sessions that lock the tables `$1`, or that would see them empty. The stop would end them anyway.
const END_SESSIONS: &str = "select pg_terminate_backend(pid) from pg_stat_activity \
    where datname = current_database() and (usename <> 'trine' and backend_xmin is not null \
    or pid in (select pid from pg_locks where relation::regclass::text = any ($1)))";

/// The agent's changes wait for no standby: the stop sends them, or the barrier follows them. A long sort in
/// memory would look like a database that hangs.
const BEGIN: &str = "begin; set local synchronous_commit = local; set local lock_timeout = '2s'; \
    set local session_replication_role = replica; set local maintenance_work_mem = '64MB'";

/// The unlogged tables of one database that are to be kept.
pub(crate) struct UnloggedTables {
    pub(crate) database: String,
    session: PgSession,
    /// As SQL needs them, and as `engine.disposable_tables` does.
    tables: Vec<String>,
    names: Vec<String>,
    bytes: Vec<i64>,
}

impl Postgres {
    pub(crate) async fn unlogged_tables(&self) -> Result<Vec<UnloggedTables>, EngineError> {
        let data = self.paths.data.clone();
        let ids = blocking(move || databases_with_init_forks(&data)).await;
        let ids: Vec<u32> = ids.map_err(EngineError::io("read", &self.paths.data))?.into_iter().collect();
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let as_like = |name: &String| name.replace(['\\'], "\\\\").replace('%', "\\%").replace('_', "\\_");
        let patterns: Vec<String> = self
            .tuning
            .lock()
            .settings
            .disposable
            .iter()
            .map(|name| as_like(name).replace('*', "%"))
            .collect();
        let (session, mut all) = (self.session().await?, Vec::new());
        let asked = "select datname::text from pg_database where oid = any ($1) and datallowconn \
            and not pg_is_in_recovery() order by 1";
        let databases = session.client.query(asked, &[&ids]).await.map_err(EngineError::sql(ACTION))?;
        self.return_session(session);
        for database in databases.iter().map(|row| row.get::<_, String>(0)) {
            let session = self.new_session_in(&database).await?;
            let rows =
                session.client.query(UNLOGGED, &[&patterns]).await.map_err(EngineError::sql(ACTION))?;
            let column = |index: usize| rows.iter().map(|row| row.get(index)).collect();
            let (tables, names) = (column(0), column(1));
            let bytes = rows.iter().map(|row| row.get(2)).collect();
            all.extend((!rows.is_empty()).then_some(UnloggedTables {
                database,
                session,
                tables,
                names,
                bytes,
            }));
        }
        Ok(all)
    }

    /// The tables that are too large for a switchover.
    pub(crate) async fn oversized_tables(&self) -> Result<Vec<UnloggedTables>, EngineError> {
        let all = self.unlogged_tables().await?;
        Ok(if exceed(&all, MAX_MIB) { all } else { Vec::new() })
    }

    /// Why planned work would lose rows.
    pub(crate) async fn unlogged_obstacle(&self) -> Result<Option<String>, EngineError> {
        let all = self.oversized_tables().await?;
        Ok((!all.is_empty()).then(|| describe(&all, &format!("have more than {MAX_MIB} MiB"))))
    }

    pub(crate) async fn unlogged_finding(&self) -> Result<Option<Finding>, EngineError> {
        let all = self.unlogged_tables().await?;
        let remedy = "alter table … set logged; or name them in engine.disposable_tables.";
        let names = all.iter().flat_map(|one| one.names.clone()).collect();
        Ok(if exceed(&all, MAX_MIB) {
            let why = "They are too large for a switchover, which is refused. A stop of the primary's agent \
                rewrites them while clients wait.";
            Finding::warning("unlogged tables", names, why, remedy)
        } else {
            Finding::note("unlogged tables", names, "A failover empties them, as a crash does.", remedy)
        })
    }

    pub(crate) async fn keep_unlogged(&self, is_patient: bool) -> Result<(), EngineError> {
        // The small tables are committed first, because a supervisor may not wait for the large ones.
        let kept = self.keep_up_to(MAX_MIB, is_patient).await;
        if kept.is_ok() || !is_patient {
            return kept;
        }
        let (data, wal) = (self.paths.data.clone(), self.paths.wal());
        let free = blocking(move || {
            FreeSpace::at(&data).and_then(|of_data| Ok(of_data.free.min(FreeSpace::at(&wal)?.free)))
        });
        let free = free.await.map_err(EngineError::io("measure", &self.paths.data))?;
        self.keep_up_to(((free / DISK_SHARE) >> 20).cast_signed(), true).await
    }

    async fn keep_up_to(&self, mib: i64, ends_sessions: bool) -> Result<(), EngineError> {
        let (all, mut room) = (self.unlogged_tables().await?, mib << 20);
        let note = format!(
            "select format('alter role trine in database %I set trine.unlogged = %L', current_database(), \
             array_agg(oid || ' ' || relname)) from pg_class where {LISTED} or oid::regclass::text = any ($1)"
        );
        let mut kept = match exceed(&all, mib) {
            true => Err(EngineError::config(describe(&all, &format!("have more than {mib} MiB")))),
            false => Ok(()),
        };
        for one in &all {
            // A stop that can't be refused keeps what fits, and a single page always, as that of a sequence.
            let fitting = one.tables.iter().zip(&one.bytes).filter(|(_, bytes)| {
                let fits = **bytes <= room.max(8192);
                room -= if fits { **bytes } else { 0 };
                fits
            });
            let tables: Vec<String> = fitting.map(|(table, _)| table.clone()).collect();
            let keep = async {
                if ends_sessions {
                    one.session.client.execute(END_SESSIONS, &[&tables]).await?;
                }
                let note = one.session.client.query_one(&note, &[&tables]).await?;
                convert(&one.session, tables, "logged", note.get(0)).await
            };
            kept = kept.and(keep.await.map_err(|error| {
                let why = format!("can't all be made logged ({})", EngineError::sql(ACTION)(error).chain());
                EngineError::config(describe(std::slice::from_ref(one), &why))
            }));
        }
        kept
    }

    /// On a primary without clients. A table that can't be changed in time stays logged for good, so that it
    /// delays no later promotion.
    pub(crate) async fn release_unlogged(&self, session: &PgSession) -> Result<(), EngineError> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        for row in session.client.query_typed(KEPT, &[]).await.map_err(EngineError::sql(ACTION))? {
            let (database, forget): (&str, &str) = (row.get(0), row.get(1));
            let release = async {
                let inside = self.new_session_in(database).await?;
                let release = async {
                    let limit = deadline.saturating_duration_since(Instant::now()).as_millis() + 1;
                    inside.client.batch_execute(&format!("set statement_timeout = {limit}")).await?;
                    let row = inside.client.query_one(&RELEASE.replace("LISTED", LISTED), &[]).await?;
                    convert(&inside, row.get(0), "unlogged", row.get(1)).await
                };
                release.await.map_err(EngineError::sql(ACTION))
            };
            if let Err(error) =
                timeout_at(deadline, release).await.unwrap_or(Err(EngineError::Timeout(ACTION)))
            {
                self.notice(format!("unlogged tables of {database} are logged now: {}", error.chain()));
            }
            session.run(ACTION, &format!("{BEGIN}; {forget}; commit")).await?;
        }
        Ok(())
    }
}

/// Changes as many tables as it can in one transaction, which ends with the statements `last`.
async fn convert(session: &PgSession, mut left: Vec<String>, to: &str, last: &str) -> Result<(), Error> {
    // The expression of an index runs with the rights of the table's owner, and may need its schema.
    let change = |table: &String| {
        format!(
            "select set_config('search_path', 'pg_catalog, ' || relnamespace::regnamespace || ', public', \
             true) from pg_class where oid = {}::regclass; alter table {table} set {to}; \
             set local search_path = pg_catalog;",
            literal(table)
        )
    };
    session.client.batch_execute(BEGIN).await?;
    // Foreign keys demand an order, so a table that is refused gets its turn again after the others.
    let (mut outcome, mut count) = (Ok(()), 0);
    while replace(&mut count, left.len()) != count {
        for table in take(&mut left) {
            if attempt(session, &change(&table)).await.is_err() {
                left.push(table);
            }
        }
    }
    if !left.is_empty() {
        // A cycle has no such order.
        let keys = session.client.query_one(KEYS, &[&left]).await?;
        let (remove, restore): (&str, &str) = (keys.get(0), keys.get(1));
        let changes: String = left.iter().map(change).collect();
        outcome = attempt(session, &format!("{remove} {changes} {restore}")).await;
    }
    session.client.batch_execute(&format!("{last}; commit")).await.and(outcome)
}

/// Runs all of the statements or none, and leaves the transaction usable.
async fn attempt(session: &PgSession, statements: &str) -> Result<(), Error> {
    let outcome = session.client.batch_execute(&format!("savepoint s; {statements} release s")).await;
    if outcome.is_err() {
        session.client.batch_execute("rollback to s").await?;
    }
    outcome
}

fn exceed(all: &[UnloggedTables], mib: i64) -> bool {
    all.iter().flat_map(|one| &one.bytes).sum::<i64>() > mib << 20
}

fn describe(all: &[UnloggedTables], why: &str) -> String {
    let names: Vec<&str> = all.iter().flat_map(|one| one.names.iter().rev()).map(String::as_str).collect();
    let (shown, more) = names.split_at(names.len().min(5));
    format!(
        "the unlogged tables {}{} would be emptied, because they {why}. Run `alter table … set logged`, or \
         name them in engine.disposable_tables",
        shown.join(", "),
        if more.is_empty() { "" } else { ", …" }
    )
}

/// Each unlogged relation has an init fork. To look for these spares a login to each database.
fn databases_with_init_forks(data: &Path) -> std::io::Result<BTreeSet<u32>> {
    let entries = |folder: PathBuf| -> std::io::Result<Vec<PathBuf>> {
        // A database may be dropped meanwhile.
        let entries = trine_platform::if_found(std::fs::read_dir(folder))?;
        entries.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
    };
    let (mut spaces, mut found) = (vec![data.join("base")], BTreeSet::new());
    for link in entries(data.join(crate::tablespaces::LINKS))? {
        spaces.extend(entries(link)?.into_iter().filter(|version| version.is_dir()));
    }
    for space in spaces {
        for folder in entries(space)? {
            if let Some(id) = folder.file_name().and_then(|name| name.to_str()?.parse().ok())
                && entries(folder)?.iter().any(|file| file.as_os_str().as_encoded_bytes().ends_with(b"_init"))
            {
                found.insert(id);
            }
        }
    }
    Ok(found)
}
