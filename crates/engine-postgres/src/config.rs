//! The settings of the database: which settings belong to the engine and which to the user, and the files to
//! which they are written.
//!
//! These files are outside the data directory, so a clone or a rewind never brings the settings of another
//! node.

pub(crate) mod file;
pub(crate) mod limits;
pub(crate) mod main_file;
pub(crate) mod of_data;
pub(crate) mod tuning;

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trine_engine_core::common::parameters::refusal;
use trine_engine_core::common::quoting::postgres::conninfo_value;
use trine_engine_core::{EngineError, SyncSetting, Upstream};

pub(super) use self::file::settings_in;
use self::file::write_setting;
use super::PostgresConfig;
use super::paths::PgPaths;
use super::standby_names::{self, StandbyNameSuffix};

/// Settings that must have this value because replication depends on them, and the reason.
pub(super) const FIXED: &[(&str, &str, &str)] = &[
    ("hot_standby", "on", "standbys answer the agent and readers"),
    ("fsync", "on", "a commit that was acknowledged must survive a power loss"),
    ("full_page_writes", "on", "a page half written in a power loss must be repairable"),
    ("wal_log_hints", "on", "pg_rewind needs it"),
    ("restart_after_crash", "off", "after a crash the cluster decides who is the primary"),
    ("data_sync_retry", "off", "a failed fsync must not count as successful"),
    ("recovery_target_timeline", "latest", "standbys follow the primary of each epoch"),
    ("recovery_min_apply_delay", "0", "a standby must be able to lead at once"),
    ("wal_retrieve_retry_interval", "100ms", "standbys must find a new primary quickly"),
    ("wal_receiver_create_temp_slot", "off", "each member has its own slot"),
    ("wal_receiver_status_interval", "1s", "the primary shows the LSNs of its standbys"),
    ("wal_sender_shutdown_timeout", "-1", "a primary that stops must send all its WAL to the standbys"),
    ("ssl", "on", "nodes identify each other by certificates"),
    ("ssl_min_protocol_version", "TLSv1.2", "nodes identify each other by certificates"),
    ("ssl_sni", "off", "nodes identify each other by certificates"),
    ("password_encryption", "scram-sha-256", "passwords are stored as SCRAM secrets"),
    ("lc_messages", "C", "the agent reads the messages"),
    ("logging_collector", "off", "the guard writes the server log to log/database.log"),
    ("update_process_title", "on", "the agent finds the database's processes by their titles"),
];

/// What the agent needs at the beginning of each line of the log.
const LOG_PREFIX: &str = "%m [%p] %b ";
const DESTINATIONS: [&str; 3] = ["stderr", "stderr,syslog", "syslog,stderr"];

/// Settings whose value the engine computes, or that would undo the work of the engine, and what decides
/// instead.
const MANAGED: &[(&str, &str)] = &[
    ("listen_addresses", "set listen in trine.toml"),
    ("port", "[ports] in trine.toml decides"),
    ("unix_socket_directories", "the agent and the endpoints use their own sockets"),
    ("unix_socket_permissions", "only the node's endpoints may use the socket"),
    ("unix_socket_group", "only the node's endpoints may use the socket"),
    ("synchronous_standby_names", "the key sync.acks decides"),
    ("primary_conninfo", "the cluster decides who follows whom"),
    ("primary_slot_name", "the cluster decides who follows whom"),
    ("promote_trigger_file", "the cluster decides who is the primary"),
    ("restore_command", "a standby's WAL comes from the primary only"),
    ("archive_cleanup_command", "a standby's WAL comes from the primary only"),
    ("recovery_end_command", "a promotion must not wait for a command"),
    ("recovery_target", "it is only for a restore"),
    ("recovery_target_action", "it is only for a restore"),
    ("recovery_target_inclusive", "it is only for a restore"),
    ("recovery_target_lsn", "it is only for a restore"),
    ("recovery_target_name", "it is only for a restore"),
    ("recovery_target_time", "it is only for a restore"),
    ("recovery_target_xid", "it is only for a restore"),
    ("ssl_ca_file", "the node's certificate is used"),
    ("ssl_cert_file", "the node's certificate is used"),
    ("ssl_key_file", "the node's certificate is used"),
    ("ssl_crl_file", "the node's certificate is used"),
    ("ssl_crl_dir", "the node's certificate is used"),
    ("ssl_passphrase_command", "the node's certificate is used"),
    ("data_directory", "it is a path in the node directory"),
    ("config_file", "it is a path in the node directory"),
    ("hba_file", "write its lines to engine.hba"),
    ("ident_file", "it is a path in the node directory"),
    ("external_pid_file", "the guard knows the process without it"),
    ("allow_in_place_tablespaces", "rewinds would not copy them"),
    ("include", "write the included settings themselves"),
    ("include_if_exists", "write the included settings themselves"),
    ("include_dir", "write the included settings themselves"),
];

