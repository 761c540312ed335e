//! The database's settings: which are the engine's, which are the user's, and the settings file. This file is
//! outside the data directory, so no copy ever brings another node's settings.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use trine_engine_core::EngineError;
use trine_engine_core::common::parameters::Parameters;
use trine_engine_core::common::parameters::refusal;

use super::config::MysqlConfig;
use super::dialect::Dialect;
use super::dialect_info::SettingRules;
use super::paths::MysqlPaths;

/// The settings that are [owned](SettingRules::owned) in both dialects.
const OWNED_IN_BOTH: &[(&str, &str)] = &[
    ("server_id", "the cluster assigns the server IDs"),
    ("datadir", "it is a path in the node directory"),
    ("socket", "the agent and the endpoints use their own sockets"),
    ("port", "[ports] in trine.toml decides"),
    ("bind_address", "clients and standbys connect through the agent"),
    ("pid_file", "the guard knows the process without it"),
    ("log_error", "the guard writes the error log to log/database.log"),
    ("user", "set engine.user instead"),
    ("init_file", "nothing may be written before the cluster knows the primary"),
    ("slave_skip_errors", "the nodes' data would diverge"),
    ("slave_exec_mode", "the nodes' data would diverge"),
    ("slave_compressed_protocol", "the agents read the binlog on its way to a standby"),
    ("replicate_do_db", "the nodes' data would diverge"),
    ("replicate_ignore_db", "the nodes' data would diverge"),
    ("replicate_do_table", "the nodes' data would diverge"),
    ("replicate_ignore_table", "the nodes' data would diverge"),
    ("replicate_wild_do_table", "the nodes' data would diverge"),
    ("replicate_wild_ignore_table", "the nodes' data would diverge"),
    ("replicate_rewrite_db", "the nodes' data would diverge"),
    ("binlog_do_db", "the nodes' data would diverge"),
    ("binlog_ignore_db", "the nodes' data would diverge"),
    ("sql_log_bin", "the nodes' data would diverge"),
    ("innodb_read_only", "a standby must be able to lead at once"),
    ("innodb_force_recovery", "use it only by hand, while the cluster is stopped"),
    ("skip_grant_tables", "anybody could write"),
    ("ssl_ca", "the endpoints have the node's certificate"),
    ("ssl_cert", "the endpoints have the node's certificate"),
    ("ssl_key", "the endpoints have the node's certificate"),
    (
        "require_secure_transport",
        "clients reach the database over a unix socket, even if they use TLS to the endpoint",
    ),
    ("tmpdir", "it is a path in the node directory"),
    ("innodb_data_home_dir", "all data must be in one directory"),
    ("innodb_log_group_home_dir", "all data must be in one directory"),
    ("innodb_undo_directory", "all data must be in one directory"),
    ("log_bin_index", "the agent manages the binlog files"),
    ("relay_log_index", "the agent manages the binlog files"),
    ("relay_log_info_file", "the agent manages the binlog files"),
    ("plugin_load", "use plugin_load_add instead"),
];

/// Returns a setting's name as the database writes it. To the database `-` and `_` are the same, and so are
/// upper and lower case.
pub(super) fn normalize_name(key: &str) -> String {
    key.trim().to_ascii_lowercase().replace('-', "_")
}

/// Returns the user's value of a setting, if there is one.
pub(super) fn value_of<'a>(parameters: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    parameters.iter().find(|(key, _)| normalize_name(key) == name).map(|(_, value)| value.as_str())
}

/// Checks the user's settings. Each refusal names the setting, the value and the reason.
pub(super) fn check(dialect: Dialect, parameters: &BTreeMap<String, String>) -> Result<(), EngineError> {
    for (key, value) in parameters {
        check_one(dialect.settings(), key, value).map_err(|why| refusal(key, value, &why))?;
    }
    Ok(())
}

/// Returns whether `value` means the same as `fixed`.
pub(super) fn same_value(fixed: &str, value: &str) -> bool {
    let is = |word| value.eq_ignore_ascii_case(word);
    is(fixed) || (fixed == "ON" && (is("1") || is("true"))) || (fixed == "OFF" && (is("0") || is("false")))
}

