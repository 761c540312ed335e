//! A part of a table, and the statement that reads it.

use serde::{Deserialize, Serialize};

use super::layout::{Column, ColumnForm, Key, KeyType, Layout};
use crate::session::quoted;

/// The values of a key's columns. `None` is NULL.
pub(super) type KeyValues = Vec<Option<Vec<u8>>>;

/// A table, or its rows or the entries of an index between two keys. Another node sends the part, so none of
/// its values is put into a statement unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct RowRange {
    schema: String,
    table: String,
    /// The approximate size of the table, in bytes.
    bytes: u64,
    /// How many rows are read at once.
    at_once: u64,
    #[serde(default)]
    is_innodb: bool,
    layout: Option<Layout>,
    /// The indexes that are read after this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    further: Vec<Layout>,
    /// The last key before the part. `None`: the part begins with the table.
    after: Option<KeyValues>,
    /// The last key of the part. `None`: the part ends with the table.
    up_to: Option<KeyValues>,
}

impl RowRange {
    pub(super) const fn whole(
        schema: String,
        table: String,
        bytes: u64,
        at_once: u64,
        is_innodb: bool,
    ) -> Self {
        Self {
            schema,
            table,
            bytes,
            at_once,
            is_innodb,
            layout: None,
            further: Vec::new(),
            after: None,
            up_to: None,
        }
    }

    pub(super) fn schema(&self) -> &str {
        &self.schema
    }

    pub(super) fn table(&self) -> &str {
        &self.table
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) const fn at_once(&self) -> u64 {
        self.at_once
    }

    pub(super) const fn has_layout(&self) -> bool {
        self.layout.is_some()
    }

    pub(super) const fn is_innodb(&self) -> bool {
        self.is_innodb
    }

    /// Makes the part begin with the first of these layouts. `None`: there is none.
    pub(super) fn with_layouts(self, mut further: Vec<Layout>) -> Option<Self> {
        let layout = (!further.is_empty()).then(|| further.remove(0))?;
        Some(Self { layout: Some(layout), further, after: None, up_to: None, ..self })
    }

    /// Returns the part up to `key`, and the rest of the table. `None`: up to the end of the present index,
    /// after which `at_once` entries of the next one are read at once.
    pub(super) fn split(mut self, key: Option<KeyValues>, at_once: u64) -> (Self, Option<Self>) {
        let further = std::mem::take(&mut self.further);
        let rest = match key.clone() {
            None => Self { at_once, ..self.clone() }.with_layouts(further),
            after => Some(Self { after, further, ..self.clone() }),
        };
        (Self { up_to: key, ..self }, rest)
    }

    /// Returns the index that is read, if one is named.
    pub(super) fn index(&self) -> Option<&str> {
        Some(&self.layout.as_ref()?.key.as_ref()?.0)
    }

    /// Returns whether the part begins with the table.
    pub(super) const fn is_first(&self) -> bool {
        self.after.is_none()
    }

    fn key(&self) -> &[Key] {
        self.layout.as_ref().and_then(|l| l.key.as_ref()).map_or(&[], |(_, key)| key)
    }

    fn columns(&self) -> &[Column] {
        self.layout.as_ref().map_or(&[], |l| &l.columns)
    }

    /// Returns whether the table is read as a whole, because it has no suitable key.
    pub(super) fn is_whole(&self) -> bool {
        self.key().is_empty()
    }

    /// Returns how many of the first columns belong to the key.
    pub(super) fn keys(&self) -> usize {
        self.key().len()
    }

    /// Returns the table's name for a statement.
    pub(super) fn name(&self) -> String {
        format!("{}.{}", quoted(&self.schema), quoted(&self.table))
    }

    /// Returns the statement that reads at most `max_rows` rows of the part, or all rows if there is no key.
    pub(super) fn statement(&self, max_rows: u64) -> String {
        let keys = self.key().iter().map(|key| quoted(&key.name));
        let columns = self.columns().iter().map(|column| {
            let name = quoted(&column.name);
            match column.form {
                ColumnForm::Plain => name,
                ColumnForm::Float => format!("{name} + 0e0"),
                ColumnForm::Long => format!("sha2({name}, 256)"),
            }
        });
        let all: Vec<String> = keys.chain(columns).collect();
        let all = if all.is_empty() { "1".to_owned() } else { all.join(", ") };
        let mut text = format!("select {all} from {}", self.name());
        let Some((index, key)) = self.layout.as_ref().and_then(|l| l.key.as_ref()) else { return text };
        text += &format!(" force index ({})", quoted(index));
        if key.is_empty() {
            return text;
        }
        let from = self.after.as_ref().map(|after| key_bound(key, after, true));
        let to = self.up_to.as_ref().map(|up_to| key_bound(key, up_to, false));
        let bounds: Vec<String> = from.into_iter().chain(to).collect();
        if !bounds.is_empty() {
            text += &format!(" where {}", bounds.join(" and "));
        }
        let order = key.iter().map(|key| match key.kind {
            KeyType::Descending(_) => quoted(&key.name) + " desc",
            _ => quoted(&key.name),
        });
        text + &format!(" order by {} limit {max_rows}", order.collect::<Vec<_>>().join(", "))
    }
}

