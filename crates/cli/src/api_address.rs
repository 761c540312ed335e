//! Turns the addresses of `--api` and `TRINE_API` into URLs.

use trine_config::{Config, Ports};
use trine_platform::{HostAddress, HostPort};

use crate::client::{node_api_url, variable};

/// The addresses in `TRINE_API`.
pub(crate) fn from_variable() -> Vec<String> {
    let text = variable("TRINE_API").unwrap_or_default();
    text.replace(',', " ").split_whitespace().map(str::to_owned).collect()
}

/// Adds what the addresses lack. The client refuses those that make no sense. `node` is this machine's.
pub(crate) fn urls(addresses: &[String], node: Option<&Config>) -> Vec<String> {
    addresses.iter().map(|text| url(text, node).unwrap_or_else(|| text.clone())).collect()
}

/// Whether all URLs lead to the cluster of `node`.
pub(crate) fn are_members(urls: &[String], node: &Config) -> bool {
    let members = node.api_urls();
    urls.iter().all(|url| members.contains(url))
}

fn url(text: &str, node: Option<&Config>) -> Option<String> {
    let text = text.trim().trim_end_matches('/').to_ascii_lowercase();
    let (scheme, rest) = text.split_once("://").map_or((None, &*text), |(scheme, rest)| (Some(scheme), rest));
    let (host, port): (HostAddress, Option<u16>) = match rest.parse() {
        Ok(host) => (host, None),
        Err(_) => {
            let (host, port) = rest.rsplit_once(':')?;
            (host.parse().ok()?, Some(port.parse().ok()?))
        }
    };
    let is_localhost = ["localhost", "127.0.0.1", "::1"].contains(&host.to_string().as_str());
    let cluster = node.filter(|node| node.members.iter().any(|member| member.address == host));
    // A node listens only on its own address, and its certificate does not name localhost.
    if let Some(node) = node.filter(|node| port.is_none_or(|port| port == node.ports.api))
        && is_localhost
        && cluster.is_none()
        && matches!(scheme, None | Some("https"))
    {
        return Some(node_api_url(node));
    }
    let port = port.or(cluster.map(|node| node.ports.api)).unwrap_or(Ports::default().api);
    let scheme = scheme.unwrap_or(if is_localhost || host.is_loopback() { "http" } else { "https" });
    Some(format!("{scheme}://{}", HostPort { host, port }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_goes_without_tls() {
        for (typed, meant) in [
            ("DB1.example", "https://db1.example:6400"),
            (" 10.0.0.1:7000\r", "https://10.0.0.1:7000"),
            ("fd00::1", "https://[fd00::1]:6400"),
            ("HTTPS://[fd00::1]:7000/", "https://[fd00::1]:7000"),
            ("127.0.0.2", "http://127.0.0.2:6400"),
        ] {
            assert_eq!(url(typed, None).as_deref(), Some(meant));
        }
    }
}
