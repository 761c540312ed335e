//! The engine's state on this node.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, watch};
use trine_engine_core::common::account::Account;
use trine_engine_core::common::answer_gate::PrimaryGate;
use trine_engine_core::common::barrier::Barriers;
use trine_engine_core::common::inspection_runner::InspectionRunner;
use trine_engine_core::common::login_check::LoginCheck;
use trine_engine_core::common::measurement_runner::MeasurementRunner;
use trine_engine_core::common::parameters::Parameters;
use trine_engine_core::common::recent_messages::RecentMessages;
use trine_engine_core::common::replay_monitor::ReplayMonitor;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::guard::GuardClient;
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{EngineError, PeerConnector, Role, SharedCredentials, SyncSetting};
use trine_platform::Clock;
use trine_protocol::{Epoch, Moment, NodeName};

use super::agent_sessions::AgentSessions;
use super::binaries::MysqlBinaries;
use super::config::MysqlConfig;
use super::damage::{Damage, UncheckedStart};
use super::dialect_info::DialectInfo;
use super::epoch_table::KnownEpochs;
use super::last_measurement::{CommitWaits, MeasuredProcess};
use super::log_end::LogEnd;
use super::paths::MysqlPaths;
use super::receiver_proxy::ReceiverProxy;
use super::session::{MysqlSession, USER};
use super::standby_registry::StandbyRegistry;

/// How many idle connections are kept: as many as the reconciler's operations and a barrier use at once.
const MAX_IDLE: usize = 3;
/// After this time without progress a standby's applier counts as stalled. It applies whole transactions, and
/// an `alter table` of a large table can take minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// A connection that is used only for inspections.
pub(super) type InspectSession = MysqlSession;

