//! A cluster of real agents in its own networks. Tests control the cluster through the command line, and
//! cause faults on its nodes.

mod commands;
mod disks;
mod loopback;
mod members;
mod nodes;
mod options;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;

pub use nodes::Node;
pub use options::{
    AddressKind, Options, TestDatabase, Topology, build_name, client_binary, mysql_folder, test_root,
    trine_binary, trine_version,
};

use crate::disks::MountedDisk;
use crate::docker::Docker;
use crate::haproxy::Haproxy;
use crate::namespace::{self, Namespace, Switch};
use crate::process;
use crate::sql::Sql;
use loopback::Loopback;

/// The time limit for a new cluster to become healthy, and for a cluster to become healthy again after a
/// fault.
///
/// On two busy cores, the first copies of MySQL alone have taken 50 s.
pub const HEALTHY_WITHIN: Duration = Duration::from_secs(120);

/// The network namespaces of a cluster: one for everything, or one for each machine on a switch.
#[derive(Debug)]
enum Network {
    One(Namespace),
    Switched(Switch),
}

/// A running cluster. Dropping the value ends all processes of the cluster.
#[derive(Debug)]
pub struct Cluster {
    topology: Topology,
    test_database: TestDatabase,
    dir: PathBuf,
    trine: PathBuf,
    nodes: Vec<Node>,
    haproxy: OnceLock<Haproxy>,
    network: Network,
    loopback: Option<Loopback>,
    strain: Option<&'static str>,
    disks: BTreeMap<String, MountedDisk>,
    docker: Option<Docker>,
    keep: bool,
    log: Option<&'static str>,
    /// The nodes whose API is asked. Empty: the command line chooses.
    api_nodes: Mutex<Vec<String>>,
    /// The newest epoch in any answer so far.
    newest_epoch: AtomicU64,
    /// The nodes that run another version of trine: the program's path.
    versions: Mutex<BTreeMap<String, PathBuf>>,
}

/// The variables with the credentials for the S3 of the tests, which accepts any.
pub const S3_CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];

/// The database's port, on every node.
pub const DATABASE_PORT: u16 = 6500;
/// The port on which the nodes call each other.
pub const PEER_PORT: u16 = 6401;
const API_PORT: u16 = 6400;
const WRITER_PORT: u16 = 6432;

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
/// The machine that clients run on, in [`Topology::Network`].
pub const CLIENT: &str = "client";

/// The host name of a node, with [`AddressKind::Name`].
fn host_name(node: &str) -> String {
    format!("{node}.trine.test")
}

/// The file with the host names. It is beside the directory of the cluster, because `trine init` wants an
/// empty directory.
fn hosts_file(dir: &Path) -> PathBuf {
    dir.with_extension("hosts")
}

impl Cluster {
    /// Starts a cluster, and waits until the cluster is healthy (see [`Options::starts_healthy`]).
    ///
    /// # Errors
    /// Something is missing on this machine, or the cluster does not become healthy. The error contains the
    /// cluster's logs.
    pub fn up(name: &str, options: &Options) -> Result<Self> {
        crate::figures::set_up(|| Self::found(name, options))
    }

    fn found(name: &str, options: &Options) -> Result<Self> {
        let mut cluster = Self::create(name, options)?;
        let brought_up = match options.topology {
            Topology::Local => cluster.local_up(options),
            Topology::Network => {
                // `trine init` wants empty directories.
                let mut inner = options.disks.iter().filter(|(path, _)| !NAMES.contains(path));
                cluster
                    .init(options)
                    .and_then(|()| inner.try_for_each(|(path, kind)| cluster.add_disk(path, *kind)))
                    .and_then(|()| NAMES.iter().try_for_each(|n| cluster.start_node(n)))
            }
        };
        let wait = |()| if options.starts_healthy { cluster.wait_healthy().map(drop) } else { Ok(()) };
        match brought_up.and_then(wait) {
            Ok(()) => Ok(cluster),
            Err(e) => {
                let told = cluster.describe();
                cluster.keep_dir(Some(&e));
                Err(e.context(format!("bringing up a cluster in {}\n{told}", cluster.dir.display())))
            }
        }
    }

