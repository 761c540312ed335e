//! The database products whose behaviour can be simulated.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use trine_config::EngineKind;

/// A database product.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum, derive_more::Display,
)]
pub enum Product {
    /// PostgreSQL, by its own synchronous replication.
    #[default]
    #[display("PostgreSQL")]
    Postgres,
    /// MariaDB, by lossless semi-synchronous replication.
    #[value(name = "mariadb")]
    #[display("MariaDB")]
    MariaDb,
    /// MySQL, by the same.
    #[value(name = "mysql")]
    #[display("MySQL")]
    MySql,
}

impl Product {
    /// Returns `true` if the product uses semi-synchronous replication. Then the log passes through the
    /// agents, and a commit waits until a standby has *received* it.
    #[must_use]
    pub fn is_semisync(self) -> bool {
        self != Self::Postgres
    }

    pub(super) fn engine(self) -> EngineKind {
        match self {
            Self::Postgres => EngineKind::Postgres,
            Self::MariaDb => EngineKind::MariaDb,
            Self::MySql => EngineKind::MySql,
        }
    }
}
