//! Scenarios of Redis on a replicated volume, and the checks for every database on a replicated volume.

pub mod copies;
pub mod pushes;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;

use anyhow::{Context as _, Result};

use crate::cluster::{Cluster, Node, Options};
use crate::machine_lock::lock_machine;
use crate::namespace::Namespace;
use crate::status::StatusOutput;
use pushes::{PushClients, PushOptions, ValueCounter};

/// A cluster of Redis on a replicated volume, and its clients.
#[derive(Debug)]
pub struct VolumeScenario {
    /// The cluster.
    pub cluster: Cluster,
    /// How many copies each node had made when the scenario began. These copies are clones of the first copy.
    first_copies: BTreeMap<String, usize>,
    numbers: ValueCounter,
    clients: RefCell<Vec<Rc<PushClients>>>,
}

impl VolumeScenario {
    /// Starts clients that use the writer endpoints of all nodes.
    ///
    /// # Errors
    /// No value is acknowledged in time.
    pub fn clients(&self) -> Result<Rc<PushClients>> {
        self.clients_in(self.cluster.client_namespace(), PushOptions::to(self.cluster.writers()?))
    }

    /// Starts clients that use [`Cluster::balanced_writer`].
    ///
    /// # Errors
    /// HAProxy can't be started, or no value is acknowledged in time.
    pub fn balanced_clients(&self) -> Result<Rc<PushClients>> {
        self.clients_in(self.cluster.client_namespace(), PushOptions::to(self.cluster.balanced_writer()?))
    }

    /// Starts clients with other options, in another network.
    ///
    /// # Errors
    /// No value is acknowledged in time.
    pub fn clients_in(&self, network: &Namespace, how: PushOptions) -> Result<Rc<PushClients>> {
        let clients = Rc::new(PushClients::start(network, how, &self.numbers)?);
        self.clients.borrow_mut().push(Rc::clone(&clients));
        Ok(clients)
    }

    /// Returns the writer endpoints of these nodes, as [`crate::redis::RedisSession`] expects them.
    ///
    /// # Errors
    /// No node knows the endpoints.
    pub fn writer_at(&self, nodes: &[&str]) -> Result<String> {
        self.cluster.writer_at(nodes)
    }

    /// Waits until the cluster is healthy, and returns the primary and its epoch.
    ///
    /// # Errors
    /// The cluster does not become healthy.
    pub fn primary(&self) -> Result<(String, u64)> {
        let status = self.cluster.wait_healthy()?;
        Ok((status.primary.context("a healthy cluster has a primary")?, status.epoch))
    }

    /// Returns the process id of the database on the primary.
    ///
    /// # Errors
    /// There is no primary, or the primary runs no database.
    pub fn database(&self, status: &StatusOutput) -> Result<u32> {
        let primary = status.primary.as_deref().and_then(|p| status.node(p)).context("no primary")?;
        primary.database_pid.context("the primary runs no database")
    }

    /// Whether the node's volume is mounted. A mount whose agent is gone counts, too.
    ///
    /// # Errors
    /// The node's folder is missing.
    pub fn is_mounted(&self, node: &str) -> Result<bool> {
        let at = fs::canonicalize(&self.cluster.node(node).dir)?.join("data");
        Ok(trine_platform::mount_table().iter().any(|mount| mount.at == at))
    }

    /// Returns the number of bytes that the node received for each new copy of the volume since the scenario
    /// began.
    ///
    /// # Errors
    /// The node's log can't be read.
    pub fn new_copies(&self, node: &str) -> Result<Vec<u64>> {
        let first = self.first_copies.get(node).copied().unwrap_or(0);
        Ok(new_copies(&self.cluster, node)?.into_iter().skip(first).collect())
    }

    /// Waits until the cluster is healthy, stops the clients, and checks that no acknowledged value is lost.
    /// This also ends one scenario of a [`chain!`](crate::chain).
    ///
    /// # Errors
    /// The cluster does not become healthy, clients don't get through, or a value is lost.
    pub fn settle(&self) -> Result<()> {
        self.cluster.wait_healthy()?;
        let clients = self.clients.borrow();
        for c in clients.iter() {
            if !c.stopped() {
                c.wait_acked(10).context("the cluster is healthy again, and clients don't get through")?;
            }
        }
        clients.iter().try_for_each(|c| c.stop())?;
        let all: Vec<&str> = self.cluster.nodes().iter().map(|n| n.name.as_str()).collect();
        let every: Vec<&PushClients> = clients.iter().map(|c| &**c).collect();
        pushes::nothing_lost(self.cluster.client_namespace(), &self.writer_at(&all)?, &every)
    }

    /// Runs the checks that end every scenario. The comparison of the copies ends the cluster.
    fn finish(&self, name: &str) -> Result<()> {
        self.settle()?;
        self.clients.borrow().iter().for_each(|c| println!("{name}: {}", c.summary()));
        let compared = copies::identical(&self.cluster)?;
        println!("{name}: equal copies: {compared:?}");
        Ok(())
    }
}

/// Returns the number of bytes for each copy that a node has made so far, from the node's log.
fn new_copies(cluster: &Cluster, node: &str) -> Result<Vec<u64>> {
    let said = cluster.node(node).agent_log();
    let lines = said.lines().filter(|l| l.contains("a new copy of the volume is complete"));
    let sent = |line: &str| line.split_once("sent=")?.1.split_whitespace().next()?.parse().ok();
    lines.map(|line| sent(line).with_context(|| format!("how much was sent: {line}"))).collect()
}

/// Runs a scenario on Redis: starts a cluster, runs `body`, waits until the cluster is healthy again without
/// any command, and checks that no acknowledged value is lost and that the copies are equal.
///
/// # Panics
/// Something failed. By then, the cluster's logs are printed, and the cluster's directory is kept.
pub fn redis_scenario(name: &str, options: Options, body: impl FnOnce(&VolumeScenario) -> Result<()>) {
    let _lock = lock_machine().expect("the tests' directory");
    let cluster = match Cluster::up(name, &options.volume("redis")) {
        Ok(c) => c,
        Err(e) => panic!("{name}: {e:#}"),
    };
    let copies = |n: &Node| (n.name.clone(), new_copies(&cluster, &n.name).map_or(0, |made| made.len()));
    let first_copies = cluster.nodes().iter().map(copies).collect();
    let mut s = VolumeScenario {
        cluster,
        first_copies,
        numbers: ValueCounter::default(),
        clients: RefCell::default(),
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| body(&s).and_then(|()| s.finish(name))));
    if matches!(outcome, Ok(Ok(()))) {
        return;
    }
    s.cluster.keep_dir(outcome.as_ref().ok().and_then(|ended| ended.as_ref().err()));
    eprintln!("{}", s.cluster.describe());
    s.clients.borrow().iter().for_each(|c| eprintln!("clients: {}", c.summary()));
    match outcome {
        Ok(Ok(())) => {}
        Ok(Err(e)) => panic!("{name}: {e:#}"),
        Err(panic) => resume_unwind(panic),
    }
}
