//! The configuration for HAProxy on an application's machine.

use trine_api::{SpecificationView, Status};

use super::login::Address;
use crate::failure::{CliResult, Failure};

/// The writer's port. The nodes' own ports would collide with a local cluster.
const PORT: u16 = 7432;

const DEFAULTS: &str = "\
defaults
    mode tcp
    timeout connect 1s
    retries 3
    option redispatch 1
    # HAProxy's longest times: queries and idle sessions have no limit.
    timeout client 24d
    timeout server 24d
    # With tcp-ut below, for a node that answers the checks, but not at its endpoint.
    option srvtcpka
    srvtcpka-idle 1s
    srvtcpka-intvl 1s
    # Host names are looked up at each start and reload.
    default-server init-addr libc,none
";

/// Where the endpoints expect a PROXY header.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ProxyHeader {
    Never,
    FromSome,
    FromAll,
}

impl ProxyHeader {
    pub(super) fn of(specification: &SpecificationView) -> Self {
        let value = |key| specification.settings.iter().find(|setting| setting.key == key)?.value.as_deref();
        match (value("endpoint.proxy_protocol"), value("endpoint.proxy_from")) {
            (Some("true"), None) => Self::FromAll,
            (Some("true"), Some(_)) => Self::FromSome,
            _ => Self::Never,
        }
    }
}

/// Where HAProxy listens for writers and for readers.
pub(super) fn listeners(host: Option<&str>) -> CliResult<[Address; 2]> {
    let writer = Address::parse(host.unwrap_or("127.0.0.1"), Some(PORT));
    let both = writer.and_then(|writer| {
        let reader = Address { host: writer.host.clone(), port: writer.port.checked_add(1)? };
        Some([writer, reader])
    });
    both.ok_or_else(|| {
        Failure::wrong_use("--host is no address at which HAProxy can listen")
            .hint("use one such as 127.0.0.1:5432; readers get the next port")
    })
}

/// `health_port`: without one, the checks go to the API, which answers the same paths.
pub(super) fn configuration(
    status: &Status,
    health_port: Option<u16>,
    header: ProxyHeader,
    [writer, reader]: &[Address; 2],
) -> CliResult<String> {
    let unknown = || Failure::failed("the cluster's status lacks the address of a node");
    let port = |all: &[String]| all.first()?.rsplit_once(':')?.1.parse::<u16>().ok();
    let servers = |port: Option<u16>, options: &dyn Fn(&str) -> String| {
        let lines = status.nodes.iter().map(|node| {
            let (name, address) = (node.name.as_str(), Address::parse(&node.address, port)?);
            Some(format!("    server {name} {address} {}\n", options(name)))
        });
        lines.collect::<Option<String>>().ok_or_else(unknown)
    };
    let api = &status.endpoints.api;
    let is_https = health_port.is_none() && api.iter().any(|url| url.starts_with("https:"));
    // The checks carry no secret.
    let tls = if is_https { " check-ssl verify none" } else { "" };
    let check = |name: &str, path: &str, timing: &str| -> CliResult<String> {
        let servers = servers(health_port.or(port(api)), &|_| format!("check {timing}{tls}"))?;
        Ok(format!("backend {name}\n    option httpchk GET {path}\n{servers}"))
    };
    let send = if header == ProxyHeader::FromAll { " send-proxy-v2" } else { "" };
    let listen = |name: &str, at: &Address, endpoints: &[String], choices: &[&str]| -> CliResult<String> {
        let rules = choices.iter().flat_map(|check| {
            let names = status.nodes.iter().map(|node| &node.name);
            names.map(move |node| format!("    use-server {node} if {{ srv_is_up({check}/{node}) }}\n"))
        });
        // HAProxy 2.6 ignores a `tcp-ut` among the defaults.
        let options =
            |node: &str| format!("track answers/{node} on-marked-down shutdown-sessions tcp-ut 5s{send}");
        let (rules, servers) = (rules.collect::<String>(), servers(port(endpoints), &options)?);
        Ok(format!("listen {name}\n    bind {at}\n{rules}{servers}"))
    };
    let choice = "inter 500ms fall 1 rise 1";
    Ok([
        format!("# The cluster {}, from `trine endpoints --for haproxy`.\n{DEFAULTS}", status.cluster),
        "# New clients prefer the nodes that lead to a database. During an election, they wait at any node."
            .to_owned(),
        listen("writer", writer, &status.endpoints.writer, &["is_primary", "leads_writers"])?,
        listen("reader", reader, &status.endpoints.reader, &["leads_readers"])?,
        "# Only this check ends sessions. During a switchover, the others fail on all nodes at once."
            .to_owned(),
        check("answers", "/healthz", "inter 400ms fastinter 50ms fall 3 rise 2")?,
        check("is_primary", "/primary", choice)?,
        check("leads_writers", "/writer", choice)?,
        check("leads_readers", "/reader", choice)?,
    ]
    .join("\n"))
}
