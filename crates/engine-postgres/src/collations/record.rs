//! The order in which the indexes are sorted. It is a setting of the role `trine`: so it is in the WAL before
//! any entry in that order, one session can read it for all databases, and pg_upgrade keeps it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trine_engine_core::EngineError;
use trine_engine_core::common::quoting::postgres::literal;

use crate::session::PgSession;

const READ: &str = "select not pg_is_in_recovery(), (select substr(c, 18) from pg_db_role_setting, \
    unnest(setconfig) c where setdatabase = 0 and setrole = to_regrole('trine') \
    and starts_with(c, 'trine.collations='))";

/// In `used.sql` and `indexes.sql`, the number for how text search folds case. Only a new major version
/// changes that.
const TEXT_SEARCH: u32 = 1;

/// A collation that a database uses.
#[derive(Clone, Debug)]
pub(super) struct Collation {
    pub(super) oid: u32,
    /// Its provider, locale and encoding, which mean the same in each database.
    pub(super) name: String,
    /// The library's version, and a checksum of how it sorts a sample. Neither is enough: C.UTF-8 has no
    /// version, distributions patch their locales, and the sample lacks most strings.
    pub(super) order: String,
    /// Whether the version that PostgreSQL has recorded is that of the library. `None`: it records none.
    pub(super) is_current: Option<bool>,
    /// The statement that ends PostgreSQL's warnings about another version.
    pub(super) refresh: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "CollationRecord")]
pub(super) struct Record {
    /// The order of each collation.
    pub(super) orders: BTreeMap<String, String>,
    /// For a database, the collations whose indexes may not be in that order yet. An empty list stands for
    /// all of them: nobody could log in to the database.
    pub(super) unchecked: BTreeMap<String, Vec<String>>,
    /// Whether the data comes from another server, so that nothing is known about other collations.
    pub(super) is_foreign: bool,
    /// Whether text search has folded case by the C library, also in databases that no survey has seen yet.
    pub(super) folds_by_libc: bool,
}

impl Record {
    /// Also returns whether the database is a primary.
    pub(super) async fn read(session: &PgSession) -> Result<(Self, bool), EngineError> {
        let row = session.client.query_typed_one(READ, &[]).await;
        let row = row.map_err(EngineError::sql("report the order of its indexes"))?;
        let text = row.try_get::<_, Option<&str>>(1).ok();
        let record = text.and_then(|text| serde_json::from_str(text.unwrap_or("{}")).ok());
        Ok((record.unwrap_or(Self { is_foreign: true, ..Self::default() }), row.get(0)))
    }

    pub(super) fn statement(&self) -> String {
        let text = literal(&serde_json::to_string(self).unwrap_or_default());
        format!("alter role trine set trine.collations = {text}")
    }

    /// Whether the indexes with this collation may be in another order than this run sorts in.
    pub(super) fn doubts(&self, database: &str, used: &Collation, has_recorded: bool) -> bool {
        self.unchecked.get(database).is_some_and(|of| of.is_empty() || of.contains(&used.name))
            || match self.orders.get(&used.name) {
                Some(order) => *order != used.order,
                None if used.oid == TEXT_SEARCH => self.folds_by_libc && used.order != "libc",
                None => self.is_foreign || !(has_recorded || used.is_current == Some(true)),
            }
    }
}

/// The statement that marks the data of another server. `orders`: what is known of its collations.
#[must_use]
pub fn record_foreign_data(orders: BTreeMap<String, String>) -> String {
    Record { orders, is_foreign: true, ..Record::default() }.statement()
}
