//! Creates the roles and the database that the cluster needs in a copy, before the copy is used. This happens
//! in a private run of the database that nobody else can reach.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::log_excerpt::deciding_lines;
use trine_engine_core::common::startup;
use trine_engine_core::common::tool::configure_command;
use trine_engine_core::guard::process_tree;

use super::binaries::PgBinaries;
use super::config::file::{Settings, text_of};
use super::config::{is_supported, of_data};
use super::paths::remove_file;
use super::session::PgSession;
use super::{Postgres, roles, tablespaces};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The default of PostgreSQL. A restored copy may have a value of `alter system` for which the machine has no
/// memory left.
pub(super) const SMALL_BUFFERS: &str = "shared_buffers=128MB";

/// The file that [`Postgres::configure_extensions`] writes.
const EXTENSIONS_FILE: &str = "extensions.conf";
/// The settings that load extensions. The settings of an extension itself have a dot in their names.
const LIBRARIES: [&str; 3] = ["shared_preload_libraries", "dynamic_library_path", "extension_control_path"];

impl Postgres {
    /// Like [`SMALL_BUFFERS`], for a run that replays much log.
    pub(crate) fn replay_buffers(&self) -> String {
        let memory = self.tuning.lock().replay_memory;
        memory.map_or_else(|| SMALL_BUFFERS.to_owned(), |bytes| format!("shared_buffers={}MB", bytes >> 20))
    }

    /// Lets a run read the data as the cluster does: an extension may have its own types, indexes and records
    /// in the log. This node's parameters override those of the `original`.
    pub(crate) fn configure_extensions(
        &self,
        private: &PrivateRun<'_>,
        original: Settings,
    ) -> Result<(), EngineError> {
        let mut settings = of_data::defaults(private.data);
        settings.extend(original.into_iter().chain(self.parameters()));
        let needed = [&LIBRARIES[..], &of_data::LOCALE].concat();
        settings.retain(|key, _| key.contains('.') || needed.contains(&key.as_str()));
        self.account.make_dir(&private.folder)?;
        self.account.write(&private.folder.join(EXTENSIONS_FILE), text_of(&settings).as_bytes())
    }
}

/// A private run of the database: no TCP, a separate socket, no password.
pub(super) struct PrivateRun<'a> {
    pub(super) binaries: &'a PgBinaries,
    pub(super) account: &'a Account,
    /// The data directory of the copy.
    pub(super) data: &'a Path,
    /// The folder for the socket and the settings of this run. It belongs to the database's user.
    pub(super) folder: PathBuf,
    /// The settings that the data needs.
    pub(super) settings: &'a [(String, u32)],
}

