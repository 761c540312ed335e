//! The options of a test cluster, and the paths of the programs that the cluster runs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::disks::DiskKind;
use crate::docker::Docker;
use crate::namespace::run;

/// Where the nodes of a cluster run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// `trine local up`: three nodes on 127.0.0.1, .2 and .3, all in one network namespace.
    Local,
    /// `trine init` and one agent in each of three network namespaces on one switch.
    Network,
}

/// The addresses of the nodes (only in [`Topology::Network`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressKind {
    /// IPv4 addresses.
    Ipv4,
    /// IPv6 addresses. The switch can't cut connections between them.
    Ipv6,
    /// Host names of IPv4 addresses. They are in a file beside the cluster's directory.
    Name,
}

/// The database that a cluster runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestDatabase {
    /// PostgreSQL with its own replication.
    Postgres,
    /// MariaDB with its own replication.
    Mariadb,
    /// MySQL with its own replication.
    Mysql,
    /// A database on a replicated volume, with this preset.
    Volume(&'static str),
}

/// The options of a test cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where the nodes run.
    pub topology: Topology,
    /// What the nodes' addresses are.
    pub addresses: AddressKind,
    /// The database that the cluster runs.
    pub database: TestDatabase,
    /// The values of `--set KEY=VALUE` when the cluster is created.
    pub set: Vec<String>,
    /// Priorities of n1, n2, n3 (only in [`Topology::Network`]).
    pub priorities: Option<[u32; 3]>,
    /// Paths below the cluster's directory that are file systems of their own, such as `n1` or `n1/data`
    /// (only in [`Topology::Network`]).
    pub disks: Vec<(&'static str, DiskKind)>,
    /// The Docker daemon that runs the databases in containers. `None`: the databases run without containers.
    pub docker: Option<Docker>,
    /// Another version of trine that all agents run at first. In [`Topology::Local`], this version also runs
    /// the commands, because `trine local` starts the agents with its own program.
    pub version: Option<PathBuf>,
    /// Whether the new cluster becomes healthy without the scenario's help. If not, the scenario begins as
    /// soon as the agents are started (only in [`Topology::Network`]).
    pub starts_healthy: bool,
    /// Keep the cluster's directory in every case.
    pub keep: bool,
    /// The log filter of the agents: the value of `TRINE_LOG` (only in [`Topology::Network`]).
    pub log: Option<&'static str>,
    /// Whether the cluster uses the machine's own network (only in [`Topology::Local`]).
    pub is_on_loopback: bool,
    /// The agents' `TRINE_TEST_STRAIN`. `None`: that of this process, which the test scripts pin to 1, and
    /// the measurements do not set.
    pub strain: Option<&'static str>,
}

impl Options {
    /// Three nodes of `trine local up`.
    #[must_use]
    pub fn local() -> Self {
        Self {
            topology: Topology::Local,
            addresses: AddressKind::Ipv4,
            database: TestDatabase::Postgres,
            set: Vec::new(),
            priorities: None,
            disks: Vec::new(),
            docker: None,
            version: None,
            starts_healthy: true,
            keep: false,
            log: None,
            is_on_loopback: false,
            strain: None,
        }
    }

    /// Three nodes of `trine local up` on free ports of this machine. This needs no privileges.
    #[must_use]
    pub fn loopback() -> Self {
        Self { is_on_loopback: true, strain: Some("1"), ..Self::local() }
    }

    /// Lets the agents' patience follow their load, for a test that overloads them.
    #[must_use]
    pub fn with_measured_strain(self) -> Self {
        Self { strain: Some(""), ..self }
    }

    /// Three nodes, each in its own network namespace.
    #[must_use]
    pub fn network() -> Self {
        Self { topology: Topology::Network, ..Self::local() }
    }

    /// Runs the database of this preset on a replicated volume.
    #[must_use]
    pub fn volume(self, preset: &'static str) -> Self {
        Self { database: TestDatabase::Volume(preset), ..self }
    }

    /// On a busy machine, a loop device really is much slower than the tmpfs of the other nodes.
    #[must_use]
    pub fn with_unequal_disks(self) -> Self {
        self.set("slow.min_flush_ms=5000")
    }

    /// Runs this database.
    #[must_use]
    pub fn with(self, database: TestDatabase) -> Self {
        Self { database, ..self }
    }