/// The engine's state for the database on this node.
#[derive(Debug)]
pub(super) struct Mysql {
    pub(super) config: MysqlConfig,
    pub(super) account: Account,
    pub(super) paths: MysqlPaths,
    pub(super) binaries: MysqlBinaries,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) guard: GuardClient,
    pub(super) threads: Threads,
    pub(super) peers: OnceLock<Arc<dyn PeerConnector>>,
    /// Held by each operation that changes the copy, the settings or the process.
    pub(super) operation_lock: Arc<AsyncMutex<()>>,
    /// Held while a new copy is made. The old copy can be used meanwhile.
    pub(super) copy_lock: AsyncMutex<()>,
    /// Held while tables are locked for the copy of another node.
    pub(super) table_files_lock: AsyncMutex<()>,
    /// Private runs have one socket, and a base backup may need one while a new copy is made.
    pub(super) private_run_lock: AsyncMutex<()>,
    /// Held while the rows of MEMORY tables are fetched.
    pub(super) refill_lock: Arc<AsyncMutex<()>>,
    /// Idle connections, each with the id of the database process that it is connected to.
    idle: Mutex<Vec<(u32, MysqlSession)>>,
    pub(super) agent_sessions: AgentSessions,
    running: Mutex<RunningState>,
    /// The user's settings for every later start. Those in `config` are the first ones.
    pub(super) parameters: watch::Sender<Parameters>,
    /// The defaults that are derived from the machine, and the memory for a replay in bytes.
    pub(super) fitted: watch::Sender<(Parameters, Option<u64>)>,
    /// Whether a clean stop would have many pages to write.
    pub(super) is_stop_slow: AtomicBool,
    /// Held while the file of the applied settings is written.
    pub(super) applied_lock: Mutex<()>,
    /// Held while the database's program judges settings.
    pub(super) trial_lock: AsyncMutex<()>,
    pub(super) inspections: InspectionRunner<InspectSession>,
    pub(super) measurements: MeasurementRunner<MeasuredProcess>,
    pub(super) commit_waits: MeasurementRunner<CommitWaits>,
    /// The beginning of the timed flush that is under way.
    pub(super) flush_began: tokio::sync::watch::Sender<Option<trine_protocol::Moment>>,
    pub(super) barriers: Barriers,
    pub(super) gate: PrimaryGate,
    pub(super) logins: LoginCheck,
    /// What people should hear once. It outlasts a restart of the database.
    notices: Mutex<RecentMessages>,
    /// Held during a query for a client, so that a crowd of clients takes one connection.
    pub(super) client_lock: AsyncMutex<()>,
    /// These count, not the passwords of `config`.
    pub(super) credentials: SharedCredentials,
    /// The standbys that this node lets in while it is the primary.
    pub(super) standby_registry: StandbyRegistry,
    /// If commits wait although a standby has them: the end of the log, and since when this is seen.
    pub(super) unacknowledged_since: Mutex<Option<(u64, Moment)>>,
    /// The users whose replicas outside the cluster were ended because they may have acknowledged commits.
    pub(super) foreign_acks: Mutex<RecentMessages>,
    /// The end of a primary's log, and since when the log has not grown.
    pub(super) log_growth: Mutex<Option<(u64, Moment)>>,
    /// On a standby: the progress of the applier.
    pub(super) replay_monitor: Mutex<ReplayMonitor>,
    /// The path on which a standby receives the log from its primary.
    pub(super) receiver_proxy: AsyncMutex<Option<ReceiverProxy>>,
    /// The epochs of the copy in use, as its table `trine.epoch` had them last.
    pub(super) epochs: Mutex<KnownEpochs>,
    /// The part of the copy's log that the primary does not have, if the last comparison has found one.
    pub(super) diverged_log: Mutex<Option<DivergedLog>>,
    /// The length of the database's log file at the last start, in bytes.
    pub(super) log_mark: AtomicU64,
    /// Up to which length the database's log file was searched, in bytes.
    pub(super) log_checked: AtomicU64,
    pub(super) damage: Arc<Damage>,
    /// Held while the tables are read for damage.
    pub(super) table_check_lock: AsyncMutex<()>,
    /// Held while the LSN of the running database is recorded.
    pub(super) lsn_lock: Arc<AsyncMutex<()>>,
    pub(super) suspect_pages: SuspectPages,
    /// Whether the cluster has a store, which needs the binary log.
    pub(super) has_store: AtomicBool,
}

/// The role that the agent has given to the running database.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct RunningState {
    /// The epoch that the database is the primary of, and the database's process id.
    pub(super) leading: Option<(Epoch, u32)>,
    /// The number of the last transaction before that epoch.
    pub(super) from: u64,
    /// The highest number that the log has had in that epoch.
    pub(super) reached: u64,
    /// Whether the applier stood still for a lock at the last inspection.
    pub(super) is_applier_blocked: bool,
    /// The number of the last transaction that was applied at that time.
    pub(super) last_applied: u64,
    /// The sync rule that the agent wants.
    pub(super) sync: Option<SyncSetting>,
    /// Whether the primary has taken over this sync rule.
    pub(super) settled: bool,
    /// Whether the database has refused the agent's login after a start that had repaired the agent's
    /// account.
    pub(super) refuses: bool,
    pub(super) memory: MemoryState,
    /// What a primary has read before a switchover, with the schema and the name of each table.
    pub(super) counters: Vec<((String, String), Counter)>,
    /// For how long flow control holds acknowledgements.
    pub(super) commit_delay: std::time::Duration,
    /// The primary that the database follows, and its epoch.
    pub(super) following: Option<(NodeName, Epoch)>,
    /// The address that this agent has last set the receiver up with.
    pub(super) receiver_address: Option<std::net::SocketAddr>,
    /// Remembers a failed flush for as long as the relay log is not applied.
    pub(super) relay_flush: Option<super::relay_flush::RelayFlush>,
    /// Where the received log ended when the receiver changed to its primary ahead of the applier.
    pub(super) early_at: Option<u64>,
    /// A transaction of this server that the primary of this epoch has sent, and the receiver can't take.
    pub(super) lacks_own: Option<(trine_protocol::Epoch, u64)>,
    /// Whether the password has changed since the receiver was set up.
    pub(super) receiver_has_old_password: bool,
    pub(super) ddl: super::ddl_state::DdlState,
    pub(super) unchecked_start: Option<UncheckedStart>,
    /// The error that has stopped the applier.
    pub(super) replay_fault: Option<trine_engine_core::ReplayFault>,
}

