//! The processes of a cluster's nodes, and the faults that tests cause on nodes.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;

use super::{Cluster, TestDatabase, Topology};
use crate::docker;
use crate::process::{self, Process};
use crate::wait::wait_until;

/// A node of a test cluster.
#[derive(Clone, Debug)]
pub struct Node {
    /// The node's name: `n1`, `n2` or `n3`.
    pub name: String,
    /// The node's IP address or host name. An IPv6 address is in brackets, as in a URI.
    pub address: String,
    /// The node's directory.
    pub dir: PathBuf,
}

impl Node {
    /// The node's data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        // A volume is mounted in the node's directory, wherever its copy is.
        let has_volume = self.dir.join("volume").try_exists().unwrap_or(true);
        if has_volume { self.dir.join("data") } else { self.home().join("data") }
    }

    /// The directory that has the node's copy: the root of its data disk, or else the node's directory.
    #[must_use]
    pub fn home(&self) -> PathBuf {
        trine_platform::data_home(&self.dir)
    }

    /// Everything that the node's agent has logged and printed so far.
    #[must_use]
    pub fn agent_log(&self) -> String {
        // The agent's stderr, where the harness keeps it, also has all lines of its own log.
        let log =
            fs::read(self.dir.join("harness.log")).or_else(|_| fs::read(self.dir.join("log/agent.log")));
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }

    /// All processes of the node: the agent, the guard, the database, and the tools that these processes run.
    #[must_use]
    pub fn processes(&self) -> Vec<Process> {
        let mut found = docker::processes_of(&docker::recorded_containers(&self.dir));
        let all: Vec<Process> = process::all().into_iter().filter(|p| p.state != 'Z').collect();
        let add = |found: &mut Vec<Process>, is_one: &dyn Fn(&Process) -> bool| {
            let more = all.iter().filter(|p| is_one(p) && !found.iter().any(|f| f.pid == p.pid)).cloned();
            found.extend(more.collect::<Vec<_>>());
        };
        // The test's own fsfreeze names the node's disk. If it were frozen, the test would wait for ever.
        add(&mut found, &|p| p.belongs_to(&self.dir) && !p.title.starts_with("fsfreeze "));
        // The process of a database may not show the node's directory: Firebird is /usr/sbin/firebird, with
        // /tmp as its working directory. So the children of the processes found so far belong to the node,
        // too.
        let mut next = 0;
        while let Some(parent) = found.get(next).map(|p| p.pid) {
            add(&mut found, &|p| p.parent == parent);
            next += 1;
        }
        found
    }
}

impl Cluster {
    /// Asks the database of a node for the value of a parameter.
    ///
    /// # Errors
    /// It does not answer.
    pub fn parameter(&self, node: &str, name: &str) -> Result<String> {
        if self.test_database() == super::TestDatabase::Postgres {
            return self.sql(node, "postgres")?.value(&format!("show {name}"));
        }
        crate::mariadb::NodeSession::of(self, node)?.value(&format!("select @@global.{name}"))
    }

    /// The process id of a node's agent.
    ///
    /// # Errors
    /// The agent does not run.
    pub fn agent(&self, node: &str) -> Result<u32> {
        let config = self.config(node);
        // The programs that start an agent have its command in their arguments, and a child has its title
        // between fork and exec.
        let mut all = self.node(node).processes();
        all.retain(|p| {
            p.title.split(' ').nth(1) == Some("agent") && p.title.contains(&*config.to_string_lossy())
        });
        let found = all.iter().find(|p| all.iter().all(|other| other.pid != p.parent));
        Ok(found.with_context(|| format!("{node} has no agent"))?.pid)
    }

    /// The process id of a node's postmaster.
    ///
    /// # Errors
    /// PostgreSQL does not run on the node.
    pub fn postmaster(&self, node: &str) -> Result<u32> {
        let path = self.node(node).data().join("postmaster.pid");
        let text = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        let pid = text.lines().next().unwrap_or_default().trim().parse()?;
        if !Process::alive(pid) {
            bail!("{node}'s database is not running");
        }
        Ok(pid)
    }

    /// The process id of a node's MariaDB or MySQL.
    fn mariadbd(&self, node: &str) -> Result<u32> {
        let is_it = |p: &Process| {
            let program = p.title.split(' ').next().unwrap_or_default().rsplit('/').next();
            matches!(program, Some("mariadbd" | "mysqld"))
        };
        let found = self.node(node).processes().into_iter().find(is_it);
        Ok(found.with_context(|| format!("{node}'s database is not running"))?.pid)
    }

    /// The process id of the database's first process, for every engine. If the database runs in a container,
    /// this is the first process of the container.
    ///
    /// # Errors
    /// The database does not run.
    pub fn database(&self, node: &str) -> Result<u32> {
        match self.test_database() {
            TestDatabase::Postgres => return self.postmaster(node),
            TestDatabase::Mariadb | TestDatabase::Mysql => return self.mariadbd(node),
            TestDatabase::Volume(_) => {}
        }
        let contained = docker::processes_of(&docker::recorded_containers(&self.node(node).dir));
        if let Some(first) = contained.iter().find(|p| !contained.iter().any(|other| other.pid == p.parent)) {
            return Ok(first.pid);
        }
        Ok(self.guarded(node)?.pid)
    }

