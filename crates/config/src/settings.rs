//! Checks `[sync]`, `[timing]`, `[endpoint]` and `[api]`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use toml::Spanned;

use super::check::Checker;
use super::file::{ApiTable, EndpointTable, FlowControlTable, SyncTable, TimingTable};
use super::{ClientTls, ConfigError, EndpointConfig, MemberConfig, SyncConfig, Timing};

const LEASE_RANGE_MS: RangeInclusive<i64> = 300..=60_000;

impl Checker<'_> {
    pub(super) fn sync(
        &self,
        t: &SyncTable,
        flow: &FlowControlTable,
        members: &[MemberConfig],
        kind: &Spanned<String>,
    ) -> Result<SyncConfig, ConfigError> {
        let standbys = members.iter().filter(|m| m.voter).count().saturating_sub(1);
        if let Some(acks) = t
            .acks
            .as_ref()
            .filter(|a| *a.get_ref() > 1 && matches!(kind.get_ref().as_str(), "mariadb" | "mysql"))
        {
            let allowed =
                "use 1: with this engine, commits wait for one standby, and can't wait for more than one";
            return Err(self.value_error(acks, "sync.acks", acks.get_ref(), allowed));
        }
        let acks = t.acks.as_ref().map_or_else(|| i64::from(standbys > 0), |a| *a.get_ref());
        let least = usize::from(standbys > 0);
        let acks = match usize::try_from(acks) {
            Ok(n) if (least..=standbys).contains(&n) => n,
            _ => {
                let allowed = if standbys == 0 {
                    "use 0: this cluster has no standby that can acknowledge".to_owned()
                } else {
                    format!("use 1 to {standbys}: this cluster has {standbys} standbys with a vote")
                };
                // The default is within bounds, so the value comes from the file.
                let at = t.acks.clone().unwrap_or_else(|| Spanned::new(0..0, acks));
                return Err(self.value_error(&at, "sync.acks", acks, allowed));
            }
        };
        Ok(SyncConfig {
            acks,
            durability: t.durability.unwrap_or_default(),
            grace: self.millis(t.grace_ms.as_ref(), "sync.grace_ms", 10_000, 0..=3_600_000)?,
            max_backlog: self.millis(
                flow.max_backlog_ms.as_ref(),
                "flow_control.max_backlog_ms",
                0,
                0..=3_600_000,
            )?,
        })
    }

    pub(super) fn timing(&self, t: &TimingTable) -> Result<Timing, ConfigError> {
        let lease = self.millis(t.lease_ms.as_ref(), "timing.lease_ms", 1000, LEASE_RANGE_MS)?;
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let heartbeat =
            self.millis(t.heartbeat_ms.as_ref(), "timing.heartbeat_ms", lease_ms / 10, 10..=20_000)?;
        if let Some(at) = t.heartbeat_ms.as_ref().filter(|_| heartbeat * 3 >= lease) {
            let allowed = format!(
                "use less than a third of timing.lease_ms ({lease_ms}), so that one lost heartbeat does not \
                 end the lease"
            );
            return Err(self.value_error(at, "timing.heartbeat_ms", at.get_ref(), allowed));
        }
        let suspect =
            self.millis(t.suspect_ms.as_ref(), "timing.suspect_ms", lease_ms * 6 / 10, 50..=59_999)?;
        if let Some(at) = t.suspect_ms.as_ref().filter(|_| suspect >= lease) {
            let allowed = format!("use less than timing.lease_ms ({lease_ms})");
            return Err(self.value_error(at, "timing.suspect_ms", at.get_ref(), allowed));
        }
        if suspect < heartbeat * 2 {
            let at = t.suspect_ms.as_ref().or(t.heartbeat_ms.as_ref());
            let at = at.cloned().unwrap_or_else(|| Spanned::new(0..0, 0));
            let (key, other) = if t.suspect_ms.is_some() {
                (
                    "timing.suspect_ms",
                    format!("use at least twice timing.heartbeat_ms ({})", heartbeat.as_millis()),
                )
            } else {
                (
                    "timing.heartbeat_ms",
                    format!("use at most half of timing.suspect_ms ({})", suspect.as_millis()),
                )
            };
            return Err(self.value_error(&at, key, at.get_ref(), other));
        }
        Ok(Timing { lease, heartbeat, suspect })
    }

    pub(super) fn endpoint(&self, t: &EndpointTable, is_volume: bool) -> Result<EndpointConfig, ConfigError> {
        let reader_max_lag =
            self.millis(t.reader_max_lag_ms.as_ref(), "endpoint.reader_max_lag_ms", 60_000, 0..=86_400_000)?;
        Ok(EndpointConfig {
            hold: self.millis(t.hold_ms.as_ref(), "endpoint.hold_ms", 30_000, 0..=3_600_000)?,
            max_logins_per_address: self.number(
                t.max_logins_per_address.as_ref(),
                "endpoint.max_logins_per_address",
                16,
                1..=100_000,
                "",
            )?,
            max_connections: self.number(
                t.max_connections.as_ref(),
                "endpoint.max_connections",
                1000,
                1..=100_000,
                "",
            )?,
            reader_uses_primary: t.reader_uses_primary.unwrap_or(true),
            reader_max_lag: Some(reader_max_lag).filter(|most| !most.is_zero()),
            tls: t.tls.unwrap_or(if is_volume { ClientTls::Off } else { ClientTls::Offer }),
            proxies: self.proxies(t)?,
        })
    }

    /// The host names of the API.
    pub(super) fn api_names(&self, t: &ApiTable) -> Result<Vec<String>, ConfigError> {
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        let check = |name: &Spanned<String>| {
            if is_name(name.get_ref()) {
                return Ok(name.get_ref().clone());
            }
            let allowed = "use a host name, such as db.example.org, without a port";
            Err(self.value_error(name, "api.names", name.get_ref(), allowed))
        };
        t.names.iter().map(check).collect()
    }

    /// The networks whose connections begin with a PROXY header.
    fn proxies(&self, t: &EndpointTable) -> Result<Vec<IpNet>, ConfigError> {
        let everywhere = || vec![Ipv4Net::default().into(), Ipv6Net::default().into()];
        let Some(from) = &t.proxy_from else {
            return Ok(if t.proxy_protocol { everywhere() } else { Vec::new() });
        };
        if !t.proxy_protocol || from.get_ref().is_empty() {
            let allowed = "set endpoint.proxy_protocol = true as well, and name at least one network";
            let value: Vec<&String> = from.get_ref().iter().map(Spanned::get_ref).collect();
            return Err(self.value_error(from, "endpoint.proxy_from", value, allowed));
        }
        let network = |text: &Spanned<String>| {
            let address = text.get_ref().parse::<IpAddr>().map(IpNet::from);
            address.or_else(|_| text.get_ref().parse::<IpNet>()).map_err(|_| {
                let allowed = "use an address, or a network such as 10.0.0.0/8 or fd00::/8";
                self.value_error(text, "endpoint.proxy_from", text.get_ref(), allowed)
            })
        };
        from.get_ref().iter().map(network).collect()
    }
}
