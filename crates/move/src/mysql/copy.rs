//! The first copy: the rows of one snapshot whose position in the binary log is known.
//!
//! The dump programs round each `FLOAT`, and convert texts. So the rows go from one session to the other.

use std::time::Duration;

use mysql_async::Value;
use mysql_async::prelude::Queryable as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::applier::Changes;
use super::events::{BinlogPosition, log_end};
use super::json::exact_numbers;
use super::schema::{Column, Schema, layouts};
use super::{accounts, of_users, quoted};
use crate::definitions::{Step, run_steps, steps};
use crate::error::{MoveError, MoveResult};
use crate::server::{Driver, Session};
use crate::state::{Move, log};

pub(super) const ZONE_TABLES: &str = "table_schema = 'mysql' and table_name like 'time_zone%'";
const INSERT_BYTES: usize = 1 << 20;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long the writers of a MySQL may wait for the snapshot, and how much longer for each table.
const LOCK_TIME: (Duration, Duration) = (Duration::from_millis(500), Duration::from_micros(500));
const SNAPSHOT: &str = "set transaction isolation level repeatable read; \
    start transaction with consistent snapshot; savepoint free";
/// The source has checked the rows by the rules of their time.
const WRITER: &str = "set sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0 \
    /*M! , check_constraint_checks = 0 */";

fn full_name([database, table]: &[String; 2]) -> String {
    format!("{}.{}", quoted(database), quoted(table))
}

/// Replaces the cluster's databases. Returns the position whose state they have.
pub(super) async fn copy_databases(work: &Move, source: &mut Session) -> MoveResult<BinlogPosition> {
    if !source.is_mariadb() {
        await_writers(work, source).await?;
    }
    work.progress("copying the schema".to_owned());
    let (mut reader, before) = (work.source.open(None).await?, log_end(source).await?.0);
    let (schema, tables) = (Schema::read(source).await?, layouts(source, &of_users("table_schema")).await?);
    let position =
        snapshot(work, source, &mut reader, tables.iter().map(|(name, _)| full_name(name)).collect()).await?;
    if Changes::between(work, source, &before, &position).await?.schema {
        return Err(MoveError::failed("the source's schema has changed while the copy began"));
    }
    let mut writer = work.target()?.open(None).await?;
    writer.run("delete from trine.source; set foreign_key_checks = 0").await?;
    for old in writer
        .texts(format!(
            "select schema_name from information_schema.schemata where {}",
            of_users("schema_name")
        ))
        .await?
    {
        if old != "app"
            || schema.tables.iter().any(|(name, _)| name == "database `app`")
            || !layouts(&mut writer, "table_schema = 'app'").await?.is_empty()
        {
            writer.run(format!("drop database {}", quoted(&old))).await?;
        }
    }
    fn named(all: &[(String, Step)]) -> Vec<(&str, &Step)> {
        all.iter().map(|(name, step)| (name.as_str(), step)).collect()
    }
    let errors = run_steps(&mut writer, named(&schema.tables)).await?;
    writer.run("create database if not exists app").await?;
    errors.first().map_or(Ok(()), |first| Err(MoveError::failed(first)))?;
    let (mut bytes, mut told) = (0, Instant::now());
    for (done, (name, columns)) in tables.iter().enumerate() {
        let count = |more: usize| {
            bytes += more;
            if told.elapsed() > REPORT_INTERVAL {
                told = Instant::now();
                work.progress(format!(
                    "{done} of {} tables are copied, and {} MB",
                    tables.len(),
                    bytes / 1_000_000
                ));
            }
        };
        let copied = work
            .source
            .politely(reader.id, &name[1], copy_table(&mut reader, &mut writer, name, columns, count))
            .await;
        copied.map_err(|error| error.at(format!("can't copy {}", name.join("."))))?;
        // This gives the table's lock back.
        reader.run("rollback to free").await?;
    }
    drop(reader);
    // A view needs the rights of its definer. The comparison names what fails.
    let accounts = accounts::read(source).await?;
    run_steps(&mut writer, [steps([], &accounts), named(&schema.code)].concat()).await?.iter().for_each(log);
    for part in tables.chunks(100) {
        writer
            .run(format!(
                "analyze table {}",
                part.iter().map(|(name, _)| full_name(name)).collect::<Vec<_>>().join(", ")
            ))
            .await?;
    }
    Ok(position)
}

/// The lock would wait for a long transaction, and all other writers for the lock.
async fn await_writers(work: &Move, source: &mut Session) -> MoveResult {
    let query = "set time_zone = 'SYSTEM'; select trx_mysql_thread_id from information_schema.innodb_trx \
        where trx_lock_structs > 0 and trx_started < now() - interval 1 second order by trx_started; \
        set time_zone = '+00:00'";
    while let Some(id) = source.texts(query).await?.first() {
        work.progress(format!("the copy waits for the end of a transaction on the source: connection {id}"));
        sleep(REPORT_INTERVAL).await;
    }
    Ok(())
}