    /// The guard's child process. This is the database, unless the database runs in a container.
    ///
    /// # Errors
    /// The guard does not run, or has no child.
    pub fn guarded(&self, node: &str) -> Result<Process> {
        let guard = self.guard(node)?;
        let child = process::all().into_iter().find(|p| p.parent == guard && p.state != 'Z');
        child.with_context(|| format!("{node} runs no database"))
    }

    /// The process id of the guard, which is the parent of the database.
    ///
    /// # Errors
    /// The guard does not run.
    pub fn guard(&self, node: &str) -> Result<u32> {
        if self.is_on_volume() {
            let named = format!(" guard {}", self.node(node).data().display());
            let found = self.node(node).processes().into_iter().find(|p| p.title.ends_with(&named));
            return Ok(found.with_context(|| format!("{node} has no guard"))?.pid);
        }
        let database = self.database(node)?;
        let parent = process::all().into_iter().find(|p| p.pid == database).map(|p| p.parent);
        let parent = parent.filter(|p| *p > 1).with_context(|| format!("{node}'s database has no guard"))?;
        Ok(parent)
    }

    /// The process id of a PostgreSQL process whose title contains `word`: `walreceiver`, `startup`,
    /// `walsender`, `archiver`.
    ///
    /// # Errors
    /// There is no such process.
    pub fn backend(&self, node: &str, word: &str) -> Result<u32> {
        let postmaster = self.postmaster(node)?;
        let found =
            process::tree(postmaster).into_iter().find(|p| p.pid != postmaster && p.title.contains(word));
        Ok(found.with_context(|| format!("{node}'s database has no {word}"))?.pid)
    }

    /// Sends a signal to a process of a node.
    ///
    /// # Errors
    /// The signal can't be sent.
    pub fn signal(&self, pid: u32, signal: Signal) -> Result<()> {
        process::signal(pid, signal)
    }

    /// Sends a signal to every process of a node.
    ///
    /// # Errors
    /// The signal can't be sent.
    pub fn signal_node(&self, node: &str, signal: Signal) -> Result<()> {
        self.node(node).processes().iter().try_for_each(|p| process::signal(p.pid, signal))
    }

    /// Simulates the loss of a node: kills all processes of the node at once, with SIGKILL.
    ///
    /// # Errors
    /// A process can't be killed, or does not end in time.
    pub fn kill_node(&self, node: &str) -> Result<()> {
        if self.topology == Topology::Local {
            self.local(&["local", "kill-node", node]).map(drop)?;
        }
        self.kill_nodes(&[node])
    }

    /// Simulates a machine that falls silent: its packets are dropped first, so no reset leaves it when its
    /// processes are killed.
    ///
    /// # Errors
    /// iptables refuses, or a process can't be killed.
    pub fn silence(&self, node: &str) -> Result<()> {
        self.switch().cut(node).and_then(|()| self.kill_nodes(&[node]))
    }

    /// Simulates a power failure of these nodes: kills all their processes at the same moment.
    ///
    /// # Errors
    /// A process can't be killed, or does not end in time.
    pub fn kill_nodes(&self, nodes: &[&str]) -> Result<()> {
        let mut killed = Vec::new();
        wait_until("the killed nodes' processes to be gone", Duration::from_secs(10), || {
            let there: Vec<Process> = nodes.iter().flat_map(|n| self.node(n).processes()).collect();
            process::kill_all(&there)?;
            // A process that is ending holds its ports until its last thread has ended. By then, the process
            // has no title any more, so only its process id identifies it.
            killed.extend(there.iter().map(|p| p.pid));
            killed.retain(|pid| Process::alive(*pid));
            Ok(killed.is_empty())
        })
    }

    /// Starts a node's agent. Does not wait until the node is ready.
    ///
    /// # Errors
    /// The agent can't be started.
    pub fn start_node(&self, node: &str) -> Result<()> {
        match self.topology {
            Topology::Local => self.local(&["local", "start-node", node]).map(drop),
            Topology::Network => {
                let log = self.node(node).dir.join("harness.log");
                let out = File::options().create(true).append(true).open(&log)?;
                let mut c = self.node_namespace(node).command("unshare".as_ref());
                // Real machines have host names of their own.
                let named = format!("hostname host-{node} && exec \"$@\"");
                c.args(["--uts", "sh", "-c", &named, "sh"]).arg(self.program(node));
                // The kernel shares the processors among sessions. In the test's own, the agent would get a
                // part of what each single backend of PostgreSQL gets.
                c.args(["agent", "--session", "--config"])
                    .arg(self.config(node))
                    .envs(self.strain_variable())
                    .envs(self.log.map(|log| ("TRINE_LOG", log)));
                c.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
                let mut child = c.spawn().with_context(|| format!("starting {node}"))?;
                // Reaps the agent when it ends. Otherwise the agent would stay as a zombie.
                std::thread::spawn(move || child.wait());
                wait_until(&format!("the agent of {node}"), Duration::from_secs(10), || {
                    self.agent(node).map(|_| true)
                })
            }
        }
    }

    /// Runs a node's agent, and returns its output. The agent is expected to end by itself within 20 s.
    ///
    /// # Errors
    /// The agent can't be started.
    pub fn run_agent(&self, node: &str) -> Result<Output> {
        let mut c = self.node_namespace(node).command("timeout".as_ref());
        c.args(["--kill-after=2", "20"])
            .arg(self.program(node))
            .args(["agent", "--config"])
            .arg(self.config(node));
        c.stdin(Stdio::null()).output().with_context(|| format!("running {c:?}"))
    }
}
