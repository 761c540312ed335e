//! The name of a new local cluster, and the settings that give the cluster names in DNS.

use std::path::Path;

use toml::{Table, Value};
use trine_config::Ports;

/// The DNS zone of local clusters. Nobody on the Internet can have a name below `.test`.
const ZONE: &str = "trine.test";

/// The port for DNS questions is the port of the API and this number. A second cluster on this machine needs
/// another port for its API, and so gets another one for DNS, too.
const DNS_PORT_OFFSET: i64 = 53;

/// The names that a cluster can't have in its DNS zone: those of the nodes and of the web console.
const TAKEN_NAMES: [&str; 4] = ["n1", "n2", "n3", "console"];

/// The folder's name with `-` in the place of `_`, if this can be a name in DNS. Otherwise `local`.
pub(super) fn cluster_name(dir: &Path) -> String {
    let name = dir.file_name().map(|n| n.to_string_lossy().replace('_', "-")).unwrap_or_default();
    let good = !name.is_empty()
        && name.len() <= 40
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        && !name.starts_with('-')
        && !name.ends_with('-')
        && !TAKEN_NAMES.iter().any(|taken| taken.eq_ignore_ascii_case(&name));
    if good { name } else { "local".to_owned() }
}

/// Returns the settings for names in DNS. `wanted` contains the settings that the caller asks for.
pub(super) fn dns_settings(wanted: &Table) -> Table {
    let api = wanted.get("ports").and_then(|ports| ports.get("api")).and_then(Value::as_integer);
    let port = api.unwrap_or(i64::from(Ports::default().api)).saturating_add(DNS_PORT_OFFSET);
    let dns = Table::from_iter([("zone".to_owned(), ZONE.into()), ("port".to_owned(), port.into())]);
    Table::from_iter([("dns".to_owned(), Value::Table(dns))])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_a_name_that_dns_allows() {
        for (dir, name) in [
            ("/c/demo", "demo"),
            ("/c/my_db", "my-db"),
            ("/c/my db", "local"),
            ("/c/_x", "local"),
            ("/c/N1", "local"),
            ("/c/console", "local"),
            ("/", "local"),
        ] {
            assert_eq!(cluster_name(Path::new(dir)), name, "{dir}");
        }
    }

    #[test]
    fn the_port_for_dns_follows_that_of_the_api() {
        let port = |wanted: &str| {
            let settings = dns_settings(&toml::from_str(wanted).unwrap());
            settings["dns"]["port"].as_integer()
        };
        assert_eq!(port(""), Some(6453));
        assert_eq!(port("[ports]\nwriter = 7432\napi = 7400"), Some(7453));
    }
}
