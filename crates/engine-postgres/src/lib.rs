//! PostgreSQL 13 and later.
//!
//! `engine.rs` is the engine as the agent uses it. The operations are in `lifecycle/`, `replication/`,
//! `logical/`, `observe/` and `backup/`. The other files contain what several operations use: the settings,
//! the paths, the sessions.

mod applications;
mod async_commits;
mod backup;
mod binaries;
mod client_login;
mod collations;
mod commit_times;
mod config;
mod control_data;
mod credentials;
mod engine;
mod extensions;
mod former_rules;
mod hba;
mod home_database;
mod host_rules;
mod libraries;
mod lifecycle;
mod logical;
pub mod move_checks;
mod observe;
mod paths;
mod private_run;
mod replication;
mod roles;
mod session;
mod standby_names;
mod tablespaces;
mod timeline;
mod upgrade;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::answer_gate::PrimaryGate;
use trine_engine_core::common::barrier::Barriers;
use trine_engine_core::common::inspection_runner::InspectionRunner;
use trine_engine_core::common::login_check::LoginCheck;
use trine_engine_core::common::measurement_runner::MeasurementRunner;
use trine_engine_core::common::recent_messages::RecentMessages;
use trine_engine_core::common::replay_monitor::ReplayMonitor;
use trine_engine_core::common::tool::ToolOutput;
use trine_engine_core::guard::{GuardClient, GuardCommand};
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{EngineError, PeerConnector, SharedCredentials};
use trine_platform::{Clock, if_found};
use trine_protocol::{Moment, NodeName};

use binaries::{PgBinaries, data_major};
use commit_times::CommitProbe;
use config::LiveSettings;
use config::tuning::ParameterState;
use control_data::ControlData;
use paths::PgPaths;
use session::PgSession;
use standby_names::{StandbyNameSuffix, UnauthorizedReceivers};

pub use binaries::{NEWEST_KNOWN, installed_server};
pub use collations::{record_foreign_data, used_collations};
pub use config::file::text_of as settings_text;
pub use config::of_data::{DEFAULTS_FILE, LOCALE};
pub use engine::PostgresEngine;
pub use former_rules::{CHOOSE_RULES, former_rules};
pub use libraries::missing_libraries;
pub use lifecycle::adopt::rules_of_directory;
pub use replication::follow::{has_diverged, is_log_missing};

/// The maximum number of idle connections: as many as the operations of the reconciler and a barrier use at
/// the same time. Opening a connection takes a fork and an authentication, 5 to 15 ms during which clients
/// may be waiting.
const MAX_IDLE: usize = 3;

/// The configuration of PostgreSQL on this node.
#[derive(Clone, derive_more::Debug)]
#[debug("PostgresConfig({me:?}, {dir:?})")]
pub struct PostgresConfig {
    /// The name of this node.
    pub me: NodeName,
    /// The node's folder. The engine creates `data/`, `run/`, `log/`, `conf/` and `kept/` in it.
    pub dir: PathBuf,
    /// The address at which the database listens for the standbys. `::`: all addresses of this machine.
    pub address: IpAddr,
    /// The port at which the database listens. This is also the number in the name of its unix socket.
    pub port: u16,
    /// The folder with PostgreSQL's programs. `None`: the engine looks for the programs in the version of the
    /// data, or in the newest known version when there is no data.
    pub bin_dir: Option<PathBuf>,
    /// Whether a version may run that is newer than all known ones.
    pub allow_unknown_version: bool,
    /// The user that runs the database when the agent is root. `None`: `postgres`.
    pub user: Option<String>,
    /// The user's own settings, until the engine is reconfigured.
    pub parameters: BTreeMap<String, String>,
    /// The user's own lines for `pg_hba.conf`.
    pub hba: Vec<String>,
    /// The password of the roles `trine` and `trine_admin`.
    pub superuser_password: String,
    /// The password of the role `app`.
    pub app_password: String,
    /// The cluster CA's certificate.
    pub ca: PathBuf,
    /// The node's certificate.
    pub cert: PathBuf,
    /// The node's key.
    pub key: PathBuf,
    /// How a guard is started.
    pub guard: GuardCommand,
}

