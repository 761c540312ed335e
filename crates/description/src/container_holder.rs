//! The guard's child when the database is a container. The holder starts the container, runs as long as the
//! container runs, and ends when the container has ended. The agent and the guard therefore see a process, as
//! with any other database: the holder passes its signals on to the container's first process, writes the
//! container's output, and exits with the container's exit code.
//!
//! The holder does not decide when the database has to end. The guard decides this, and needs neither the
//! holder nor the daemon to end the database (see [`trine_engine_core::guard::container`]).

use std::fs;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use bollard::container::AttachContainerResults;
use bollard::errors::Error;
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, InspectContainerOptions, StartContainerOptions, WaitContainerOptions,
};
use bollard::{API_DEFAULT_VERSION, Docker};
use futures::StreamExt;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;
use trine_engine_core::guard::container::{ContainerProcesses, GuardedContainer};
use trine_engine_core::guard::process_tree::pid;

/// The argument that makes a guard process a holder. It comes before the guard's own argument.
pub const ARGUMENT: &str = "--holder";
/// The environment variable that contains the holder's [`HolderSpec`]. It contains no secret.
pub(crate) const SPEC_VARIABLE: &str = "TRINE_HOLDER";
/// How long the holder waits for the last output of a container that has ended, and for its exit code from
/// the daemon.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of requests to the daemon, in seconds. This is practically no limit: a start may have to wait
/// for a disk, and the guard has its own deadline.
const NO_TIMEOUT_S: u64 = 1 << 20;

/// What a holder has to run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct HolderSpec {
    /// The socket of the daemon.
    pub(crate) socket: PathBuf,
    /// The container to start.
    pub(crate) cage: GuardedContainer,
    /// The path of the volume on this node, and its path in the container.
    pub(crate) data: (PathBuf, PathBuf),
}

