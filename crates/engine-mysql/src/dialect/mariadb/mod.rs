//! MariaDB 10.11 and later.
//!
//! | file | what |
//! |---|---|
//! | `gtid.rs` | the position, from the numbers of transactions |
//! | `binlog.rs` | the files of binary logs and relay logs |
//! | `settings.rs` | the settings |

pub(crate) mod binlog;
mod gtid;
mod settings;

use std::collections::BTreeSet;

use trine_protocol::Epoch;

pub(crate) use self::gtid::{Gtid, first_of_each_domain, last_in_list};
pub(super) use self::settings::SETTING_RULES;
use trine_engine_core::{EngineError, NewestKnown};

use crate::binaries::RequiredPrograms;
use crate::binlog_format::kind::MARIADB_GTID;
use crate::dialect_info::{DataDirectoryFormat, DialectInfo};
use crate::log_end::{self, LogEnd, OwnTransactions};
use crate::session::{MysqlSession, column};

pub(super) const DIALECT_INFO: DialectInfo = DialectInfo {
    product: "MariaDB",
    kind: "mariadb",
    section: "mariadbd",
    session: "set session wait_timeout = 31536000, lock_wait_timeout = 31536000, max_statement_time = 0, \
        sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_CREATE_USER', autocommit = 1, \
        names utf8mb4 collate utf8mb4_general_ci",
    start_receiver: "start slave io_thread",
    stop_receiver: "stop slave io_thread",
    start_applier: "start slave sql_thread",
    replication_status: "show slave status",
    replication_status_columns: [
        "Slave_IO_Running",
        "Slave_SQL_Running",
        "Gtid_IO_Pos",
        "Seconds_Behind_Master",
    ],
    ack_setting: "rpl_semi_sync_slave_enabled",
    wait_setting: "rpl_semi_sync_master_enabled",
    compression_setting: "slave_compressed_protocol",
    ack_status: "Rpl_semi_sync_slave_status",
    wait_status: "Rpl_semi_sync_master_status",
    ack_clients: "Rpl_semi_sync_master_clients",
    waiting_commits: "Rpl_semi_sync_master_wait_sessions",
    unacknowledged_commits: "Rpl_semi_sync_master_no_tx",
    ack_waits: ["Rpl_semi_sync_master_tx_waits", "Rpl_semi_sync_master_tx_wait_time"],
    process_list: "information_schema.processlist",
    // A query of `information_schema.processlist` creates a table on disk, which took up to 11 ms.
    list_connections: "show processlist",
    dump_command: "Binlog Dump",
    // The agent's user can write to a read-only database: it has the privilege READ_ONLY ADMIN.
    allow_agent_writes: "",
    allow_writes: "set global read_only = OFF",
    forbid_writes: "set global read_only = ON",
    never_expires: "password expire never account unlock",
    admin_limits: &["revoke read_only admin on *.* from trine_admin@localhost"],
    app_privileges: "show databases",
    app_upgrades: &["alter user if exists app@'%' password expire never"],
    event_scheduler_default: false,
    server: "@@global.server_id",
    private_run_args: &["--skip-slave-start"],
    check_settings_args: &["--help", "--verbose"],
    cleanup: &[
        "delete from mysql.global_priv where user not in \
         ('trine', 'trine_admin', 'trine_replication', 'app', 'mariadb.sys')",
        "delete from mysql.proxies_priv",
        "flush privileges",
    ],
};

pub(super) const DATA_DIRECTORY: DataDirectoryFormat = DataDirectoryFormat {
    mark: "aria_log_control",
    redo: &["ib_logfile0"],
    version: &["mariadb_upgrade_info", "mysql_upgrade_info"],
    // Links and `.isl` files in the directory show such files.
    outside_files: None,
    // The view of an older series has another collation than the session.
    without_password: "select user, host from mysql.user where binary is_role = 'N' and user not in ('', \
        'mariadb.sys') and plugin in ('', 'mysql_native_password', 'mysql_old_password') and password = '' \
        and authentication_string = ''",
    forget_gtids: &["delete from mysql.gtid_slave_pos"],
};

pub(super) const PROGRAMS: RequiredPrograms = RequiredPrograms {
    server: "mariadbd",
    // Since this version, MariaDB can cut off the end of its log that nobody has acknowledged: MDEV-33465.
    oldest: (10, 11, 9),
    newest: NewestKnown { product: "MariaDB", series: "11.8" },
    product: "MariaDB 10.11.9 or later",
    package: "mariadb-server",
    is_product: |text| text.contains("MariaDB"),
    others: &[
        ("mariadb-install-db", "mariadb-server"),
        ("mariadb", "mariadb-client"),
        ("mariadb-backup", "mariadb-backup"),
        ("mbstream", "mariadb-backup"),
    ],
};