fn check_one(rules: &SettingRules, key: &str, value: &str) -> Result<(), String> {
    let name = normalize_name(key);
    let well_formed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
    if name.is_empty()
        || !name.chars().all(well_formed)
        || !name.starts_with(|c: char| c.is_ascii_alphabetic())
    {
        return Err("this is not the name of a setting".into());
    }
    if value.chars().any(|c| c.is_control() || c == '\'' || c == '"') {
        return Err("a value must not contain quotes or control characters".into());
    }
    // A name with a prefix such as `skip_` or `loose_` means the same setting.
    let bare =
        ["loose_", "skip_", "disable_", "enable_", "maximum_"].iter().find_map(|p| name.strip_prefix(p));
    let any = |wanted: &str| wanted == name || bare == Some(wanted);
    if let Some((_, fixed, why)) = rules.fixed.iter().find(|(k, _, _)| any(k)) {
        return if same_value(fixed, value) && bare.is_none() {
            Ok(())
        } else {
            Err(format!("it must be {fixed}: {why}"))
        };
    }
    if any("lower_case_table_names") && !["0", "1"].contains(&value) {
        return Err("it must be 0 or 1".into());
    }
    match OWNED_IN_BOTH.iter().chain(rules.owned).find(|(k, _)| any(k)) {
        Some((_, why)) => Err((*why).to_owned()),
        None => Ok(()),
    }
}

/// The defaults of all dialects.
pub(super) const DEFAULTS: &[(&str, &str)] = &[
    // Three days: a node that was away for this long can still follow.
    ("binlog_expire_logs_seconds", "259200"),
    // No session can raise this limit of a MEMORY table.
    ("max_heap_table_size", "1G"),
    ("max_binlog_size", "268435456"),
    ("character_set_server", "utf8mb4"),
    // The machines may have different zones. An offset needs no tables.
    ("default_time_zone", "+00:00"),
    // The agent flushes the relay log.
    ("sync_relay_log", "0"),
    ("max_connections", "500"),
    // Any user may create triggers and functions. Their changes are logged row by row, so the copies stay
    // equal.
    ("log_bin_trust_function_creators", "ON"),
];

/// Returns the defaults that the user has left alone, and then the user's settings.
pub(super) fn chosen(dialect: Dialect, parameters: &Parameters) -> impl Iterator<Item = (String, &str)> {
    let defaults = dialect.settings().defaults.iter().chain(DEFAULTS).copied();
    defaults
        .filter(|(key, _)| value_of(parameters, key).is_none())
        .chain(parameters.iter().map(|(key, value)| (key.as_str(), value.as_str())))
        .map(|(key, value)| (normalize_name(key), value))
}

/// What a private run is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// It creates or fetches data.
    NewCopy,
    /// It works with the user's tables.
    UserData,
}

/// The beginnings of the names of the settings that are left out for [`Purpose::NewCopy`].
const NOT_FOR_NEW_COPY: [&str; 13] = [
    // The old copy may still need the memory and the disk.
    "innodb_buffer_pool_",
    "innodb_dedicated_server",
    "innodb_log_file",
    "innodb_redo_log_capacity",
    // These name what empty data does not have: a time zone, a plugin's engine, a component.
    "default_time_zone",
    "default_storage_engine",
    "default_tmp_storage_engine",
    "enforce_storage_engine",
    "log_error_services",
    // These are meant for clients, and would break the creation of the system tables.
    "autocommit",
    "sql_",
    "transaction_read_only",
    "max_join_size",
];

/// Returns the settings of each server that is not the node's own: those of the node, without replication.
/// Data can't be read with another page size or without its keys, and a clone needs the character sets and
/// the plugins of its source.
pub(super) fn render_private(config: &MysqlConfig, parameters: &Parameters, purpose: Purpose) -> String {
    let mut text = format!("[{}]\n", config.dialect.info().section);
    for (key, value) in chosen(config.dialect, parameters) {
        let name = key.trim_start_matches("loose_");
        let is_left_out = config.dialect.settings().fixed.iter().any(|(fixed, ..)| *fixed == name)
            || (purpose == Purpose::NewCopy && NOT_FOR_NEW_COPY.iter().any(|start| name.starts_with(start)));
        if !is_left_out {
            // The setting may belong to a plugin that this server lacks.
            let _ = writeln!(text, "loose_{name} = {value}");
        }
    }
    // The password of a new copy's root has no date, and would count as expired.
    text + "event_scheduler = OFF\ndefault_password_lifetime = 0\n"
}