#[derive(Debug)]
struct Postgres {
    config: PostgresConfig,
    account: Account,
    paths: PgPaths,
    clock: Arc<dyn Clock>,
    guard: GuardClient,
    /// Locked by each operation that changes the copy, the settings or the process.
    operation_lock: Arc<AsyncMutex<()>>,
    /// Locked while a new copy is made. The old copy can be used meanwhile.
    copy_lock: AsyncMutex<()>,
    live: Mutex<LiveSettings>,
    tuning: Mutex<ParameterState>,
    /// Locked while the user's settings are written to the files.
    files_lock: Mutex<()>,
    /// Locked while PostgreSQL's program judges settings.
    trial_lock: AsyncMutex<()>,
    /// When a primary has to end. A guard that is started within an epoch gets this deadline.
    deadline: Mutex<Option<Moment>>,
    /// The suffix of the names that standbys have on this node.
    name_suffix: StandbyNameSuffix,
    unauthorized: Mutex<UnauthorizedReceivers>,
    replay_monitor: Mutex<ReplayMonitor>,
    backlog: Mutex<observe::stalled_commit::Backlog>,
    notices: Mutex<RecentMessages>,
    /// Whether the copy was a primary before the last start of the database.
    was_primary: AtomicBool,
    /// This agent has started the database, and has had no session with it since.
    is_untried: AtomicBool,
    /// Whether the cluster has a store, for which the database keeps its log.
    has_store: AtomicBool,
    /// Whether the last checkpoint before a stop was long.
    is_stop_slow: AtomicBool,
    /// Whether a flush for strong readers has yet to begin, and the turn for it.
    is_flush_due: AtomicBool,
    flush_lock: tokio::sync::Mutex<()>,
    damage: observe::damage::Damage,
    early_receiver: tokio::sync::Mutex<Option<replication::early_receiver::EarlyReceiver>>,
    /// As of the last inspection.
    is_replay_blocked: AtomicBool,
    next_transaction: std::sync::atomic::AtomicU64,
    /// The idle connections, each with the process number of the database that it belongs to. A connection is
    /// taken out while it is used, so that a connection with an unfinished operation is never used again.
    idle: Mutex<Vec<(u32, PgSession)>>,
    /// The programs that were found last.
    cached_binaries: Mutex<Option<PgBinaries>>,
    inspections: InspectionRunner<observe::inspect::PreparedSession>,
    measurements: MeasurementRunner<observe::measure::MeasureSession>,
    collations: Mutex<Arc<collations::Collations>>,
    commit_probe: CommitProbe,
    barriers: Barriers,
    gate: PrimaryGate,
    commit_watch: Mutex<Option<Arc<async_commits::CommitWatch>>>,
    logical: logical::LogicalState,
    logins: LoginCheck,
    /// Locked while a client's role is looked up, so that a crowd of clients takes one connection.
    role_lock: AsyncMutex<()>,
    closed: Mutex<Option<replication::closed::ClosedRun>>,
    /// These count, not the passwords of `config`.
    credentials: SharedCredentials,
    /// Locked while subscriptions are corrected.
    subscription_lock: AsyncMutex<()>,
    /// Locked while the user's archive is being completed. `archive_run` counts how often this was begun.
    archive_lock: AsyncMutex<()>,
    archive_run: AtomicU64,
    /// The last epoch for which this node, as the primary, has begun to complete the archive.
    archived_epoch: AtomicU64,
    /// The length of the database's log, in bytes, when the upstream was last set or the database last
    /// started.
    log_mark: AtomicU64,
    /// The part of the copy's log that the primary does not have, if the last comparison has found one and no
    /// rewind has saved it.
    diverged_log: Mutex<Option<DivergedLog>>,
    /// What keeps owners from extensions that are allowed.
    extension_problems: Mutex<Vec<String>>,
    /// When the cluster's roles were last checked.
    roles_checked: Mutex<Option<Moment>>,
    /// The engines of the other nodes, for comparisons of the copies.
    peers: OnceLock<Arc<dyn PeerConnector>>,
    /// Regular expressions for the common names of the members' certificates. Empty: any name.
    admitted: Mutex<Vec<String>>,
}