/// Only MariaDB knows the position of a snapshot. RDS allows no global lock, so MySQL's tables are locked.
async fn snapshot(
    work: &Move,
    source: &mut Session,
    reader: &mut Session,
    tables: Vec<String>,
) -> MoveResult<BinlogPosition> {
    if source.is_mariadb() {
        let status = |name: &str| {
            format!(
                "(select variable_value from information_schema.session_status \
                 where variable_name = '{name}')"
            )
        };
        let row = reader
            .row(format!(
                "{SNAPSHOT}; select {}, {}",
                status("binlog_snapshot_file"),
                status("binlog_snapshot_position")
            ))
            .await?;
        return Ok(BinlogPosition { file: row.text(0), offset: row.number(1)? });
    }
    let mut locker = work.source.open(None).await?;
    let (id, limit) = (locker.id, LOCK_TIME.0 + LOCK_TIME.1.mul_f64(tables.len() as f64));
    let locked = timeout(limit, async {
        if !tables.is_empty() {
            // The server's own limits end the lock if this machine is lost.
            let seconds = limit.as_secs() + 2;
            locker
                .run(format!(
                    "set lock_wait_timeout = {seconds}, wait_timeout = {seconds}; lock tables {} read",
                    tables.join(" read, ")
                ))
                .await?;
        }
        reader.run(SNAPSHOT).await?;
        let (position, _) = log_end(&mut locker).await?;
        locker.run("unlock tables").await.map(|()| position)
    })
    .await;
    drop(source.run(format!("kill {id}")).await);
    locked.unwrap_or_else(|_| {
        Err(MoveError::failed("the source's writers have left no moment for the snapshot"))
    })
}

/// The tables of the time zones, unless the source has none.
pub(super) async fn copy_zones(work: &Move) -> MoveResult {
    let (mut reader, mut writer) = (work.source.open(None).await?, work.target()?.open(None).await?);
    if !reader.rows("select 1 from mysql.time_zone_name limit 1").await?.is_empty() {
        for (name, columns) in layouts(&mut reader, ZONE_TABLES).await? {
            // The server does not start without the zone of its settings.
            writer.run(format!("begin; delete from {}", full_name(&name))).await?;
            copy_table(&mut reader, &mut writer, &name, &columns, drop).await?;
            writer.run("commit").await?;
        }
    }
    Ok(())
}

/// The expression that reads a column without a loss, and what stands before the quote of its value. `None`:
/// it is a number.
fn form(column: &Column) -> (String, Option<&'static str>) {
    let name = column.name.clone();
    match &*column.kind {
        "float" | "double" => (name + " + 0e0", Some("")),
        "enum" | "set" | "bit" | "year" => (format!("cast({name} + 0 as unsigned)"), None),
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => (name, None),
        "date" | "time" | "datetime" | "timestamp" | "uuid" | "inet4" | "inet6" | "json" => (name, Some("")),
        _ => (name, Some("_binary")),
    }
}

async fn copy_table(
    reader: &mut Session,
    writer: &mut Session,
    name: &[String; 2],
    columns: &[Column],
    mut count: impl FnMut(usize),
) -> MoveResult {
    // The cluster computes such a column itself, so it needs the zone of the source's clients.
    let generations: String = columns.iter().filter_map(|column| column.generation.clone()).collect();
    let is_local =
        columns.iter().any(|column| column.kind == "timestamp" && generations.contains(&column.name));
    let zone = if is_local { "time_zone = default" } else { "time_zone = '+00:00'" };
    let columns: Vec<&Column> = columns.iter().filter(|column| column.generation.is_none()).collect();
    let (values, prefixes): (Vec<_>, Vec<_>) = columns.iter().map(|column| form(column)).unzip();
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    let head = format!("insert into {} ({}) values", full_name(name), names.join(", "));
    reader.run(format!("set character_set_results = binary, {zone}")).await?;
    writer.run(format!("{WRITER}, {zone}")).await?;
    let Driver::MySql(from) = &mut reader.driver else { return Err(MoveError::failed("this is no MySQL")) };
    let (sender, mut inserts) = mpsc::channel::<Vec<u8>>(1);
    let reading = async move {
        let mut rows =
            from.query_iter(format!("select {} from {}", values.join(", "), full_name(name))).await?;
        let mut insert = Vec::new();
        while let Some(row) = rows.next().await? {
            insert.extend_from_slice(if insert.is_empty() { head.as_bytes() } else { b"," });
            for (at, (column, prefix)) in columns.iter().zip(&prefixes).enumerate() {
                insert.push(if at == 0 { b'(' } else { b',' });
                match (row.as_ref(at), prefix) {
                    (Some(Value::Bytes(value)), Some(prefix)) => {
                        push_text(&mut insert, prefix, value, column.kind == "json")
                    }
                    (Some(Value::Bytes(value)), None)
                        if value.iter().all(|byte| b"0123456789.-".contains(byte)) =>
                    {
                        insert.extend_from_slice(value)
                    }
                    (Some(Value::NULL), _) => insert.extend_from_slice(b"null"),
                    _ => return Err(MoveError::failed(format!("the type of {} has changed", column.name))),
                }
            }
            insert.push(b')');
            if insert.len() > INSERT_BYTES {
                drop(sender.send(std::mem::take(&mut insert)).await);
            }
        }
        drop(sender.send(insert).await);
        Ok(())
    };
    let writing = async {
        while let Some(insert) = inserts.recv().await.filter(|insert| !insert.is_empty()) {
            count(insert.len());
            writer.run(insert).await?;
        }
        Ok(())
    };
    tokio::try_join!(reading, writing).map(drop)
}

fn push_text(insert: &mut Vec<u8>, prefix: &str, value: &[u8], is_json: bool) {
    let numbers = if is_json { exact_numbers(value) } else { String::new() };
    insert.extend_from_slice(if numbers.is_empty() { prefix.as_bytes() } else { b"json_set(" });
    insert.push(b'\'');
    let mut rest = value;
    while let Some((plain, [sign, more @ ..])) =
        memchr::memchr2(b'\'', b'\\', rest).and_then(|at| rest.split_at_checked(at))
    {
        insert.extend_from_slice(plain);
        insert.extend_from_slice(&[b'\\', *sign]);
        rest = more;
    }
    insert.extend_from_slice(rest);
    insert.push(b'\'');
    if !numbers.is_empty() {
        insert.extend_from_slice((numbers + ")").as_bytes());
    }
}