/// Settings for which the engine needs at least this value.
const MINIMUMS: &[(&str, u32)] =
    &[("max_wal_senders", 16), ("max_replication_slots", 16), ("superuser_reserved_connections", 5)];

/// Whether this major version knows a setting.
pub(super) fn is_supported(key: &str, major: u32) -> bool {
    match key {
        "ssl_sni" | "wal_sender_shutdown_timeout" => major >= 19,
        "allow_in_place_tablespaces" => major >= 15,
        "recovery_init_sync_method" => major >= 14,
        _ => true,
    }
}

/// Checks the user's settings. Each refusal names the setting, the value and the reason.
pub(super) fn check(parameters: &BTreeMap<String, String>) -> Result<(), EngineError> {
    for (key, value) in parameters {
        check_one(key, value).map_err(|why| refusal(key, value, &why))?;
    }
    Ok(())
}

fn check_one(key: &str, value: &str) -> Result<(), String> {
    let well_formed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
    if key.is_empty() || !key.chars().all(well_formed) || !key.starts_with(|c: char| c.is_ascii_alphabetic())
    {
        return Err("this is not the name of a setting".into());
    }
    if key.chars().any(|c| c.is_ascii_uppercase()) {
        return Err("write the name in lower case".into());
    }
    if value.contains(['\n', '\r', '\0']) {
        return Err("a value must be on one line".into());
    }
    if let Some((_, fixed, why)) = FIXED.iter().find(|(k, ..)| *k == key) {
        let same = value.eq_ignore_ascii_case(fixed)
            || (parse_bool(value).is_some() && parse_bool(value) == parse_bool(fixed));
        return if same { Ok(()) } else { Err(format!("it must be {fixed}, because {why}")) };
    }
    if key == "allow_in_place_tablespaces" && parse_bool(value) == Some(false) {
        return Ok(());
    }
    if let Some((_, why)) = MANAGED.iter().find(|(k, _)| *k == key) {
        return Err((*why).into());
    }
    if let Some((_, least)) = MINIMUMS.iter().find(|(k, _)| *k == key) {
        return match value.trim().parse::<u32>() {
            Ok(n) if n >= *least => Ok(()),
            _ => Err(format!("it must be a number of at least {least}: the nodes themselves need that many")),
        };
    }
    if key == "log_line_prefix"
        && !value.strip_prefix(LOG_PREFIX).is_some_and(|rest| rest.is_empty() || rest.starts_with("%q"))
    {
        return Err(format!(
            "the agent reads the server log, so it must begin with {LOG_PREFIX}%q, as in \
             \"{LOG_PREFIX}%q%u@%d %a \""
        ));
    }
    let value = &*value.to_ascii_lowercase();
    match key {
        "log_destination" if !DESTINATIONS.contains(&&*value.replace(' ', "")) => {
            Err("it must be stderr or stderr,syslog, because the guard writes the server log to \
                log/database.log".into())
        }
        "wal_level" if !["replica", "logical"].contains(&value) => {
            Err("it must be replica or logical: standbys need it".into())
        }
        "synchronous_commit" if !["on", "remote_apply", "true", "yes", "1"].contains(&value) => Err(
            "the default must be on or remote_apply, because acknowledged commits could be lost otherwise (a \
             session may still set another value for itself)"
                .into(),
        ),
        // From version 19 on, it is a list with a level for each type of process.
        "log_min_messages" if ["fatal", "panic"].iter().any(|level| value.contains(level)) => {
            Err("the agent reads the server log: the highest allowed value is error".into())
        }
        "idle_session_timeout" | "transaction_timeout" if is_below_100_ms(value) => {
            Err("it must be 0 or at least 100ms: the agent needs that long to exempt its own sessions".into())
        }
        "max_slot_wal_keep_size" if value.trim().starts_with('-') => {
            Err("without a limit, the WAL retained for an absent node fills the primary's disk".into())
        }
        _ => Ok(()),
    }
}

