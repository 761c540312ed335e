//! The folder of a local cluster, and the start of its agents.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use trine_config::{CONFIG_FILE, Config};
use trine_platform::if_found;
use trine_protocol::NodeName;

use super::processes::{self, Component, Process};
use crate::create::{io_failure, replace_text};
use crate::failure::{CliResult, Exit, Failure, error_chain};

/// The file that makes a folder the folder of a local cluster.
const RECORD_FILE: &str = "cluster.json";

/// The folder that keeps the folders of former nodes.
pub(super) const REMOVED: &str = "removed";

/// How long a killed agent may take to end. Its ports are in use until then.
const END_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The record of a local cluster, as `trine local up` has created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterRecord {
    pub(crate) cluster: String,
    pub(crate) cluster_id: String,
    pub(crate) engine: String,
    pub(crate) nodes: Vec<NodeName>,
    /// `false` while the files are being created. No agent has run yet.
    pub(crate) complete: bool,
    /// The version of trine that created the cluster.
    pub(crate) version: String,
}

/// A local cluster.
#[derive(Clone, Debug)]
pub(crate) struct LocalCluster {
    pub(crate) dir: PathBuf,
    pub(crate) record: ClusterRecord,
    pub(crate) nodes: Vec<LocalNode>,
}

/// A node of a local cluster.
#[derive(Clone, Debug)]
pub(crate) struct LocalNode {
    pub(crate) name: NodeName,
    pub(crate) dir: PathBuf,
}

/// An agent that was just started.
pub(crate) struct StartedAgent {
    pub(crate) node: LocalNode,
    child: Child,
    /// The offset in the log at which the agent's output begins.
    log_from: u64,
}

/// A lock that allows only one command at a time to start and stop processes. It is held until it is dropped.
pub(crate) struct ClusterLock {
    _folder: File,
}

/// Returns the path without `..` and symbolic links, as far as it exists. Processes are found by this path.
pub(crate) fn canonical_path(dir: &Path) -> CliResult<PathBuf> {
    let dir = std::path::absolute(dir).map_err(|e| io_failure("use", dir, &e))?;
    let mut missing = Vec::new();
    let mut there = dir.as_path();
    loop {
        if let Some(found) = if_found(fs::canonicalize(there)).map_err(|e| io_failure("use", there, &e))? {
            return Ok(missing.iter().rev().fold(found, |path, name| path.join(name)));
        }
        match (there.file_name(), there.parent()) {
            (Some(name), Some(parent)) => {
                missing.push(name);
                there = parent;
            }
            _ => return Ok(dir),
        }
    }
}

impl ClusterRecord {
    /// Reads the record in a folder. `None`: there is no record.
    pub(crate) fn read(dir: &Path) -> CliResult<Option<Self>> {
        let path = dir.join(RECORD_FILE);
        let Some(text) = if_found(fs::read_to_string(&path)).map_err(|e| io_failure("read", &path, &e))?
        else {
            return Ok(None);
        };
        let record = serde_json::from_str(&text);
        record.map(Some).map_err(|e| Failure::failed(format!("{} is damaged: {e}", path.display())))
    }

    /// Writes the record. The old record is replaced in one step.
    pub(crate) fn write(&self, dir: &Path) -> CliResult {
        let text = serde_json::to_string_pretty(self).unwrap_or_default() + "\n";
        replace_text(&dir.join(RECORD_FILE), &text)
    }
}

impl LocalCluster {
    /// Opens the cluster in a folder.
    pub(crate) fn open(dir: &Path) -> CliResult<Self> {
        let dir = canonical_path(dir)?;
        match ClusterRecord::read(&dir)? {
            Some(record) if record.complete => Ok(Self::of(dir, record)),
            Some(_) => {
                Err(Failure::failed(format!("the cluster in {} was not created completely", dir.display()))
                    .hint("run `trine local up` to create it again"))
            }
            None => {
                let what = if dir.exists() { "holds no trine cluster" } else { "does not exist" };
                Err(Failure::wrong_use(format!("{} {what}", dir.display()))
                    .hint("use the directory that was given to `trine local up`"))
            }
        }
    }

    /// The cluster that a record describes.
    pub(crate) fn of(dir: PathBuf, record: ClusterRecord) -> Self {
        let nodes =
            record.nodes.iter().map(|n| LocalNode { name: n.clone(), dir: dir.join(n.as_str()) }).collect();
        Self { dir, record, nodes }
    }

    /// The node with this name.
    pub(crate) fn node(&self, name: &NodeName) -> CliResult<&LocalNode> {
        self.nodes.iter().find(|n| n.name == *name).ok_or_else(|| {
            let names: Vec<&str> = self.nodes.iter().map(|n| n.name.as_str()).collect();
            Failure::wrong_use(format!("there is no node {name}; use one of {}", names.join(", ")))
        })
    }

