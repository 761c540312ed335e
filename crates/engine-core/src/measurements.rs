//! The figures of a running database.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_platform::DiskRole;
use trine_protocol::{NodeName, Supply};

/// The figures of a running database, for the metrics of the node. A figure is `None` if this kind of
/// database does not have it, or if it could not be read. A sum may begin again when the database starts.
///
/// A volume has only the figures of its log and of its checkpoint.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measurements {
    /// The version of the database, for example `17.2`.
    pub version: Option<String>,
    /// The start of the database, as the time since the Unix epoch.
    pub started_at: Option<Duration>,
    /// Whether changed settings need a restart of the database. Only PostgreSQL reports this.
    pub pending_restart: Option<bool>,
    /// The clients' connections, without those of the agent and of standbys.
    pub connections: Option<ConnectionCounts>,
    /// The maximum number of connections.
    pub max_connections: Option<u64>,
    /// The size of the data without the log, in bytes.
    pub size: Option<u64>,
    /// The size of the log on the disk, in bytes. On MariaDB and MySQL: of the binary log and of the log that
    /// was received.
    pub log_size: Option<u64>,
    /// The log that was written, in bytes. On MariaDB and MySQL: since the first measurement.
    pub log_written: Option<u64>,
    /// The number of transaction ids in use. Only PostgreSQL has them. It stops writes before there are 2
    /// billion.
    pub transaction_ids: Option<u64>,
    /// The age of the oldest open transaction. Zero: no transaction is open.
    pub oldest_transaction: Option<Duration>,
    /// The time since the last checkpoint. MariaDB and MySQL do not report it.
    pub checkpoint_age: Option<Duration>,
    /// The number of committed transactions. On MariaDB and MySQL: of those that have changed data.
    pub commits: Option<u64>,
    /// The number of transactions that were rolled back. Only PostgreSQL reports it.
    pub rollbacks: Option<u64>,
    /// The number of deadlocks.
    pub deadlocks: Option<u64>,
    /// The number of pages that were found in the database's cache.
    pub cache_hits: Option<u64>,
    /// The number of pages that were not found in the database's cache.
    pub cache_misses: Option<u64>,
    /// On a primary: the log that was not sent to each standby yet, in bytes. Only PostgreSQL reports it.
    pub unsent_log: Option<BTreeMap<NodeName, u64>>,
    /// The log that the database keeps for each replication slot, in bytes. Only PostgreSQL has slots.
    pub slots: Option<BTreeMap<String, u64>>,
    /// The most log that the database keeps for a replication slot, in bytes. `None`: there is no limit.
    pub max_slot_log: Option<u64>,
    /// What can run out in the database.
    pub supplies: Vec<Supply>,
    /// What the database's files are for, each with its disk and its size in bytes. No file counts twice.
    pub space: Vec<(DiskRole, String, u64)>,
    /// How many sessions wait for the lock of a table or a row, and the longest of these waits.
    pub lock_waits: Option<(u64, Duration)>,
}

/// The clients' connections to a database, by what they do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Connections that run a statement.
    pub active: u64,
    /// Connections without an open transaction that wait for their client.
    pub idle: u64,
    /// Connections with an open transaction that wait for their client.
    pub idle_in_transaction: u64,
}

/// Returns the version number at the beginning of what a database reports: `17.2 (Debian 17.2-1)` or
/// `11.8.3-MariaDB-log`.
pub fn short_version(reported: &str) -> &str {
    reported.split([' ', '-']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_all_databases() {
        for (reported, version) in [
            ("17.2 (Debian 17.2-1.pgdg120+1)", "17.2"),
            ("18beta1", "18beta1"),
            ("10.11.14-MariaDB-0+deb12u2-log", "10.11.14"),
            ("8.4.6", "8.4.6"),
        ] {
            assert_eq!(short_version(reported), version);
        }
    }
}
