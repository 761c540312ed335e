//! Reads `[sync]`, `[timing]`, `[endpoint]`, `[api]` and `[maintenance]`.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use toml::Value;
use trine_protocol::{ClusterSettings, Values};

use crate::TlsScheme;
use crate::fields::Fields;
use crate::kind::is_name;
use crate::{ConfigError, EndpointConfig, EngineKind, MaintenanceWindow, MemberConfig, SyncConfig, Timing};

/// Checks `sync.acks` against the number of voters.
///
/// # Errors
/// What is allowed.
pub fn check_acks(acks: usize, voters: usize) -> Result<(), String> {
    match voters.saturating_sub(1) {
        standbys if (standbys.min(1)..=standbys).contains(&acks) => Ok(()),
        0 => Err("use 0: this cluster has no standby that can acknowledge".to_owned()),
        standbys => Err(format!("use 1 to {standbys}: this cluster has {standbys} standbys with a vote")),
    }
}

/// The settings of the rules by their keys.
#[must_use]
pub fn rule_values(rules: &ClusterSettings) -> Values {
    let ClusterSettings { lease_ms, heartbeat_ms, suspect_ms, acks, durability, grace_ms } = rules;
    let values = [
        ("timing.lease_ms", lease_ms.to_string()),
        ("timing.heartbeat_ms", heartbeat_ms.to_string()),
        ("timing.suspect_ms", suspect_ms.to_string()),
        ("sync.acks", acks.to_string()),
        ("sync.durability", serde_json::json!(durability).to_string()),
        ("sync.grace_ms", grace_ms.to_string()),
    ];
    values.map(|(key, value)| (key.to_owned(), value)).into()
}

impl Fields<'_> {
    pub(crate) fn sync(
        &self,
        kind: EngineKind,
        members: &[MemberConfig],
        may_members_change: bool,
    ) -> Result<SyncConfig, ConfigError> {
        let voters = members.iter().filter(|m| m.voter).count();
        if let Some(acks) = self.raw("sync.acks").and_then(Value::as_integer) {
            if acks > 1 && matches!(kind, EngineKind::MariaDb | EngineKind::MySql) {
                let allowed =
                    "use 1: with this engine, commits wait for one standby, and can't wait for more than one";
                return Err(self.refuse("sync.acks", allowed));
            }
            if !may_members_change {
                let acks = usize::try_from(acks).unwrap_or(usize::MAX);
                check_acks(acks, voters).map_err(|allowed| self.refuse("sync.acks", allowed))?;
            }
        }
        Ok(SyncConfig {
            acks: self.get_or("sync.acks", i64::from(voters > 1))?,
            durability: self.get("sync.durability")?,
            grace: self.duration("sync.grace_ms")?,
            max_backlog: self.duration("flow_control.max_backlog_ms")?,
        })
    }

    pub(crate) fn timing(&self) -> Result<Timing, ConfigError> {
        let (heartbeat_key, suspect_key) = ("timing.heartbeat_ms", "timing.suspect_ms");
        let lease_of_profile = match self.get::<String>("timing.profile")?.as_str() {
            "fast" => 400,
            "wan" => 3000,
            _ => 1000,
        };
        let lease: u32 = self.get_or("timing.lease_ms", lease_of_profile)?;
        let heartbeat: u32 = self.get_or(heartbeat_key, lease / 10)?;
        let suspect: u32 = self.get_or(suspect_key, lease * 6 / 10)?;
        if heartbeat * 3 >= lease {
            let allowed = format!(
                "use less than a third of timing.lease_ms ({lease}), so that one lost heartbeat does not end \
                 the lease"
            );
            return Err(self.refuse(heartbeat_key, allowed));
        }
        if suspect >= lease {
            return Err(self.refuse(suspect_key, format!("use less than timing.lease_ms ({lease})")));
        }
        if suspect < heartbeat * 2 {
            return Err(if self.has(suspect_key) {
                self.refuse(suspect_key, format!("use at least twice {heartbeat_key} ({heartbeat})"))
            } else {
                self.refuse(heartbeat_key, format!("use at most half of {suspect_key} ({suspect})"))
            });
        }
        let [lease, heartbeat, suspect] =
            [lease, heartbeat, suspect].map(|ms| Duration::from_millis(ms.into()));
        Ok(Timing { lease, heartbeat, suspect })
    }

    pub(crate) fn endpoint(&self, scheme: Option<TlsScheme>) -> Result<EndpointConfig, ConfigError> {
        Ok(EndpointConfig {
            hold: self.duration("endpoint.hold_ms")?,
            move_sessions: self.get("endpoint.move_sessions")?,
            max_logins_per_address: self.get("endpoint.max_logins_per_address")?,
            max_connections: self.get("endpoint.max_connections")?,
            reader_uses_primary: self.get("endpoint.reader_uses_primary")?,
            reader_max_lag: self.nonzero_duration("endpoint.reader_max_lag_ms")?,
            tls: self.get_or("endpoint.tls", if scheme.is_some() { "remote" } else { "off" })?,
            scheme,
            proxies: self.proxies()?,
        })
    }

    /// The host names of the API.
    pub(crate) fn api_names(&self) -> Result<Vec<String>, ConfigError> {
        let allowed = "use a host name, such as db.example.org, without a port";
        self.items("api.names", |name| if is_name(name) { Ok(name.into()) } else { Err(allowed.into()) })
    }

    pub(crate) fn maintenance_window(&self) -> Result<Option<MaintenanceWindow>, ConfigError> {
        let key = "maintenance.window";
        let allowed =
            "use two times in UTC, at least 30 minutes apart, such as 03:00-04:00 or sun 03:00-04:00";
        let parse = |text: String| MaintenanceWindow::parse(&text).ok_or_else(|| self.refuse(key, allowed));
        self.optional(key)?.map(parse).transpose()
    }

    /// The networks whose connections begin with a PROXY header.
    fn proxies(&self) -> Result<Vec<IpNet>, ConfigError> {
        let key = "endpoint.proxy_from";
        let networks = self.items(key, |text| {
            let network = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse::<IpNet>());
            network.map_err(|_| "use an address, or a network such as 10.0.0.0/8 or fd00::/8".to_owned())
        })?;
        // The specification can't take the networks out of the file, and must be able to switch them off.
        let is_specified = self.written.get("endpoint.proxy_protocol").is_some_and(|f| f.offsets.is_empty());
        match (self.get::<bool>("endpoint.proxy_protocol")?, self.raw(key)) {
            (true, None) => Ok(vec![Ipv4Net::default().into(), Ipv6Net::default().into()]),
            (true, Some(_)) if !networks.is_empty() => Ok(networks),
            (false, from) if from.is_none() || is_specified => Ok(Vec::new()),
            _ => {
                Err(self
                    .refuse(key, "set endpoint.proxy_protocol = true as well, and name at least one network"))
            }
        }
    }
}
