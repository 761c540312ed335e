//! The Docker daemon of this machine, and the containers of a node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::namespace::run;
use crate::process::{self, Process};

/// The image with this machine's Redis. `scripts/hosts/docker.sh` makes all images of the tests from
/// programs of this machine.
pub const REDIS: &str = "trine-tests/redis:1";
/// The image with this machine's Python, which contains SQLite. See [`REDIS`].
pub const PYTHON: &str = "trine-tests/python:1";
/// The image with this machine's Firebird, if Firebird is installed. See [`REDIS`].
pub const FIREBIRD: &str = "trine-tests/firebird:1";

/// A running Docker daemon that has the images of the tests.
#[derive(Clone, Debug)]
pub struct Docker {
    /// The path of the daemon's socket.
    pub socket: PathBuf,
}

impl Docker {
    /// Returns the running daemon, or starts a daemon.
    ///
    /// # Errors
    /// Docker can't run on this machine. The error says why.
    pub fn ready() -> Result<Self> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/hosts/docker.sh");
        let said = run(Command::new("bash").arg(script)).context("there is no Docker here")?;
        Ok(Self { socket: said.trim().into() })
    }

    /// Runs a `docker` command, and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub fn command(&self, words: &[&str]) -> Result<String> {
        run(Command::new("docker").arg("-H").arg(format!("unix://{}", self.socket.display())).args(words))
    }

    /// Returns the name and the node's folder of each container whose node is below `folder`, running or not.
    ///
    /// # Errors
    /// The daemon does not answer.
    pub fn containers_below(&self, folder: &Path) -> Result<Vec<String>> {
        let all = self.command(&["ps", "-a", "--format", "{{.Names}} {{.Label \"trine.dir\"}}"])?;
        let folder = format!("{}/", folder.display());
        Ok(all.lines().filter(|l| l.contains(&folder)).map(str::to_owned).collect())
    }

    /// Removes all containers whose nodes are below `folder`.
    ///
    /// # Errors
    /// The daemon does not answer, or refuses.
    pub fn remove_below(&self, folder: &Path) -> Result<()> {
        for line in self.containers_below(folder)? {
            self.command(&["rm", "-f", line.split(' ').next().unwrap_or_default()])?;
        }
        Ok(())
    }
}

/// The ids of the containers that a node has recorded. These containers may be running.
#[must_use]
pub fn recorded_containers(node_dir: &Path) -> Vec<String> {
    let record = fs::read(node_dir.join("run/containers.json")).unwrap_or_default();
    let all: Vec<serde_json::Value> = serde_json::from_slice(&record).unwrap_or_default();
    all.iter().filter_map(|c| c.get("id")?.as_str().map(str::to_owned)).collect()
}

/// Returns the processes of these containers. The cgroup identifies the processes, because their folders and
/// titles are those inside the container.
#[must_use]
pub fn processes_of(containers: &[String]) -> Vec<Process> {
    if containers.is_empty() {
        return Vec::new();
    }
    let is_in = |p: &Process| {
        let groups = fs::read_to_string(format!("/proc/{}/cgroup", p.pid)).unwrap_or_default();
        containers.iter().any(|c| groups.contains(c.as_str()))
    };
    process::all().into_iter().filter(|p| p.state != 'Z' && is_in(p)).collect()
}
