//! The wire protocols that the clients of a drill speak.

use std::sync::Arc;

use crate::libpq::LibpqHost;
use crate::session::{DrillDatabase, addresses};
use crate::session_error::DrillSessionError;
use crate::{mysql, redis};

/// The wire protocol of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrillProtocol {
    /// For PostgreSQL.
    Postgres,
    /// For MariaDB and MySQL.
    MySql,
}

impl DrillProtocol {
    /// The protocol for a kind of database, as [`Status::engine`](trine_api::Status::engine) names it.
    /// `None`: a volume, whose database may speak any protocol. See [`known_database`].
    #[must_use]
    pub fn of(engine: &str) -> Option<Self> {
        match engine {
            "postgres" => Some(Self::Postgres),
            "mariadb" | "mysql" => Some(Self::MySql),
            _ => None,
        }
    }

    /// Reads the addresses in a connection string. Opens no connection.
    ///
    /// # Errors
    /// The string is not valid for this protocol, or contains no address.
    pub fn database(self, uri: &str) -> Result<Arc<dyn DrillDatabase>, DrillSessionError> {
        match self {
            Self::Postgres => addresses(LibpqHost::all_of(uri)?),
            Self::MySql => addresses(mysql::hosts(uri)?),
        }
    }
}

/// The database of a connection string. `None`: a drill has no client for its scheme.
#[must_use]
pub fn known_database(uri: &str) -> Option<Result<Arc<dyn DrillDatabase>, DrillSessionError>> {
    match uri.split_once("://")?.0 {
        "postgres" | "postgresql" => Some(DrillProtocol::Postgres.database(uri)),
        "mysql" => Some(DrillProtocol::MySql.database(uri)),
        "redis" | "rediss" => Some(redis::hosts(uri).and_then(addresses)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_string_needs_an_address() {
        for (protocol, uri) in [(DrillProtocol::Postgres, "postgresql://"), (DrillProtocol::MySql, "")] {
            assert!(matches!(protocol.database(uri), Err(DrillSessionError::NoHost)));
        }
    }
}
