//! What the specification must not set. Whoever has a token of the API could otherwise run programs as root,
//! or as the database's user.

use toml::Value;

use crate::SettingEffect;
use crate::kind::Kind;
use crate::{EngineKind, PARAMETERS, SettingKey};

const EDIT: &str = "edit trine.toml on each node, and restart the agents one after the other";
const POWER: &str = "names a program or a file, which no token of the API may choose";

/// The ends of the names of parameters that hold a command, code or a path, also those of extensions.
#[rustfmt::skip]
const ENDINGS: &[&str] = &[
    "command", "cmd", "program", "script", "file", "filename", "dir", "directory", "directories", "path",
    "location", "socket", "on_init", "plperl_init", "plperlu_init", "start_proc", "vmoptions", "ssl_ca",
    "ssl_cert", "ssl_crl", "ssl_key",
];

/// The families of such parameters.
const BEGINNINGS: &[&str] =
    &["include", "wsrep", "defaults_", "keyring", "file_key", "connect_j", "connect_cl", "pljava."];

/// Such options of MariaDB and MySQL, and those that run SQL with all rights. MariaDB also takes each of
/// them by the beginning of its name.
const MYSQL_OPTIONS: &str = "allow_suspicious_udfs aria_log_dir_path audit_log_file basedir binlog_directory \
    character_sets_dir chroot datadir debug_dbug des_key_file ft_stopword_file general_log_file grant_tables \
    init_file init_replica init_slave innodb_buffer_pool_filename innodb_data_file_path innodb_data_home_dir \
    innodb_log_group_home_dir innodb_redo_log_archive_dirs innodb_temp_data_file_path innodb_tmpdir \
    innodb_undo_directory language lc_messages_dir log_basename log_bin_index log_ddl_recovery log_error \
    log_isam log_slow_query_file log_tc malloc_lib master_info_file pid_file plugin_dir relay_log_index \
    relay_log_info_file secure_file_priv server_audit_file_path slave_load_tmpdir slow_query_log_file socket \
    sql_error_log_filename ssl_capath ssl_cert ssl_crlpath ssl_key ssl_passphrase tmpdir user";

/// Parameters that only look like the above.
const HARMLESS: &[&str] = &[
    "search_path",
    "local_infile",
    "general_log",
    "slow_query_log",
    "log_slow_query",
    "server_audit",
    "lc_messages",
    "innodb_buffer_pool_in_core_file",
];

/// Whether the specification can hold a key. Of `engine.parameters`, it refuses some values, too.
#[must_use]
pub fn is_settable(key: &str) -> bool {
    why_not_key(key).is_none()
}

/// Why the specification can't hold a key, and what to do instead.
pub(crate) fn why_not_key(key: &str) -> Option<String> {
    let Some(declared) = SettingKey::named(key) else {
        return Some("is not a key of this version of trine".to_owned());
    };
    let why = match (declared.effect, declared.kind) {
        _ if key.starts_with("members.") => {
            return Some("use `trine node`, or set members.NAME.priority or members.NAME.zone".to_owned());
        }
        (SettingEffect::Fixed, _) => {
            return Some("is fixed when a cluster is created: move the data into a new cluster".to_owned());
        }
        (SettingEffect::FileOnly, Kind::Path | Kind::Command | Kind::Description) => POWER,
        (SettingEffect::FileOnly, _) if key.starts_with("ports.") => {
            return Some("nodes find each other by their ports: edit trine.toml on all of them".to_owned());
        }
        (SettingEffect::FileOnly, _) => "depends on the programs, files or secrets of the node's machine",
        _ if key.strip_prefix(PARAMETERS).is_some_and(names_a_file) => POWER,
        _ => return None,
    };
    Some(format!("{why}: {EDIT}"))
}

/// Why the specification can't hold a key with this value, and what to do instead.
pub(crate) fn why_not(engine: EngineKind, key: &str, value: &Value) -> Option<String> {
    let reaches_files = match (key.strip_prefix(PARAMETERS), value) {
        // To these databases, what stands before a dot is only the name of a key cache.
        (Some(name), _) if engine != EngineKind::Postgres && name.split('.').skip(1).any(names_a_file) => {
            true
        }
        (Some(name), Value::String(text)) => is_path(engine, name, text),
        (_, Value::Array(rules)) if key == "engine.hba" => {
            if rules.iter().filter_map(Value::as_str).any(delegates_login) {
                return Some(format!(
                    "ldap, radius, pam and bsd could admit a superuser without its password, which no token \
                     of the API may arrange: {EDIT}"
                ));
            }
            rules.iter().filter_map(Value::as_str).any(includes)
        }
        _ => false,
    };
    why_not_key(key).or_else(|| reaches_files.then(|| format!("{POWER}: {EDIT}")))
}

fn names_a_file(name: &str) -> bool {
    const MODIFIERS: [&str; 7] =
        ["loose_", "skip_", "disable_", "enable_", "maximum_", "autoset_", "plugin_"];
    let name = crate::spelling::key_spelling(name);
    let spellings: Vec<&str> =
        std::iter::successors(Some(&*name), |name| MODIFIERS.iter().find_map(|m| name.strip_prefix(m)))
            .collect();
    let is_listed = |name: &&str| {
        ENDINGS.iter().any(|end| name.ends_with(end))
            || BEGINNINGS.iter().any(|start| name.starts_with(start))
            || (!name.is_empty() && MYSQL_OPTIONS.split(' ').any(|option| option.starts_with(name)))
    };
    !spellings.iter().any(|name| HARMLESS.contains(name)) && spellings.iter().any(is_listed)
}

/// Catches by their values the paths whose names no list has. A library without a folder is one that root
/// has installed.
fn is_path(engine: EngineKind, name: &str, text: &str) -> bool {
    let is_free_text = name.ends_with("zone")
        || (engine == EngineKind::Postgres && name.contains('.') && !name.contains("lib"));
    let text = text.trim_start_matches([' ', '"', '\'']);
    text.starts_with(['/', '~']) || text.contains("./") || (!is_free_text && text.contains(['/', '\\']))
}

/// Whether a line of pg_hba.conf lets another system judge passwords. That system may accept any.
fn delegates_login(rule: &str) -> bool {
    let mut words = rule.split_ascii_whitespace().skip(3).flat_map(|word| word.split('#'));
    words.any(|word| ["ldap", "radius", "pam", "bsd"].contains(&word.replace('"', "").as_str()))
}

/// Whether a line of pg_hba.conf reads another file, or goes on in the next line.
fn includes(rule: &str) -> bool {
    rule.replace('"', "").trim_start().to_lowercase().starts_with("include")
        || rule.split([' ', '\t', ',']).any(|word| word.starts_with('@'))
        || rule.trim_end().ends_with('\\')
}
