//! The statements that make a placeholder equal to the donor's table. Each value must come out exactly as it
//! is stored, because the applier finds rows by their values.

use trine_engine_core::EngineError;

use super::ACTION;
use super::placeholder::{Definition, Table};
use crate::session::{MysqlSession, column, quoted};

/// A statement of this many bytes gets no further row.
const STATEMENT_BYTES: usize = 256 << 10;

/// Reads a table that the session has locked. The last statement removes the marks.
pub(super) async fn statements(
    session: &mut MysqlSession,
    table: &Table,
    definition: &Definition,
) -> Result<Vec<String>, EngineError> {
    let unreadable = || EngineError::Unreadable { action: ACTION };
    let (name, condition) = (table.quoted(), table.condition());
    // A session can create a table that is larger than the global limit. And a table that is full here must
    // fit there, although memory is taken in blocks.
    let asked = format!(
        "select cast(greatest(@@global.max_heap_table_size, 2 * (data_length + index_length)) as unsigned), \
         coalesce(auto_increment, 0) from information_schema.tables where {condition}"
    );
    let row = session.row(ACTION, &asked).await?;
    let (limit, next): (u64, u64) =
        row.and_then(|r| column(&r, 0).zip(column(&r, 1))).ok_or_else(unreadable)?;
    let asked = format!(
        "select column_name, data_type from information_schema.columns where {condition} \
         and coalesce(generation_expression, '') = '' order by ordinal_position"
    );
    let (mut names, mut values) = (Vec::new(), Vec::new());
    for row in session.rows(ACTION, &asked).await? {
        let (name, kind): (String, String) = column(&row, 0).zip(column(&row, 1)).ok_or_else(unreadable)?;
        values.push(format!("coalesce({}, 'null')", as_literal(&quoted(&name), &kind)));
        names.push(quoted(&name));
    }
    let mut all = vec![
        format!("set session max_heap_table_size = {limit}"),
        format!("truncate table {name}"),
        format!("alter table {name} engine = {}", definition.engine),
    ];
    let (mut inserts, mut is_complete) = (Vec::<String>::new(), true);
    let asked = format!("select concat('(', concat_ws(',', {}), ')') from {name}", values.join(", "));
    let read =
        session.for_each_row(ACTION, &asked, |row| match (column::<String>(&row, 0), inserts.last_mut()) {
            (None, _) => is_complete = false,
            (Some(row), Some(last)) if last.len() < STATEMENT_BYTES => last.extend([",", &row]),
            (Some(row), _) => inserts.push(format!("insert into {name} ({}) values {row}", names.join(", "))),
        });
    read.await?;
    all.append(&mut inserts);
    all.push(format!("alter table {name} auto_increment = {next}, {}", definition.unmarked()));
    is_complete.then_some(all).ok_or_else(unreadable)
}

/// Returns the expression that writes a column of this type as a literal.
fn as_literal(name: &str, kind: &str) -> String {
    match kind {
        // The text of a `float` has only six digits. MySQL also shortens that of a `double`, except in JSON.
        "float" | "double" => format!("concat(json_extract(json_array(cast({name} as double)), '$[0]'))"),
        "bit" | "enum" | "set" | "year" => format!("concat(cast({name} as unsigned))"),
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => format!("concat({name})"),
        "date" | "time" | "datetime" | "timestamp" | "uuid" | "inet4" | "inet6" => {
            format!("concat('''', {name}, '''')")
        }
        "json" => format!("concat('_utf8mb4 x''', hex({name}), '''')"),
        _ => format!("concat('x''', hex({name}), '''')"),
    }
}
