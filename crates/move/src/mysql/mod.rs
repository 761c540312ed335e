//! The way in which a MariaDB or MySQL moves in.

pub(crate) mod accounts;
mod applier;
mod binlog;
mod catalog;
mod copy;
mod counters;
mod defaults;
mod events;
mod fence;
mod json;
pub(crate) mod requirements;
mod schema;
mod settings;
mod snapshot;
mod statement;
mod transfer;

use trine_engine_core::common::quoting::mysql::{hex_literal as literal, quoted};

pub(crate) use self::binlog::Binlog;
pub(crate) use self::catalog::catalogs;
use crate::server::{NO_SUCH_TABLE, Session};

/// The databases that each server has for itself.
const OWN_DATABASES: [&str; 5] = ["mysql", "sys", "trine", "information_schema", "performance_schema"];

/// The condition for the databases of users.
fn of_users(column: &str) -> String {
    format!("cast({column} as binary) not in ('{}')", OWN_DATABASES.join("', '"))
}

/// Whether one of the words is this name. A `*` at the beginning or the end of a word stands for any text.
fn is_listed(words: &str, name: &str) -> bool {
    words.split_ascii_whitespace().any(|word| match (word.strip_prefix('*'), word.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(start)) => name.starts_with(start),
        _ => word == name,
    })
}

impl Session {
    /// For a session of MariaDB or MySQL.
    fn is_mariadb(&self) -> bool {
        self.dialect == Some(trine_engine_mysql::Dialect::MariaDb)
    }
}

pub(crate) fn unquoted(token: &str) -> String {
    let inner =
        |quote: &str| Some(token.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote));
    inner("`").or(inner("\"")).unwrap_or_else(|| token.to_owned())
}
