//! A database's description resolved on one node: the program, the user that runs it, and the checks.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use rustix::process::Signal;
use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::files::{remove_file, remove_tree};
use trine_engine_core::common::{host_name, safe_fs, temp_folder};
use trine_engine_core::guard::GuardCommand;
use trine_engine_core::guard::messages::LaunchSpec;
use trine_platform::BoxStream;

use super::container_spec::ContainerSpec;
use super::placeholders::Placeholders;
use super::source_address;
use super::table::DatabaseDescription;
use crate::container_holder::{self, HolderSpec};

/// A program with its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// The absolute path of the program.
    pub path: PathBuf,
    /// The arguments, without the program's name.
    pub args: Vec<String>,
}

/// Where clients' connections reach the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    /// A port on a loopback address.
    Tcp(SocketAddr),
    /// A unix socket.
    Unix(PathBuf),
}

impl ListenAddress {
    /// Opens a connection for a client of the node with the address `node`. The caller sets the deadline.
    pub(crate) async fn connect(&self, node: IpAddr) -> io::Result<BoxStream> {
        match self {
            Self::Tcp(at) => {
                let stream = source_address::connect(node, *at).await?;
                stream.set_nodelay(true)?;
                Ok(Box::new(stream))
            }
            Self::Unix(path) => Ok(Box::new(trine_platform::LocalStream::connect(path).await?)),
        }
    }
}

impl std::fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp(at) => at.fmt(f),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

/// How a check decides whether a database answers.
#[derive(Clone, PartialEq, Eq)]
pub enum CheckMethod {
    /// The database accepts a connection. If `expect` is set, the database's answer must also contain that
    /// text.
    Connect {
        /// The text that is sent first. It may contain the password.
        send: Option<String>,
        /// The text that the answer must contain.
        expect: Option<String>,
    },
    /// A program ends with exit code 0. If `expect` is set, its output must also contain that text.
    Command {
        /// The program.
        program: Program,
        /// The text that the output must contain.
        expect: Option<String>,
    },
}

/// Does not show `send`, which may contain the password.
impl std::fmt::Debug for CheckMethod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connect { expect, .. } => {
                f.debug_struct("Connect").field("expect", expect).finish_non_exhaustive()
            }
            Self::Command { program, expect } => {
                f.debug_struct("Command").field("program", program).field("expect", expect).finish()
            }
        }
    }
}

/// A check of a database that should be running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// How the check asks the database.
    pub how: CheckMethod,
    /// Texts in an answer that show that the database is alive although it refuses the request: for example,
    /// it is full or busy.
    pub alive: Vec<String>,
    /// The pause between the end of one attempt and the start of the next.
    pub every: Duration,
    /// How long one attempt may take.
    pub deadline: Duration,
}

/// How the end of a database's start is recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadyCheck {
    /// The check that is repeated until it succeeds.
    pub check: Check,
    /// How long the start may take, including the database's recovery. 10 minutes by default.
    pub within: Duration,
}

/// How a hung database is recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The check that is repeated as long as the database runs.
    pub check: Check,
    /// The number of failures in a row after which the database counts as hung. 3 by default.
    pub failures: u32,
}

/// How a database is stopped cleanly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopMethod {
    /// The signal that the database's first process gets.
    pub signal: Signal,
    /// How long the database may take to stop before it is killed. 20 s by default.
    pub patience: Duration,
}

/// A database on a node, ready to be started.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// Does not show the environment and the files, which may contain the password.
#[debug("DatabaseSpec({program:?}, {account:?}, {listen:?})")]
pub struct DatabaseSpec {
    /// The user that runs the database.
    pub account: Account,
    /// The values of the placeholders.
    pub placeholders: Placeholders,
    /// The program to start. For a container: the image, and the command that the image runs.
    pub program: Program,
    /// The container that the database runs in, if any.
    pub container: Option<ContainerSpec>,
    /// The complete environment of the database, of its checks and of the `init` commands.
    pub env: Vec<(String, String)>,
    /// The working directory: `{run}` by default. The default is not in the volume, so that a volume that
    /// hangs can't keep the guard from starting or ending the database.
    pub workdir: PathBuf,
    /// Where clients' connections reach the database.
    pub listen: ListenAddress,
    /// The commands that make the initial data in an empty `{data}`, in this order. If there are none, the
    /// database makes its data itself.
    pub init: Vec<Program>,
    /// How long all `init` commands may take together.
    pub init_deadline: Duration,
    /// The files in `{data}` that are removed before each start.
    pub remove: Vec<PathBuf>,
    /// How the end of a start is recognised.
    pub ready: ReadyCheck,
    /// How a hung database is recognised.
    pub health: HealthCheck,
    /// What a client sends through the writer endpoint to find out whether it may write.
    pub probe: Check,
    /// How the database is stopped cleanly.
    pub stop: StopMethod,
    pub(super) files: Vec<(PathBuf, String)>,
    pub(super) description: Arc<DatabaseDescription>,
}

impl DatabaseSpec {
    /// Returns the same database in another place, with the command line of a read replica.
    ///
    /// # Errors
    /// The same as [`DatabaseDescription::resolve`].
    pub fn for_replica(&self, placeholders: Placeholders) -> Result<Self, EngineError> {
        let own = &*self.description;
        let mut words = own.replica_wrapper.iter().chain(&own.command).cloned();
        let command = words.next();
        let args = words.chain(own.args.iter().chain(&own.replica_args).cloned()).collect();
        DatabaseDescription { command, args, ..own.clone() }.resolve(placeholders)
    }

