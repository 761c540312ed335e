//! The commands `trine agent` and `trine adopt`, which run on a node's own machine.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use trine_agent::{AgentError, RestartReason};
use trine_clone::{CloneFolder, CloneStage};
use trine_config::{Config, EngineKind, SECRETS_FILE, Secrets};
use trine_engine_core::guard::own_program;
use trine_engine_core::{DataOrigin, EngineError};
use trine_platform::{BootClock, GrantedPriority, ThreadPriority, set_thread_priority, wait_until_hung};

use crate::clone_files::CloneFiles;
use crate::create::io_failure;
use crate::failure::{CliResult, Exit, Failure, error_chain};
use crate::{args, clone_files, create, log, print};

/// After this time without running a new task, the threads of a runtime count as hung. It is much longer than
/// the pauses of a busy machine.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// From this size on, a buffer that is freed goes back to the kernel, in bytes. With 2 MiB, the threads of a
/// shipper kept 24 MiB after a base backup, and with this limit 5 MiB.
const LARGE_BUFFER: i32 = 256 << 10;
/// The same for a volume, which allocates up to 1 MiB for each write.
const LARGE_VOLUME_BUFFER: i32 = 2 << 20;

/// Runs the agent until a signal stops it. The agent then stops its database too.
pub(crate) fn agent(path: &Path, is_probe: bool) -> CliResult {
    let config = crate::disk::load_config(path)?;
    if is_probe {
        return crate::check::probe(config);
    }
    start_log()?;
    let shutdown = CancellationToken::new();
    // The agent stops if the server of a clone's files ends. This server gets no real-time priority.
    let clone = if CloneFolder::of_node(&config.dir).exists() {
        CloneFiles::start(&config.dir, CloneStage::Running, &config.copy_dir(), shutdown.clone())?
    } else {
        None
    };
    // On a busy machine, the lease of a healthy primary could run out because it is renewed too late.
    match set_thread_priority(ThreadPriority::Control) {
        GrantedPriority::RealTime | GrantedPriority::Normal => {}
        granted => tracing::info!(
            ?granted,
            "no real-time priority: on a busy machine, leases may be renewed late (see docs/install.md)"
        ),
    }
    let AgentRuntimes { heartbeat, control } = AgentRuntimes::start(&config)?;
    let ended = control.block_on(async {
        stop_on_signals(&shutdown)?;
        CliResult::Ok(
            trine_agent::run(
                trine_engine::engine,
                config,
                heartbeat.handle().clone(),
                None,
                shutdown.clone(),
            )
            .await,
        )
    });
    log::finish();
    clone.map_or(Ok(()), CloneFiles::stop)?;
    let ended = ended?;
    if matches!(ended, Err(AgentError::Restored { .. })) && !shutdown.is_cancelled() {
        start_anew();
    }
    match ended {
        Err(AgentError::Restart(RestartReason::Ordered)) => start_installed(&shutdown),
        ended => ended.map_err(failure),
    }
}

/// Replaces this process by the installed program, unless a signal has stopped the agent meanwhile. The id
/// stays, so neither systemd nor a container notices.
pub(crate) fn start_installed(shutdown: &CancellationToken) -> CliResult {
    if shutdown.is_cancelled() {
        return Ok(());
    }
    let error = own_program::command(own_program::installed()).args(std::env::args_os().skip(1)).exec();
    print::note(format!("can't start the installed program, so the old one goes on: {error}"));
    Err(Failure::with_cause("can't start the agent again", &start_anew()))
}

/// `trine clone-files`.
pub(crate) fn clone_files(args: &args::CloneFilesArgs) -> CliResult {
    start_log()?;
    own_program::restore_name();
    raise_file_limit();
    clone_files::serve(args)
}

/// Replaces this process by a new one with the same id and arguments. Returns only if this fails.
pub(crate) fn start_anew() -> std::io::Error {
    own_program::command(own_program::PATH).args(std::env::args_os().skip(1)).exec()
}

/// Starts the log, to which panics go from now on.
pub(crate) fn start_log() -> CliResult {
    log::start().map_err(|e| Failure::with_cause("can't start the log", &e))?;
    abort_on_panic();
    Ok(())
}

/// The runtimes of an agent.
pub(crate) struct AgentRuntimes {
    pub(crate) heartbeat: Runtime,
    pub(crate) control: Runtime,
}