fn is_below_100_ms(value: &str) -> bool {
    value.trim().trim_end_matches("ms").trim().parse::<f64>().is_ok_and(|ms| ms > 0.0 && ms < 100.0)
}

fn parse_bool(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "1" => Some(true),
        "off" | "false" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// Whether a setting belongs to the engine alone. Such a setting is removed from what `ALTER SYSTEM` has
/// written.
pub(super) fn is_managed(key: &str) -> bool {
    FIXED.iter().any(|(k, ..)| *k == key) || MANAGED.iter().any(|(k, _)| *k == key)
}

/// Removes the managed settings from the text of `postgresql.auto.conf`, where they would override all
/// others. Returns the remaining text and the removed lines.
pub(super) fn strip_auto_conf(text: &str) -> (String, Vec<String>) {
    let mut taken = Vec::new();
    let mut rest = String::new();
    for line in text.lines() {
        match line.split('=').next().map(|k| k.trim().to_ascii_lowercase()) {
            Some(key) if is_managed(&key) || check_one(&key, value_of(line)).is_err() && has_bounds(&key) => {
                taken.push(line.trim().to_owned());
            }
            _ => {
                rest.push_str(line);
                rest.push('\n');
            }
        }
    }
    (rest, taken)
}

fn has_bounds(key: &str) -> bool {
    MINIMUMS.iter().any(|(k, _)| *k == key)
        || ["wal_level", "synchronous_commit", "max_slot_wal_keep_size", "log_min_messages"].contains(&key)
        || ["log_line_prefix", "log_destination"].contains(&key)
}

fn value_of(line: &str) -> &str {
    line.split_once('=').map(|(_, v)| v.trim().trim_matches('\'')).unwrap_or_default()
}

/// The settings that change with a reload while the database runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LiveSettings {
    /// The connection to the primary. `None`: the database follows no primary.
    pub(super) link: Option<UpstreamConnection>,
    /// The sync rule that commits wait for.
    pub(super) sync: SyncSetting,
    /// Whether every process of the database is known to use `sync`.
    pub(super) settled: bool,
    /// Whether commits may pass without waiting: an earlier rule allowed this, and it is not yet known to
    /// have ended.
    pub(super) passing: bool,
    /// Whether transactions are read-only by default.
    #[serde(default)]
    pub(super) read_only: bool,
    /// The delay of flow control, in microseconds.
    #[serde(default)]
    pub(super) commit_delay_us: u64,
}

/// The connection of a standby to its primary.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct UpstreamConnection {
    /// The primary.
    pub(super) upstream: Upstream,
    /// The name under which this node counts for the primary's sync rule.
    pub(super) name: String,
    /// The folder with the credentials that are used for this connection only.
    pub(super) folder: String,
}

