//! What a move remembers in the cluster's database, so that the next primary knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher as _};

use serde::{Deserialize, Serialize};
use trine_engine_core::common::quoting::{mysql, postgres};
use xxhash_rust::xxh3::Xxh3Default;

use crate::error::MoveResult;
use crate::server::{Driver, NO_SUCH_TABLE, Session};

/// If another build computes other digests, things only look changed, and are copied or listed.
pub(crate) fn digest(value: &impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Memo {
    /// The [order](trine_protocol::MoveOrders::copies) that the copy answers.
    pub(crate) copies: u64,
    /// What tells the source from another server at its address.
    pub(crate) identity: Option<String>,
    /// Whether the source was seen to lack something of the copy.
    pub(crate) is_stranded: bool,
    /// The accounts and events that were copied: the digest of each, and the statement that removes it.
    pub(crate) definitions: BTreeMap<String, (u64, String)>,
    /// See [`Catalog::spellings`](crate::compare::Catalog::spellings).
    pub(crate) spellings: BTreeSet<u64>,
    /// In PostgreSQL: the digest of each database's schema on the source, when the copy had the same.
    pub(crate) schemas: BTreeMap<String, u64>,
    /// In PostgreSQL: the number of a database on the source, and the end of its log, when a copy lost its
    /// slot.
    pub(crate) replaced: BTreeMap<String, [String; 2]>,
    /// In PostgreSQL: the logins that the source has allowed. Taking one away there is a part of the switch.
    pub(crate) logins: BTreeSet<String>,
    /// In PostgreSQL: whether each database has been read-only since the move first saw it.
    pub(crate) was_read_only: BTreeMap<String, bool>,
    /// In PostgreSQL: the errors of the restore of each database's schema.
    pub(crate) restore_errors: BTreeMap<String, BTreeSet<String>>,
    /// In MariaDB: whether a promotion may have made the sessions of the source read-only.
    pub(crate) has_closed_source: bool,
    /// The statements that are due after the promotion, each with its database.
    pub(crate) opening: Vec<(Option<String>, String)>,
}

impl Memo {
    pub(crate) async fn load(target: &mut Session) -> MoveResult<Self> {
        let query = match target.driver {
            Driver::Postgres(_) => "select shobj_description(to_regrole('trine_move'), 'pg_authid')",
            Driver::MySql(_) => "select memo from trine.source_memo",
        };
        let text = match target.texts(query).await {
            Err(error) if error.has_code(NO_SUCH_TABLE) => String::new(),
            texts => texts?.concat(),
        };
        Ok(if text.is_empty() { Self::default() } else { serde_json::from_str(&text)? })
    }

    pub(crate) async fn save(&self, target: &mut Session) -> MoveResult {
        // The databases of PostgreSQL share the comment, whatever their encodings are.
        let ascii = |unit: u16| {
            u8::try_from(unit)
                .ok()
                .filter(u8::is_ascii)
                .map_or(format!("\\u{unit:04x}"), |byte| char::from(byte).into())
        };
        let text: String = serde_json::to_string(self)?.encode_utf16().map(ascii).collect();
        let statement = match target.driver {
            Driver::Postgres(_) => format!("comment on role trine_move is {}", postgres::literal(&text)),
            Driver::MySql(_) => {
                format!("replace into trine.source_memo values (1, {})", mysql::hex_literal(&text))
            }
        };
        target.run(statement).await
    }
}