    /// Takes the lock that keeps other commands from starting and stopping processes.
    pub(crate) fn lock(&self) -> CliResult<ClusterLock> {
        let folder = File::open(&self.dir).map_err(|e| io_failure("open", &self.dir, &e))?;
        rustix::fs::flock(&folder, rustix::fs::FlockOperation::LockExclusive)
            .map_err(|e| io_failure("lock", &self.dir, &e.into()))?;
        Ok(ClusterLock { _folder: folder })
    }

    /// The folder of the read replicas' folders.
    pub(crate) fn replicas_dir(&self) -> PathBuf {
        self.dir.join("replicas")
    }

    /// The read replica with this name. Its processes are started, found and stopped like those of a node.
    pub(crate) fn replica(&self, name: &NodeName) -> LocalNode {
        LocalNode { name: name.clone(), dir: self.replicas_dir().join(name.as_str()) }
    }

    /// The read replicas that have a folder.
    pub(crate) fn replicas(&self) -> Vec<LocalNode> {
        let entries = fs::read_dir(self.replicas_dir()).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some(self.replica(&entry.file_name().to_str()?.parse().ok()?))).collect()
    }

    /// The processes of all nodes.
    pub(crate) fn processes(&self) -> Vec<(Process, Component)> {
        self.nodes.iter().flat_map(|n| processes::of_node(&n.dir)).collect()
    }
}

impl LocalNode {
    /// The node's configuration.
    pub(crate) fn config(&self) -> CliResult<Config> {
        crate::disk::load_config(&self.dir.join(CONFIG_FILE))
    }

