//! Private runs of the database, which nobody else can reach. They make copies, and look at copies.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::process::{Child, Command};
use trine_engine_core::EngineError;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::startup;
use trine_engine_core::common::tool::configure_command;

use crate::session::MysqlSession;
use crate::settings::{Purpose, render_private};
use crate::state::Mysql;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Mysql {
    /// Starts a private run on a folder, calls `work` with a session, and shuts the database down cleanly.
    /// Nothing is written to a binary log.
    pub(crate) async fn with_private_run<T>(
        &self,
        data: &Path,
        purpose: Purpose,
        more: &[impl AsRef<OsStr>],
        work: impl AsyncFnOnce(&mut MysqlSession) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let _one = self.private_run_lock.lock().await;
        let mut server = self.start_private_run(data, purpose, more)?;
        let done = match self.private_session(&mut server).await {
            Ok(mut session) => work(&mut session).await,
            Err(e) => Err(e),
        };
        let ended = startup::stop_private_run(&mut server, Signal::TERM, &self.private_log()).await;
        remove_file(&self.paths.private_socket())?;
        let done = done?;
        ended.map(|()| done)
    }

    /// Starts a private run on a folder.
    pub(crate) fn start_private_run(
        &self,
        data: &Path,
        purpose: Purpose,
        more: &[impl AsRef<OsStr>],
    ) -> Result<Child, EngineError> {
        self.check_installed()?;
        let log = self.account.create_log(&self.private_log())?;
        remove_file(&self.paths.private_socket())?;
        let program = self.binaries.server();
        let mut command = Command::new(&program);
        let settings = self.paths.tools.join(self.write_private_settings(purpose)?);
        command.arg(format!("--defaults-file={}", settings.display()));
        command.arg(format!("--datadir={}", data.display()));
        command.arg(format!("--socket={}", self.paths.private_socket().display()));
        command.arg(format!("--pid-file={}", self.paths.sockets.join("private.pid").display()));
        // A server that starts deletes the temporary tables of other servers in its `tmpdir`.
        command.arg(format!("--tmpdir={}", self.paths.sockets.display()));
        command.args(["--skip-networking", "--skip-log-bin", "--innodb-flush-log-at-trx-commit=1"]);
        command.args(self.info().private_run_args).args(more);
        command.current_dir(data).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        configure_command(&mut command, &self.account);
        command.spawn().map_err(EngineError::io("run", program))
    }

    /// Writes the settings for a private run or an initialization. Returns the file's name in the folder of
    /// the tools.
    pub(crate) fn write_private_settings(&self, purpose: Purpose) -> Result<&'static str, EngineError> {
        const NAME: &str = "private.cnf";
        let (mut parameters, (fitted, memory)) = (self.parameters(), self.fitted.borrow().clone());
        if let Some(((pool, _), bytes)) = fitted.get_key_value("innodb_buffer_pool_size").zip(memory) {
            parameters.insert(pool.clone(), bytes.to_string());
        }
        let text = render_private(&self.config, &self.binaries.with_basedir(parameters), purpose);
        self.account.write_without_sync(&self.paths.tools.join(NAME), text.as_bytes()).map(|()| NAME)
    }

    pub(crate) async fn private_session(&self, server: &mut Child) -> Result<MysqlSession, EngineError> {
        self.private_session_as(server, "root", "").await
    }

    pub(crate) async fn private_session_as(
        &self,
        server: &mut Child,
        user: &str,
        password: &str,
    ) -> Result<MysqlSession, EngineError> {
        let socket = self.paths.private_socket();
        // The recovery of a large copy has no time limit. The socket appears after it.
        while !socket.exists() && matches!(server.try_wait(), Ok(None)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let open = || MysqlSession::open(&socket, self.info(), user, password);
        let opened = startup::private_session(server, &self.private_log(), POLL_INTERVAL, open).await;
        opened.map_err(|error| match &error {
            EngineError::StartFailed { log, .. } => self.apparmor_error(log).unwrap_or(error),
            _ => error,
        })
    }

    pub(crate) fn private_log(&self) -> PathBuf {
        self.paths.sockets.join("private.log")
    }
}