/// A table's `AUTO_INCREMENT`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Counter {
    pub(super) next: u64,
    /// The type of the column, if no row has the last number.
    pub(super) gap: Option<String>,
    /// Whether InnoDB's list of tables can't show that the counter has moved.
    pub(super) is_unlisted: bool,
}

/// The state of `memory_tables/`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct MemoryState {
    /// The tables that lack their rows. `None`: this agent has not searched yet.
    pub(super) missing: Option<Vec<String>>,
    /// Whether the primary's agent is of a release that can't send rows.
    pub(super) has_old_primary: bool,
    /// The event about the tables that this primary has emptied.
    pub(super) loss: Option<String>,
}

/// MariaDB names a tablespace by its file, and MySQL by its number.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Space {
    File(PathBuf),
    Number(u32),
}

/// The pages that wait for their check.
#[derive(Debug, Default)]
pub(super) struct SuspectPages {
    waiting: Mutex<BTreeSet<(Space, u32)>>,
    pub(super) turn: AsyncMutex<()>,
}

impl SuspectPages {
    pub(super) fn waiting(&self) -> MutexGuard<'_, BTreeSet<(Space, u32)>> {
        self.waiting.lock()
    }
}

impl Mysql {
    pub(super) fn new(
        config: MysqlConfig,
        account: Account,
        paths: MysqlPaths,
        binaries: MysqlBinaries,
        clock: Arc<dyn Clock>,
        guard: GuardClient,
    ) -> Result<Self, EngineError> {
        let epochs = Mutex::new(KnownEpochs::load(&paths.epochs()));
        Ok(Self {
            parameters: watch::Sender::new(config.parameters.clone()),
            fitted: watch::Sender::default(),
            is_stop_slow: AtomicBool::new(false),
            applied_lock: Mutex::default(),
            trial_lock: AsyncMutex::default(),
            credentials: SharedCredentials::new(&config.superuser_password, &config.app_password),
            logins: LoginCheck::of(paths.socket()),
            config,
            account,
            paths,
            binaries,
            clock,
            guard,
            threads: Threads::start()?,
            peers: OnceLock::new(),
            operation_lock: Arc::default(),
            copy_lock: AsyncMutex::new(()),
            table_files_lock: AsyncMutex::new(()),
            private_run_lock: AsyncMutex::new(()),
            refill_lock: Arc::default(),
            idle: Mutex::new(Vec::new()),
            agent_sessions: AgentSessions::default(),
            running: Mutex::default(),
            inspections: InspectionRunner::default(),
            measurements: MeasurementRunner::default(),
            commit_waits: MeasurementRunner::default(),
            flush_began: Default::default(),
            barriers: Barriers::default(),
            gate: PrimaryGate::default(),
            notices: Mutex::default(),
            client_lock: AsyncMutex::default(),
            standby_registry: StandbyRegistry::default(),
            unacknowledged_since: Mutex::default(),
            foreign_acks: Mutex::default(),
            log_growth: Mutex::default(),
            replay_monitor: Mutex::new(ReplayMonitor::new(STALL_TIMEOUT)),
            receiver_proxy: AsyncMutex::new(None),
            epochs,
            diverged_log: Mutex::new(None),
            log_mark: AtomicU64::new(0),
            log_checked: AtomicU64::new(0),
            damage: Arc::default(),
            table_check_lock: AsyncMutex::default(),
            lsn_lock: Arc::default(),
            suspect_pages: SuspectPages::default(),
            has_store: AtomicBool::new(false),
        })
    }

