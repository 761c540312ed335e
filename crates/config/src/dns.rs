//! Checks `[dns]`.

use trine_platform::HostPort;

use super::fields::Fields;
use super::kind::is_name;
use super::{ConfigError, DnsConfig, DnsUpdateConfig, MemberConfig, Ports};

/// The port of DNS.
const DNS_PORT: u16 = 53;

/// The longest name of a zone. A name has at most 253 characters, and a label below the zone has at most 63.
const MAX_ZONE_LENGTH: usize = 253 - 64;

/// The longest name of a cluster with names in DNS. `-ro` follows the name in one of the labels.
const MAX_CLUSTER_LENGTH: usize = 63 - "-ro".len();

impl Fields<'_> {
    pub(super) fn dns(
        &self,
        cluster: &str,
        members: &[MemberConfig],
        ports: &Ports,
    ) -> Result<Option<DnsConfig>, ConfigError> {
        let update = self.tables.contains_key("dns.update").then(|| self.dns_update()).transpose()?;
        let Some(zone) = self.optional::<String>("dns.zone")? else {
            let allowed = "needs dns.zone, the DNS zone that contains the names";
            return update.map_or(Ok(None), |_| Err(self.refuse("dns.update.server", allowed)));
        };
        let name = zone.trim_end_matches('.');
        if name.len() > MAX_ZONE_LENGTH || !name.split('.').all(is_label) {
            let allowed = format!(
                "use a name such as db.example.org, with at most {MAX_ZONE_LENGTH} characters: a-z, 0-9, '-' \
                 and '.'"
            );
            return Err(self.refuse("dns.zone", allowed));
        }
        self.check_dns_names(cluster, members)?;
        let end = format!(".{}", name.to_lowercase());
        if let Some(inside) = members.iter().find(|m| m.address.to_string().ends_with(&end)) {
            let allowed = format!(
                "contains the host name {} of {}, which the nodes would ask each other for: use another zone",
                inside.address, inside.name
            );
            return Err(self.refuse("dns.zone", allowed));
        }
        let port: u16 = self.get("dns.port")?;
        if self.has("dns.port") {
            if let Some((other, _)) = ports.named().into_iter().find(|(_, p)| *p == port && port != 0) {
                let allowed = format!("is also the port of {other}; use different ports");
                return Err(self.refuse("dns.port", allowed));
            }
            if port == 0 && update.is_none() {
                let allowed =
                    "the names need a port, or another server that gets them: set dns.update as well";
                return Err(self.refuse("dns.port", allowed));
            }
        }
        let ttl = self.get("dns.ttl")?;
        Ok(Some(DnsConfig { zone: name.to_owned(), port, ttl, update }))
    }

    /// Checks that the cluster's name can be a label, and that no name has two meanings.
    fn check_dns_names(&self, name: &str, members: &[MemberConfig]) -> Result<(), ConfigError> {
        if name.len() > MAX_CLUSTER_LENGTH || !is_label(name) {
            let allowed = format!(
                "is a part of names in DNS, because dns.zone is set: use 1 to {MAX_CLUSTER_LENGTH} of a-z, \
                 0-9 and '-'"
            );
            return Err(self.refuse("cluster", allowed));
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
                Err(self.refuse("dns.zone", allowed))
            }
        }
    }

    fn dns_update(&self) -> Result<DnsUpdateConfig, ConfigError> {
        let server = parse_server(&self.get::<String>("dns.update.server")?).ok_or_else(|| {
            let allowed = "use an IP address or a host name, with or without a port, such as 10.0.0.2, \
                           [fd00::2]:53 or ns.example.org:53";
            self.refuse("dns.update.server", allowed)
        })?;
        let key_name = self.get::<String>("dns.update.key_name")?.trim_end_matches('.').to_owned();
        if key_name.len() > MAX_ZONE_LENGTH || !is_name(&key_name) {
            let allowed = "use the name of the key in dns.update.key_file: a-z, 0-9, '-', '_' and '.'";
            return Err(self.refuse("dns.update.key_name", allowed));
        }
        Ok(DnsUpdateConfig { server, key_name, key_file: self.get("dns.update.key_file")? })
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
