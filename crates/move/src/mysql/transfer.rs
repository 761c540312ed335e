//! Copies the rows of a table in the binary protocol. The dump programs round each `FLOAT`, and convert
//! texts.

use mysql_async::Value;
use mysql_async::prelude::Queryable as _;
use tokio::sync::mpsc;

use super::json::exact_numbers;
use super::quoted;
use super::schema::Column;
use crate::error::{MoveInError, MoveResult};
use crate::server::{Driver, Session};

const INSERT_BYTES: usize = 1 << 20;
/// The source has checked the rows by the rules of their time.
const WRITER: &str = "set sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0 \
    /*M! , check_constraint_checks = 0 */";

/// MariaDB keeps the lock of a `SELECT` until the snapshot ends, but not that of a `HANDLER`.
pub(super) fn stays_locked(reader: &Session, columns: &[Column]) -> bool {
    reader.is_mariadb() && columns.iter().any(|column| column.needs_select)
}

/// `count` gets the size of each statement.
pub(super) async fn copy_table(
    reader: &mut Session,
    writer: &mut Session,
    table: &str,
    columns: &[Column],
    mut count: impl FnMut(usize),
) -> MoveResult {
    // The cluster computes such a column itself, so it needs the zone of the source's clients.
    let generations: String = columns.iter().filter_map(|column| column.generation.clone()).collect();
    let is_local =
        columns.iter().any(|column| column.kind == "timestamp" && generations.contains(&column.name));
    let zone = if is_local { "time_zone = default" } else { "time_zone = '+00:00'" };
    let has_handler = reader.is_mariadb() && !stays_locked(reader, columns);
    let columns: Vec<&Column> = columns.iter().filter(|column| column.generation.is_none()).collect();
    let list = |form: fn(&Column) -> String| {
        columns.iter().map(|column| form(column)).collect::<Vec<_>>().join(", ")
    };
    let head = format!("insert into {table} ({}) values", list(|column| column.name.clone()));
    let values = list(|Column { name, kind, .. }| {
        if kind == "enum" || kind == "set" {
            format!("cast({name} as unsigned) {name}")
        } else {
            name.clone()
        }
    });
    let (begin, query, end) = match has_handler {
        true => (
            format!("handler {table} open h"),
            format!("handler h read first limit {}", i64::MAX),
            "handler h close",
        ),
        false => ("savepoint free".to_owned(), format!("select {values} from {table}"), "rollback to free"),
    };
    reader.run(format!("set character_set_results = binary, {zone}; {begin}")).await?;
    writer.run(format!("{WRITER}, {zone}")).await?;
    let Driver::MySql(from) = &mut reader.driver else { return Err(MoveInError::failed("this is no MySQL")) };
    let (sender, mut inserts) = mpsc::channel::<Vec<u8>>(1);
    let reading = async move {
        let statement = from.prep(query).await?;
        let (mut rows, mut insert) = (from.exec_iter(&statement, ()).await?, Vec::new());
        let place = |column: &&Column| {
            rows.columns_ref().iter().position(|own| quoted(&own.name_str()) == column.name)
        };
        let places: Vec<Option<usize>> = columns.iter().map(place).collect();
        while let Some(row) = rows.next().await? {
            insert.extend_from_slice(if insert.is_empty() { head.as_bytes() } else { b"," });
            for (n, (column, place)) in columns.iter().zip(&places).enumerate() {
                insert.push(if n == 0 { b'(' } else { b',' });
                let value = place.and_then(|at| row.as_ref(at));
                push(
                    &mut insert,
                    column,
                    value.ok_or_else(|| MoveInError::failed(format!("{} is gone", column.name)))?,
                );
            }
            insert.push(b')');
            if insert.len() > INSERT_BYTES {
                drop(sender.send(std::mem::take(&mut insert)).await);
            }
        }
        drop(sender.send(insert).await);
        Ok::<_, MoveInError>(from.close(statement).await?)
    };
    let writing = async {
        while let Some(insert) = inserts.recv().await.filter(|insert| !insert.is_empty()) {
            count(insert.len());
            writer.run(insert).await?;
        }
        Ok(())
    };
    tokio::try_join!(reading, writing)?;
    reader.run(end).await
}

fn push(insert: &mut Vec<u8>, column: &Column, value: &Value) {
    let text = match value {
        Value::Bytes(bytes) => {
            let is_text = matches!(&*column.kind, "decimal" | "uuid" | "inet4" | "inet6" | "json");
            return push_text(insert, if is_text { "" } else { "_binary" }, bytes, column.kind == "json");
        }
        Value::Float(number) => format!("'{:e}'", f64::from(*number)),
        Value::Double(number) => format!("'{number:e}'"),
        other => other.as_sql(false),
    };
    insert.extend_from_slice(text.as_bytes());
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