impl PrivateRun<'_> {
    /// Makes sure that the role `trine` exists in a copy that trine has not created. This uses single-user
    /// mode, which needs no role.
    pub(super) async fn make_superuser(&self) -> Result<(), EngineError> {
        let create = "do $$ begin if not exists (select from pg_catalog.pg_roles where rolname = 'trine') \
            then create role trine; end if; alter role trine superuser login; end $$\n";
        self.single_user(&(roles::set_aside("trine") + create)).await
    }

    /// Runs statements in single-user mode, one per line. Without `standby.signal` the database recovers
    /// first, and ends with a checkpoint.
    pub(super) async fn single_user(&self, statements: &str) -> Result<(), EngineError> {
        self.single_user_with(&[], statements).await
    }

    /// Replays all WAL files of a base backup along `timeline`, begins the next timeline, and shuts down.
    pub(super) async fn recover(&self, timeline: u64, buffers: &str) -> Result<(), EngineError> {
        let target = format!("recovery_target_timeline={timeline}");
        // PostgreSQL insists on a command. When the command fails, PostgreSQL looks in `pg_wal`.
        let settings = ["restore_command=exit 1", &target, "hot_standby=off", buffers];
        let options = settings.map(|setting| ["-c", setting]).concat();
        match self.single_user_with(&options, "").await {
            // The replay has not begun. A missing library must not keep the data back if the log needs none.
            Err(error) if self.data.join("backup_label").exists() => {
                tracing::warn!(error = error.chain(), "replaying WAL without extensions");
                remove_file(&self.folder.join(EXTENSIONS_FILE))?;
                self.single_user_with(&options, "").await.map_err(|_| error)
            }
            ended => ended,
        }
    }

    async fn single_user_with(&self, options: &[&str], statements: &str) -> Result<(), EngineError> {
        self.write_settings()?;
        let mut command = self.command(&[&["--single", "-c", "exit_on_error=on"], options].concat());
        // Of all databases, this one is hardest to drop.
        command.arg("template0").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let program = self.binaries.program("postgres");
        let mut child = command.spawn().map_err(EngineError::io("run", &program))?;
        if let Some(mut stdin) = child.stdin.take() {
            // A child that has already ended gives the reason on its stderr.
            let _ = stdin.write_all(statements.as_bytes()).await;
        }
        let output = child.wait_with_output().await.map_err(EngineError::io("run", program))?;
        if output.status.success() {
            return Ok(());
        }
        let said = deciding_lines(&String::from_utf8_lossy(&output.stderr));
        Err(EngineError::Tool { tool: "postgres --single", output: said })
    }

    /// Creates the roles and the application's database, where they are missing.
    pub(super) async fn set_up(&self, superuser: &str, app: &str) -> Result<(), EngineError> {
        self.while_running(&[], async |session| roles::set_up(&session, superuser, Some(app)).await).await
    }

    /// Starts the database, does `work`, and stops the database. Each of `overrides` is `name=value`.
    pub(super) async fn while_running<T>(
        &self,
        overrides: &[&str],
        work: impl AsyncFnOnce(PgSession) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.while_running_or(overrides, work, async |_| std::future::pending().await).await
    }

    /// The same, but ends with `instead` if that completes before the database admits a session. `instead`
    /// gets the number of the database's first process.
    pub(super) async fn while_running_or<T>(
        &self,
        overrides: &[&str],
        work: impl AsyncFnOnce(PgSession) -> Result<T, EngineError>,
        instead: impl AsyncFnOnce(u32) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.write_settings()?;
        let mut server = self.start(overrides)?;
        let (log, database) = (self.folder.join("log"), server.id().unwrap_or(0));
        let login = async {
            let open = || PgSession::open(&self.folder, 5432, "", "postgres");
            let mut before = None;
            loop {
                let opened = startup::private_session(&mut server, &log, POLL_INTERVAL, &open).await;
                // A base backup accepts no session before it is consistent, however long this takes.
                let now = server.id().and_then(replay_title);
                if opened.is_ok() || now.is_none() || now == before {
                    break opened;
                }
                before = now;
            }
        };
        let done = tokio::select! {
            session = login => async { work(session?).await }.await,
            done = instead(database) => done,
        };
        let ended = startup::stop_private_run(&mut server, Signal::INT, &log).await;
        done.and_then(|result| ended.map(|()| result))
    }

    fn write_settings(&self) -> Result<(), EngineError> {
        self.account.make_dir(&self.folder)?;
        let write = |name: &str, text: &str| self.account.write(&self.folder.join(name), text.as_bytes());
        let mut needed: String = self.settings.iter().map(|(k, v)| format!("{k} = {v}\n")).collect();
        if self.has_extensions() {
            needed += &format!("include '{EXTENSIONS_FILE}'\n");
        }
        write("postgresql.conf", &needed)?;
        write("pg_ident.conf", "")?;
        write("pg_hba.conf", "local all all trust\n")
    }

    fn has_extensions(&self) -> bool {
        self.folder.join(EXTENSIONS_FILE).exists()
    }

    fn command(&self, first: &[&str]) -> Command {
        let mut command = Command::new(self.binaries.program("postgres"));
        command.args(first).arg("-D").arg(self.data).current_dir(self.data);
        command.args(self.forced_settings().iter().flat_map(|setting| ["-c", setting]));
        configure_command(&mut command, self.account);
        command
    }

    /// What makes the run private, each as `name=value`.
    pub(super) fn forced_settings(&self) -> Vec<String> {
        let mut all = Vec::new();
        let file = |name: &str| self.folder.join(name).display().to_string();
        let socket = self.folder.display().to_string();
        for setting in [
            ("config_file", file("postgresql.conf").as_str()),
            ("hba_file", file("pg_hba.conf").as_str()),
            ("ident_file", file("pg_ident.conf").as_str()),
            ("listen_addresses", ""),
            ("port", "5432"),
            ("unix_socket_directories", socket.as_str()),
            ("synchronous_standby_names", ""),
            ("archive_mode", "off"),
            ("password_encryption", "scram-sha-256"),
            ("logging_collector", "off"),
            ("log_destination", "stderr"),
            ("lc_messages", "C"),
            ("ssl", "off"),
            // In a container without a share of them, the first use is a bus error.
            ("huge_pages", "off"),
            // With a lower level, PostgreSQL refuses data that has a logical slot.
            ("wal_level", "logical"),
            // A subscription would take changes from its publisher that the copy in use then lacks.
            ("max_logical_replication_workers", "0"),
            ("restart_after_crash", "off"),
            // A rewind may need the whole log that this copy has.
            ("wal_keep_size", "1TB"),
        ] {
            all.push(format!("{}={}", setting.0, setting.1));
        }
        // The data may have more slots and subscriptions than the default of 10. The control file does not
        // say.
        all.push("max_replication_slots=1000".to_owned());
        if self.binaries.major >= 18 {
            all.push("max_active_replication_origins=1000".to_owned());
        }
        if !self.has_extensions() {
            // The workers of an extension may run jobs.
            all.push("shared_preload_libraries=".to_owned());
        }
        // Versions 13 and 14 have got this setting in minor releases.
        if is_supported("allow_in_place_tablespaces", self.binaries.major)
            || tablespaces::has_in_place(self.data)
        {
            all.push("allow_in_place_tablespaces=on".to_owned());
        }
        all
    }

    fn start(&self, overrides: &[&str]) -> Result<Child, EngineError> {
        let log = self.account.create_log(&self.folder.join("log"))?;
        let mut command = self.command(&[]);
        command.args(overrides.iter().flat_map(|setting| ["-c", setting]));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().map_err(EngineError::io("run", self.binaries.program("postgres")))
    }
}

/// The title of the process that replays the log. The title names the WAL file that the process reads.
fn replay_title(postmaster: u32) -> Option<String> {
    let mut titles = process_tree::children(postmaster).into_iter().filter_map(process_tree::title);
    titles.find(|title| title.contains("startup recovering"))
}
