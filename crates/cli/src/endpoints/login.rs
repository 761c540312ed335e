//! The parts of the URIs that an agent reports. URL libraries refuse their lists of hosts.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use percent_encoding::percent_decode_str;

/// Where and as whom a client logs in. Nothing in it is percent-encoded.
pub(super) struct Login {
    pub(super) protocol: Protocol,
    pub(super) user: String,
    pub(super) password: String,
    pub(super) addresses: Vec<Address>,
    pub(super) database: String,
    pub(super) way: Way,
}

/// What is behind the addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// Several nodes, also behind one name.
    Nodes,
    OnlyNode,
    /// A proxy on the client's machine. It finds a node that serves.
    LocalProxy,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Postgres,
    Mysql,
}

impl Login {
    /// Joins URIs that differ only in their addresses. `None`: they are for another kind of database.
    pub(super) fn from_uris(uris: &[String]) -> Option<Self> {
        let (first, others) = uris.split_first()?;
        let mut login = Self::parse(first)?;
        for uri in others {
            login.addresses.extend(Self::parse(uri)?.addresses);
        }
        if login.addresses.len() == 1 {
            login.way = Way::OnlyNode;
        }
        Some(login)
    }

    fn parse(uri: &str) -> Option<Self> {
        let (protocol, rest) = match uri.split_once("://")? {
            ("postgresql" | "postgres", rest) => (Protocol::Postgres, rest),
            ("mysql" | "mariadb", rest) => (Protocol::Mysql, rest),
            _ => return None,
        };
        let (account, rest) = rest.split_once('@')?;
        let (user, password) = account.split_once(':')?;
        let (addresses, path) = rest.split_once('/')?;
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Some(Self {
            protocol,
            user: decode(user),
            password: decode(password),
            addresses: addresses.split(',').map(|text| Address::parse(text, None)).collect::<Option<_>>()?,
            database: decode(path.split('?').next()?),
            way: Way::Nodes,
        })
    }
}

pub(super) struct Address {
    /// A name or an IP address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    pub(super) fn parse(text: &str, default_port: Option<u16>) -> Option<Self> {
        let host = |text: &str| {
            let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
            let is_name =
                !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
            (is_name || bare.parse::<Ipv6Addr>().is_ok()).then(|| bare.to_owned())
        };
        if let Some(host) = host(text) {
            return Some(Self { host, port: default_port? });
        }
        let (name, port) = text.rsplit_once(':')?;
        Some(Self { host: host(name)?, port: port.parse().ok().filter(|port| *port != 0)? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_read_with_and_without_its_port() {
        let read = |text| Address::parse(text, Some(1)).map(|address| address.to_string());
        for (text, address) in [
            ("db", "db:1"),
            ("db:2", "db:2"),
            ("::2", "[::2]:1"),
            ("[::2]", "[::2]:1"),
            ("[::2]:3", "[::2]:3"),
        ] {
            assert_eq!(read(text).as_deref(), Some(address));
        }
        for wrong in ["", ":2", "db:", "db:0", "db:65536", "[db]", "a,b", "a/b", "tcp://db:2"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn other_databases_have_no_login() {
        assert!(Login::from_uris(&["firebird://app:secret@db:6432/app".to_owned()]).is_none());
    }
}