impl Postgres {
    /// The programs for the existing data.
    fn binaries(&self) -> Result<PgBinaries, EngineError> {
        let major = data_major(&self.paths.data);
        let mut found = self.cached_binaries.lock();
        match found.as_ref() {
            Some(b) if Some(b.major) == major && b.program("postgres").exists() => Ok(b.clone()),
            _ => {
                let new = PgBinaries::find(self.config.bin_dir.as_deref(), major)?;
                let new = new.known(self.config.allow_unknown_version)?;
                *found = Some(new.clone());
                Ok(new)
            }
        }
    }

    /// The programs for a new copy.
    fn newest_binaries(&self) -> Result<PgBinaries, EngineError> {
        PgBinaries::find(self.config.bin_dir.as_deref(), None)?.known(self.config.allow_unknown_version)
    }

    async fn control(&self) -> Result<ControlData, EngineError> {
        self.restore_control_file()?;
        ControlData::read(&self.binaries()?, &self.account, &self.paths.data).await
    }

    fn check_tool(&self, tool: &'static str, said: &ToolOutput) -> Result<(), EngineError> {
        match said {
            ToolOutput { ok: true, .. } => Ok(()),
            said if said.is_disk_full() => {
                Err(EngineError::DiskFull { path: self.paths.home.clone(), what: said.last_lines() })
            }
            said => Err(EngineError::Tool { tool, output: said.last_lines() }),
        }
    }

    /// The process number of the database's first process.
    fn database_pid(&self) -> Result<u32, EngineError> {
        self.guard.pids().map(|(_, database)| database).ok_or(EngineError::NotRunning)
    }

    /// A connection with the agent's role. Give the connection back when no operation is under way on it.
    async fn session(&self) -> Result<PgSession, EngineError> {
        let pid = self.database_pid()?;
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|(of, session)| *of == pid && !session.client.is_closed());
            idle.pop()
        };
        match idle {
            Some((_, session)) => Ok(session),
            None => self.new_session().await,
        }
    }

    async fn new_session(&self) -> Result<PgSession, EngineError> {
        self.new_session_in("postgres").await
    }

    async fn new_session_in(&self, database: &str) -> Result<PgSession, EngineError> {
        let login = |password: String| async move {
            PgSession::open(&self.paths.sockets, self.config.port, &password, database).await
        };
        self.credentials.log_in(|error| error.refused_login().is_some(), login).await
    }

    fn return_session(&self, session: PgSession) {
        if let Ok(pid) = self.database_pid() {
            let mut idle = self.idle.lock();
            if idle.len() < MAX_IDLE && !session.is_stand_in {
                idle.push((pid, session));
            }
        }
    }

    /// Records an event, for the cluster's events.
    fn notice(&self, text: String) {
        self.notices.lock().add(text, self.clock.now());
    }

    /// The user's present parameters.
    fn parameters(&self) -> BTreeMap<String, String> {
        self.tuning.lock().settings.parameters.clone()
    }

    fn live(&self) -> LiveSettings {
        self.live.lock().clone()
    }

    /// Writes the settings that change with a reload, but does not reload them.
    fn write_live(&self, live: &LiveSettings) -> Result<(), EngineError> {
        trine_engine_core::common::files::write_readable(
            &self.paths.conf.join("live.conf"),
            &live.render(&self.config, &self.paths, &self.name_suffix),
        )?;
        *self.live.lock() = live.clone();
        Ok(())
    }

    /// Makes the running database reload its settings. Managed settings that `ALTER SYSTEM` has written are
    /// removed first.
    fn reload(&self) -> Result<(), EngineError> {
        self.strip_auto_conf()?;
        self.guard.signal(rustix::process::Signal::HUP);
        Ok(())
    }

    fn strip_auto_conf(&self) -> Result<(), EngineError> {
        let path = self.paths.data.join("postgresql.auto.conf");
        let read = if_found(trine_engine_core::common::safe_fs::read_to_string(&path));
        let Some(text) = read.map_err(EngineError::io("read", &path))? else { return Ok(()) };
        let (rest, taken) = config::strip_auto_conf(&text);
        if taken.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            file = %path.display(), settings = ?taken,
            "removed settings of ALTER SYSTEM: the cluster decides them"
        );
        self.account.write(&path, rest.as_bytes())
    }
}
