//! How a table is read: in the order of which key, and each column in which form.

use serde::{Deserialize, Serialize};
use trine_engine_core::EngineError;

use crate::session::{MysqlSession, column, literal};

/// What the errors call the work of this folder.
pub(super) const ACTION: &str = "read the data for the comparison";

/// A table's columns.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    /// The key in whose order the table is read: its name and its columns. `None`: the table has no suitable
    /// key.
    pub(super) key: Option<(String, Vec<Key>)>,
    /// The columns that are not in the key.
    pub(super) columns: Vec<Column>,
}

/// A column of the key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) kind: KeyType,
}

/// How a value of a key column is written in a statement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyType {
    /// As digits.
    Number,
    /// In quotes: a time, a UUID, an address.
    Word,
    /// As bytes.
    Bytes,
    /// As bytes of this character set.
    Text(String),
}

/// A column that is not in the key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) form: ColumnForm,
}

/// How a column's values are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ColumnForm {
    /// As they are.
    Plain,
    /// With all digits.
    Float,
    /// As a hash: a value may be larger than the agent's memory.
    Long,
}

/// Reads a table's layout from the database. `None`: the table no longer exists.
pub(super) async fn read_layout(
    session: &mut MysqlSession,
    schema: &str,
    table: &str,
) -> Result<Option<Layout>, EngineError> {
    let of = format!("table_schema = {} and table_name = {}", literal(schema), literal(table));
    let text = |row: &mysql_async::Row, at: usize| column::<String>(row, at).unwrap_or_default();
    // Virtual columns are left out, because they are computed when they are read. So are the `ROW START` and
    // `ROW END` columns of a system-versioned table, which the database fills in itself.
    let columns = format!(
        "select column_name, data_type, character_set_name from information_schema.columns where {of} and \
         extra not like '%VIRTUAL%' and coalesce(generation_expression, '') not in ('ROW START', 'ROW END') \
         order by ordinal_position"
    );
    let columns: Vec<(String, String, String)> =
        session.rows(ACTION, &columns).await?.iter().map(|r| (text(r, 0), text(r, 1), text(r, 2))).collect();
    if columns.is_empty() {
        return Ok(None);
    }
    // A key is not suitable if it has only the beginning of a column, or a column that may be null: the next
    // row can't be found by such a key.
    let keys = format!(
        "select index_name, column_name, coalesce(sub_part, 0) > 0 or nullable = 'YES' from \
         information_schema.statistics where {of} and non_unique = 0 order by index_name <> 'PRIMARY', \
         index_name, seq_in_index"
    );
    let mut keys: Vec<(String, Option<Vec<Key>>)> = {
        let mut all: Vec<(String, Option<Vec<Key>>)> = Vec::new();
        for row in session.rows(ACTION, &keys).await? {
            let (index, name) = (text(&row, 0), text(&row, 1));
            let kind =
                columns.iter().find(|(n, ..)| n.eq_ignore_ascii_case(&name)).and_then(|(_, t, c)| kind(t, c));
            let key = kind.filter(|_| column::<u64>(&row, 2) == Some(0)).map(|kind| Key { name, kind });
            match all.last_mut().filter(|(last, _)| *last == index) {
                Some((_, columns)) => {
                    *columns = columns.take().zip(key).map(|(mut columns, key)| {
                        columns.push(key);
                        columns
                    });
                }
                None => all.push((index, key.map(|key| vec![key]))),
            }
        }
        all
    };
    let key = keys.iter_mut().find_map(|(index, columns)| Some((index.clone(), columns.take()?)));
    let in_key =
        |name: &str| key.iter().flat_map(|(_, keys)| keys).any(|k| k.name.eq_ignore_ascii_case(name));
    let columns = columns.iter().filter(|(name, ..)| !in_key(name));
    let columns = columns.map(|(name, kind, _)| Column { name: name.clone(), form: form(kind) }).collect();
    Ok(Some(Layout { key, columns }))
}

/// Returns how a key column of this type is written. `None`: rows can't be read in the order of such a
/// column.
fn kind(data_type: &str, character_set: &str) -> Option<KeyType> {
    match data_type.to_ascii_lowercase().as_str() {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => Some(KeyType::Number),
        "date" | "datetime" | "timestamp" | "time" | "uuid" | "inet4" | "inet6" => Some(KeyType::Word),
        "binary" | "varbinary" => Some(KeyType::Bytes),
        "char" | "varchar" => Some(KeyType::Text(character_set.to_owned())),
        _ => None,
    }
}

fn form(data_type: &str) -> ColumnForm {
    match data_type.to_ascii_lowercase().as_str() {
        "float" | "double" => ColumnForm::Float,
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" | "date"
        | "datetime" | "timestamp" | "time" | "uuid" | "inet4" | "inet6" | "binary" | "varbinary"
        | "char" | "varchar" | "enum" | "set" | "bit" => ColumnForm::Plain,
        _ => ColumnForm::Long,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_no_order_of_its_own_is_no_key() {
        assert_eq!(kind("BIGINT", ""), Some(KeyType::Number));
        assert_eq!(kind("varchar", "latin1"), Some(KeyType::Text("latin1".into())));
        // The values of an `enum` are sorted as numbers, but written as text.
        assert_eq!((kind("enum", "latin1"), kind("double", "")), (None, None));
        assert_eq!(
            (form("enum"), form("float"), form("json"), form("geometry")),
            (ColumnForm::Plain, ColumnForm::Float, ColumnForm::Long, ColumnForm::Long)
        );
    }
}
