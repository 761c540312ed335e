//! Keeps `AUTO_INCREMENT` from going back in a switchover. The log lacks the inserts that were rolled back,
//! so the old primary records in `trine.counter` each counter that is ahead of its table's rows. It reads all
//! tables while clients are still served, and in the pause only those whose counter has moved since.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::EngineError;

use super::events::{NO_SUCH_TABLE, select};
use crate::diagnose::SYSTEM_DATABASES;
use crate::dialect::Dialect;
use crate::log_end;
use crate::session::{MysqlSession, literal, quoted};
use crate::state::{Counter, Mysql};

const ACTION: &str = "keep the counters of AUTO_INCREMENT";
/// The caller of a switchover waits for 20 s.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the record may delay a switchover, and how long its use may.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);
/// Accepts a row that has only its number, and does not wait long for a client.
const SESSION: &str = "set names utf8mb4, session sql_mode = '', foreign_key_checks = 0, \
    sql_select_limit = 18446744073709551615, sql_safe_updates = 0, lock_wait_timeout = 1, \
    innodb_lock_wait_timeout = 1 /*!80013 , information_schema_stats_expiry = 0 */ \
    /*M! , check_constraint_checks = 0 */";

/// A schema and a name.
type Table = (String, String);

fn name_of((db, name): &Table) -> String {
    format!("{}.{}", quoted(db), quoted(name))
}

fn in_catalog(catalog: &str, (db, name): &Table) -> String {
    format!(
        "information_schema.{catalog} where table_schema = {} and table_name = {}",
        literal(db),
        literal(name)
    )
}

/// InnoDB's name for a schema or a table. `None`: only the database knows it.
fn file_name(name: &str) -> Option<String> {
    let encode = |c: char| match c {
        '0'..='9' | 'a'..='z' | 'A'..='Z' | '_' => Some(c.to_string()),
        _ => c.is_ascii().then(|| format!("@{:04x}", u32::from(c))),
    };
    name.chars().map(encode).collect()
}

/// Begins a transaction in which no view can replace the table (see `contents/mod.rs`). Returns the next
/// number, or 0, and whether the table is partitioned.
async fn open(session: &mut MysqlSession, table: &Table) -> Result<(u64, bool), EngineError> {
    session.run(ACTION, "rollback").await?;
    session.run(ACTION, "begin").await?;
    session.run(ACTION, &format!("select 1 from {} use index () limit 0", name_of(table))).await?;
    let asked = "select coalesce(auto_increment, 0), coalesce(create_options, '') like '%partitioned%' from";
    // Another engine would keep the row that `raise` rolls back.
    let asked = format!("{asked} {} and engine = 'InnoDB'", in_catalog("tables", table));
    let found = select(session, ACTION, &asked).await?;
    Ok(found.into_iter().next().unwrap_or_default())
}

/// Returns the name and the type of the counter's column. The table must be [`open`].
async fn counted_column(session: &mut MysqlSession, table: &Table) -> Result<(String, String), EngineError> {
    let from = in_catalog("columns", table);
    let asked = format!("select column_name, column_type from {from} and extra like '%auto_increment%'");
    let found = select(session, ACTION, &asked).await?;
    found.into_iter().next().ok_or(EngineError::Unreadable { action: ACTION })
}

async fn read(session: &mut MysqlSession, table: &Table) -> Result<Counter, EngineError> {
    let ((next, is_partitioned), mut gap) = (open(session, table).await?, None);
    if next > 1 {
        let (column, kind) = counted_column(session, table).await?;
        let (column, name) = (quoted(&column), name_of(table));
        let asked = format!("select coalesce(max({column}), 0) < {next} - 1 from {name}");
        gap = session.value::<bool>(ACTION, &asked).await?.then_some(kind);
    }
    Ok(Counter { next, gap, is_unlisted: is_partitioned && next > 0 })
}

/// `None` if the database refuses: one table must not hold up the others.
fn unless_refused<T>(table: &Table, result: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match result {
        Err(e @ EngineError::MySql { source: mysql_async::Error::Server(_), .. }) => {
            tracing::warn!(table = name_of(table), error = e.chain(), "AUTO_INCREMENT may go back");
            Ok(None)
        }
        other => other.map(Some),
    }
}

async fn raise(session: &mut MysqlSession, table: &Table, next: u64, kind: &str) -> Result<(), EngineError> {
    if !(1..next).contains(&open(session, table).await?.0) {
        return Ok(());
    }
    let (name, (column, own_kind)) = (name_of(table), counted_column(session, table).await?);
    if own_kind != kind {
        // The table was replaced, and the number might use up the new column.
        return Ok(());
    }
    let (db, own) = (literal(&table.0), literal(&table.1));
    let triggers = format!(
        "select count(*) from information_schema.triggers where event_object_schema = {db} and \
         event_object_table = {own} and event_manipulation = 'INSERT'"
    );
    // An insert that is rolled back takes a twentieth of the time of `alter table`.
    if session.value::<u64>(ACTION, &triggers).await? == 0 {
        let insert = format!("insert ignore into {name} ({}) values ({next} - 1)", quoted(&column));
        if session.run(ACTION, &insert).await.is_ok() && open(session, table).await?.0 >= next {
            return Ok(());
        }
    }
    session.run(ACTION, "rollback").await?;
    // In the log, this would wait for the readers of each standby.
    session.run(ACTION, "set session sql_log_bin = 0").await?;
    let alter = format!("alter table {name} auto_increment = {next}, algorithm = inplace");
    let altered = session.run(ACTION, &alter).await;
    session.run(ACTION, "set session sql_log_bin = 1").await.and(altered)
}

