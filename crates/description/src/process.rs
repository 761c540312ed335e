//! The processes of a database on this node: starts them under a guard, checks them and stops them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_engine_core::common::host_name;
use trine_engine_core::common::work_watch::while_working;
use trine_engine_core::guard::container::ContainerProcesses;
use trine_engine_core::guard::messages::LaunchSpec;
use trine_engine_core::guard::process_tree;
use trine_engine_core::guard::process_tree::ProcessFilter;
use trine_engine_core::guard::{DatabaseExit, GuardClient, GuardCommand, blocking, tail};
use trine_engine_core::{EngineError, ProcessState};
use trine_platform::bytes_added;
use trine_protocol::Moment;

use super::WrittenFiles;
use super::checks::CheckError;
use super::container::Containers;
use super::container_spec::ContainerSpec;
use super::spec::DatabaseSpec;

/// How much of the database's log is searched for the cause of a failed start, in bytes.
const MAX_LOG_READ: u64 = 16 << 10;

/// One database on this node. After a restart of the agent, [`attach`](Self::attach) takes over a database
/// that still runs.
#[derive(Clone, Debug)]
pub struct Instance {
    spec: Arc<DatabaseSpec>,
    guard: GuardClient,
    run: PathBuf,
    log: PathBuf,
    kind: ProcessKind,
    /// The length of the log when the database was last started, in bytes.
    log_start: Arc<AtomicU64>,
    /// The latest deadline of the guard, in nanoseconds of the clock that leases use. 0: there is none yet.
    deadline: Arc<AtomicU64>,
    /// Why the database is not ready yet, if its start takes long.
    not_ready: Arc<watch::Sender<Option<String>>>,
}

/// How the database runs.
#[derive(Clone, Debug)]
enum ProcessKind {
    /// As a program of this machine.
    Process,
    /// In a container. The guard and its clients see the process that holds the container.
    Container(Containers, Box<ContainerSpec>),
}

impl ProcessKind {
    /// Prepares the start, and returns the guard's order.
    async fn order(&self, of: &Instance) -> Result<LaunchSpec, EngineError> {
        let (spec, log) = (&of.spec, of.log.clone());
        match self {
            Self::Process => Ok(spec.order(&of.run, log)),
            Self::Container(containers, container) => {
                let held = containers.create(container).await?;
                of.guard.set_containers(vec![held.cage.clone()]);
                Ok(spec.order_to_hold(&held, of.guard.command(), &of.run, log))
            }
        }
    }

    /// Cleans up after the last process of the database has ended.
    async fn ended(&self) {
        if let Self::Container(containers, container) = self {
            containers.remove_all(container).await;
        }
    }
}

impl Instance {
    /// Starts nothing. Uses these files in the node's folder: `run/guard.sock`, `log/database.log` and
    /// `log/guard.log`.
    #[must_use]
    pub fn new(spec: DatabaseSpec, guard: GuardCommand) -> Self {
        let dir = spec.placeholders.dir.clone();
        Self::in_folder(spec, guard, &dir)
    }

    /// Like [`Instance::new`], with these files in `folder`.
    pub fn in_folder(spec: DatabaseSpec, guard: GuardCommand, folder: &Path) -> Self {
        let (run, logs) = (folder.join("run"), folder.join("log"));
        let guard =
            GuardClient::new(guard, &run, logs.join("guard.log"), spec.process_folders(), ProcessFilter::Any);
        let spec = Arc::new(spec);
        let kind = match &spec.container {
            None => ProcessKind::Process,
            Some(container) => {
                let containers = Containers::new(Arc::clone(&spec), &run);
                guard.set_containers(containers.recorded());
                ProcessKind::Container(containers, Box::new(container.clone()))
            }
        };
        let (log, not_ready) = (logs.join("database.log"), Arc::new(watch::channel(None).0));
        Self { spec, guard, run, kind, log, log_start: Arc::default(), deadline: Arc::default(), not_ready }
    }

