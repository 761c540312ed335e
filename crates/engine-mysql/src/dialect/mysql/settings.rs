//! MySQL's settings.

use crate::dialect_info::SettingRules;

pub(crate) const SETTING_RULES: SettingRules = SettingRules {
    fixed: &[
        ("log_bin", "binlog", "the standbys replicate from the binlog"),
        ("log_replica_updates", "ON", "a standby must be able to lead at once"),
        ("binlog_format", "ROW", "the nodes' data must be equal whatever a statement does"),
        ("binlog_checksum", "CRC32", "a damaged binlog must be detected"),
        ("binlog_encryption", "OFF", "a new copy comes without the keys: encrypt the disks instead"),
        ("gtid_mode", "ON", "GTIDs show the position of a node"),
        ("enforce_gtid_consistency", "ON", "GTIDs show the position of a node"),
        ("sync_binlog", "1", "a commit that was acknowledged must survive a power loss"),
        ("innodb_flush_log_at_trx_commit", "1", "a commit that was acknowledged must survive a power loss"),
        ("innodb_doublewrite", "ON", "a page half written in a power loss must be repairable"),
        ("relay_log_recovery", "OFF", "the database would delete received transactions that are not applied"),
        ("relay_log", "received", "the agent manages the relay log"),
        ("relay_log_purge", "ON", "the agent manages the relay log"),
        ("replica_preserve_commit_order", "ON", "a standby must commit in binlog order"),
        ("rpl_semi_sync_source_wait_point", "AFTER_SYNC", "nobody may read data that no standby has"),
        ("rpl_semi_sync_source_wait_for_replica_count", "1", "the key sync.acks decides"),
        ("rpl_semi_sync_source_timeout", "4294967295", "a commit must wait for the standbys"),
        ("rpl_semi_sync_source_wait_no_replica", "ON", "a commit must wait for the standbys"),
        ("rpl_semi_sync_source_enabled", "OFF", "the cluster decides who is the primary"),
        ("rpl_semi_sync_replica_enabled", "OFF", "the key sync.acks decides"),
        ("read_only", "ON", "the cluster decides who is the primary"),
        ("super_read_only", "ON", "the cluster decides who is the primary"),
        ("skip_replica_start", "ON", "the cluster decides who follows whom"),
        ("replica_net_timeout", "4", "a lost primary must be noticed"),
        ("skip_name_resolve", "ON", "clients connect through the endpoint on this machine"),
        ("skip_networking", "ON", "clients and standbys connect through the agent"),
        ("persisted_globals_load", "OFF", "settings written by SET PERSIST would override these settings"),
        ("mysqlx", "OFF", "clients connect through the agent"),
        ("local_infile", "ON", "the client decides"),
    ],
    owned: &[
        ("server_uuid", "the database generates its own"),
        ("admin_address", "clients and standbys connect through the agent"),
        ("init_replica", "a standby executes the binlog and nothing else"),
        ("replica_skip_errors", "the nodes' data would diverge"),
        ("replica_exec_mode", "the nodes' data would diverge"),
        ("replica_compressed_protocol", "the agents read the binlog on its way to a standby"),
        (
            "auth_socket",
            "the database would take every client of an endpoint for the user that the agent runs as",
        ),
        ("innodb_doublewrite_dir", "all data must be in one directory"),
        ("innodb_temp_tablespaces_dir", "all data must be in one directory"),
        ("innodb_directories", "all data must be in one directory"),
        ("disabled_storage_engines", "the agent needs MEMORY and BLACKHOLE to restore tables in memory"),
    ],
    defaults: &[
        // Several threads apply a primary's commits, because a standby that lags delays a failover.
        ("replica_parallel_workers", "4"),
        // Clients can't read or write files on the server.
        ("secure_file_priv", "NULL"),
        // The agent makes the database's certificate: see `socket_tls.rs`.
        ("auto_generate_certs", "OFF"),
    ],
    // `replica_parallel_type`: before 8.0.27, the default is one applier thread for each database.
    extra: &[
        ("plugin_load_add", "semisync_source.so"),
        ("plugin_load_add", "semisync_replica.so"),
        ("plugin_load_add", "mysql_clone.so"),
        ("loose_replica_parallel_type", "LOGICAL_CLOCK"),
        // A former primary may lack commits that it has sent. GTIDs prevent that one is applied twice.
        ("replicate_same_server_id", "ON"),
        // Has an effect only where the plugin is installed.
        ("loose_auth_socket", "OFF"),
    ],
};
