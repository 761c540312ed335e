//! The addresses of hosts, as people write them.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// The address of a host: an IP address, or a name.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
pub enum HostAddress {
    /// An IP address.
    #[from]
    Ip(IpAddr),
    /// A host name, in lower case. A [`Resolver`](crate::Resolver) finds its IP addresses.
    Name(String),
}

/// The text is neither an IP address nor a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("use an IP address or a host name, such as 10.0.0.1, fd00::1 or db1.example.org, without a port")]
pub struct InvalidHostAddress;

impl HostAddress {
    /// The IP address. `None`: this is a name.
    #[must_use]
    pub const fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => Some(*ip),
            Self::Name(_) => None,
        }
    }

    /// Whether this is a loopback address. A name is none, whatever it stands for.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_loopback())
    }
}

impl FromStr for HostAddress {
    type Err = InvalidHostAddress;

    /// Parses an address. An IPv6 address may be in brackets.
    fn from_str(text: &str) -> Result<Self, InvalidHostAddress> {
        let in_brackets = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
        let bare = in_brackets.filter(|t| t.contains(':')).unwrap_or(text);
        match bare.parse() {
            Ok(ip) => Ok(Self::Ip(ip)),
            Err(_) if is_host_name(text) => Ok(Self::Name(text.to_ascii_lowercase())),
            Err(_) => Err(InvalidHostAddress),
        }
    }
}

fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // No name ends with a number. Such a text is a mistyped IP address.
    let ends_with_number = text.rsplit('.').next().is_some_and(|l| l.bytes().all(|b| b.is_ascii_digit()));
    text.len() <= 253 && text.split('.').all(is_label) && !ends_with_number
}

/// Shows an IPv6 address without brackets.
impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => fmt::Display::fmt(ip, f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// A host and one of its ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// The host.
    pub host: HostAddress,
    /// The port.
    pub port: u16,
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().into(), port: address.port() }
    }
}

/// The form that URIs have. An IPv6 address is in brackets.
impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            HostAddress::Ip(ip) => write!(f, "{}", SocketAddr::new(*ip, self.port)),
            HostAddress::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_told_apart() {
        let at = |text: &str| {
            text.parse()
                .map(|host: HostAddress| (host.ip().is_some(), HostPort { host, port: 5 }.to_string()))
        };
        for (text, is_ip, with_port) in [
            ("10.0.0.1", true, "10.0.0.1:5"),
            ("fd00::1", true, "[fd00::1]:5"),
            ("[fd00::1]", true, "[fd00::1]:5"),
            ("n1", false, "n1:5"),
            ("DB_1.example.org", false, "db_1.example.org:5"),
        ] {
            assert_eq!(at(text), Ok((is_ip, with_port.to_owned())), "{text}");
        }
        let long = "a".repeat(64);
        let numbers = ["10.0.0", "10.0.0.256", "10.0.0.1:5", "[10.0.0.1]", "[fd00::1]:5", "[fd00::1"];
        for wrong in numbers.into_iter().chain(["", "a:5", "a..b", "a.", "-a", "ä", long.as_str()]) {
            assert_eq!(at(wrong), Err(InvalidHostAddress), "{wrong}");
        }
    }
}