    /// The same instance, whose database sees this host name unless its description sets another one.
    #[must_use]
    pub fn with_host_name(&self, name: Option<String>) -> Self {
        let Some(name) = name.filter(|_| self.spec.host_name().is_none()) else { return self.clone() };
        let mut spec = DatabaseSpec::clone(&self.spec);
        spec.env.push((host_name::VARIABLE.to_owned(), name));
        let (spec, mut kind) = (Arc::new(spec), self.kind.clone());
        if let ProcessKind::Container(containers, _) = &mut kind {
            *containers = Containers::new(Arc::clone(&spec), &self.run);
        }
        Self { spec, kind, ..self.clone() }
    }

    /// The description of the database.
    #[must_use]
    pub fn spec(&self) -> &DatabaseSpec {
        &self.spec
    }

    /// The files that the running database has open for writing.
    pub async fn written_files(&self) -> WrittenFiles {
        let (spec, kind, first) = (Arc::clone(&self.spec), self.kind.clone(), self.pids());
        blocking(move || {
            let mut all: Vec<u32> = match &kind {
                ProcessKind::Process => first.map(|(_, database)| database).into_iter().collect(),
                ProcessKind::Container(containers, _) => {
                    let cages = containers.recorded().into_iter();
                    cages.flat_map(|cage| ContainerProcesses::new(cage).list()).collect()
                }
            };
            let mut next = 0;
            while let Some(&process) = all.get(next) {
                all.extend(process_tree::children(process));
                next += 1;
            }
            spec.written_files(&all)
        })
        .await
    }

    /// Looks for a guard that is still running. Returns true if there is one with its database. Returns false
    /// if no process of the database is left. In that case this has ended the database's processes without a
    /// guard, and every other process without a terminal that works in the database's folders.
    ///
    /// Call this before a lazy unmount of the volume: afterwards the processes that work in the mount can't
    /// be found.
    ///
    /// # Errors
    /// [`EngineError::StopFailed`]: some processes can't be ended.
    pub async fn attach(&self) -> Result<bool, EngineError> {
        let runs = self.guard.attach(self.spec.process_folders()).await?;
        if !runs {
            self.kind.ended().await;
        }
        Ok(runs)
    }

    /// Starts the database under a guard, and returns once the database is ready. If the database runs
    /// already, this only waits until it is ready. If the future is dropped, the start goes on: kill the
    /// database, or call this again.
    ///
    /// # Errors
    /// [`EngineError::StartFailed`] with the end of the log: the database ended, or it is not ready in time
    /// and should be killed.
    pub async fn start(&self) -> Result<(), EngineError> {
        if self.guard.pids().is_none() && !self.attach().await? {
            let spec = Arc::clone(&self.spec);
            blocking(move || spec.prepare()).await?;
            self.log_start.store(self.log_length(), Ordering::Relaxed);
            let order = self.kind.order(self).await?;
            self.guard.spawn(&order).await?;
            // The deadline may have been pushed before there was a guard.
            match self.deadline.load(Ordering::Relaxed) {
                0 => {}
                deadline => self.guard.extend_deadline(Moment::from_nanos(deadline)),
            }
        }
        let mut state = self.guard.state();
        let pid = self.guard.pids().map(|(_, database)| database);
        self.not_ready.send_replace(None);
        let not_yet = |error: &CheckError| {
            if self.not_ready.send_replace(Some(format!("the database is not ready yet: {error}"))).is_none()
            {
                tracing::warn!(%error, "the database runs, but is not ready yet");
            }
        };
        let ready = tokio::select! {
            ready = self.spec.wait_ready(not_yet) => Some(ready),
            _ = state.wait_for(|s| *s == ProcessState::Stopped) => None,
        };
        let why = match (ready, pid) {
            (Some(Ok(())), Some(pid)) => {
                self.guard.mark_answered(pid);
                return Ok(());
            }
            (Some(Ok(())), None) => "it ended".to_owned(),
            (Some(Err(e)), _) => format!("it is not ready after {:?}: {e}", self.spec.ready.within),
            (None, _) => self.guard.last_exit().map_or_else(|| "it ended".to_owned(), describe_exit),
        };
        Err(self.start_failed(why).await)
    }

