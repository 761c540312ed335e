//! What a server has besides rows, and how two servers differ in it.

use std::collections::{BTreeMap, BTreeSet};

use super::rows::Table;
use crate::memo::digest;
use crate::server::Row;

/// The column with a text that the server writes from a parsed form. A dump or another version may change
/// this text, so the pairs of texts that the first copy has made count as equal.
const DEFINITION: &str = "definition";
/// The column with the name of the table that an object is a part of.
const PARENT: &str = "parent";
/// The values of a column with one of these words in its name are not shown.
const SECRET: [&str; 5] = ["password", "secret", "authentication", "conninfo", "options"];

/// The objects of one kind, by their names. The error says why they can't be read.
pub(crate) type Section = Result<BTreeMap<String, Row>, String>;

/// What is wrong, by the name of the object.
pub(crate) type Differences = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct Catalog {
    /// By the database, which is empty for the whole server, and the kind.
    pub(crate) sections: BTreeMap<(String, &'static str), Section>,
    pub(crate) tables: Vec<Table>,
    /// What keeps the move from seeing or getting everything.
    pub(crate) obstacles: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// The kinds and queries in a file, in which each query comes after a line `--- KIND`.
pub(crate) fn queries(file: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    file.split("\n--- ").skip(1).filter_map(|part| part.split_once('\n'))
}

impl Catalog {
    /// The first column of each row is the object's name.
    pub(crate) fn add(&mut self, database: &str, kind: &'static str, rows: Result<Vec<Row>, String>) {
        let section = rows.map(|rows| rows.into_iter().map(|row| (row.text(0), row)).collect());
        self.sections.insert((database.to_owned(), kind), section);
    }

    /// An object of the whole server.
    pub(crate) fn get(&self, kind: &'static str, name: &str) -> Option<&Row> {
        self.sections.get(&(String::new(), kind))?.as_ref().ok()?.get(name)
    }

    pub(crate) fn retain(&mut self, kind: &'static str, mut keeps: impl FnMut(&str) -> bool) {
        if let Some(Ok(section)) = self.sections.get_mut(&(String::new(), kind)) {
            section.retain(|name, _| keeps(name));
        }
    }

    pub(crate) fn digest(&self, database: &str) -> u64 {
        digest(&self.sections.iter().filter(|((own, _), _)| own == database).collect::<Vec<_>>())
    }

    /// The pairs of [definitions](DEFINITION) that differ in a new copy.
    pub(crate) fn spellings(&self, copy: &Self) -> BTreeSet<u64> {
        let mut all = BTreeSet::new();
        for (key, section) in &self.sections {
            let (Ok(ours), Some(Ok(theirs))) = (section, copy.sections.get(key)) else { continue };
            let pairs = ours.iter().filter_map(|(name, row)| {
                Some((row.named(DEFINITION)?, theirs.get(name)?.named(DEFINITION)?))
            });
            all.extend(pairs.filter(|(a, b)| a != b).map(|pair| digest(&pair)));
        }
        all
    }

    /// `self` is the source's. Only the columns that both versions have are compared.
    pub(crate) fn differences(&self, copy: &Self, spellings: &BTreeSet<u64>) -> Differences {
        let mut all: Differences =
            self.obstacles.iter().map(|why| (format!("on the source, {why}"), String::new())).collect();
        for (key @ (database, kind), section) in &self.sections {
            let prefix = if database.is_empty() { String::new() } else { format!("{database}.") };
            let (ours, theirs) = match (section, copy.sections.get(key)) {
                (Ok(ours), Some(Ok(theirs))) => (ours, theirs),
                (Err(why), _) | (_, Some(Err(why))) => {
                    all.insert(format!("{kind} {prefix}*"), format!(" can't be read in {why}"));
                    continue;
                }
                // The database itself is missing.
                (_, None) => continue,
            };
            let lacks_parent = |other: &Self, row: &Row| {
                let tables =
                    other.sections.get(&(database.clone(), "table")).and_then(|all| all.as_ref().ok());
                let parent = row.named(PARENT).map(String::from_utf8_lossy);
                tables.zip(parent).is_some_and(|(tables, parent)| !tables.contains_key(&*parent))
            };
            for name in ours.keys().chain(theirs.keys().filter(|name| !ours.contains_key(*name))) {
                let text = match (ours.get(name), theirs.get(name)) {
                    (Some(row), None) if !lacks_parent(copy, row) => Some(" is missing".to_owned()),
                    (None, Some(row)) if !lacks_parent(self, row) => {
                        Some(" is only in the cluster".to_owned())
                    }
                    (Some(a), Some(b)) if a.values != b.values => unequal(kind, a, b, spellings),
                    _ => None,
                };
                all.extend(text.map(|text| (format!("{kind} {prefix}{name}"), text)));
            }
        }
        all
    }
}

fn unequal(kind: &str, a: &Row, b: &Row, spellings: &BTreeSet<u64>) -> Option<String> {
    if kind == "setting" {
        // Those of applications have a dot in their names, and may be secrets.
        let values = format!(" is '{}' on the source, and '{}' here", a.text(1), b.text(1));
        return Some(if a.text(0).contains('.') { " has another value".to_owned() } else { values });
    }
    let difference = |name: &String| {
        let (ours, theirs) = (a.named(name), b.named(name));
        let is_spelling =
            name == DEFINITION && ours.zip(theirs).is_some_and(|pair| spellings.contains(&digest(&pair)));
        let is_secret = SECRET.iter().any(|word| name.to_lowercase().contains(word));
        (b.names.contains(name) && ours != theirs && !is_spelling)
            .then(|| if is_secret { name.clone() } else { format!("{name} ({})", both(ours, theirs)) })
    };
    let all: Vec<String> = a.names.iter().filter_map(difference).collect();
    (!all.is_empty()).then(|| format!(" differs in {}", all.join(", ")))
}

/// Shows long values from just before the place where they part.
fn both(ours: Option<&[u8]>, theirs: Option<&[u8]>) -> String {
    const SHOWN: usize = 80;
    let [ours, theirs] = [ours, theirs].map(|value| value.map(String::from_utf8_lossy));
    let pair = ours.as_ref().zip(theirs.as_ref());
    let equal = pair.map_or(0, |(a, b)| a.chars().zip(b.chars()).take_while(|(a, b)| a == b).count());
    let from = equal.saturating_sub(SHOWN / 2);
    let [ours, theirs] = [ours, theirs].map(|value| {
        let Some(text) = value else { return "null".to_owned() };
        let [before, after] =
            [from > 0, text.chars().count() > from + SHOWN].map(|is_cut| if is_cut { "…" } else { "" });
        format!("'{before}{}{after}'", text.chars().skip(from).take(SHOWN).collect::<String>())
    });
    format!("{ours} on the source, {theirs} here").replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn views(rows: Result<&[[&str; 3]], &str>) -> Catalog {
        let names = ["name", DEFINITION, "owner"].map(String::from);
        let row =
            |row: &[&str; 3]| Row { names: names.clone().into(), values: row.map(|v| Some(v.into())).into() };
        let mut catalog = Catalog::default();
        catalog.add("d", "view", rows.map(|rows| rows.iter().map(row).collect()).map_err(String::from));
        catalog
    }

    #[test]
    fn only_the_spelling_of_the_first_copy_is_excused() {
        let source = views(Ok(&[["v", "select t.a", "x"]]));
        let spellings = source.spellings(&views(Ok(&[["v", "select a", "y"]])));
        let found = |copy| {
            source.differences(&views(copy), &spellings).into_iter().map(|(a, b)| a + &b).collect::<Vec<_>>()
        };
        assert_eq!(
            found(Ok(&[["v", "select a", "y"]])),
            ["view d.v differs in owner ('x' on the source, 'y' here)"]
        );
        assert_eq!(
            found(Ok(&[["v", "select b", "x"]])),
            ["view d.v differs in definition ('select t.a' on the source, 'select b' here)"]
        );
        assert_eq!(found(Ok(&[["w", "", ""]])), ["view d.v is missing", "view d.w is only in the cluster"]);
    }

    #[test]
    fn a_difference_shows_where_long_values_part_and_no_secret() {
        let row = |end: &str| Row {
            names: ["body", "Password"].map(String::from).into(),
            values: [format!("{}{end}", "é".repeat(500)), end.to_owned()].map(|v| Some(v.into())).into(),
        };
        let (found, kept) = (unequal("", &row("1"), &row("2"), &BTreeSet::new()), "é".repeat(40));
        assert_eq!(
            found.unwrap(),
            format!(" differs in body ('…{kept}1' on the source, '…{kept}2' here), Password")
        );
    }

    #[test]
    fn what_neither_side_can_read_is_not_equal() {
        assert_eq!(views(Err("denied")).differences(&views(Err("denied")), &BTreeSet::new()).len(), 1);
    }
}