    /// Runs the database in a container of an existing image. The database listens on a unix socket, because
    /// the cluster's networks are separate from the networks of the Docker daemon.
    #[must_use]
    pub fn in_container(mut self, docker: Docker, image: &str, socket: &str) -> Self {
        let daemon = docker.socket.display();
        self.set.extend([
            format!("database.socket={daemon}"),
            format!("database.image={image:?}"),
            format!("database.listen={socket:?}"),
        ]);
        Self { docker: Some(docker), ..self }
    }

    /// The arguments with which `trine` creates a cluster of this engine.
    pub(crate) fn engine(&self) -> Vec<String> {
        match self.database {
            TestDatabase::Postgres => Vec::new(),
            TestDatabase::Mariadb => ["--engine", "mariadb"].map(str::to_owned).to_vec(),
            TestDatabase::Mysql => {
                let programs = format!("engine.bin_dir={:?}", mysql_folder().join("quick"));
                ["--engine", "mysql", "--set", &programs].map(str::to_owned).to_vec()
            }
            TestDatabase::Volume(preset) => {
                ["--engine", "volume", "--set", &format!("preset={preset}")].map(str::to_owned).to_vec()
            }
        }
    }

    /// Adds a `--set KEY=VALUE`.
    #[must_use]
    pub fn set(mut self, setting: &str) -> Self {
        self.set.push(setting.to_owned());
        self
    }
}

/// The directory in which `scripts/install.sh mysql` installs MySQL: `TRINE_TEST_MYSQL`, or the script's
/// default.
#[must_use]
pub fn mysql_folder() -> PathBuf {
    std::env::var_os("TRINE_TEST_MYSQL")
        .map_or_else(|| PathBuf::from("/var/cache/trine-mysql"), PathBuf::from)
}

/// The path of the program under test: `TRINE_BIN`, or the program in the same target directory as this test.
///
/// # Errors
/// The program is not built.
pub fn trine_binary() -> Result<PathBuf> {
    built("trine", "TRINE_BIN")
}

/// Returns the version and the build of the program under test, as [`build_name`] does.
#[must_use]
pub fn trine_version() -> String {
    let name = trine_binary().and_then(|trine| build_name(&trine));
    name.unwrap_or_else(|e| format!("an unknown build of trine ({e:#})"))
}

/// Returns the version and the commit of a build of trine, as the program itself reports them. Since the
/// build, another commit may have been checked out. If the program knows no commit, because it is older or
/// comes from an archive of the sources, its path and hash follow.
///
/// # Errors
/// The program can't be run.
pub fn build_name(trine: &Path) -> Result<String> {
    let output = run(Command::new(trine).arg("--version"))?;
    let version = output.lines().next().unwrap_or_default();
    if version.contains("(commit ") && !version.contains("(commit unknown") {
        return Ok(version.to_owned());
    }
    let hash = run(Command::new("sha256sum").arg(trine))?;
    Ok(format!("{version} ({}, SHA-256 {})", trine.display(), hash.get(..12).unwrap_or_default()))
}

/// The path of the tests' own client.
///
/// # Errors
/// The program is not built.
pub fn client_binary() -> Result<PathBuf> {
    built("trine-client", "TRINE_CLIENT_BIN")
}

fn built(name: &str, variable: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(variable) {
        return Ok(path.into());
    }
    let own = std::env::current_exe()?;
    // target/debug/build/PACKAGE/HASH/out/a-test or target/debug/a-program
    let found = own.ancestors().skip(1).take(5).map(|d| d.join(name)).find(|p| p.is_file());
    found.with_context(|| {
        format!("{name} is not built: run `cargo build --workspace` (or `make test`), or set {variable}")
    })
}

/// The directory in which test clusters create their directories. The user that runs PostgreSQL can reach it.
#[must_use]
pub fn test_root() -> PathBuf {
    let user = rustix::process::geteuid().as_raw();
    std::env::var_os("TRINE_TEST_DIR")
        .map_or_else(|| format!("/var/tmp/trine-tests-{user}").into(), PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_that_reports_no_commit_is_named_by_its_hash() {
        let name = build_name(Path::new("/bin/true")).unwrap();
        let (_, hash) = name.split_once("(/bin/true, SHA-256 ").unwrap();
        assert!(hash.len() == 13 && hash.ends_with(')'), "{name}");
    }
}
