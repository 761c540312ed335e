//! Checks that the ports are free, and finds the processes that use them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fs, io};

use trine_config::{Config, EngineKind, Ports};

use super::processes::{self, Process};
use crate::failure::{CliResult, Failure, error_chain};

/// Settings that move all ports up by the smallest multiple of 1000 at which they are free. Empty if the
/// default ports are free, or if no others are.
pub(super) fn free_ports() -> Vec<String> {
    let moved = |by: u16| Ports::default().named().map(|(name, port)| (name, port + by));
    let is_free =
        |port: u16| (1..=3).all(|node| TcpListener::bind((Ipv4Addr::new(127, 0, 0, node), port)).is_ok());
    let found = (0..20).map(|step| step * 1000).find(|by| moved(*by).iter().all(|(_, port)| is_free(*port)));
    let ports = found.filter(|by| *by > 0).into_iter().flat_map(moved);
    ports.map(|(name, port)| format!("ports.{name}={port}")).collect()
}

/// Checks all ports of a node before anything is started. Ports that the node's own processes use are
/// accepted.
pub(crate) fn check(config: &Config) -> CliResult {
    problems(config, "--set").into_iter().next().map_or(Ok(()), Err)
}

/// What [`check`] finds, for each port. `set` says how the user changes a setting.
pub(crate) fn problems(config: &Config, set: &str) -> Vec<Failure> {
    let ports = config.ports.named().map(|(name, port)| (name, format!("ports.{name}"), port));
    let dns = config.dns.iter().map(|dns| ("DNS", "dns.port".to_owned(), dns.port));
    let lacks_ipv6 = config.listen.is_unspecified() && UdpSocket::bind((config.listen, 0)).is_err();
    let ip = if lacks_ipv6 { Ipv4Addr::UNSPECIFIED.into() } else { config.listen };
    let mut all = Vec::new();
    for (name, key, port) in ports.into_iter().chain(dns).filter(|(_, _, port)| *port != 0) {
        let at = SocketAddr::new(ip, port);
        let udp = || if name == "DNS" { UdpSocket::bind(at).err() } else { None };
        let Some(error) = TcpListener::bind(at).err().or_else(udp) else { continue };
        all.push(match error.kind() {
            io::ErrorKind::AddrInUse => {
                let (own, holder) = (own_processes(&config.dir), find_listener(at));
                // The database of a killed agent may have ended just now.
                if TcpListener::bind(at).err().or_else(udp).is_none() {
                    continue;
                }
                // A container's runtime may hold the port for a volume's database.
                let is_unclear =
                    holder.is_none() || (name == "database" && config.engine.kind == EngineKind::Volume);
                if own.iter().any(|own| is_unclear || holder.as_ref().is_some_and(|p| p.pid == own.pid)) {
                    continue;
                }
                let who = holder.map_or_else(
                    || "another program".to_owned(),
                    |p| format!("{} (process {})", p.program(), p.pid),
                );
                let message =
                    format!("{at} is in use by {who}, and {} needs it as its {name} port", config.node);
                Failure::failed(message)
                    .hint(format!("end that program, or choose other ports: {set} {key}=N"))
            }
            io::ErrorKind::AddrNotAvailable => {
                let hint = if ip.is_loopback() {
                    "the nodes of a local cluster need 127.0.0.1 to 127.0.0.3"
                } else {
                    "is this another node's directory? Behind NAT, set listen in trine.toml"
                };
                return vec![Failure::failed(format!("{ip} is not an address of this machine")).hint(hint)];
            }
            io::ErrorKind::PermissionDenied => {
                let message = format!("this user may not listen on {at}, the {name} port");
                Failure::failed(message).hint(format!("use a port above 1023: {set} {key}=N"))
            }
            _ => Failure::failed(format!("can't listen on {at}: {}", error_chain(&error))),
        });
    }
    all
}

/// The arguments of an agent need not name its folder, but it keeps the folder open as a lock.
fn own_processes(dir: &Path) -> Vec<Process> {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let agents = processes::all().into_iter().filter(|p| open_files(p).any(|file| file == dir));
    agents.chain(processes::of_node(&dir).into_iter().map(|(process, _)| process)).collect()
}

fn open_files(process: &Process) -> impl Iterator<Item = PathBuf> {
    let open = fs::read_dir(format!("/proc/{}/fd", process.pid)).into_iter().flatten().flatten();
    open.filter_map(|fd| fs::read_link(fd.path()).ok())
}

/// The process that listens on an address, if this user may see it.
fn find_listener(at: SocketAddr) -> Option<Process> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|t| fs::read_to_string(t).unwrap_or_default());
    let sockets: BTreeSet<String> = tables.iter().flat_map(|t| listening_sockets(t, at)).collect();
    processes::all()
        .into_iter()
        .find(|p| open_files(p).any(|target| target.to_str().is_some_and(|t| sockets.contains(t))))
}

/// The sockets that listen on this address or on all addresses. `table` is the content of a file in
/// /proc/net.
fn listening_sockets(table: &str, at: SocketAddr) -> Vec<String> {
    const LISTEN: &str = "0A";
    let found = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (address, port) = fields.get(1)?.split_once(':')?;
        let here = u16::from_str_radix(port, 16).ok()? == at.port() && *fields.get(3)? == LISTEN;
        let everywhere = address.bytes().all(|b| b == b'0');
        (here && (everywhere || address == proc_net_hex(at.ip())))
            .then(|| format!("socket:[{}]", fields.get(9).unwrap_or(&"")))
    });
    found.collect()
}

/// Formats an address as in /proc/net: words of four bytes, each in the machine's byte order.
fn proc_net_hex(ip: IpAddr) -> String {
    let bytes = match ip {
        IpAddr::V4(a) => a.octets().to_vec(),
        IpAddr::V6(a) => a.octets().to_vec(),
    };
    bytes.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_port_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let found = find_listener(listener.local_addr().unwrap()).unwrap();
        assert_eq!(found.pid, std::process::id());
    }
}