    /// Creates only the directories and networks of a cluster. Starts no process.
    ///
    /// # Errors
    /// Something is missing on this machine.
    pub fn create(name: &str, options: &Options) -> Result<Self> {
        let missing = namespace::missing();
        if !missing.is_empty() && !options.is_on_loopback {
            bail!("these tests make network namespaces; this machine lacks: {}", missing.join("; "));
        }
        let trine = match &options.version {
            Some(version) if options.topology == Topology::Local => version.clone(),
            _ => trine_binary()?,
        };
        // The name is short, because the path of a unix socket in this directory must stay under 108 bytes.
        let short: String = name.chars().take(24).collect();
        let dir = test_root().join(format!("{}-{short}", process::own_id()));
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("removing {}", dir.display()))?;
        }
        fs::create_dir_all(&dir).with_context(|| format!("making {}", dir.display()))?;
        let ip = |number: usize| match (options.topology, options.addresses) {
            (Topology::Local, _) => format!("127.0.0.{number}"),
            (Topology::Network, AddressKind::Ipv6) => format!("fd77::{number}"),
            (Topology::Network, _) => format!("10.77.0.{number}"),
        };
        let address = |name: &str, number: usize| match options.addresses {
            AddressKind::Ipv4 => ip(number),
            AddressKind::Ipv6 => format!("[{}]", ip(number)),
            AddressKind::Name => host_name(name),
        };
        let nodes: Vec<Node> = NAMES
            .iter()
            .zip(1..)
            .map(|(n, number)| Node { name: (*n).to_owned(), address: address(n, number), dir: dir.join(n) })
            .collect();
        let network = match options.topology {
            Topology::Local if options.is_on_loopback => Network::One(Namespace::HOST),
            Topology::Local => Network::One(Namespace::new("local")?),
            Topology::Network => {
                let mut machines: Vec<_> =
                    NAMES.iter().zip(1..).map(|(n, number)| ((*n).to_owned(), ip(number))).collect();
                let hosts = machines.iter().map(|(name, ip)| format!("{ip} {}\n", host_name(name)));
                let hosts = format!("127.0.0.1 localhost\n{}", hosts.collect::<String>());
                machines.push((CLIENT.to_owned(), ip(10)));
                let mut switch = Switch::new(&machines)?;
                if options.addresses == AddressKind::Name {
                    let file = hosts_file(&dir);
                    fs::write(&file, hosts).with_context(|| format!("writing {}", file.display()))?;
                    switch.set_hosts(&file);
                }
                Network::Switched(switch)
            }
        };
        let mut cluster = Self {
            topology: options.topology,
            test_database: options.database,
            loopback: options.is_on_loopback.then(|| Loopback::claim(&trine, &dir)).transpose()?,
            strain: options.strain,
            dir,
            trine,
            nodes,
            haproxy: OnceLock::new(),
            network,
            disks: BTreeMap::new(),
            docker: options.docker.clone(),
            keep: options.keep,
            log: options.log,
            api_nodes: Mutex::default(),
            newest_epoch: AtomicU64::new(0),
            versions: Mutex::new(
                options.version.iter().flat_map(|p| NAMES.map(|n| (n.to_owned(), p.clone()))).collect(),
            ),
        };
        for (node, kind) in options.disks.iter().filter(|(path, _)| NAMES.contains(path)) {
            cluster.add_disk(node, *kind)?;
        }
        Ok(cluster)
    }

    /// Like [`Self::create`], for a local cluster of one node.
    ///
    /// # Errors
    /// Something is missing on this machine.
    pub fn create_single(name: &str, options: &Options) -> Result<Self> {
        let mut cluster = Self::create(name, options)?;
        cluster.nodes.truncate(1);
        Ok(cluster)
    }

    /// Runs `trine local up`.
    ///
    /// # Errors
    /// The command fails. The error contains its output.
    pub fn local_up(&self, options: &Options) -> Result<()> {
        let (engine, ports) = (options.engine(), self.port_arguments());
        let mut arguments = vec!["local", "up"];
        arguments.extend(engine.iter().chain(&ports).map(String::as_str));
        for s in &options.set {
            arguments.extend(["--set", s]);
        }
        self.local(&arguments).map(drop)
    }

    /// The arguments that give a new local cluster its ports.
    #[must_use]
    pub fn port_arguments(&self) -> Vec<String> {
        self.loopback.as_ref().map(Loopback::arguments).unwrap_or_default()
    }

    fn port(&self, usual: u16) -> u16 {
        usual + self.loopback.as_ref().map_or(0, |loopback| loopback.offset)
    }

    fn strain_variable(&self) -> Option<(&str, &str)> {
        self.strain.map(|strain| ("TRINE_TEST_STRAIN", strain))
    }

    /// Creates the nodes' files with `trine init`. Starts no process.
    ///
    /// # Errors
    /// `trine init` fails. The error contains its output.
    pub fn init(&self, options: &Options) -> Result<()> {
        self.init_with(options, &[]).map(drop)
    }

    /// Creates a cluster that follows, with these arguments after `--follow`, and starts its nodes. Returns
    /// what `trine init` has printed.
    ///
    /// # Errors
    /// `trine init` fails, or an agent can't be started.
    pub fn follow(&self, options: &Options, source: &[&str]) -> Result<String> {
        let said = self.init_with(options, &[&["--follow"], source].concat())?;
        self.nodes.iter().try_for_each(|n| self.start_node(&n.name)).map(|()| said)
    }

    /// Runs `body`, and keeps and describes the cluster if it fails.
    ///
    /// # Errors
    /// Those of `body`.
    pub fn watched(mut self, body: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        body(&self).inspect_err(|error| {
            self.keep_dir(Some(error));
            eprintln!("{}", self.describe());
        })
    }

    fn init_with(&self, options: &Options, more: &[&str]) -> Result<String> {
        let mut c =
            self.client_namespace().command(options.version.as_ref().unwrap_or(&self.trine).as_os_str());
        c.args(["init", "--cluster", "test", "--out"]).arg(&self.dir).args(options.engine());
        let priorities = options.priorities.unwrap_or([100; 3]);
        for ((n, zone), priority) in self.nodes.iter().zip(["a", "b", "c"]).zip(priorities) {
            c.arg("--node").arg(format!("{}={},zone={zone},priority={priority}", n.name, n.address));
        }
        // Many clusters share this machine. A release does not know the key.
        c.args(options.version.is_none().then_some("--set=engine.machine_percent=0"));
        for s in &options.set {
            c.args(["--set", s]);
        }
        namespace::run(c.args(more))
    }

    /// Changes a node's trine.toml.
    ///
    /// # Errors
    /// The file can't be read or written.
    pub fn edit_config(&self, node: &str, edit: impl FnOnce(&mut toml::Table)) -> Result<()> {
        let path = self.config(node);
        let mut table: toml::Table = fs::read_to_string(&path).context("reading trine.toml")?.parse()?;
        edit(&mut table);
        fs::write(&path, toml::to_string(&table)?).with_context(|| format!("writing {}", path.display()))
    }

    /// The path of a node's trine.toml.
    #[must_use]
    pub fn config(&self, node: &str) -> PathBuf {
        self.node(node).dir.join("trine.toml")
    }

    /// Gives a node with a host name another IP address in 10.77.0.0/24. The old address no longer exists.
    ///
    /// # Errors
    /// The system refuses, or the file with the host names can't be changed.
    pub fn change_address(&self, node: &str, ip: &str) -> Result<()> {
        self.switch().change_address(node, ip)?;
        let (file, name) = (hosts_file(&self.dir), host_name(node));
        let hosts = fs::read_to_string(&file)?;
        let others = hosts.lines().filter(|line| !line.ends_with(&name));
        let hosts: String = others.map(|line| format!("{line}\n")).collect();
        Ok(fs::write(&file, format!("{hosts}{ip} {name}\n"))?)
    }

    /// The directory that contains all files of the cluster.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the database is on a replicated volume. If so, only the primary runs a database.
    #[must_use]
    pub fn is_on_volume(&self) -> bool {
        matches!(self.test_database, TestDatabase::Volume(_))
    }

    /// The database that the cluster runs.
    #[must_use]
    pub fn test_database(&self) -> TestDatabase {
        self.test_database
    }

    /// The cluster's nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the node with this name.
    #[must_use]
    pub fn node(&self, name: &str) -> &Node {
        self.nodes.iter().find(|n| n.name == name).unwrap_or_else(|| panic!("no node is called {name}"))
    }

    /// The switch between the nodes, with which tests cut connections.
    ///
    /// # Panics
    /// The cluster is not of [`Topology::Network`].
    #[must_use]
    pub fn switch(&self) -> &Switch {
        match &self.network {
            Network::Switched(s) => s,
            Network::One(_) => {
                panic!("nodes on one loopback can't be cut off from each other: use Options::network()")
            }
        }
    }

    /// The network namespace of the clients.
    #[must_use]
    pub fn client_namespace(&self) -> &Namespace {
        match &self.network {
            Network::One(ns) => ns,
            Network::Switched(s) => s.namespace(CLIENT),
        }
    }

    /// The network namespace of a node.
    #[must_use]
    pub fn node_namespace(&self, node: &str) -> &Namespace {
        match &self.network {
            Network::One(ns) => ns,
            Network::Switched(s) => s.namespace(node),
        }
    }

    /// A command that runs `trine` in the clients' network.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = self.client_namespace().command(self.trine.as_os_str());
        command.envs(self.strain_variable());
        command
    }

    /// Gives a node another version of trine. The node's agent runs that version from its next start on.
    /// `None`: the version under test.
    ///
    /// # Panics
    /// Another thread has panicked.
    pub fn install(&self, node: &str, program: Option<&Path>) {
        let mut versions = self.versions.lock().unwrap();
        match program {
            Some(program) => versions.insert(node.to_owned(), program.to_owned()),
            None => versions.remove(node),
        };
    }

    /// The program that a node's agent runs.
    fn program(&self, node: &str) -> PathBuf {
        self.versions.lock().unwrap().get(node).unwrap_or(&self.trine).clone()
    }

    /// Runs `trine … --dir DIR`, and returns the output.
    fn local(&self, arguments: &[&str]) -> Result<String> {
        let mut c = self.command();
        c.args(arguments).envs(S3_CREDENTIALS).arg("--dir").arg(&self.dir);
        namespace::run(&mut c)
    }

    /// Opens a superuser's session in one node's database.
    ///
    /// # Errors
    /// The database accepts no session.
    pub fn sql(&self, node: &str, database: &str) -> Result<Sql> {
        Sql::open(&self.node(node).dir, self.port(DATABASE_PORT), database)
    }

    /// Copies the logs of each node that has its own file system. The originals are lost when that file
    /// system is unmounted.
    fn keep_logs(&self) {
        for node in self.nodes.iter().map(|n| &n.name).filter(|name| self.disks.contains_key(*name)) {
            let (from, to) = (&self.node(node).dir, self.dir.join(format!("{node}-log")));
            let _ = fs::create_dir_all(&to);
            // One of the two logs may not exist. `cp` copies the other one anyway.
            let _ = namespace::run(
                Command::new("cp").arg("-r").arg(from.join("log")).arg(from.join("harness.log")).arg(to),
            );
        }
    }

    /// Keeps the cluster's directory when the value is dropped, so that a person can look at the files.
    pub fn keep_dir(&mut self, error: Option<&anyhow::Error>) {
        self.keep = true;
        let why = error.map_or_else(|| "a panic".to_owned(), |error| format!("{error:#}"));
        // Long logs follow, and a report may show only their beginning.
        eprintln!("--- failed: {}", why.chars().take(2000).collect::<String>());
        // The next test removes a directory without this file.
        let _ = fs::write(self.dir.join("failed"), why);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for disk in self.disks.values() {
            // A process that waits for a frozen disk can't be killed.
            let _ = disk.thaw();
        }
        for n in &self.nodes {
            let _ = self.signal_node(&n.name, Signal::CONT);
        }
        // A killed PostgreSQL would leave a System V segment on the machine.
        drop(self.loopback.take());
        let names: Vec<&str> = self.nodes.iter().map(|n| n.name.as_str()).collect();
        let _ = self.kill_nodes(&names);
        match &self.network {
            Network::One(ns) => ns.kill_all(),
            Network::Switched(_) => {}
        }
        if let Some(docker) = &self.docker {
            let _ = docker.remove_below(&self.dir);
        }
        if self.keep {
            self.keep_logs();
        }
        for n in &self.nodes {
            // A killed agent may leave its volume mounted, and a mounted directory can't be removed.
            let _ = trine_volume::detach_stale_mounts(&n.data());
            // The clone of a volume has a second mount.
            let _ = trine_volume::detach_stale_mounts(&n.dir.join("volume"));
        }
        self.remove_disks("");
        if !self.keep && std::env::var_os("TRINE_TEST_KEEP").is_none() {
            let _ = fs::remove_dir_all(&self.dir);
            let _ = fs::remove_file(hosts_file(&self.dir));
        }
    }
}