impl AgentRuntimes {
    /// Prepares the process for an agent, and starts its threads.
    pub(crate) fn start(config: &Config) -> CliResult<Self> {
        prepare_process(config)?;
        let heartbeat = start_runtime("heartbeat", ThreadPriority::Heartbeat)?;
        let control = start_runtime("control", ThreadPriority::Control)?;
        heartbeat.spawn(abort_if_hung("control", control.handle().clone()));
        control.spawn(abort_if_hung("heartbeat", heartbeat.handle().clone()));
        Ok(Self { heartbeat, control })
    }
}

/// Prepares a process that serves clients and runs a database.
pub(crate) fn prepare_process(config: &Config) -> CliResult {
    own_program::restore_name();
    raise_file_limit();
    if config.store.is_some() {
        trine_platform::release_large_buffers(
            config.volume.as_ref().map_or(LARGE_BUFFER, |_| LARGE_VOLUME_BUFFER),
        );
    }
    let logs = config.dir.join("log");
    log::copy_to(logs.join("agent.log"))
        .and_then(|()| start_log_rotation(logs))
        .map_err(|e| Failure::with_cause("can't start a thread", &e))
}

/// Starts a runtime with threads of this name and priority.
///
/// One thread could do all the work, but anything that blocks it, such as a disk that hangs, would stop all
/// tasks of the runtime. With two threads, the other one goes on.
pub(crate) fn start_runtime(name: &str, priority: ThreadPriority) -> CliResult<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name(name)
        .on_thread_start(move || {
            set_thread_priority(priority);
        })
        .enable_all()
        .build()
        .map_err(|e| Failure::with_cause("can't start", &e))
}

/// The log files that grow all the time: those of the agent, of the database, and of its guard.
const LOGS: [&str; 3] = ["agent.log", "database.log", "guard.log"];

/// Rotates large log files. This runs on its own thread, because the disk may hang.
fn start_log_rotation(folder: PathBuf) -> std::io::Result<()> {
    let duty = move || {
        set_thread_priority(ThreadPriority::Work);
        loop {
            std::thread::sleep(Duration::from_secs(1));
            for log in LOGS.map(|name| folder.join(name)) {
                if let Err(error) = trine_platform::rotate_open_log(&log) {
                    tracing::warn!(log = %log.display(), %error, "a large log file was not rotated");
                }
            }
        }
    };
    std::thread::Builder::new().name("logs".to_owned()).spawn(duty).map(drop)
}

/// Raises the limit of open files to its maximum. A session needs two files, so the usual limit of 1024
/// allows only half of the default of `endpoint.max_connections`.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

pub(crate) fn failure(e: impl Into<AgentError>) -> Failure {
    let e = e.into();
    let exit = match &e {
        AgentError::Config(_) | AgentError::Engine(EngineError::Config(_)) => Exit::WrongUse,
        // The service does not start such an agent again.
        AgentError::Revoked | AgentError::UnsupportedPeer(_) => Exit::Unsafe,
        _ => Exit::Failed,
    };
    Failure { exit, ..Failure::failed(error_chain(&e)) }
}

/// Makes a panic in a task of the agent end the whole process. Without one of its tasks, the agent does more
/// harm than good. When the process ends, the guard ends the database, and another node takes over. A panic
/// in a client's session, a handshake or an API request ends only that connection.
fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let text = crate::failure::panic_text(panic.payload());
        if trine_platform::is_panic_contained() {
            tracing::warn!(place, text, "internal error: this connection or request ends");
            return;
        }
        tracing::error!(place, text, "internal error: the agent ends");
        abort();
    }));
}

/// Ends the process when all threads of a runtime hang. Without the threads `control`, the agent would still
/// renew its lease and lead consensus, but nobody would decide anything, not even a failover.
async fn abort_if_hung(threads: &'static str, runtime: Handle) {
    wait_until_hung(&runtime, MAX_PAUSE).await;
    tracing::error!(threads, "internal error: all of these threads hang, and the agent ends");
    abort();
}

/// Ends the process at once, after the last lines of the log are written.
fn abort() -> ! {
    log::finish();
    std::process::abort();
}