/// Returns the condition for the rows after a key, or up to it, such as `(a > 1 or (a = 1 and b > 2))`. The
/// databases use no index for `(a, b) > (1, 2)`.
fn key_bound(key: &[Key], values: &[Option<Vec<u8>>], is_after: bool) -> String {
    let (mut same, mut cases) = (String::new(), Vec::new());
    for (at, (column, value)) in key.iter().zip(values).enumerate() {
        let (name, value) = (quoted(&column.name), value.as_ref().map(|v| sql_literal(&column.kind, v)));
        let (kind, is_greater) = match &column.kind {
            KeyType::Descending(kind) => (&**kind, !is_after),
            kind => (kind, is_after),
        };
        let or_equal = if !is_after && at + 1 == key.len() { "=" } else { "" };
        // NULL is less than every value.
        let beyond = match (&value, is_greater, or_equal) {
            (Some(value), true, _) => format!("{name} >{or_equal} {value}"),
            (Some(value), false, _) if matches!(kind, KeyType::Nullable(_)) => {
                format!("({name} <{or_equal} {value} or {name} is null)")
            }
            (Some(value), false, _) => format!("{name} <{or_equal} {value}"),
            (None, true, "") => format!("{name} is not null"),
            (None, true, _) => "true".to_owned(),
            (None, false, "") => "false".to_owned(),
            (None, false, _) => format!("{name} is null"),
        };
        cases.push(format!("({same}{beyond})"));
        same += &value.map_or(format!("{name} is null and "), |value| format!("{name} = {value} and "));
    }
    format!("({})", cases.join(" or "))
}

/// Returns a value as an SQL literal. No value can break out of the literal.
fn sql_literal(kind: &KeyType, value: &[u8]) -> String {
    let only = |allowed: &dyn Fn(char) -> bool| -> String {
        value.iter().map(|b| char::from(*b)).filter(|c| allowed(*c)).collect()
    };
    match kind {
        KeyType::Number => {
            let sign = if value.first() == Some(&b'-') { "-" } else { "" };
            format!("{sign}0{}", only(&|c| c.is_ascii_digit() || c == '.'))
        }
        KeyType::Word => format!("'{}'", only(&|c| c.is_ascii_alphanumeric() || "-.: ".contains(c))),
        KeyType::Nullable(kind) | KeyType::Descending(kind) => sql_literal(kind, value),
        KeyType::Bytes => format!("x'{}'", hex::encode(value)),
        KeyType::Text(set) => {
            let set: String = set.chars().filter(char::is_ascii_alphanumeric).collect();
            format!("_{set} x'{}'", hex::encode(value))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(key: &[(&str, KeyType)]) -> RowRange {
        let part = RowRange::whole("app".into(), "a`b".into(), 0, 100, true);
        let key: Vec<Key> =
            key.iter().map(|(name, kind)| Key { name: (*name).into(), kind: kind.clone() }).collect();
        let columns = [("x", ColumnForm::Plain), ("f", ColumnForm::Float), ("l", ColumnForm::Long)];
        let columns = columns.map(|(name, form)| Column { name: name.into(), form }).into();
        let key = (!key.is_empty()).then(|| ("PRIMARY".to_owned(), key));
        part.with_layouts(vec![Layout { key, columns }]).unwrap()
    }

    #[test]
    fn a_part_is_between_two_keys() {
        let part = part(&[("a", KeyType::Number), ("b", KeyType::Text("utf8mb4".into()))]);
        let all = "select `a`, `b`, `x`, `f` + 0e0, sha2(`l`, 256) from `app`.`a``b` force index (`PRIMARY`)";
        assert_eq!(part.statement(100), format!("{all} order by `a`, `b` limit 100"));
        let key = |a: &str, b: &str| Some(vec![Some(a.into()), Some(b.into())]);
        let between = part.split(key("1", "x"), 9).1.unwrap().split(key("7", "'"), 9).0;
        let after = "((`a` > 01) or (`a` = 01 and `b` > _utf8mb4 x'78'))";
        let up_to = "((`a` < 07) or (`a` = 07 and `b` <= _utf8mb4 x'27'))";
        assert_eq!(
            between.statement(400),
            format!("{all} where {after} and {up_to} order by `a`, `b` limit 400")
        );
        assert!(!between.is_first() && !between.is_whole());
    }

    #[test]
    fn without_a_key_it_is_read_as_a_whole() {
        let part = part(&[]);
        assert!(part.is_whole() && part.is_first());
        assert_eq!(part.statement(100), "select `x`, `f` + 0e0, sha2(`l`, 256) from `app`.`a``b`");
    }

    /// Another node may send anything.
    #[test]
    fn no_value_gets_out_of_its_literal() {
        let evil = b"1 or sleep(9) -- ' \\";
        assert_eq!(sql_literal(&KeyType::Number, evil), "019");
        assert_eq!(
            (sql_literal(&KeyType::Number, b""), sql_literal(&KeyType::Number, b"-1.5-")),
            ("0".into(), "-01.5".into())
        );
        assert_eq!(sql_literal(&KeyType::Word, evil), "'1 or sleep9 --  '");
        assert_eq!(sql_literal(&KeyType::Text("a' x".into()), b"'"), "_ax x'27'");
        assert_eq!(sql_literal(&KeyType::Bytes, b"'"), "x'27'");
    }
}