/// Returns the content of this node's settings file. It has no secrets.
pub(super) fn render(config: &MysqlConfig, parameters: &Parameters, paths: &MysqlPaths) -> String {
    let (rules, section) = (config.dialect.settings(), config.dialect.info().section);
    let mut text = format!(
        "# Written by trine at each start. Settings of your own go to [engine.parameters].\n[{section}]\n"
    );
    let mut put = |key: &str, value: &str| {
        let _ = writeln!(text, "{key} = {value}");
    };
    for (key, value) in chosen(config.dialect, parameters) {
        if key.trim_start_matches("loose_") == "max_heap_table_size" {
            // Standbys and restores have the global limit, and could not apply the rows beyond it.
            put("maximum_max_heap_table_size", value);
        }
        put(&key, value);
    }
    for (key, value, _) in rules.fixed {
        put(key, value);
    }
    put("datadir", &paths.data.display().to_string());
    put("socket", &paths.socket().display().to_string());
    put("pid_file", &paths.sockets.join("mysqld.pid").display().to_string());
    put("server_id", &config.server_id.to_string());
    for (key, value) in rules.extra {
        put(key, value);
    }
    // On a primary the agent switches the scheduler on: see `events.rs`.
    put("event_scheduler", "OFF");
    // A folder for this database only: when a database starts, it deletes files here that it takes for its
    // own leftovers, even those of another database.
    put("tmpdir", &paths.tools.display().to_string());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(key: &str, value: &str) -> Option<String> {
        check(Dialect::MariaDb, &BTreeMap::from([(key.to_owned(), value.to_owned())]))
            .err()
            .map(|e| e.to_string())
    }

    #[test]
    fn what_would_cost_a_commit_is_refused() {
        for (key, value) in [
            ("sync_binlog", "0"),
            ("Sync-Binlog", "0"),
            ("loose-sync-binlog", "0"),
            ("rpl_semi_sync_master_timeout", "1000"),
            ("skip_log_bin", "ON"),
            ("slave-skip-errors", "all"),
            ("replicate_do_db", "app"),
            ("loose-binlog-storage-engine", "innodb"),
            ("binlog_directory", "/far"),
            ("a b", "1"),
            ("max_connections", "1\nsync_binlog = 0"),
        ] {
            let said = refused(key, value).unwrap_or_default();
            assert!(said.contains(key) && said.contains("can't be used"), "{key}: {said:?}");
        }
    }

    #[test]
    fn an_encrypted_log_is_refused() {
        for (dialect, key) in [(Dialect::MariaDb, "encrypt_binlog"), (Dialect::MySql, "binlog-encryption")] {
            let check = |value: &str| check(dialect, &BTreeMap::from([(key.to_owned(), value.to_owned())]));
            let said = check("ON").unwrap_err().to_string();
            assert!(said.contains(key) && said.contains("encrypt the disks instead"), "{said}");
            assert!(check("1").is_err() && check("OFF").is_ok(), "{key}");
        }
    }

    #[test]
    fn files_elsewhere_are_refused() {
        for (dialect, key) in [
            (Dialect::MariaDb, "innodb-undo-directory"),
            (Dialect::MariaDb, "aria_log_dir_path"),
            (Dialect::MySql, "innodb_doublewrite_dir"),
            (Dialect::MySql, "innodb_log_group_home_dir"),
        ] {
            let said = check(dialect, &BTreeMap::from([(key.to_owned(), "/far".to_owned())]))
                .unwrap_err()
                .to_string();
            assert!(said.contains(key) && said.contains("in one directory"), "{said}");
        }
    }

    #[test]
    fn no_node_takes_the_zone_of_its_machine_unasked() {
        let own = BTreeMap::from([("default-time-zone".to_owned(), "SYSTEM".to_owned())]);
        for dialect in [Dialect::MariaDb, Dialect::MySql] {
            for (parameters, zone) in [(&BTreeMap::new(), "+00:00"), (&own, "SYSTEM")] {
                let zones = chosen(dialect, parameters).filter(|(name, _)| name == "default_time_zone");
                assert_eq!(zones.map(|(_, value)| value).collect::<Vec<_>>(), [zone]);
            }
        }
    }

    #[test]
    fn what_is_the_users_is_taken() {
        for (key, value) in
            [("max-connections", "1000"), ("innodb_buffer_pool_size", "4G"), ("sync_binlog", "1")]
        {
            assert_eq!(refused(key, value), None);
        }
    }
}
