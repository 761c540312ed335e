//! A database's own shell: how it is started, and how it connects.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{fs, io};

use trine_config::{Config, EngineKind};

use crate::failure::{CliResult, Failure, error_chain};

/// The beginnings of the names of variables that could lead a shell to another database.
const VARIABLES: [&str; 2] = ["PG", "MYSQL"];

/// A database's own shell.
pub(super) struct Shell {
    pub(super) program: PathBuf,
    /// The arguments before those of the person.
    pub(super) args: Vec<OsString>,
    pub(super) env: Vec<(&'static str, OsString)>,
    /// The folder with the socket or the credentials. It belongs to the database's user.
    pub(super) folder: PathBuf,
    /// The arguments that make the shell print whether the database is a standby: `t` or `1`. `None`: the
    /// database runs only on the primary.
    pub(super) question: Option<[&'static str; 2]>,
}

impl Shell {
    /// The shell of a node with [`EngineKind::Postgres`].
    pub(super) fn postgres(config: &Config) -> Self {
        let folder = config.dir.join("run/sql");
        Self {
            program: program(config, "psql"),
            args: Vec::new(),
            env: vec![
                ("PGHOST", folder.clone().into()),
                ("PGPORT", config.ports.database.to_string().into()),
                ("PGUSER", "trine_admin".into()),
                ("PGDATABASE", "postgres".into()),
                // The file exists only if the database's user needs a password.
                ("PGPASSFILE", folder.join("pgpass").into()),
                ("PGCONNECT_TIMEOUT", "10".into()),
            ],
            folder,
            question: Some(["-XAtc", "select pg_is_in_recovery()"]),
        }
    }

    /// The shell of a node with [`EngineKind::MariaDb`] or [`EngineKind::MySql`].
    pub(super) fn mysql(config: &Config) -> Self {
        let name = if config.engine.kind == EngineKind::MySql { "mysql" } else { "mariadb" };
        let folder = config.dir.join("run/sql");
        let mut credentials = OsString::from("--defaults-file=");
        credentials.push(folder.join("client.cnf"));
        Self {
            program: program(config, name),
            args: vec![credentials, "--connect-timeout=10".into()],
            env: Vec::new(),
            folder,
            question: Some(["-NBe", "select @@global.read_only not in ('0', 'OFF')"]),
        }
    }

    /// Whether the database is a standby. The shell itself asks, so this also checks that it can log in.
    pub(super) fn is_standby(&self) -> CliResult<bool> {
        let Some(question) = self.question else { return Ok(false) };
        let mut command = self.command(&question.map(OsString::from))?;
        let output = command.stdin(Stdio::null()).output().map_err(|e| self.not_started(&e))?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(Failure::failed(format!("the database does not answer: {}", said.trim()))
                .hint("`trine status` says what this node does"));
        }
        Ok(matches!(output.stdout.trim_ascii(), b"t" | b"1"))
    }

    /// Runs the shell in the place of this process. Returns only if this fails.
    pub(super) fn replace_this_process(&self, args: &[OsString]) -> Failure {
        match self.command(args) {
            Ok(mut command) => self.not_started(&command.exec()),
            Err(failure) => failure,
        }
    }

    /// The shell with these arguments. Root runs it as the database's user, whom the database lets in.
    fn command(&self, args: &[OsString]) -> CliResult<Command> {
        let owner = fs::metadata(&self.folder).map_err(|e| {
            Failure::failed(format!("can't use {}: {}", self.folder.display(), error_chain(&e)))
                .hint("the node's agent creates this directory when it starts")
        })?;
        let me = rustix::process::geteuid();
        if !me.is_root() && me.as_raw() != owner.uid() {
            return Err(Failure::failed("only root and the database's user can open the database's shell")
                .hint("use sudo"));
        }
        let mut command = Command::new(&self.program);
        for (name, _) in std::env::vars_os() {
            if VARIABLES.iter().any(|begin| name.to_string_lossy().starts_with(begin)) {
                command.env_remove(name);
            }
        }
        for (name, value) in &self.env {
            command.env(name, value);
        }
        command.args(&self.args).args(args);
        if me.as_raw() != owner.uid() {
            // Without HOME, the shell looks for the settings of its own user.
            command.uid(owner.uid()).gid(owner.gid()).env_remove("HOME");
        }
        Ok(command)
    }

    fn not_started(&self, error: &io::Error) -> Failure {
        Failure::with_cause(format!("can't start {}", self.program.display()), error)
            .hint("install the database's client programs, or set engine.bin_dir to their directory")
    }
}

/// A client program: in `engine.bin_dir` if it is there, else in PATH.
fn program(config: &Config, name: &str) -> PathBuf {
    let own = config.engine.bin_dir.as_ref().map(|dir| dir.join(name));
    own.filter(|path| path.is_file()).unwrap_or_else(|| name.into())
}
