//! MySQL 8.0.26 and later.
//!
//! | file | what |
//! |---|---|
//! | `gtid_set.rs` | the position, from the GTIDs of transactions |
//! | `dump.rs` | which part of the log a standby is sent |
//! | `settings.rs` | the settings |

pub(crate) mod dump;
mod gtid_set;
mod settings;

use std::collections::BTreeSet;

use trine_protocol::Epoch;

pub(crate) use self::gtid_set::{EPOCH_UUID, GtidSet};
pub(super) use self::settings::SETTING_RULES;
use trine_engine_core::{EngineError, NewestKnown};

use crate::binaries::RequiredPrograms;
use crate::dialect_info::{DataDirectoryFormat, DialectInfo};
use crate::log_end::OwnTransactions;
use crate::session::{MysqlSession, column};

pub(super) const DIALECT_INFO: DialectInfo = DialectInfo {
    product: "MySQL",
    kind: "mysql",
    section: "mysqld",
    session: "set session wait_timeout = 31536000, lock_wait_timeout = 31536000, max_execution_time = 0, \
        sql_mode = 'STRICT_ALL_TABLES', autocommit = 1, \
        names utf8mb4 collate utf8mb4_general_ci",
    start_receiver: "start replica io_thread",
    stop_receiver: "stop replica io_thread",
    start_applier: "start replica sql_thread",
    replication_status: "show replica status",
    replication_status_columns: [
        "Replica_IO_Running",
        "Replica_SQL_Running",
        "Retrieved_Gtid_Set",
        "Seconds_Behind_Source",
    ],
    ack_setting: "rpl_semi_sync_replica_enabled",
    wait_setting: "rpl_semi_sync_source_enabled",
    compression_setting: "replica_compressed_protocol",
    ack_status: "Rpl_semi_sync_replica_status",
    wait_status: "Rpl_semi_sync_source_status",
    ack_clients: "Rpl_semi_sync_source_clients",
    waiting_commits: "Rpl_semi_sync_source_wait_sessions",
    unacknowledged_commits: "Rpl_semi_sync_source_no_tx",
    ack_waits: ["Rpl_semi_sync_source_tx_waits", "Rpl_semi_sync_source_tx_wait_time"],
    process_list: "information_schema.processlist",
    list_connections: "select id, user, host, db, command from information_schema.processlist",
    dump_command: "Binlog Dump GTID",
    allow_agent_writes: "set global super_read_only = OFF",
    allow_writes: "set global read_only = OFF",
    forbid_writes: "set global super_read_only = ON",
    never_expires: "password expire never account unlock password history 0 password reuse interval 0 day \
        password require current optional failed_login_attempts 0 password_lock_time 0",
    // Nobody can write while `super_read_only` is on.
    admin_limits: &[],
    // A transaction manager finds its prepared transactions with `xa recover`.
    app_privileges: "show databases, xa_recover_admin",
    app_upgrades: &[
        "alter user if exists app@'%' password expire never",
        "grant xa_recover_admin on *.* to app@'%'",
    ],
    event_scheduler_default: true,
    server: "@@server_uuid",
    private_run_args: &[
        "--mysqlx=OFF",
        "--skip-replica-start",
        "--auto-generate-certs=OFF",
        "--secure-file-priv=NULL",
        "--persisted-globals-load=OFF",
    ],
    check_settings_args: &["--validate-config", "--log-error-verbosity=2"],
    cleanup: &["drop user root@localhost"],
};

pub(super) const DATA_DIRECTORY: DataDirectoryFormat = DataDirectoryFormat {
    mark: "mysql.ibd",
    // A folder from version 8.0.30 on.
    redo: &["#innodb_redo", "ib_logfile0"],
    // The server upgrades its system tables itself.
    version: &[],
    outside_files: Some("select file_name from information_schema.files where file_name like '/%' limit 100"),
    without_password: "select user, host from mysql.user where user <> '' and account_locked = 'N' and \
        plugin in ('mysql_native_password', 'sha256_password', 'caching_sha2_password') and \
        authentication_string = ''",
    // The statement from version 8.2 on, and the one before.
    forget_gtids: &["reset binary logs and gtids", "reset master"],
};

pub(super) const PROGRAMS: RequiredPrograms = RequiredPrograms {
    server: "mysqld",
    // From this version on, the names of settings and status variables say source and replica.
    oldest: (8, 0, 26),
    newest: NewestKnown { product: "MySQL", series: "9.7" },
    product: "MySQL 8.0.26 or later",
    package: "mysql-server",
    is_product: |text| !text.contains("MariaDB"),
    others: &[],
};

/// Returns the GTIDs of all transactions that the database has executed.
pub(crate) async fn executed(session: &mut MysqlSession) -> Result<GtidSet, EngineError> {
    const ACTION: &str = "report how far it has applied the binlog";
    let text: String = session.value(ACTION, "select @@global.gtid_executed").await?;
    GtidSet::parse(&text).map_err(|_| EngineError::Unreadable { action: ACTION })
}

/// Returns the connections of replicas that acknowledge. Empty if the performance schema is off.
pub(super) async fn acknowledging_connections(
    session: &mut MysqlSession,
) -> Result<BTreeSet<u64>, EngineError> {
    // Before a replica requests the log, it sets one of these variables.
    let asked = "select t.processlist_id from performance_schema.threads t \
        join performance_schema.user_variables_by_thread v on v.thread_id = t.thread_id \
        where t.processlist_command like 'Binlog Dump%' and v.variable_value <> '0' \
        and v.variable_name in ('rpl_semi_sync_replica', 'rpl_semi_sync_slave')";
    let rows = session.rows("report which replicas acknowledge", asked).await?;
    Ok(rows.iter().filter_map(|row| column(row, 0)).collect())
}

/// Returns how many transactions this server has written.
pub(crate) async fn own_transactions(session: &mut MysqlSession) -> Result<OwnTransactions, EngineError> {
    const ACTION: &str = "report who has written its binlog";
    let server: String = session.value(ACTION, "select @@server_uuid").await?;
    let count = executed(session).await?.count_of(&server.to_ascii_lowercase());
    Ok(OwnTransactions::Count { server, count })
}

/// Returns the transaction that an event begins (`GTID_LOG_EVENT`): the UUID of the server that wrote it, and
/// this server's number for it.
pub(crate) fn begun_transaction(kind: u8, body: &[u8]) -> Option<(String, u64)> {
    const GTID: u8 = 33;
    if kind != GTID {
        return None;
    }
    let source = gtid_set::format_uuid(*body.get(1..)?.first_chunk()?);
    Some((source, u64::from_le_bytes(*body.get(17..)?.first_chunk()?)))
}

pub(crate) fn first_gtid_of_epoch(epoch: Epoch) -> String {
    format!("set session gtid_next = '{}:{epoch}'", gtid_set::EPOCH_UUID)
}

/// Must follow the first transaction of an epoch: gives the session's transactions GTIDs of their own again.
pub(crate) const AUTOMATIC_GTID: &str = "set session gtid_next = 'AUTOMATIC'";