    /// The path of the agent's log.
    pub(crate) fn log(&self) -> PathBuf {
        self.dir.join("log/agent.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.dir.join("run/agent.pid")
    }

    /// The node's agent, if it runs. This is the process in the pid file, or any agent with this node's
    /// configuration.
    pub(crate) fn agent(&self) -> Option<Process> {
        let recorded = fs::read_to_string(self.pid_file()).ok().and_then(|text| {
            let (pid, start) = text.trim().split_once(' ')?;
            let process = Process::of(pid.parse().ok()?)?;
            (process.start == start.parse::<u64>().ok()?).then_some(process)
        });
        recorded.or_else(|| {
            let all = processes::of_node(&self.dir);
            all.into_iter().find(|(_, component)| *component == Component::Agent).map(|(p, _)| p)
        })
    }

    /// Whether `status` shows the agent that runs now. The last report of one that has ended stays for a
    /// while.
    pub(crate) fn is_shown_in(&self, status: &trine_api::Status) -> bool {
        let is_present = |pid| self.agent().is_some_and(|agent| agent.pid == pid);
        status.node(&self.name).is_none_or(|shown| shown.agent_pid.is_some_and(is_present))
    }

    /// Like [`agent`](Self::agent), but waits for the end of an agent that was killed. Blocks.
    pub(crate) fn running_agent(&self) -> CliResult<Option<Process>> {
        let deadline = Instant::now() + END_TIMEOUT;
        while let Some(agent) = self.agent() {
            if !agent.is_ending() {
                return Ok(Some(agent));
            }
            if Instant::now() >= deadline {
                let message = format!(
                    "the former agent of {} (process {}) was killed, but does not end",
                    self.name, agent.pid
                );
                return Err(Failure::failed(message).hint("it hangs in the kernel, likely on a broken disk"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(None)
    }

    /// Starts the node's agent in a session of its own, so that the agent continues after the shell has
    /// ended.
    pub(crate) fn start(&self) -> CliResult<StartedAgent> {
        self.start_with(&[])
    }

    /// Like [`start`](Self::start), with further arguments of `trine agent`.
    pub(crate) fn start_with(&self, args: &[OsString]) -> CliResult<StartedAgent> {
        for sub in ["log", "run"] {
            let path = self.dir.join(sub);
            fs::create_dir_all(&path).map_err(|e| io_failure("create", &path, &e))?;
        }
        let log = self.log();
        trine_platform::rotate_log(&log).map_err(|e| io_failure("move", &log, &e))?;
        let open = OpenOptions::new().create(true).append(true).mode(0o600).open(&log);
        let out = open.map_err(|e| io_failure("open", &log, &e))?;
        let log_from = out.metadata().map_or(0, |m| m.len());
        let err = out.try_clone().map_err(|e| io_failure("open", &log, &e))?;
        let program =
            std::env::current_exe().map_err(|e| Failure::with_cause("can't find this program", &e))?;
        close_inherited_files();
        let mut command = Command::new(&program);
        command.arg("agent").arg("--config").arg(self.dir.join(CONFIG_FILE)).arg("--session").args(args);
        command.stdin(Stdio::null()).stdout(out).stderr(err).current_dir(&self.dir);
        // Variables of the caller such as PGHOST and PGDATA must not affect the database's programs.
        for (name, _) in std::env::vars_os().filter(|(n, _)| n.to_string_lossy().starts_with("PG")) {
            command.env_remove(name);
        }
        let child = command
            .spawn()
            .map_err(|e| Failure::with_cause(format!("can't start {}", program.display()), &e))?;
        if let Some(process) = Process::of(child.id()) {
            let path = self.pid_file();
            fs::write(&path, format!("{} {}\n", process.pid, process.start))
                .map_err(|e| io_failure("write", &path, &e))?;
        }
        Ok(StartedAgent { node: self.clone(), child, log_from })
    }

    /// Removes the pid file of an agent that has ended.
    pub(crate) fn remove_pid_file(&self) {
        let _ = fs::remove_file(self.pid_file());
    }
}

impl StartedAgent {
    /// The reason why the agent has ended, if it has.
    pub(crate) fn ended(&mut self) -> Option<Failure> {
        let status = self.child.try_wait().ok().flatten()?;
        let log = self.node.log();
        let reason = self.last_error().unwrap_or_else(|| format!("no message in its log ({status})"));
        let message = format!("the agent of {} has ended: {reason}", self.node.name);
        if status.code() == Some(Exit::WrongUse as i32) {
            return Some(Failure::wrong_use(message));
        }
        Some(Failure::failed(message).hint(format!("its log is {}", log.display())))
    }

    /// Whether the agent has ended by itself with an error, not by a signal.
    pub(crate) fn has_refused(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(status)) if status.code().is_some_and(|c| c != 0))
    }

    /// The last line in the log that looks like an error.
    fn last_error(&self) -> Option<String> {
        let mut file = File::open(self.node.log()).ok()?;
        file.seek(SeekFrom::Start(self.log_from)).ok()?;
        let mut bytes = Vec::new();
        file.take(4 << 20).read_to_end(&mut bytes).ok()?;
        last_error_in(&String::from_utf8_lossy(&bytes))
    }
}

fn last_error_in(log: &str) -> Option<String> {
    let last = |wanted: &dyn Fn(&str) -> bool| log.lines().rev().find(|l| wanted(l));
    let said = last(&|l| l.starts_with("trine: ")).map(|l| l.trim_start_matches("trine: "));
    let logged = || {
        last(&|l| l.contains(" ERROR ")).and_then(|l| l.split_once(" ERROR ")).map(|(_, text)| text.trim())
    };
    said.or_else(logged).or_else(|| last(&|l| !l.trim().is_empty())).map(str::to_owned)
}

/// Marks all files except the three standard ones as close-on-exec. An agent that continues after its caller
/// has ended must not keep the caller's pipes and locks open.
#[allow(unsafe_code)]
fn close_inherited_files() {
    // `close_range` would need glibc 2.34, and its flag for this Linux 5.11.
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let numbers = open.filter_map(|file| file.file_name().to_str()?.parse::<libc::c_int>().ok());
    for number in numbers.filter(|number| *number > 2) {
        // SAFETY: the call marks a file descriptor as close-on-exec, and does not access memory. The
        // descriptors that this program has opened itself are marked already.
        unsafe {
            libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC);
        }
    }
}

/// The token of a node's API.
pub(crate) fn load_api_token(node: &LocalNode) -> CliResult<String> {
    let path = node.dir.join(trine_config::SECRETS_FILE);
    trine_config::Secrets::load(&path).map(|s| s.api_token).map_err(|e| Failure::failed(error_chain(&e)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_inherits_no_file_of_the_caller() {
        use rustix::io::{FdFlags, dup, fcntl_getfd};
        let inherited = dup(std::io::stderr()).unwrap();
        close_inherited_files();
        assert_eq!(fcntl_getfd(inherited), Ok(FdFlags::CLOEXEC));
        assert_eq!(fcntl_getfd(std::io::stderr()), Ok(FdFlags::empty()));
    }

    #[test]
    fn the_reason_is_what_the_agent_said_last() {
        let log =
            "2026 INFO x: starting\n2026 ERROR x: disk gone\ntrine: can't listen on 127.0.0.1:1\n  hint: y\n";
        assert_eq!(last_error_in(log).unwrap(), "can't listen on 127.0.0.1:1");
        assert_eq!(last_error_in("a\n2026 ERROR trine: disk gone\nb\n").unwrap(), "trine: disk gone");
        assert_eq!(last_error_in("only this\n\n").unwrap(), "only this");
        assert_eq!(last_error_in(""), None);
    }
}