    /// The database's own program. The preset for MongoDB starts it through a script, and names it in `init`.
    pub(super) fn server(&self) -> &Program {
        let has_script = self.description.preset == Some("mongodb") && self.program.path.ends_with("perl");
        self.init.first().filter(|_| has_script).unwrap_or(&self.program)
    }

    /// The name of the program or of the image, for people to read.
    #[must_use]
    pub fn name(&self) -> String {
        self.server().path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default()
    }

    /// The working directory, if the description sets one. Otherwise a container uses the working directory
    /// of its image.
    pub(super) fn own_workdir(&self) -> Option<&Path> {
        Some(self.workdir.as_path()).filter(|w| *w != self.placeholders.run)
    }

    /// The user and the group that own the data directory.
    pub fn owner(&self) -> (u32, u32) {
        (self.account.uid, self.account.gid)
    }

    /// Prepares a start. Call this when no process of the database is left. Creates `{run}` and `{log}`,
    /// empties `{run}`, writes the configured files there, and removes the files in `{data}` that must not
    /// outlive a process.
    ///
    /// # Errors
    /// [`EngineError::Io`], or the database's user has no access to a parent folder.
    pub fn prepare(&self) -> Result<(), EngineError> {
        let placeholders = &self.placeholders;
        for folder in [&placeholders.run, &placeholders.log] {
            let parent = folder.parent().unwrap_or(&placeholders.dir);
            fs::create_dir_all(parent).map_err(EngineError::io("create the directory", parent))?;
            self.account.allow_traversal(parent)?;
        }
        if self.account.is_other() {
            self.account.allow_traversal(&placeholders.dir)?;
            self.account.check_traversal(&placeholders.dir)?;
        }
        remove_tree(&placeholders.run)?;
        for folder in [&placeholders.run, &placeholders.log] {
            self.account.make_dir(folder)?;
        }
        for (path, text) in &self.files {
            self.account.write(path, text.as_bytes())?;
        }
        self.make_temp_folder()?;
        host_name::prepare(&self.env, self.agent_run())
            .map_err(EngineError::io("write in", self.agent_run()))?;
        self.remove.iter().try_for_each(|path| remove_file(path))
    }

    /// The agent's folder above `{run}`.
    pub(super) fn agent_run(&self) -> &Path {
        self.placeholders.run.parent().unwrap_or(&self.placeholders.dir)
    }

    /// The host name that the database is to see. `None`: that of its machine or container.
    #[must_use]
    pub fn host_name(&self) -> Option<&str> {
        self.env.iter().find(|(key, _)| key == host_name::VARIABLE).map(|(_, name)| name.as_str())
    }

    /// Whether a preset starts the database with its own arguments and files, with which it syncs each
    /// commit.
    #[must_use]
    pub fn runs_as_preset(&self) -> bool {
        let preset = self.description.preset.and_then(super::preset);
        let own = &*self.description;
        preset
            .and_then(super::PartialDescription::complete)
            .is_some_and(|p| p.args == own.args && p.files == own.files)
    }

    /// Makes `{run}/tmp`: a link if the node has a disk for temporary files, and else a folder.
    fn make_temp_folder(&self) -> Result<(), EngineError> {
        let Placeholders { dir, run, .. } = &self.placeholders;
        if run.join("tmp").exists() {
            // A configured file has this name.
            return Ok(());
        }
        // The database's user must not be able to replace what the daemon mounts.
        let owner = if self.container.is_some() { &Account::from_ids(None) } else { &self.account };
        let Some(private) = temp_folder::renew(dir, run, owner) else {
            return self.account.make_dir(&run.join("tmp"));
        };
        // In a container this is /tmp, for all users of the image. The folder above keeps others out.
        let folder = private.join("tmp");
        safe_fs::make_folder(&folder, 0o1777, self.account.owner())
            .map_err(EngineError::io("create the directory", &folder))?;
        temp_folder::link(run, "tmp", Some(&folder))
    }

    /// The order that tells the guard what to run. `run` and `log` belong to the agent: `run` contains the
    /// guard's socket and lock, `log` receives the database's output.
    pub(crate) fn order(&self, run: &Path, log: PathBuf) -> LaunchSpec {
        LaunchSpec {
            socket: run.join("guard.sock"),
            lock: run.join("guard.lock"),
            log,
            data: self.placeholders.data.clone(),
            workdir: Some(self.workdir.clone()),
            account: self.account.change_to(),
            program: self.program.path.clone(),
            args: self.program.args.clone(),
            env: self.env.clone(),
            cage: None,
        }
    }

    /// The guard's order for a container. The guard runs the holder, as the agent's own user.
    pub(crate) fn order_to_hold(
        &self,
        held: &HolderSpec,
        guard: &GuardCommand,
        run: &Path,
        log: PathBuf,
    ) -> LaunchSpec {
        let mut args = guard.args.clone();
        args.push(container_holder::ARGUMENT.to_owned());
        LaunchSpec {
            workdir: Some("/".into()),
            account: None,
            program: guard.program.clone(),
            args,
            env: vec![(
                container_holder::SPEC_VARIABLE.to_owned(),
                serde_json::to_string(held).unwrap_or_default(),
            )],
            cage: Some(held.cage.clone()),
            ..self.order(run, log)
        }
    }

    /// The folders in which processes of the database work. Processes that have lost their guard are found by
    /// them.
    pub fn process_folders(&self) -> Vec<PathBuf> {
        let mut all = vec![self.placeholders.data.clone(), self.placeholders.run.clone()];
        // If the working directory is `/` or the node's folder, other programs may work there too: a person's
        // shell must not be mistaken for a process of the database.
        if self.workdir.starts_with(&self.placeholders.dir) && self.workdir != self.placeholders.dir {
            all.push(self.workdir.clone());
        }
        all
    }
}
