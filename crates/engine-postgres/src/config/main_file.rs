//! Puts `postgresql.conf` together: from the defaults, the data's own settings and the user's parameters.

use std::net::Ipv6Addr;
use std::path::Path;

use super::file::{Settings, text_of, write_setting};
use super::{FIXED, is_managed, is_supported, limits, of_data};
use crate::paths::PgPaths;
use crate::{PostgresConfig, tablespaces};

/// Settings that the user may change, with defaults that differ from PostgreSQL's own.
const DEFAULTS: &[(&str, &str)] = &[
    ("wal_level", "replica"),
    // The agent looks for the SQLSTATEs of damage.
    ("log_line_prefix", "%m [%p] %b %q%e "),
    ("max_replication_slots", "16"),
    ("superuser_reserved_connections", "8"),
    // This is enough for a node that was away for a short time: it can follow or rewind without a slot.
    ("wal_keep_size", "256MB"),
    // A member that is away for a long time must not fill the primary's disk.
    ("max_slot_wal_keep_size", "4GB"),
    ("synchronous_commit", "on"),
    // After a crash, the whole file system is flushed once, instead of each of thousands of files.
    ("recovery_init_sync_method", "syncfs"),
];

/// The user's parameters, laid over the defaults of trine, of the machine and of the data.
pub(crate) fn chosen(
    config: &PostgresConfig,
    data: &Path,
    major: u32,
    fitted: &Settings,
    parameters: &Settings,
) -> Settings {
    let defaults = DEFAULTS.iter().filter(|(key, _)| is_supported(key, major));
    let mut all: Settings = defaults.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    // `show cluster_name` tells a client which node answers. The process list shows the name, too.
    all.insert("cluster_name".to_owned(), config.me.to_string());
    if major >= 19 {
        // `replica` allows logical slots too, but the standbys can't prepare a copy of the first one.
        all.insert("wal_level".to_owned(), "logical".to_owned());
    }
    all.extend(fitted.clone());
    all.extend(
        limits::defaults(data, fitted).into_iter().chain(of_data::defaults(data)).chain(parameters.clone()),
    );
    let is_logical = all.get("wal_level").is_some_and(|level| level.eq_ignore_ascii_case("logical"));
    if major >= 19 || (major >= 17 && is_logical) {
        // The primary must keep the catalog rows that the standbys' copies of logical slots need.
        all.entry("hot_standby_feedback".to_owned()).or_insert_with(|| "on".to_owned());
    }
    // `trine set` trims a value, and the severity would be glued to the prefix.
    if let Some(prefix) = all.get_mut("log_line_prefix").filter(|prefix| !prefix.ends_with(' ')) {
        prefix.push(' ');
    }
    all.retain(|key, _| !is_managed(key));
    all
}

/// The text of `postgresql.conf` with these [`chosen`] settings, without `live.conf`.
pub(crate) fn render(config: &PostgresConfig, paths: &PgPaths, major: u32, chosen: &Settings) -> String {
    let mut text = String::from("# Written by trine. To change a value, use `trine set`.\n");
    text.push_str(&text_of(chosen));
    if tablespaces::has_in_place(&paths.data) {
        write_setting(&mut text, "allow_in_place_tablespaces", "on");
    }
    for (key, value, _) in FIXED.iter().filter(|(k, ..)| is_supported(k, major)) {
        write_setting(&mut text, key, value);
    }
    let tls = |name: &str| paths.sockets.join(name).display().to_string();
    // For PostgreSQL, `::` does not include IPv4.
    let all = config.address == Ipv6Addr::UNSPECIFIED;
    let address = if all { "*".to_owned() } else { config.address.to_string() };
    write_setting(&mut text, "listen_addresses", &address);
    write_setting(&mut text, "port", &config.port.to_string());
    let sockets = format!("{}, {}", paths.sockets.display(), paths.admin.display());
    write_setting(&mut text, "unix_socket_directories", &sockets);
    write_setting(&mut text, "ssl_ca_file", &tls("ca.pem"));
    write_setting(&mut text, "ssl_cert_file", &tls("node.pem"));
    write_setting(&mut text, "ssl_key_file", &tls("node.key"));
    for key in ["restore_command", "archive_cleanup_command", "recovery_end_command"] {
        write_setting(&mut text, key, "");
    }
    text
}