/// Runs a holder to its end. Exit code 125: the container could not be started, and the reason is on stderr.
/// Otherwise the exit code is the container's own.
pub fn main() -> ExitCode {
    let held = std::env::var(SPEC_VARIABLE).map_err(|e| e.to_string());
    let held = held.and_then(|text| serde_json::from_str::<HolderSpec>(&text).map_err(|e| e.to_string()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = match (held, runtime) {
        (Ok(held), Ok(runtime)) => runtime.block_on(held.run()),
        (Err(e), _) => Err(format!("the holder can't read its order: {e}")),
        (_, Err(e)) => Err(e.to_string()),
    };
    outcome.unwrap_or_else(|e| {
        log(&format!("trine: {e}"));
        ExitCode::from(125)
    })
}

impl HolderSpec {
    async fn run(self) -> Result<ExitCode, String> {
        let guard = watch_guard()?;
        let docker = connect(&self.socket, NO_TIMEOUT_S).await.map_err(|e| error_message(&e))?;
        let outcome = tokio::select! {
            outcome = self.run_container(&docker) => outcome,
            _ = guard => Err("the guard is gone: the container is killed".to_owned()),
        };
        if outcome.is_err() {
            let processes = ContainerProcesses::new(self.cage.clone());
            let _ = tokio::task::spawn_blocking(move || processes.terminate(Duration::from_secs(10))).await;
        }
        outcome
    }

    async fn run_container(&self, docker: &Docker) -> Result<ExitCode, String> {
        let id = &self.cage.id;
        // The holder attaches before the start, so that it misses no output.
        let output = tokio::spawn(copy_output(attach(docker, id).await?.output));
        docker.start_container(id, None::<StartContainerOptions>).await.map_err(start_error)?;
        let state =
            docker.inspect_container(id, None::<InspectContainerOptions>).await.map_err(start_error)?.state;
        let first = state.and_then(|s| s.pid).and_then(|p| u32::try_from(p).ok()).filter(|&p| p != 0);
        if let Some(first) = first.filter(|&p| self.cage.contains(p))
            && let Some(fd) = pid(first).and_then(|p| pidfd_open(p, PidfdFlags::empty()).ok())
        {
            self.check_volume(first).await?;
            let ended = watch_exit(fd.try_clone().map_err(|e| e.to_string())?)?;
            tokio::select! {
                _ = ended => {}
                never = forward_signals(&fd) => return Err(never?),
            }
        } else if first.is_some_and(|p| Path::new(&format!("/proc/{p}/cgroup")).exists()) {
            // The container may have ended meanwhile. If it still runs, the guard could not kill it.
            if ContainerProcesses::new(self.cage.clone()).list().is_empty() && is_running(docker, id).await {
                return Err(
                    "the container's processes are not in a cgroup with the container's id, so the guard \
                     could not kill them: use Docker or Podman on this machine, with cgroups"
                        .to_owned(),
                );
            }
        }
        let _ = timeout(EXIT_TIMEOUT, output).await;
        let code = timeout(EXIT_TIMEOUT, exit_code(docker, id)).await.ok().flatten();
        let asked =
            timeout(EXIT_TIMEOUT, docker.inspect_container(id, None::<InspectContainerOptions>)).await;
        let state = asked.ok().and_then(Result::ok).and_then(|c| c.state).unwrap_or_default();
        if state.oom_killed == Some(true) {
            log("trine: the kernel killed the container: it used more memory than database.memory_mb allows");
        }
        Ok(ExitCode::from(code.and_then(|c| u8::try_from(c).ok()).unwrap_or(1)))
    }

    /// Checks that the container sees the volume. A daemon that runs in its own mount namespace gives the
    /// container the folder below the mount instead: that folder is on this node's disk, and is not
    /// replicated.
    async fn check_volume(&self, first: u32) -> Result<(), String> {
        let (here, there) = self.data.clone();
        let inside =
            PathBuf::from(format!("/proc/{first}/root")).join(there.strip_prefix("/").unwrap_or(&there));
        let check = move || {
            let which = |p: &Path| fs::metadata(p).ok().map(|m| (m.dev(), m.ino()));
            (which(&inside), which(&here))
        };
        match tokio::task::spawn_blocking(check).await {
            // The process has ended, or its files can't be seen: nothing is known.
            Ok((None, _)) | Err(_) => Ok(()),
            Ok((inside, here)) if inside == here => Ok(()),
            Ok(_) => Err(format!(
                "the container does not see the volume at {}: the container daemon has its own mounts (as in \
                 a snap, or in a container). Use a daemon that runs in the machine's own mount namespace",
                self.data.1.display()
            )),
        }
    }
}

/// Waits for the exit code of the container. Podman notices the end of a container with a delay. Until then
/// it reports the container as running, with exit code 0.
async fn exit_code(docker: &Docker, id: &str) -> Option<i64> {
    let mut waits = std::pin::pin!(docker.wait_container(id, None::<WaitContainerOptions>));
    match waits.next().await? {
        Ok(ended) => Some(ended.status_code),
        Err(Error::DockerContainerWaitError { code, .. }) => Some(code),
        Err(_) => None,
    }
}

async fn is_running(docker: &Docker, id: &str) -> bool {
    let asked = docker.inspect_container(id, None::<InspectContainerOptions>).await;
    asked.ok().and_then(|c| c.state).and_then(|s| s.running).unwrap_or(false)
}

async fn attach(docker: &Docker, id: &str) -> Result<AttachContainerResults, String> {
    let options = AttachContainerOptionsBuilder::default().stdout(true).stderr(true).stream(true).build();
    docker.attach_container(id, Some(options)).await.map_err(start_error)
}

/// Copies the container's output to the output of this process, which is the database's log. After a restart
/// of the daemon, further output is lost.
async fn copy_output(
    mut output: impl futures::Stream<Item = Result<bollard::container::LogOutput, Error>> + Unpin,
) {
    while let Some(Ok(piece)) = output.next().await {
        let bytes = piece.into_bytes();
        // The log is a file: a write to it is short, and nothing else waits for this process.
        let _ = std::io::stdout().write_all(&bytes).and_then(|()| std::io::stdout().flush());
    }
}

/// Passes signals on to the container's first process. Returns only when it can't listen for signals.
async fn forward_signals(to: &OwnedFd) -> Result<String, String> {
    let hear = |kind| signal(kind).map_err(|e| format!("can't listen for signals: {e}"));
    let (mut term, mut int) = (hear(SignalKind::terminate())?, hear(SignalKind::interrupt())?);
    let (mut quit, mut hup) = (hear(SignalKind::quit())?, hear(SignalKind::hangup())?);
    let (mut usr1, mut usr2) = (hear(SignalKind::user_defined1())?, hear(SignalKind::user_defined2())?);
    loop {
        let which = tokio::select! {
            _ = term.recv() => Signal::TERM,
            _ = int.recv() => Signal::INT,
            _ = quit.recv() => Signal::QUIT,
            _ = hup.recv() => Signal::HUP,
            _ = usr1.recv() => Signal::USR1,
            _ = usr2.recv() => Signal::USR2,
        };
        let _ = pidfd_send_signal(to, which);
    }
}

/// Tells when the guard has died. The container must not outlive the guard, so this process outlives the
/// guard for a moment, in order to end the container.
fn watch_guard() -> Result<oneshot::Receiver<()>, String> {
    let gone = || "the guard is gone".to_owned();
    let guard = rustix::process::getppid().ok_or_else(gone)?;
    let fd = pidfd_open(guard, PidfdFlags::empty()).map_err(|e| e.to_string())?;
    rustix::process::set_parent_process_death_signal(None).map_err(|e| e.to_string())?;
    if rustix::process::getppid() != Some(guard) {
        return Err(gone());
    }
    watch_exit(fd)
}

/// Tells when the process has ended.
fn watch_exit(process: OwnedFd) -> Result<oneshot::Receiver<()>, String> {
    let (tell, told) = oneshot::channel();
    let wait = move || {
        while !matches!(poll(&mut [PollFd::new(&process, PollFlags::IN)], None), Ok(1..)) {
            std::thread::sleep(Duration::from_millis(1));
        }
        let _ = tell.send(());
    };
    std::thread::Builder::new().name("end".into()).spawn(wait).map_err(|e| e.to_string())?;
    Ok(told)
}

/// Connects to the daemon, with an API version that both sides know. Each request may take `timeout_s`
/// seconds.
pub(crate) async fn connect(socket: &Path, timeout_s: u64) -> Result<Docker, Error> {
    let docker = Docker::connect_with_unix(&socket.to_string_lossy(), timeout_s, API_DEFAULT_VERSION)?;
    docker.negotiate_version().await
}

/// The daemon's error message, or the reason why there was no answer.
pub(crate) fn error_message(e: &Error) -> String {
    if let Error::DockerResponseServerError { message, .. } = e {
        return message.trim().to_owned();
    }
    let mut text = e.to_string();
    let mut cause = std::error::Error::source(e);
    while let Some(c) = cause {
        let more = c.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = c.source();
    }
    text
}

fn start_error(e: Error) -> String {
    format!("the container could not be started: {}", add_hint(&error_message(&e)))
}

/// The daemon's message, with a hint about what to do.
pub(crate) fn add_hint(said: &str) -> String {
    const HINTS: [(&str, &str); 9] = [
        ("already allocated", "; another program uses the port: stop that program, or change ports.database"),
        ("already in use", "; another program uses it: stop that program, or change ports.database"),
        ("bind source path does not exist", "; make that directory, or correct database.mounts"),
        ("executable file not found", "; correct database.args"),
        ("no such file or directory", "; correct database.args"),
        ("network", "; make the network, or correct database.network"),
        ("emory", "; correct database.memory_mb"),
        ("CPU", "; correct database.cpus"),
        ("user", "; correct database.user"),
    ];
    let hint = HINTS.iter().find(|(words, _)| said.contains(words)).map_or("", |(_, hint)| hint);
    format!("{}{hint}", said.trim())
}

fn log(what: &str) {
    let _ = writeln!(std::io::stderr(), "{what}");
}
