//! The way in which a MariaDB or MySQL moves in.

pub(crate) mod accounts;
mod applier;
mod binlog;
mod catalog;
mod copy;
mod events;
mod json;
pub(crate) mod requirements;
mod schema;
mod statement;
mod transfer;

pub(crate) use self::binlog::Binlog;
pub(crate) use self::catalog::catalogs;
use crate::server::Session;

/// The databases that each server has for itself.
const OWN_DATABASES: [&str; 5] = ["mysql", "sys", "trine", "information_schema", "performance_schema"];
pub(crate) const NO_SUCH_TABLE: &str = "1146";

/// The condition for the databases of users.
fn of_users(column: &str) -> String {
    format!("cast({column} as binary) not in ('{}')", OWN_DATABASES.join("', '"))
}

/// Means the same in each SQL mode and character set.
pub(crate) fn literal(text: &str) -> String {
    format!("_utf8mb4 x'{}'", text.bytes().map(|byte| format!("{byte:02x}")).collect::<String>())
}

pub(crate) fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

impl Session {
    /// For a session of MariaDB or MySQL.
    fn is_mariadb(&self) -> bool {
        self.dialect == Some(trine_engine::mysql::Dialect::MariaDb)
    }
}