pub(crate) fn stop_on_signals(shutdown: &CancellationToken) -> CliResult {
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut signals = signal(kind).map_err(|e| Failure::with_cause("can't wait for signals", &e))?;
        let shutdown = shutdown.clone();
        tokio::spawn(async move {
            if signals.recv().await.is_some() {
                tracing::info!("stopping: received a signal");
                shutdown.cancel();
            }
        });
    }
    // Ignore SIGHUP: the agent must continue when its terminal is closed.
    let mut hangups =
        signal(SignalKind::hangup()).map_err(|e| Failure::with_cause("can't wait for signals", &e))?;
    tokio::spawn(async move { while hangups.recv().await.is_some() {} });
    Ok(())
}

/// `trine adopt`: makes an existing data directory the first copy of a new cluster.
pub(crate) async fn adopt(args: &args::AdoptArgs) -> CliResult {
    let config = Config::load(&args.config)?;
    adopt_into(&config, &args.data).await?;
    print::line("start the agents now: the other nodes clone this copy");
    Ok(())
}

/// Checks that a node is the one that makes the first copy of its cluster, and that it has not run yet.
pub(crate) fn check_new_seed(config: &Config) -> CliResult {
    if !config.seed_marker().exists() {
        let message =
            format!("{} is not the seed node: only the seed node can get the first copy", config.node);
        return Err(Failure::wrong_use(message)
            .hint("use the configuration of the node whose directory contains the file seed"));
    }
    if create::list_entries(&config.state_dir())?.iter().any(|name| name != trine_config::SPECIFICATION_FILE)
    {
        let message = format!("the agent of {} has run before: the cluster has its first copy", config.node);
        return Err(Failure::not_safe(message).hint("only a new cluster can get its data from elsewhere"));
    }
    Ok(())
}

/// Shows the lines that a new cluster takes from a `pg_hba.conf`, and returns them as a value of TOML.
pub(crate) fn kept_rules(lines: Vec<String>) -> Option<String> {
    lines.iter().for_each(|line| print::note(format!("  keeps        engine.hba: {}", print::inline(line))));
    (!lines.is_empty()).then(|| toml::Value::from(lines).to_string())
}

/// Makes the rules of a directory's `pg_hba.conf` the cluster's, unless the node's file has its own.
fn adopt_rules(config: &Config, data: &Path) -> CliResult {
    const KEY: &str = "engine.hba";
    let is_due = config.engine.kind == EngineKind::Postgres && !config.is_in_file(KEY);
    let rules = is_due.then(|| trine_engine_postgres::rules_of_directory(data));
    // After an adoption that was cut off, the directory is gone, and its rules are stored.
    let Some(rules) = rules.unwrap_or(Some(Ok(Vec::new()))) else { return Ok(()) };
    let lines = rules.map_err(|why| {
        Failure::not_safe(format!("can't adopt {}: {why}", data.display()))
            .hint("write engine.hba into the trine.toml of every node; nothing was changed")
    })?;
    let mut first = trine_agent::loaded_specification(&config.dir)?.unwrap_or_default();
    first.values.remove(KEY);
    first.values.extend(kept_rules(lines).map(|lines| (KEY.to_owned(), lines)));
    config.with_specification(&first)?;
    Ok(trine_agent::hand_down(&config.dir, &first)?)
}

/// Adopts a data directory on a node whose configuration is already loaded.
pub(crate) async fn adopt_into(config: &Config, data: &Path) -> CliResult {
    check_new_seed(config)?;
    let data = std::path::absolute(data).map_err(|e| io_failure("use", data, &e))?;
    let resolved = data.canonicalize().unwrap_or_else(|_| data.clone());
    let place = config.copy_dir();
    if trine_agent::disks::is_mount_or_link(&place)
        && place.canonicalize().is_ok_and(|at| resolved.starts_with(at))
    {
        return Err(Failure::wrong_use(format!("{} must be empty before an adoption", place.display()))
            .hint("make it a link to an empty directory beside the data, on the same disk"));
    }
    adopt_rules(config, &data)?;
    trine_agent::disks::settle_for_new_copy(config)?;
    // A link may become the data disk, but not a folder on one.
    let data = if config.data_home() == config.dir { data } else { resolved };
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    let engine = trine_engine::engine(config, &secrets, Arc::new(BootClock)).map_err(failure)?;
    let adopted =
        engine.adopt(&data, DataOrigin::Server).await.map_err(|e| Failure::failed(error_chain(&e)))?;
    print::line(format!("adopted {} as the first copy, in {}", data.display(), config.data_dir().display()));
    for note in &adopted.notes {
        print::line(format!("  {note}"));
    }
    Ok(())
}
