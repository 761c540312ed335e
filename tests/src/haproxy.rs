//! HAProxy processes.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::namespace::{Namespace, on_path, run};
use crate::{Cluster, wait_until};

/// A running HAProxy. Dropping the value kills the process.
#[derive(Debug)]
pub struct Haproxy(Child);

impl Haproxy {
    /// Where the printed configuration listens for writers.
    pub const WRITER: &str = "127.0.0.1:7432";

    /// Starts HAProxy beside the clients, with the configuration of `trine endpoints --for haproxy`.
    ///
    /// # Errors
    /// HAProxy has an objection to the configuration, or does not begin to listen.
    pub fn as_printed(cluster: &Cluster) -> Result<Self> {
        let (network, path) = (cluster.client_namespace(), cluster.dir().join("haproxy.cfg"));
        std::fs::write(&path, cluster.trine_ok(&["endpoints", "--for", "haproxy"])?)?;
        let haproxy = Self::start(network, &path)?;
        // With `-dW`, a warning is an error.
        run(network.command("haproxy".as_ref()).args(["-c", "-dW", "-f"]).arg(&path))?;
        wait_until("HAProxy to listen", Duration::from_secs(60), || {
            Ok(run(network.command("ss".as_ref()).arg("-Hltn"))?.contains(Self::WRITER))
        })?;
        Ok(haproxy)
    }

    /// Starts HAProxy with this configuration file.
    ///
    /// # Errors
    /// HAProxy is not installed, or can't be started.
    pub fn start(network: &Namespace, config: &Path) -> Result<Self> {
        ensure!(on_path("haproxy"), "haproxy is not installed: run scripts/install.sh tests");
        let mut c = network.command("haproxy".as_ref());
        c.arg("-db").arg("-f").arg(config).stdin(Stdio::null()).stderr(Stdio::null());
        Ok(Self(c.spawn().context("starting HAProxy")?))
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
