//! Checks `[dns]`.

use toml::Spanned;
use trine_platform::HostPort;

use super::check::Checker;
use super::file::{DnsTable, DnsUpdateTable};
use super::{ConfigError, DnsConfig, DnsUpdateConfig, MemberConfig, Ports};

/// The port of DNS.
const DNS_PORT: u16 = 53;

/// The longest name of a zone. A name has at most 253 characters, and a label below the zone has at most 63.
const MAX_ZONE_LENGTH: usize = 253 - 64;

/// The longest name of a cluster with names in DNS. `-ro` follows the name in one of the labels.
const MAX_CLUSTER_LENGTH: usize = 63 - "-ro".len();

impl Checker<'_> {
    pub(super) fn dns(
        &self,
        t: &DnsTable,
        cluster: &Spanned<String>,
        members: &[MemberConfig],
        ports: &Ports,
    ) -> Result<Option<DnsConfig>, ConfigError> {
        let Some(zone) = &t.zone else {
            let Some(DnsUpdateTable { server, .. }) = &t.update else { return Ok(None) };
            let allowed = "needs dns.zone, the DNS zone that contains the names";
            return Err(self.value_error(server, "dns.update.server", server.get_ref(), allowed));
        };
        let name = zone.get_ref().trim_end_matches('.');
        if name.len() > MAX_ZONE_LENGTH || !name.split('.').all(is_label) {
            let allowed = format!(
                "use a name such as db.example.org, with at most {MAX_ZONE_LENGTH} characters: a-z, 0-9, '-' \
                 and '.'"
            );
            return Err(self.value_error(zone, "dns.zone", zone.get_ref(), allowed));
        }
        self.check_dns_names(zone, cluster, members)?;
        let end = format!(".{}", name.to_lowercase());
        if let Some(inside) = members.iter().find(|m| m.address.to_string().ends_with(&end)) {
            let allowed = format!(
                "contains the host name {} of {}, which the nodes would ask each other for: use another zone",
                inside.address, inside.name
            );
            return Err(self.value_error(zone, "dns.zone", zone.get_ref(), allowed));
        }
        let update = t.update.as_ref().map(|update| self.dns_update(update)).transpose()?;
        let port = self.number(t.port.as_ref(), "dns.port", DNS_PORT, 0..=65535, "")?;
        if let Some(at) = &t.port {
            if let Some((other, _)) = ports.named().into_iter().find(|(_, p)| *p == port && port != 0) {
                let allowed = format!("is also the port of {other}; use different ports");
                return Err(self.value_error(at, "dns.port", port, allowed));
            }
            if port == 0 && update.is_none() {
                let allowed =
                    "the names need a port, or another server that gets them: set dns.update as well";
                return Err(self.value_error(at, "dns.port", port, allowed));
            }
        }
        let ttl = self.number(t.ttl.as_ref(), "dns.ttl", 1, 1..=5, " (seconds)")?;
        Ok(Some(DnsConfig { zone: name.to_owned(), port, ttl, update }))
    }

    /// Checks that the cluster's name can be a label, and that no name has two meanings.
    fn check_dns_names(
        &self,
        zone: &Spanned<String>,
        cluster: &Spanned<String>,
        members: &[MemberConfig],
    ) -> Result<(), ConfigError> {
        let name = cluster.get_ref();
        if name.len() > MAX_CLUSTER_LENGTH || !is_label(name) {
            let allowed = format!(
                "is a part of names in DNS, because dns.zone is set: use 1 to {MAX_CLUSTER_LENGTH} of a-z, \
                 0-9 and '-'"
            );
            return Err(self.value_error(cluster, "cluster", name, allowed));
        }
        let name = name.to_lowercase();
        let reader = format!("{name}-ro");
        let taken =
            [("the primary", name.as_str()), ("the readers", reader.as_str()), ("the console", "console")];
        let nodes = members.iter().map(|m| ("a node", m.name.as_str()));
        let mut names: Vec<(&str, &str)> = taken.into_iter().chain(nodes).collect();
        names.sort_by_key(|(_, name)| *name);
        let twice = names.iter().zip(names.iter().skip(1)).find(|((_, a), (_, b))| a == b);
        match twice {
            None => Ok(()),
            Some(((one, name), (other, _))) => {
                let allowed =
                    format!("the name {name} would lead to {one} and to {other}: rename one of them");
                Err(self.value_error(zone, "dns.zone", zone.get_ref(), allowed))
            }
        }
    }

    fn dns_update(&self, t: &DnsUpdateTable) -> Result<DnsUpdateConfig, ConfigError> {
        let server = t.server.get_ref();
        let address = parse_server(server).ok_or_else(|| {
            let allowed = "use an IP address or a host name, with or without a port, such as 10.0.0.2, \
                           [fd00::2]:53 or ns.example.org:53";
            self.value_error(&t.server, "dns.update.server", server, allowed)
        })?;
        let key_name = t.key_name.get_ref().trim_end_matches('.');
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if key_name.is_empty() || key_name.len() > MAX_ZONE_LENGTH || !key_name.chars().all(allowed) {
            let allowed = "use the name of the key in dns.update.key_file: a-z, 0-9, '-', '_' and '.'";
            return Err(self.value_error(&t.key_name, "dns.update.key_name", key_name, allowed));
        }
        let key_file = t.key_file.get_ref();
        if !key_file.is_absolute() {
            let allowed = "use an absolute path, beginning with /";
            return Err(self.value_error(&t.key_file, "dns.update.key_file", key_file, allowed));
        }
        Ok(DnsUpdateConfig { server: address, key_name: key_name.to_owned(), key_file: key_file.clone() })
    }
}

/// Parses a host with or without a port.
fn parse_server(text: &str) -> Option<HostPort> {
    if let Ok(host) = text.parse() {
        return Some(HostPort { host, port: DNS_PORT });
    }
    let (host, port) = text.rsplit_once(':')?;
    Some(HostPort { host: host.parse().ok()?, port: port.parse().ok()? })
}

/// Whether a text can be a label of a host's name.
fn is_label(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let is_long_enough = (1..=63).contains(&text.len());
    is_long_enough && text.chars().all(allowed) && !text.starts_with('-') && !text.ends_with('-')
}
