//! How a table and its indexes are read: in the order of which key, and each column in which form.

use serde::{Deserialize, Serialize};
use trine_engine_core::EngineError;

use crate::session::{MysqlSession, column, literal, quoted};

/// What the errors call the work of this folder.
pub(super) const ACTION: &str = "read the data for the comparison";

/// A table's columns.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    /// The index that is read: its name, and the columns that give its order. `None`, or no columns: there is
    /// no suitable order, and everything is read at once.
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
    /// Like the inner type, or NULL.
    Nullable(Box<KeyType>),
    /// Like the inner type, in descending order.
    Descending(Box<KeyType>),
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

/// An index, as the database lists it.
struct Index {
    name: String,
    is_unique: bool,
    columns: Vec<IndexColumn>,
}

struct IndexColumn {
    /// `None`: the index has only a prefix of the column, or an expression.
    whole: Option<(Column, Option<KeyType>)>,
    is_nullable: bool,
    is_descending: bool,
}

impl Index {
    /// The key that reads each row once, if the index is one. The next row can't be found after a NULL.
    fn row_key(&self) -> Option<Vec<Key>> {
        let key = |column: &IndexColumn| {
            let (Column { name, .. }, kind) = column.whole.clone().filter(|_| !column.is_nullable)?;
            Some(Key { name, kind: kind? })
        };
        self.columns.iter().map(key).collect::<Option<_>>().filter(|_| self.is_unique)
    }

    /// How the entries of this index are read, and nothing else, so that the rows are not looked at. InnoDB
    /// adds the columns of its `clustered` index to each entry, and sorts by them, too.
    fn layout(&self, clustered: Option<&Self>) -> Layout {
        let name = |column: &IndexColumn| column.whole.as_ref().map(|(column, _)| column.name.clone());
        let is_new = |added: &&IndexColumn| {
            name(added).is_none() || !self.columns.iter().any(|c| name(c) == name(added))
        };
        let added = clustered.iter().flat_map(|index| &index.columns).filter(is_new);
        let all: Vec<&IndexColumn> = self.columns.iter().chain(added).collect();
        let ordered = match self.row_key() {
            Some(key) => key.len(),
            None => clustered.map_or(0, |_| all.len()),
        };
        let key: Vec<Key> =
            all.iter().take(ordered).map(|c| c.key()).collect::<Option<_>>().unwrap_or_default();
        let columns = all.iter().skip(key.len()).filter_map(|c| Some(c.whole.clone()?.0)).collect();
        Layout { key: Some((self.name.clone(), key)), columns }
    }
}

impl IndexColumn {
    fn key(&self) -> Option<Key> {
        let (Column { name, .. }, kind) = self.whole.clone()?;
        let kind = if self.is_nullable { KeyType::Nullable(kind?.into()) } else { kind? };
        Some(Key { name, kind: if self.is_descending { KeyType::Descending(kind.into()) } else { kind } })
    }
}

/// Reads from the database how a table is read: first its rows, then each further index. Empty: the table no
/// longer exists.
pub(super) async fn read_layouts(
    session: &mut MysqlSession,
    schema: &str,
    table: &str,
    is_innodb: bool,
) -> Result<Vec<Layout>, EngineError> {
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
        return Ok(Vec::new());
    }
    let mut indexes: Vec<Index> = Vec::new();
    for row in session.rows(ACTION, &format!("show index from {}.{}", quoted(schema), quoted(table))).await? {
        let text = |name: &str| column::<String>(&row, name).unwrap_or_default();
        // No statement can read the others in their order.
        if text("Index_type") != "BTREE" || text("Visible") == "NO" || text("Ignored") == "YES" {
            continue;
        }
        let found = columns.iter().find(|(name, ..)| name.eq_ignore_ascii_case(&text("Column_name")));
        let whole = found.filter(|_| text("Sub_part").is_empty()).map(|(name, data_type, character_set)| {
            (Column { name: name.clone(), form: form(data_type) }, kind(data_type, character_set))
        });
        let one = IndexColumn {
            whole,
            is_nullable: text("Null") == "YES",
            is_descending: text("Collation") == "D",
        };
        match indexes.last_mut().filter(|index| index.name == text("Key_name")) {
            Some(index) => index.columns.push(one),
            None => indexes.push(Index {
                name: text("Key_name"),
                is_unique: text("Non_unique") == "0",
                columns: vec![one],
            }),
        }
    }
    let key = indexes.iter().find_map(|index| Some((index.name.clone(), index.row_key()?)));
    let clustered =
        indexes.first().filter(|first| is_innodb && (first.name == "PRIMARY" || first.row_key().is_some()));
    let is_read = |index: &&Index| key.as_ref().is_some_and(|(name, _)| *name == index.name);
    let mut all: Vec<Layout> = indexes.iter().filter(|i| !is_read(i)).map(|i| i.layout(clustered)).collect();
    // An index that is too large to read at once ends the table.
    all.sort_by_key(|layout| layout.key.as_ref().is_some_and(|(_, key)| key.is_empty()));
    let in_key =
        |name: &str| key.iter().flat_map(|(_, keys)| keys).any(|k| k.name.eq_ignore_ascii_case(name));
    let columns = columns.iter().filter(|(name, ..)| !in_key(name));
    let columns = columns.map(|(name, kind, _)| Column { name: name.clone(), form: form(kind) }).collect();
    all.insert(0, Layout { key, columns });
    Ok(all)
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
