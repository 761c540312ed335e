//! Compares the contents of a database's copies while clients write.
//!
//! | file | content |
//! |---|---|
//! | `comparison.rs` | the primary's side: compares part by part, and reads again what differs |
//! | `suspected_differences.rs` | the differences that remain after repeated readings |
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

use std::collections::BTreeMap;
use std::fmt;

use async_trait::async_trait;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::EngineError;

pub use comparison::Comparison;
pub use remote::{RemoteReader, serve};

/// The content of one copy, for a part of the data.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Content {
    /// The number of bytes that were read.
    pub bytes: u64,
    /// The rows, pages or objects. The key identifies the entry, and the value is a hash of its content.
    pub entries: BTreeMap<u64, u64>,
    /// The names of the entries for people, if known.
    pub names: BTreeMap<u64, String>,
}

impl Content {
    /// The entry in the first part of a table that stands for the table's definition, not for rows.
    pub const DEFINITION: u64 = 0;
    /// The only entry when the table can't be read at all, because it is missing or is another table.
    pub const UNREADABLE: u64 = 1;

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
#[derive(Clone, Debug)]
pub struct ComparedTable<P> {
    /// The name of the table, for people.
    pub name: String,
    /// The approximate size of the rows, in bytes.
    pub bytes: u64,
    /// The part that contains the whole table.
    pub whole: P,
}

/// The result of reading the beginning of a part.
#[derive(Debug)]
pub enum PartRead<P> {
    /// The beginning was read.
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

    /// The version of the database. The way in which the database shows the same data may depend on it.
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
}

/// The name of a table among all objects.
pub fn table_label(name: &str) -> String {
    format!("table {name}")
}
