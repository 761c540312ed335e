//! Checks the list of members.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use toml::Spanned;
use trine_platform::HostAddress;

use super::check::Checker;
use super::file::MemberTable;
use super::{ConfigError, MemberConfig};

impl Checker<'_> {
    pub(super) fn members(
        &self,
        list: &Spanned<Vec<Spanned<MemberTable>>>,
    ) -> Result<Vec<MemberConfig>, ConfigError> {
        let mut members: Vec<MemberConfig> = Vec::new();
        for m in list.get_ref() {
            let member = self.member(m.get_ref())?;
            let m = m.get_ref();
            if members.iter().any(|other| other.name == member.name) {
                let name = member.name.as_str();
                return Err(self.value_error(
                    &m.name,
                    "members.name",
                    name,
                    "is used twice; each member needs its own name",
                ));
            }
            if let Some(other) = members.iter().find(|other| other.address == member.address) {
                let allowed = format!(
                    "is also the address of {}; each member needs its own address, because all nodes use the \
                     same ports",
                    other.name
                );
                return Err(self.value_error(&m.address, "members.address", m.address.get_ref(), allowed));
            }
            if let Some(first) = members.first()
                && first.address.is_loopback() != member.address.is_loopback()
            {
                let allowed = format!(
                    "does not fit {} of {}: use loopback addresses for all members or for none",
                    first.address, first.name
                );
                return Err(self.value_error(&m.address, "members.address", m.address.get_ref(), allowed));
            }
            members.push(member);
        }
        self.check_voters(list, &members)?;
        Ok(members)
    }

    fn member(&self, m: &MemberTable) -> Result<MemberConfig, ConfigError> {
        self.check_label(&m.zone, "members.zone")?;
        let text = m.address.get_ref();
        let address = text
            .parse::<HostAddress>()
            .map_err(|why| self.value_error(&m.address, "members.address", text, why.to_string()))?;
        if address.ip().is_some_and(|ip| ip.is_unspecified() || ip.is_multicast()) {
            let allowed = "is not the address of one machine; use the one that the other nodes connect to";
            return Err(self.value_error(&m.address, "members.address", text, allowed));
        }
        Ok(MemberConfig {
            name: m.name.get_ref().clone(),
            zone: m.zone.get_ref().clone(),
            address,
            priority: self.number(
                m.priority.as_ref(),
                "members.priority",
                100,
                0..=1000,
                " (0: never the primary)",
            )?,
            voter: m.voter.unwrap_or(true),
        })
    }

    /// Returns the address to listen on. If the node has a host name, the default is all addresses of the
    /// machine: the address that the name stands for may change.
    pub(super) fn listen(
        &self,
        listen: Option<&Spanned<String>>,
        me: &MemberConfig,
    ) -> Result<IpAddr, ConfigError> {
        let Some(listen) = listen else {
            return Ok(me.address.ip().unwrap_or(Ipv6Addr::UNSPECIFIED.into()));
        };
        let text = listen.get_ref();
        let Some(ip) = text.parse::<HostAddress>().ok().and_then(|address| address.ip()) else {
            let allowed = "use an IP address of this machine, or :: for all of its addresses";
            return Err(self.value_error(listen, "listen", text, allowed));
        };
        if ip.is_loopback() != me.address.is_loopback() {
            let allowed = format!(
                "does not fit the address {} of {}: use loopback addresses for both or for none",
                me.address, me.name
            );
            return Err(self.value_error(listen, "listen", text, allowed));
        }
        Ok(ip)
    }

    fn check_voters(
        &self,
        list: &Spanned<Vec<Spanned<MemberTable>>>,
        members: &[MemberConfig],
    ) -> Result<(), ConfigError> {
        let refuse = |value: &dyn std::fmt::Debug, key: &str, allowed: String| {
            let first = list.get_ref().first().map_or_else(|| list.span().start, |m| m.span().start);
            Err(self.value_error_at(first, key.to_owned(), format!("{value:?}"), allowed))
        };
        let voters: Vec<&MemberConfig> = members.iter().filter(|m| m.voter).collect();
        if !matches!(voters.len(), 1 | 3 | 5) {
            let names: Vec<&str> = voters.iter().map(|m| m.name.as_str()).collect();
            let allowed =
                format!("are {} voters; use 1, 3 or 5 (voter = false does not count)", voters.len());
            return refuse(&names, "members", allowed);
        }
        if voters.iter().all(|m| m.priority == 0) {
            let allowed = "is set on every voter, so none can be the primary; set more than 0 on one of them"
                .to_owned();
            return refuse(&0, "members.priority", allowed);
        }
        let zones: BTreeSet<&str> = voters.iter().map(|m| m.zone.as_str()).collect();
        for zone in zones {
            let here = voters.iter().filter(|m| m.zone == zone).count();
            if voters.len() > 1 && here * 2 > voters.len() {
                let allowed = format!(
                    "has {here} of the {} voters: the loss of this zone would stop the cluster; use more \
                     zones (racks or machines are enough)",
                    voters.len()
                );
                return refuse(&zone, "members.zone", allowed);
            }
        }
        Ok(())
    }
}
