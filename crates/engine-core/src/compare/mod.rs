//! Compares the contents of a database's copies while clients write.
//!
//! | file | content |
//! |---|---|
//! | `comparison.rs` | the primary's side: asks all copies, and reads again what differs |
//! | `walk.rs` | goes through the tables of all copies part by part, at a pace and from a cursor |
//! | `suspected_differences.rs` | the differences that remain after repeated readings, and the vote on them |
//! | `remote.rs` | the questions to a standby, and its answers |
//!
//! The primary reads a part of the data. Each standby reads the same part once it has applied the log that
//! the primary had written by then. Nobody waits for the comparison, so the two readings show different
//! moments, and a difference between them is only a suspicion. Both sides read such a part again, several
//! times. A change that is still on its way through the log would show: it makes the two sides equal, or it
//! changes one of them. Content that does not change on either side and still differs is therefore a real
//! difference, which no log will ever repair.

mod comparison;
mod remote;
mod suspected_differences;
#[cfg(test)]
mod tests;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use async_trait::async_trait;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::EngineError;

pub use comparison::Comparison;
pub use remote::{RemoteReader, serve};

/// The maximum number of parts that are read together.
const BATCH_PARTS: usize = 256;

/// The content of one copy, for a part of the data.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Content {
    /// The number of bytes that were read.
    pub bytes: u64,
    /// The rows, pages or objects. The key identifies the entry, and the value is a hash of its content.
    pub entries: BTreeMap<u64, u64>,
    /// The names of the entries for people, if known. In a table, they say what is wrong with the entry.
    pub names: BTreeMap<u64, String>,
    /// The entries that the log has overwritten as a whole since the first [`Reader::flush`]. They are equal
    /// on all copies, whatever their files show now.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub overwritten: BTreeSet<u64>,
    /// The entries that often differ until the next [`Reader::flush`]. They wait for one that many share.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unflushed: BTreeSet<u64>,
}

impl Content {
    /// The entry in the first part of a table that stands for the table's definition, not for rows.
    pub const DEFINITION: u64 = 0;
    /// The entry of a part that can't be read, because it is damaged, is missing or is another table. An
    /// error that may pass, such as a lock, must never be shown like this: it would get the copy rebuilt.
    pub const UNREADABLE: u64 = 1;

    fn is_unreadable(&self) -> bool {
        self.entries.contains_key(&Self::UNREADABLE)
    }

    /// Adds to an entry. The order of the calls does not matter.
    pub fn add(&mut self, entry: u64, what: u64) {
        let there = self.entries.entry(entry).or_default();
        *there = there.wrapping_add(what);
    }

    /// A single hash over all entries.
    fn sum(&self) -> u64 {
        let one = |(entry, what): (&u64, &u64)| {
            let [a, b] = [entry.to_le_bytes(), what.to_le_bytes()];
            xxh3_64(&[a, b].concat())
        };
        self.entries.iter().map(one).fold(0, u64::wrapping_add)
    }
}

/// A table that can be compared.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ComparedTable<P> {
    /// The name of the table, for people.
    pub name: String,
    /// The approximate size of the rows, in bytes.
    pub bytes: u64,
    /// The part that contains the whole table.
    pub whole: P,
}

/// The result of reading the beginning of a part.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartRead<P> {
    /// The beginning was read, or was found to be [`Content::UNREADABLE`].
    Read {
        /// The part that was read.
        part: P,
        /// The content of that part.
        content: Content,
        /// The part that comes after it, if there is more to read.
        rest: Option<P>,
    },
    /// The table no longer exists.
    Dropped,
    /// The table can't be read in parts, or can't be read now, for this reason.
    NotRead(String),
}

/// Reads the content of one copy.
#[async_trait]
pub trait Reader: Send {
    /// A part of a table, in the form that the nodes send to each other.
    type Part: Serialize + DeserializeOwned + Clone + fmt::Debug + Send + Sync + 'static;

    /// Whether the copies are equal page for page, and the reader reads their files. Such copies can differ
    /// only by damage.
    const IS_PHYSICAL: bool = false;

    /// The version of the database, and of the way to read it. Only copies with the same one are compared.
    async fn version(&mut self) -> Result<String, EngineError>;

    /// The offset that the log has reached: on a primary the written log, on a standby the applied log.
    async fn log_position(&mut self) -> Result<u64, EngineError>;

    /// On a primary: returns once everything can be read that a standby at the offset `place` may have.
    /// Standbys have a commit before the primary acknowledges it.
    async fn wait_until_readable(&mut self, place: u64) -> Result<(), EngineError>;

    /// Everything except rows: databases, tables, routines, accounts.
    async fn objects(&mut self) -> Result<Content, EngineError>;

    /// The tables whose rows are compared.
    async fn tables(&mut self) -> Result<Vec<ComparedTable<Self::Part>>, EngineError>;

    /// Reads the beginning of a part, as much as is read at once.
    async fn read_first(&mut self, part: Self::Part) -> Result<PartRead<Self::Part>, EngineError>;

    /// Reads a whole part that was read on the primary before.
    async fn rows(&mut self, part: &Self::Part) -> Result<Content, EngineError>;

    /// Reads several parts. `None`: the part can't be read now.
    async fn rows_of_each(&mut self, parts: &[Self::Part]) -> Vec<Option<Content>> {
        let mut contents = Vec::new();
        for part in parts {
            contents.push(self.rows(part).await.ok());
        }
        contents
    }

    /// What [`read_first`](Self::read_first) would read, its bytes, and the rest, if this is known without
    /// reading. Many such beginnings are then read together.
    fn split(_part: &Self::Part) -> Option<(Self::Part, u64, Option<Self::Part>)> {
        None
    }

    /// What identifies a table on all copies. The tables are read in this order.
    fn item(table: &ComparedTable<Self::Part>) -> String {
        table.name.clone()
    }

    /// What people call a table.
    fn label(table: &ComparedTable<Self::Part>) -> String {
        table_label(&table.name)
    }

    /// The part with which to go on in a table that is listed as `whole` now, and of which an earlier
    /// comparison has left `rest`.
    fn resume(_whole: &Self::Part, rest: Self::Part) -> Self::Part {
        rest
    }

    /// For physical copies: makes the database write its changes to the files. Returns the offset in the log
    /// before which the files have all changes.
    async fn flush(&mut self) -> Result<u64, EngineError> {
        Ok(0)
    }

    /// Whether the database has reported damage that only a comparison can confirm.
    fn is_doubted(&self) -> bool {
        false
    }
}

/// The name of a table among all objects.
pub fn table_label(name: &str) -> String {
    format!("table {name}")
}
