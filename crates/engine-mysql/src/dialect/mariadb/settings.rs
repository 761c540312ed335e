//! MariaDB's settings.

use crate::dialect_info::SettingRules;
use crate::paths::own;

pub(crate) const SETTING_RULES: SettingRules = SettingRules {
    fixed: &[
        ("log_bin", "binlog", "the standbys replicate from the binlog"),
        ("log_slave_updates", "ON", "a standby must be able to lead at once"),
        ("binlog_format", "ROW", "the nodes' data must be equal whatever a statement does"),
        ("binlog_checksum", "CRC32", "a damaged binlog must be detected"),
        (
            "encrypt_binlog",
            "OFF",
            "the agent reads the binlogs that the database would delete, and does not have the keys: encrypt \
             the disks instead",
        ),
        ("gtid_domain_id", "0", "GTIDs show the position of a node"),
        ("gtid_strict_mode", "ON", "GTIDs show the position of a node"),
        ("sync_binlog", "1", "a commit that was acknowledged must survive a power loss"),
        ("innodb_flush_log_at_trx_commit", "1", "a commit that was acknowledged must survive a power loss"),
        ("innodb_doublewrite", "ON", "a page half written in a power loss must be repairable"),
        ("rpl_semi_sync_master_wait_point", "AFTER_SYNC", "nobody may read data that no standby has"),
        ("rpl_semi_sync_master_timeout", "18446744073709551615", "a commit must wait for the standbys"),
        ("rpl_semi_sync_master_wait_no_slave", "ON", "a commit must wait for the standbys"),
        ("rpl_semi_sync_master_enabled", "OFF", "the cluster decides who is the primary"),
        ("rpl_semi_sync_slave_enabled", "OFF", "the key sync.acks decides"),
        ("read_only", "ON", "the cluster decides who is the primary"),
        ("skip_slave_start", "ON", "the cluster decides who follows whom"),
        ("slave_net_timeout", "4", "a lost primary must be noticed"),
        ("relay_log", "received", "the agent manages the relay log"),
        ("relay_log_purge", "ON", "the agent manages the relay log"),
        ("skip_name_resolve", "ON", "clients connect through the endpoint on this machine"),
        ("skip_networking", "ON", "clients and standbys connect through the agent"),
        ("local_infile", "ON", "the client decides"),
        (
            "unix_socket",
            "OFF",
            "the database would take every client of an endpoint for the user that the agent runs as",
        ),
    ],

    owned: &[
        ("init_rpl_role", "the agent decides it"),
        ("init_slave", "a standby executes the binlog and nothing else"),
        ("ssl", "the endpoints have the node's certificate"),
        ("aria_log_dir_path", "all data must be in one directory"),
        ("rocksdb_datadir", "all data must be in one directory"),
        ("rocksdb_wal_dir", "all data must be in one directory"),
        ("binlog_storage_engine", "a binlog in InnoDB has no semi-synchronous replication"),
        ("binlog_directory", "the agent manages the binlog files"),
        ("master_info_file", "the agent manages the binlog files"),
        ("ignore_db_dirs", "the agent has its own directory in the data directory"),
    ],

    defaults: &[
        // Several threads apply a primary's commits, because a standby that lags delays a failover.
        ("slave_parallel_mode", "optimistic"),
        ("slave_parallel_threads", "4"),
        ("slave_domain_parallel_threads", "4"),
        // Connections that close without a login, such as those of health checks, are not logged as errors.
        ("log_warnings", "1"),
    ],
    extra: &[
        // Positions count this domain alone, so elections and strong readers would miss a commit in another.
        ("maximum_gtid_domain_id", "0"),
        // From 11.4 on, a database without a connected replica would never remove a binary log.
        ("loose_slave_connections_needed_for_purge", "0"),
        // The agent tells a client's address: see `client_login.rs`.
        ("proxy_protocol_networks", "localhost"),
        // For the blockers in `trine top`. MySQL has this by default.
        ("loose_performance_schema_instrument", "'wait/lock/metadata/sql/mdl=ON'"),
        // Folders in the data directory that are not databases, but belong to the agent or the file system.
        ("ignore_db_dirs", "lost+found"),
        ("ignore_db_dirs", ".snapshot"),
        ("ignore_db_dirs", own::LOGS),
        ("ignore_db_dirs", own::SAVED_RELAY_LOG),
        ("ignore_db_dirs", own::SAVED_RELAY_LOG_NEW),
        ("ignore_db_dirs", own::SAVED_LOG_TAIL),
        ("ignore_db_dirs", own::SAVED_LOG_TAIL_NEW),
    ],
};