    /// The error for a start that has failed, with the end of the database's log.
    pub async fn start_failed(&self, why: String) -> EngineError {
        let new =
            bytes_added(self.log_length(), self.log_start.load(Ordering::Relaxed)).clamp(1, MAX_LOG_READ);
        EngineError::StartFailed { why, log: tail(&self.log, new).await }
    }

    /// Why the database is not ready yet, if its start takes long. After the start the last reason stays.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        self.not_ready.borrow().clone()
    }

    /// Repeats the health check, and returns the last failure once so many checks in a row have failed that
    /// the database counts as hung. Call this when the database is ready.
    pub async fn wait_hung(&self) -> CheckError {
        let health = &self.spec.health;
        let mut failures = 0;
        loop {
            match self.spec.run_check(&health.check).await {
                Ok(_) => failures = 0,
                Err(e) => {
                    failures += 1;
                    tracing::warn!(error = %e, failures, "the database does not answer its health check");
                    if failures >= health.failures {
                        return e;
                    }
                }
            }
            sleep(health.check.every).await;
        }
    }

    /// Stops the database cleanly. Succeeds if the database does not run.
    ///
    /// # Errors
    /// [`EngineError::StopFailed`]: the database still runs and should be killed.
    pub async fn stop(&self) -> Result<(), EngineError> {
        let mut state = self.guard.state();
        if *state.borrow() == ProcessState::Stopped {
            return Ok(());
        }
        let stop = self.spec.stop;
        self.guard.signal(stop.signal);
        let stopped = async { drop(state.wait_for(|s| *s == ProcessState::Stopped).await) };
        let stopped = while_working(|| self.pids().map(|(_, database)| database), stop.patience, stopped);
        stopped
            .await
            .ok_or_else(|| EngineError::StopFailed(format!("it still runs after {:?}", stop.patience)))
    }

    /// Kills the database. Never blocks. [`process`](Self::process) shows when no process of the database is
    /// left.
    pub fn kill(&self) {
        self.guard.kill();
    }

    /// Arms the guard, or moves its deadline.
    pub fn extend_deadline(&self, deadline: Moment) {
        self.deadline.fetch_max(deadline.as_nanos(), Ordering::Relaxed);
        self.guard.extend_deadline(deadline);
    }

    /// The state of the database, as the guard sees it.
    #[must_use]
    pub fn process(&self) -> watch::Receiver<ProcessState> {
        self.guard.state()
    }

    /// The process ids of the guard and of the database's first process.
    #[must_use]
    pub fn pids(&self) -> Option<(u32, u32)> {
        self.guard.pids()
    }

    /// How the last run of the database ended.
    #[must_use]
    pub fn last_exit(&self) -> Option<DatabaseExit> {
        self.guard.last_exit()
    }

    /// Opens a client's connection to the database.
    ///
    /// # Errors
    /// The database accepts no connection now.
    pub async fn connect(&self) -> std::io::Result<trine_platform::BoxStream> {
        const PATIENCE: Duration = Duration::from_secs(5);
        let connected = self.spec.listen.connect(self.spec.placeholders.node);
        timeout(PATIENCE, connected).await.unwrap_or_else(|late| Err(late.into()))
    }

    fn log_length(&self) -> u64 {
        std::fs::metadata(&self.log).map_or(0, |m| m.len())
    }
}

/// How the database has ended, for people.
pub fn describe_exit(exit: DatabaseExit) -> String {
    match exit {
        DatabaseExit { deadline: true, .. } => {
            "the guard killed the database because its deadline had passed".to_owned()
        }
        DatabaseExit { code: Some(code), .. } => format!("it ended with exit code {code}"),
        DatabaseExit { signal: Some(signal), .. } => format!("it was killed by signal {signal}"),
        DatabaseExit { .. } => "it ended".to_owned(),
    }
}
