//! A separate server of MariaDB or MySQL on a copy of a database's files.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::NodeSession;
use crate::cluster::mysql_folder;
use crate::namespace;
use crate::wait::wait_for;

/// The time limit for the server to start, crash recovery included, and to end.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// A server without network and passwords. Dropping the value kills the server.
#[derive(Debug)]
pub struct StandaloneServer {
    child: Child,
    socket: PathBuf,
}

/// The version of this machine's MariaDB.
#[must_use]
pub fn version() -> String {
    // `mariadbd  Ver 10.11.19-MariaDB-0+deb12u1 for debian-linux-gnu on x86_64 (Debian 12)`
    let said = namespace::run(Command::new("mariadbd").arg("--version")).unwrap_or_default();
    format!("MariaDB {}", said.split_whitespace().nth(2).unwrap_or_default())
}

/// The version of the MySQL that the tests use.
#[must_use]
pub fn mysql_version() -> String {
    let mut ask = Command::new(mysql_folder().join("bin/mysqld"));
    let said = namespace::run(ask.args(["--no-defaults", "--version"])).unwrap_or_default();
    format!("MySQL {}", said.split_whitespace().nth(2).unwrap_or_default())
}

impl StandaloneServer {
    /// Starts MariaDB on these files. The server recovers and changes the files.
    ///
    /// # Errors
    /// The server can't be started.
    pub fn start(files: &Path) -> Result<Self> {
        Self::start_program(Path::new("mariadbd"), files)
    }

    /// Starts MySQL on these files.
    ///
    /// # Errors
    /// The server can't be started.
    pub fn start_mysql(files: &Path) -> Result<Self> {
        Self::start_program(&mysql_folder().join("bin/mysqld"), files)
    }

    fn start_program(program: &Path, files: &Path) -> Result<Self> {
        namespace::run(Command::new("chown").args(["-R", "mysql:mysql"]).arg(files))?;
        let socket = files.join("alone.sock");
        let mut c = Command::new(program);
        c.args(["--no-defaults", "--user=mysql", "--skip-networking", "--skip-grant-tables"]);
        c.arg(format!("--datadir={}", files.display())).arg(format!("--tmpdir={}", files.display()));
        // MySQL does not start without the default folder, which only its installed package has.
        c.arg(format!("--secure-file-priv={}", files.display()));
        c.arg(format!("--socket={}", socket.display()))
            .arg(format!("--log-error={}", files.join("alone.log").display()));
        // The binary log, if there is one, decides which prepared transactions are committed.
        for name in std::fs::read_dir(files)?.flatten().map(|entry| entry.file_name()) {
            if let Some(base) = name.to_str().and_then(|n| n.strip_suffix(".index")) {
                c.arg(format!("--log-bin={base}"));
            }
        }
        let child = c.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Ok(Self { child: child.with_context(|| format!("starting {}", program.display()))?, socket })
    }

    /// Opens a session as soon as the server accepts one.
    ///
    /// # Errors
    /// The server accepts no session in time. The error contains the server's log.
    pub fn local(&mut self) -> Result<NodeSession> {
        let log = self.socket.with_extension("log");
        let said = || std::fs::read_to_string(&log).unwrap_or_default();
        wait_for("a server on a copy of the files", READY_WITHIN, || {
            let ended = self.child.try_wait()?;
            ensure!(ended.is_none(), "the server has ended: {ended:?}");
            NodeSession::open(&self.socket, "root", None).map(Some)
        })
        .with_context(said)
    }

    /// Shuts the server down cleanly.
    ///
    /// # Errors
    /// The server does not end in time.
    pub fn stop(mut self, session: NodeSession) -> Result<()> {
        session.rows("shutdown")?;
        drop(session);
        wait_for("a server on a copy of the files to end", READY_WITHIN, || Ok(self.child.try_wait()?))
            .map(drop)
    }
}

impl Drop for StandaloneServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