/// Returns the last transaction that was applied from a primary, and the last transaction in the database's
/// own log.
pub(crate) async fn log_ends(session: &mut MysqlSession) -> Result<(LogEnd, LogEnd), EngineError> {
    const ACTION: &str = "report how far it has applied the binlog";
    let row = session.row(ACTION, "select @@global.gtid_slave_pos, @@global.gtid_binlog_pos").await?;
    let place = |at: usize| -> Result<LogEnd, EngineError> {
        let text: Option<String> = row.as_ref().and_then(|r| column(r, at));
        let text = text.ok_or(EngineError::Unreadable { action: ACTION })?;
        last_in_list(&text).map_err(|_| EngineError::Unreadable { action: ACTION })
    };
    Ok((place(0)?, place(1)?))
}

/// Returns the number of the log's last file, and the offset where it ends. Includes commits that wait for
/// the standbys.
pub(super) async fn file_end(session: &mut MysqlSession) -> Result<(u64, u64), EngineError> {
    const ACTION: &str = "report where its binlog ends";
    let row = session.row(ACTION, "show master status").await?;
    let end = row.and_then(|r| in_files(&column::<String>(&r, 0)?, column(&r, 1)?));
    end.ok_or(EngineError::Unreadable { action: ACTION })
}

/// Like [`file_end()`], but without commits that wait for the standbys.
pub(super) async fn committed_end(session: &mut MysqlSession) -> Result<(u64, u64), EngineError> {
    const ACTION: &str = "report what is committed";
    let file = session.status(ACTION, "binlog_snapshot_file").await?;
    let at = session.status(ACTION, "binlog_snapshot_position").await?;
    in_files(&file, at.parse().unwrap_or(0)).ok_or(EngineError::Unreadable { action: ACTION })
}

fn in_files(file: &str, at: u64) -> Option<(u64, u64)> {
    Some((file.rsplit_once('.')?.1.parse().ok()?, at))
}

/// Returns the connections of replicas that acknowledge, as far as the end of the database's log file names
/// them: `2026-12-21  9:05:00 17 [Note] Start semi-sync binlog_dump to slave (server_id: 2), …`.
pub(super) fn acknowledging_connections(log: &str) -> BTreeSet<u64> {
    const STARTED: &str = " [Note] Start semi-sync binlog_dump to ";
    let connection = |line: &str| {
        // Date, time and connection, and nothing else: a client can write the same text into other messages.
        let mut words = line.split_once(STARTED)?.0.split_whitespace();
        let connection = words.nth(2)?.parse::<u64>().ok()?;
        words.next().is_none().then_some(connection)
    };
    log.lines().filter_map(connection).collect()
}

/// Returns the highest transaction number that this server has written.
pub(crate) async fn own_transactions(
    session: &mut MysqlSession,
    server: u32,
) -> Result<OwnTransactions, EngineError> {
    const ACTION: &str = "report who has written its binlog";
    let text: String = session.value(ACTION, "select @@global.gtid_binlog_state").await?;
    let all = gtid::parse_list(&text).map_err(|_| EngineError::Unreadable { action: ACTION })?;
    let number = all.iter().filter(|g| g.server == server).map(|g| g.number).max().unwrap_or(0);
    Ok(OwnTransactions::Last { server: server.to_string(), number })
}

/// Returns the number of the transaction that an event begins. `None`: the event begins none of the cluster's
/// domain.
pub(crate) fn begun_transaction(kind: u8, body: &[u8]) -> Option<u64> {
    let number = u64::from_le_bytes(*body.first_chunk()?);
    let domain = u32::from_le_bytes(*body.get(8..)?.first_chunk()?);
    (kind == MARIADB_GTID && domain == gtid::DOMAIN).then_some(number)
}

pub(crate) fn first_gtid_of_epoch(epoch: Epoch) -> String {
    format!("set session gtid_seq_no = {}", log_end::first_of(epoch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_names_connections_that_acknowledge() {
        let log = "ver(3), pos(, 4)\n\
            2026-12-21  9:05:00 17 [Note] Start semi-sync binlog_dump to slave (server_id: 2), pos(, 4)\n\
            2026-12-21  9:05:01 18 [Note] Start binlog_dump to slave_server(3), pos(, 4)\n\
            2026-12-21 10:05:02 19 [Warning] Access denied for '20 [Note] Start semi-sync binlog_dump to x'\n\
            2026-12-21 10:05:03 21 [Note] Start semi-sync binlog_dump to slave (server_id: 4), pos(, 4)\n";
        assert_eq!(acknowledging_connections(log), BTreeSet::from([17, 21]));
    }
}