/// The settings with which a database starts: it is sealed.
impl Default for LiveSettings {
    fn default() -> Self {
        Self {
            link: None,
            sync: SyncSetting::Wait,
            settled: true,
            passing: false,
            read_only: false,
            commit_delay_us: 0,
        }
    }
}

/// A name that no connection can have. PostgreSQL cuts an `application_name` to 63 bytes (`NAMEDATALEN`), but
/// not the names in the sync rule.
const NO_STANDBY: &str = "trine_has_no_standby_that_may_acknowledge_so_all_commits_have_to_wait";
const _: () = assert!(NO_STANDBY.len() > 63);

/// The sync rule as PostgreSQL writes it, with the names that the standbys have on this primary.
pub(super) fn sync_names(setting: &SyncSetting, suffix: &StandbyNameSuffix) -> String {
    match setting {
        SyncSetting::Alone => String::new(),
        SyncSetting::Any { acks, standbys } if *acks >= 1 && *acks <= standbys.len() => {
            let names: Vec<String> = standbys.iter().map(|n| format!("\"{}\"", suffix.name(n))).collect();
            format!("ANY {acks} ({})", names.join(", "))
        }
        SyncSetting::Wait | SyncSetting::Any { .. } => format!("ANY 1 ({NO_STANDBY})"),
    }
}

impl LiveSettings {
    /// The settings of a running database when it is not known what the database was told. Nothing is taken
    /// for granted.
    pub(super) fn unknown() -> Self {
        Self { settled: false, passing: true, ..Self::default() }
    }

    /// The text of `live.conf`.
    pub(super) fn render(
        &self,
        config: &PostgresConfig,
        paths: &PgPaths,
        suffix: &StandbyNameSuffix,
    ) -> String {
        let memo = serde_json::to_string(self).unwrap_or_default();
        let mut text = format!("# {memo}\n");
        write_setting(&mut text, "synchronous_standby_names", &sync_names(&self.sync, suffix));
        if self.read_only {
            write_setting(&mut text, "default_transaction_read_only", "on");
        }
        if self.commit_delay_us > 0 {
            write_setting(&mut text, "commit_delay", &self.commit_delay_us.to_string());
            write_setting(&mut text, "commit_siblings", "0");
        }
        match &self.link {
            Some(UpstreamConnection { upstream, name, folder }) => {
                let conninfo = conninfo(name, upstream, &paths.sockets.join(folder), None);
                write_setting(&mut text, "primary_conninfo", &conninfo);
                write_setting(&mut text, "primary_slot_name", &slot_name(config.me.as_str()));
                // On a primary, this setting is that of the user's subscriptions.
                write_setting(&mut text, "wal_receiver_timeout", "5s");
            }
            None => {
                write_setting(&mut text, "primary_conninfo", "");
                write_setting(&mut text, "primary_slot_name", "");
                // A sealed node must reach the end of its log, so readers that block the replay are cancelled
                // at once.
                write_setting(&mut text, "max_standby_streaming_delay", "0");
                write_setting(&mut text, "max_standby_archive_delay", "0");
            }
        }
        text
    }

    /// Parses the text of `live.conf`, for an agent that finds its database running.
    pub(super) fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text.lines().next()?.strip_prefix("# ")?).ok()
    }
}

/// The name of the replication slot that keeps the log for a member.
pub(super) fn slot_name(node: &str) -> String {
    format!("trine_{}", node.replace('-', "_"))
}

