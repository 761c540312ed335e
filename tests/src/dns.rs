//! Asks DNS servers, and starts the servers and resolvers that people put around a cluster.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use trine_platform::{BootClock, Clock as _};

use crate::cluster::Cluster;
use crate::namespace::{Namespace, run};
use crate::poller::Poller;

/// The port of DNS servers.
pub const DNS_PORT: u16 = 53;

/// How long a server may take to answer one question.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two questions to one server.
const PAUSE: Duration = Duration::from_millis(5);

/// Asks a DNS server for the IPv4 addresses of a name. The caller must be in a network with this server.
///
/// # Errors
/// The server does not answer in time, or answers with an error.
pub fn ask(server: SocketAddr, name: &str) -> Result<Vec<IpAddr>> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let mut question = Message::query();
    question.metadata.recursion_desired = true;
    question.add_query(Query::query(Name::from_ascii(format!("{name}."))?, RecordType::A));
    socket.send(&question.to_vec()?)?;
    let mut reply = [0; 1500];
    let length = socket.recv(&mut reply)?;
    let reply = Message::from_vec(&reply[..length])?;
    let code = reply.metadata.response_code;
    ensure!(code == ResponseCode::NoError, "{server} answers to {name}: {code}");
    let mut addresses: Vec<IpAddr> = reply.answers.iter().filter_map(|r| r.data.ip_addr()).collect();
    addresses.sort();
    Ok(addresses)
}

/// An answer that differs from the one before.
#[derive(Clone, Debug)]
pub struct DnsAnswer {
    /// When the answer arrived, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The addresses.
    pub addresses: Vec<IpAddr>,
}

/// Starts to ask all nodes for the addresses of one name.
///
/// # Errors
/// A node's address can't be used.
pub fn poll_name(cluster: &Cluster, name: &'static str) -> Result<Poller<DnsAnswer>> {
    Poller::start(cluster, DNS_PORT, PAUSE, move |server, answers: &mut Vec<DnsAnswer>| {
        // A node that is cut off or stopped gives no answer, and clients ask the next one.
        if let Ok(addresses) = ask(server, name)
            && answers.last().is_none_or(|last| last.addresses != addresses)
        {
            answers.push(DnsAnswer { at_ms: BootClock.wall_ms().cast_signed(), addresses });
        }
    })
}

/// A running DNS server or resolver. Dropping the value kills the process.
#[derive(Debug)]
pub struct NameServer(Child);

impl NameServer {
    /// Starts `program` with these arguments. Its output goes to a file in `dir`.
    ///
    /// # Errors
    /// The program is not installed, or can't be started.
    pub fn start(network: &Namespace, dir: &Path, program: &str, arguments: &[&str]) -> Result<Self> {
        let installed = ["/usr/sbin", "/usr/bin", "/sbin"].map(|folder| Path::new(folder).join(program));
        let installed = installed.iter().find(|path| path.is_file());
        let installed =
            installed.with_context(|| format!("{program} is not installed: run scripts/install.sh tests"))?;
        // AppArmor knows these programs by their paths, and forbids them to read files elsewhere.
        let copy = dir.join(program);
        fs::copy(installed, &copy)?;
        let log = File::create(dir.join(format!("{program}.log")))?;
        let mut c = network.command(copy.as_os_str());
        c.args(arguments).current_dir(dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(Self(c.spawn().with_context(|| format!("starting {program}"))?))
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A command in this network whose C library asks the servers in `resolv_conf`.
#[must_use]
pub fn command_with_resolver(network: &Namespace, resolv_conf: &Path, program: &Path) -> Command {
    let mut c = network.command("unshare".as_ref());
    c.args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\""]);
    c.arg(resolv_conf).arg(program);
    c
}

/// Compiles a program that looks names up with musl's resolver, and returns its path.
///
/// # Errors
/// `musl-gcc` is not installed, or fails.
pub fn build_musl_lookup(dir: &Path) -> Result<PathBuf> {
    let (source, program) = (dir.join("lookup.c"), dir.join("lookup"));
    fs::write(&source, include_str!("lookup.c"))?;
    run(Command::new("musl-gcc").arg("-static").arg("-o").arg(&program).arg(&source))?;
    Ok(program)
}