    pub(super) fn info(&self) -> &'static DialectInfo {
        self.config.dialect.info()
    }

    /// Returns the user's present settings.
    pub(super) fn parameters(&self) -> Parameters {
        self.parameters.borrow().clone()
    }

    /// Adds the defaults that are derived from the machine.
    pub(super) fn with_fitted(&self, parameters: &Parameters) -> Parameters {
        self.fitted.borrow().0.clone().into_iter().chain(parameters.clone()).collect()
    }

    pub(super) fn notice(&self, text: String) {
        self.notices.lock().add(text, self.clock.now());
    }

    pub(super) fn recent_notices(&self) -> Vec<String> {
        self.notices.lock().list(self.clock.now())
    }

    pub(super) fn running(&self) -> MutexGuard<'_, RunningState> {
        self.running.lock()
    }

    /// Returns the id of the database's first process.
    pub(super) fn database_pid(&self) -> Result<u32, EngineError> {
        self.guard.pids().map(|(_, database)| database).ok_or(EngineError::NotRunning)
    }

    /// Returns the epoch that the running database is the primary of.
    pub(super) fn leading(&self) -> Option<Epoch> {
        let process = self.database_pid().ok()?;
        self.running().leading.filter(|(_, of)| *of == process).map(|(epoch, _)| epoch)
    }

    pub(super) fn must_be_primary(&self, operation: &'static str) -> Result<Epoch, EngineError> {
        self.database_pid()?;
        self.leading().ok_or(EngineError::WrongRole {
            operation,
            found: Role::Standby,
            needed: Role::Primary,
        })
    }

    pub(super) fn must_be_standby(&self, operation: &'static str) -> Result<(), EngineError> {
        self.database_pid()?;
        match self.leading() {
            Some(_) => Err(EngineError::WrongRole { operation, found: Role::Primary, needed: Role::Standby }),
            None => Ok(()),
        }
    }

    pub(super) fn peers(&self) -> Result<Arc<dyn PeerConnector>, EngineError> {
        self.peers.get().cloned().ok_or(EngineError::NotRunning)
    }

    /// Returns a connection of the agent's user. Give it back when no statement or transaction is under way
    /// on it.
    pub(super) async fn session(&self) -> Result<MysqlSession, EngineError> {
        let pid = self.database_pid()?;
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|(of, _)| *of == pid);
            idle.pop()
        };
        match idle {
            Some((_, session)) => Ok(session),
            None => self.new_session().await,
        }
    }

    pub(super) async fn new_session(&self) -> Result<MysqlSession, EngineError> {
        let session = self.log_in_as(USER).await?;
        Ok(session.register(&self.agent_sessions, self.database_pid()?))
    }

    /// Keeps a session for the next caller. Closes it if a statement was cancelled in it.
    pub(super) fn return_session(&self, session: MysqlSession) {
        if session.is_usable()
            && let Ok(pid) = self.database_pid()
        {
            let mut idle = self.idle.lock();
            if idle.len() < MAX_IDLE {
                idle.push((pid, session));
            }
        }
    }

    /// Closes the connections that nobody uses now.
    pub(super) fn close_idle(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        drop((idle, self.inspections.take_any_session()));
    }

    /// Returns the end of the database's log: the last transaction that it has applied or written.
    pub(super) async fn log_end(&self, session: &mut MysqlSession) -> Result<LogEnd, EngineError> {
        self.config.dialect.log_end(session).await
    }

    /// Returns the path of one of trine's own files in the copy in use.
    pub(super) fn own_file(&self, name: &str) -> PathBuf {
        self.paths.data.join(name)
    }

    /// Returns the path of a file beside the logs.
    pub(super) fn log_file(&self, name: &str) -> PathBuf {
        self.paths.logs().join(name)
    }
}