/// The connection string for another node's database, with the role for replication. This node identifies
/// itself with its certificate, and accepts no other node than `to`. `link` is the folder with the
/// certificates.
///
/// `name` is the name that the primary sees. Only the standby itself uses the name that counts for the sync
/// rule.
pub(super) fn conninfo(name: &str, to: &Upstream, link: &Path, database: Option<&str>) -> String {
    let file = |name: &str| link.join(name).display().to_string();
    let mut all = vec![
        ("host", to.node.to_string()),
        ("hostaddr", to.address.ip().to_string()),
        ("port", to.address.port().to_string()),
        ("user", standby_names::REPLICATION_ROLE.into()),
        ("application_name", name.to_owned()),
        ("sslmode", "verify-full".into()),
        ("sslrootcert", file("ca.pem")),
        ("sslcert", file("node.pem")),
        ("sslkey", file("node.key")),
        ("gssencmode", "disable".into()),
        ("connect_timeout", "2".into()),
        ("keepalives_idle", "2".into()),
        ("keepalives_interval", "1".into()),
        ("keepalives_count", "3".into()),
        ("tcp_user_timeout", "5000".into()),
        // A lost standby must be noticed. The server's own value is that of the user's consumers.
        ("options", "-c wal_sender_timeout=5s".into()),
    ];
    all.extend(database.map(|d| ("dbname", d.to_owned())));
    all.into_iter().map(|(k, v)| format!("{k}={}", conninfo_value(&v))).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(key: &str, value: &str) -> String {
        check(&BTreeMap::from([(key.to_owned(), value.to_owned())])).unwrap_err().to_string()
    }

    #[test]
    fn a_setting_that_replication_needs_is_refused_with_the_reason() {
        assert_eq!(
            refusal("fsync", "off"),
            "engine.parameters: fsync = \"off\" can't be used: it must be on, because a commit that was \
             acknowledged must survive a power loss"
        );
        assert!(refusal("primary_conninfo", "host=x").contains("the cluster decides who follows whom"));
        assert!(refusal("max_wal_senders", "3").contains("at least 16"));
        assert!(refusal("synchronous_commit", "local").contains("could be lost"));
        assert!(refusal("log_min_messages", "info, backend:FATAL").contains("reads the server log"));
        assert!(refusal("Work_mem", "1MB").contains("lower case"));
        assert!(refusal("work_mem", "1MB\nfsync=off").contains("one line"));
        let fine = [
            ("fsync", "true"),
            ("work_mem", "8MB"),
            ("wal_level", "logical"),
            ("pg_stat_statements.max", "1"),
        ];
        check(&fine.map(|(k, v)| (k.to_owned(), v.to_owned())).into()).unwrap();
    }

    #[test]
    fn alter_system_does_not_reach_managed_settings() {
        let (rest, taken) = strip_auto_conf(
            "# note\nwork_mem = '8MB'\nsynchronous_standby_names = '*'\nport = '1'\n\
             synchronous_commit = 'off'\n",
        );
        assert_eq!(rest, "# note\nwork_mem = '8MB'\n");
        assert_eq!(taken, ["synchronous_standby_names = '*'", "port = '1'", "synchronous_commit = 'off'"]);
    }

    #[test]
    fn the_sync_rule_in_words() {
        let names = |list: &[&str]| list.iter().map(|n| n.parse().unwrap()).collect();
        let any = SyncSetting::Any { acks: 1, standbys: names(&["n2", "n-3"]) };
        let sync_names = |setting: &SyncSetting| sync_names(setting, &StandbyNameSuffix::of("e1"));
        assert_eq!(sync_names(&any), "ANY 1 (\"n-3_e1\", \"n2_e1\")");
        assert_eq!(sync_names(&SyncSetting::Alone), "");
        assert_eq!(sync_names(&SyncSetting::Wait), format!("ANY 1 ({NO_STANDBY})"));
        // A rule that no set of standbys can meet must block commits. It must never become a rule that any
        // standby meets.
        assert_eq!(
            sync_names(&SyncSetting::Any { acks: 2, standbys: names(&["n2"]) }),
            format!("ANY 1 ({NO_STANDBY})")
        );
        assert_eq!(
            sync_names(&SyncSetting::Any { acks: 0, standbys: names(&["n2"]) }),
            format!("ANY 1 ({NO_STANDBY})")
        );
    }
}