impl Mysql {
    async fn counter_session(&self) -> Result<MysqlSession, EngineError> {
        let mut session = self.new_session().await?;
        session.run(ACTION, SESSION).await.map(|()| session)
    }

    /// On a primary that still serves: reads the counters of all tables.
    pub(super) async fn read_counters(&self) -> Result<(), EngineError> {
        if self.leading().is_none() || !self.standby_registry.can_acknowledge() {
            return Ok(());
        }
        let (mut session, mut all) = (self.counter_session().await?, Vec::new());
        let asked = format!(
            "select table_schema, table_name from information_schema.tables where engine = 'InnoDB' and \
             table_type <> 'SEQUENCE' and table_schema not in {SYSTEM_DATABASES}"
        );
        let began = self.clock.now();
        for table in select::<Table>(&mut session, ACTION, &asked).await? {
            if self.clock.now().since(began) > READ_TIMEOUT {
                tracing::warn!("AUTO_INCREMENT may go back: there are too many tables to read them all");
                break;
            }
            let unknown = Counter { next: 0, gap: None, is_unlisted: true };
            let counter = unless_refused(&table, read(&mut session, &table).await)?.unwrap_or(unknown);
            if counter.next > 0 || counter.is_unlisted {
                all.push((table, counter));
            }
        }
        self.running().counters = all;
        Ok(())
    }

    /// On a primary whose clients are paused, before it refuses writes.
    pub(super) async fn record_counters(&self) {
        let recorded = timeout(self.clock.patient(RECORD_TIMEOUT), self.write_counters()).await;
        if let Err(e) = recorded.unwrap_or(Err(EngineError::Timeout(ACTION))) {
            tracing::warn!(error = e.chain(), "AUTO_INCREMENT may go back");
        }
    }

    async fn write_counters(&self) -> Result<(), EngineError> {
        let all = std::mem::take(&mut self.running().counters);
        // A commit that waits would prevent a clean stop.
        let is_wanted = !all.is_empty() && self.standby_registry.can_acknowledge();
        let Some(epoch) = self.leading().filter(|_| is_wanted) else { return Ok(()) };
        let (mut session, mut rows) = (self.counter_session().await?, Vec::new());
        let list = if self.config.dialect == Dialect::MariaDb { "sys_tablestats" } else { "tablestats" };
        // The tables in InnoDB's cache, which has those that were just written.
        let asked = format!("select name, autoinc from information_schema.innodb_{list} where autoinc > 0");
        let cached: BTreeMap<String, u64> = select(&mut session, ACTION, &asked).await?.into_iter().collect();
        for (table, mut counter) in all {
            let file = file_name(&table.0).zip(file_name(&table.1)).map(|(db, name)| format!("{db}/{name}"));
            let has_moved = |file: String| cached.get(&file).is_some_and(|now| *now != counter.next);
            if counter.is_unlisted || file.is_none_or(has_moved) {
                counter = unless_refused(&table, read(&mut session, &table).await)?.unwrap_or(counter);
            }
            if let Some(kind) = &counter.gap {
                let (db, name, kind) = (literal(&table.0), literal(&table.1), literal(kind));
                rows.push(format!("({db}, {name}, {epoch}, {}, {kind})", counter.next));
            }
        }
        if !rows.is_empty() {
            session.run(ACTION, "begin").await?;
            session.run(ACTION, "delete from trine.counter").await?;
            session.run(ACTION, &format!("insert into trine.counter values {}", rows.join(", "))).await?;
        }
        session.run(ACTION, "commit").await?;
        session.close().await;
        Ok(())
    }

    /// On a new primary, before it takes writes: raises its counters to those of the former primary.
    pub(crate) async fn raise_counters(&self, barrier: &mut MysqlSession) -> Result<(), EngineError> {
        if self.accepts_writes(barrier).await? {
            return Ok(());
        }
        let former = log_end::epoch_of(self.running().from);
        let asked = format!("select db, name, next_value, kind from trine.counter where epoch = {former}");
        let rows: Vec<(String, String, u64, String)> = match select(barrier, ACTION, &asked).await {
            Err(EngineError::MySql { source: mysql_async::Error::Server(e), .. })
                if e.code == NO_SUCH_TABLE =>
            {
                Vec::new()
            }
            rows => rows?,
        };
        if rows.is_empty() {
            return Ok(());
        }
        let (mut session, began) = (self.counter_session().await?, self.clock.now());
        for (db, name, next, kind) in rows {
            if self.clock.now().since(began) > self.clock.patient(RECORD_TIMEOUT) {
                tracing::warn!("AUTO_INCREMENT may go back: there are too many counters to raise them all");
                break;
            }
            let table = (db, name);
            unless_refused(&table, raise(&mut session, &table, next, &kind).await)?;
        }
        session.run(ACTION, "rollback").await
    }
}
