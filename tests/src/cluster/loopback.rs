//! What a cluster needs in the machine's own network: free ports, and an end with its test.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};

use super::{API_PORT, DATABASE_PORT, PEER_PORT, WRITER_PORT};

/// The ports of a node, before the offset is added.
const PORTS: [(&str, u16); 8] = [
    ("ports.api", API_PORT),
    ("ports.peer", PEER_PORT),
    ("ports.health", 6408),
    ("ports.writer", WRITER_PORT),
    ("ports.reader", 6433),
    ("ports.instance", 6434),
    ("dns.port", 6453),
    ("ports.database", DATABASE_PORT),
];

/// A range of ports that no other test takes. Dropping the value stops the cluster.
#[derive(Debug)]
pub(super) struct Loopback {
    pub(super) offset: u16,
    /// Whoever has the port below a range has the range, whichever user runs the test.
    _claim: TcpListener,
    /// Stops the cluster at the end of its input. The agents would otherwise outlive a killed test.
    watchdog: Child,
}

impl Loopback {
    pub(super) fn claim(trine: &Path, dir: &Path) -> Result<Self> {
        let bind = |host, port| TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), port)).ok();
        // The kernel gives clients the ports from 32768 on.
        let found = (14_000..26_000).step_by(200).find_map(|offset| {
            let claim = bind(1, API_PORT - 1 + offset)?;
            let is_free = |host| PORTS.iter().all(|(_, port)| bind(host, port + offset).is_some());
            (1..=3).all(is_free).then_some((offset, claim))
        });
        let (offset, claim) =
            found.context("127.0.0.1 to 127.0.0.3 have no free ports from 20399 to 32300")?;
        let mut watchdog = Command::new("sh");
        watchdog.args(["-c", r#"read _; exec "$0" local down --dir "$1""#]).args([trine, dir]);
        watchdog.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { offset, _claim: claim, watchdog: watchdog.spawn()? })
    }

    pub(super) fn arguments(&self) -> Vec<String> {
        PORTS.iter().map(|(key, port)| format!("--set={key}={}", port + self.offset)).collect()
    }
}

impl Drop for Loopback {
    fn drop(&mut self) {
        // This closes the input first.
        let _ = self.watchdog.wait();
    }
}
