//! The guard: the database's parent process, and the agent's side of it.

pub mod container;
pub mod messages;
pub mod own_program;
mod process;
pub mod process_tree;

use std::io::{self, Seek, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_platform::{BootClock, Clock as _};
use trine_protocol::Moment;

use crate::{EngineError, ProcessState};
use container::{ContainerProcesses, GuardedContainer};
use messages::{GuardEvent, GuardRequest, LaunchSpec};
use process_tree::ProcessFilter;

pub use messages::DatabaseExit;
pub use process::main;

/// The program that becomes a guard, and the arguments that come before the guard's own arguments: `trine`
/// and `["guard"]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardCommand {
    /// The path of the program.
    pub program: PathBuf,
    /// The first arguments.
    pub args: Vec<String>,
}

/// How long a running guard may take to send its first message. A guard that takes longer is frozen.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new guard may take until it listens.
const SPAWN_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts to connect to a guard that does not listen yet, and the maximum number of
/// attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const MAX_RETRIES: u32 = 500;
/// How long the guard may take to confirm a kill. Meanwhile the agent kills the database's processes itself.
/// It also kills a guard that has not confirmed the kill by then.
const KILL_TIMEOUT: Duration = Duration::from_millis(250);

/// The agent's side of the guard. Starts guards, talks to the running guard, and knows whether any process of
/// the database is left.
#[derive(Clone, Debug)]
pub struct GuardClient {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    command: GuardCommand,
    socket: PathBuf,
    lock: PathBuf,
    log: PathBuf,
    /// The working directories of the database's processes. The first one is the data directory.
    folders: Vec<PathBuf>,
    /// Which of the processes in these folders belong to the database.
    filter: ProcessFilter,
    /// The containers that may be running on this node.
    containers: Mutex<Vec<Arc<ContainerProcesses>>>,
    state: watch::Sender<ProcessState>,
    connection: Mutex<Option<GuardConnection>>,
    last_exit: Mutex<Option<DatabaseExit>>,
    is_killed: AtomicBool,
    /// Locked while processes that work in `folders` are looked up and killed, so that a new database is
    /// never among them.
    kill_lock: Mutex<()>,
    /// Locked while a guard is being started.
    spawn_lock: Arc<tokio::sync::Mutex<()>>,
}

/// A connection to a guard.
#[derive(Debug)]
struct GuardConnection {
    write: StdStream,
    guard: u32,
    database: u32,
    guard_fd: OwnedFd,
    database_fd: OwnedFd,
}

impl GuardClient {
    /// Creates the agent's side of a guard. `folders` are the working directories of the database's
    /// processes. The guard appends its own messages to `log`. The guard's socket and lock file are in `run`.
    pub fn new(
        command: GuardCommand,
        run: &Path,
        log: PathBuf,
        folders: Vec<PathBuf>,
        filter: ProcessFilter,
    ) -> Self {
        let shared = Shared {
            command,
            socket: run.join("guard.sock"),
            lock: run.join("guard.lock"),
            log,
            folders,
            filter,
            containers: Mutex::default(),
            state: watch::Sender::new(ProcessState::Stopped),
            connection: Mutex::new(None),
            last_exit: Mutex::new(None),
            is_killed: AtomicBool::new(false),
            kill_lock: Mutex::new(()),
            spawn_lock: Arc::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Sets the containers that may be running on this node. They are killed together with the processes.
    pub fn set_containers(&self, containers: Vec<GuardedContainer>) {
        *self.shared.containers.lock() =
            containers.into_iter().map(|c| Arc::new(ContainerProcesses::new(c))).collect();
    }

    /// The command that starts a guard.
    pub fn command(&self) -> &GuardCommand {
        &self.shared.command
    }

    /// The state of the database's processes.
    pub fn state(&self) -> watch::Receiver<ProcessState> {
        self.shared.state.subscribe()
    }

    /// The process numbers of the guard and of the database.
    pub fn pids(&self) -> Option<(u32, u32)> {
        self.shared.connection.lock().as_ref().map(|l| (l.guard, l.database))
    }

    /// The signal that ended the last database, unless this client or the guard sent it.
    pub fn exit_signal(&self) -> Option<i32> {
        self.last_exit()
            .filter(|exit| !exit.deadline && !self.shared.is_killed.load(Ordering::Relaxed))?
            .signal
    }

    /// How the last database ended.
    pub fn last_exit(&self) -> Option<DatabaseExit> {
        *self.shared.last_exit.lock()
    }

    /// Records that the database with the process number `pid` has answered.
    pub fn mark_answered(&self, pid: u32) {
        if self.pids().is_some_and(|(_, p)| p == pid) {
            self.shared.state.send_if_modified(|s| {
                let starting = *s == ProcessState::Starting;
                if starting {
                    *s = ProcessState::Running;
                }
                starting
            });
        }
    }

    /// Finds a guard that is already running. Returns false when there is no guard. In that case no process
    /// of the database is left either, because `folders` are swept.
    pub async fn attach(&self, folders: Vec<PathBuf>) -> Result<bool, EngineError> {
        // A guard that is being started will be there in a moment.
        drop(self.shared.spawn_lock.lock().await);
        if self.pids().is_some() {
            return Ok(true);
        }
        let mut connected_guard = self.connect().await;
        let mut retries = 0;
        // A guard that an earlier agent started just before its own end holds the lock before it listens.
        while matches!(connected_guard, Err(ConnectFailure::NotRunning))
            && self.shared.is_guard_running()
            && retries < MAX_RETRIES
        {
            sleep(RETRY_INTERVAL).await;
            retries += 1;
            connected_guard = self.connect().await;
        }
        match connected_guard {
            Ok(_) => return Ok(true),
            Err(ConnectFailure::NotRunning) => {}
            Err(ConnectFailure::Unresponsive(guard)) => {
                tracing::error!("the guard does not answer: killing the guard and its database");
                if let Some(guard) = guard {
                    let _ = pidfd_send_signal(&guard, Signal::KILL);
                }
            }
        }
        let shared = Arc::clone(&self.shared);
        let left = blocking(move || shared.kill_and_wait(&folders, Duration::from_secs(10))).await;
        match left {
            Ok(0) => Ok(false),
            Ok(count) => {
                tracing::warn!(count, "killed database processes that had no guard any more");
                Ok(false)
            }
            Err(left) => {
                Err(EngineError::StopFailed(format!("can't kill processes {left:?} of an earlier run")))
            }
        }
    }

    /// Starts a guard with a database. The database may have ended again when this method returns.
    /// `spec.socket` is the socket of this client.
    ///
    /// A start that has begun runs to its end, even when the caller drops the future. Otherwise a guard that
    /// nobody waits for could start a database while the next start is already under way.
    pub async fn spawn(&self, spec: &LaunchSpec) -> Result<(), EngineError> {
        let text = serde_json::to_vec(spec)
            .map_err(|e| EngineError::Guard { action: "start", source: io::Error::from(e) })?;
        let begun = Arc::clone(&self.shared.spawn_lock).lock_owned().await;
        let client = self.clone();
        let task = tokio::spawn(async move {
            let outcome = client.spawn_uninterrupted(text).await;
            drop(begun);
            outcome
        });
        task.await.unwrap_or_else(|e| {
            Err(EngineError::Guard { action: "start", source: io::Error::other(e.to_string()) })
        })
    }

    async fn spawn_uninterrupted(&self, spec: Vec<u8>) -> Result<(), EngineError> {
        let failed = |source| EngineError::Guard { action: "start", source };
        let shared = Arc::clone(&self.shared);
        // This also opens the log, which takes long when the disk hangs.
        let forked = blocking(move || {
            let _none = shared.kill_lock.lock();
            shared.fork(&spec)
        });
        let mut child = forked.await.map_err(failed)?;
        let id = child.id();
        let (gone_tx, gone) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let end = child.wait().await;
            tracing::debug!(?end, "the guard's process has ended");
            let _ = gone_tx.send(end.is_ok_and(|e| e.success()));
        });
        let connected = async {
            loop {
                match self.connect().await {
                    Ok(guard) if Some(guard) == id => return,
                    Ok(guard) => tracing::debug!(guard, "an earlier guard still runs"),
                    Err(_) => {}
                }
                sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            () = connected => Ok(()),
            ended = gone => {
                if ended == Ok(true) {
                    // The database has ended before a connection was made. To the caller this looks like an
                    // end a moment later.
                    *self.shared.last_exit.lock() = None;
                    return Ok(());
                }
                let said = tail(&self.shared.log, 2000).await;
                Err(failed(io::Error::other(said.lines().last().unwrap_or("it ended at once").to_owned())))
            }
            () = sleep(BootClock.patient(SPAWN_TIMEOUT)) => Err(failed(io::ErrorKind::TimedOut.into())),
        }
    }

    async fn connect(&self) -> Result<u32, ConnectFailure> {
        let stream =
            UnixStream::connect(&self.shared.socket).await.map_err(|_| ConnectFailure::NotRunning)?;
        // The guard listens, so it is alive, and the process number is still its own.
        let other = stream.peer_cred().ok().and_then(|c| c.pid()).and_then(Pid::from_raw);
        let other = other.and_then(|p| pidfd_open(p, PidfdFlags::empty()).ok());
        let write = rustix::io::fcntl_dupfd_cloexec(&stream, 0).map_err(|_| ConnectFailure::NotRunning)?;
        // The socket is read like a pipe, so that the runtime waits only for bytes to read. It would
        // otherwise wake up each time the guard has read a deadline, because there is room to write again.
        let read = stream.into_std().and_then(|s| pipe::Receiver::from_owned_fd_unchecked(s.into()));
        let mut lines = BufReader::new(read.map_err(|_| ConnectFailure::NotRunning)?).lines();
        let Ok(first) = timeout(BootClock.patient(HELLO_TIMEOUT), lines.next_line()).await else {
            return Err(ConnectFailure::Unresponsive(other));
        };
        let Ok(Some(first)) = first else { return Err(ConnectFailure::NotRunning) };
        let Ok(GuardEvent::Hello { guard, database }) = serde_json::from_str(&first) else {
            return Err(ConnectFailure::NotRunning);
        };
        let fd = |p| {
            process_tree::pid(p)
                .and_then(|p| pidfd_open(p, PidfdFlags::empty()).ok())
                .ok_or(ConnectFailure::NotRunning)
        };
        let link = GuardConnection {
            write: write.into(),
            guard,
            database,
            guard_fd: fd(guard)?,
            database_fd: fd(database)?,
        };
        *self.shared.connection.lock() = Some(link);
        *self.shared.last_exit.lock() = None;
        self.shared.is_killed.store(false, Ordering::Relaxed);
        self.shared.state.send_replace(ProcessState::Starting);
        tokio::spawn(Arc::clone(&self.shared).read_messages(lines, guard));
        Ok(guard)
    }

    /// Sends a signal to the database's first process.
    pub fn signal(&self, signal: Signal) -> bool {
        self.shared
            .connection
            .lock()
            .as_ref()
            .is_some_and(|l| pidfd_send_signal(&l.database_fd, signal).is_ok())
    }

    /// Arms the guard, or moves its deadline.
    pub fn extend_deadline(&self, deadline: Moment) {
        self.shared.send(GuardRequest::Deadline(deadline.as_nanos()));
    }

    /// Kills everything at once, even when the guard itself is frozen.
    pub fn kill(&self) {
        self.shared.is_killed.fetch_or(self.pids().is_some(), Ordering::Relaxed);
        self.shared.send(GuardRequest::Kill);
        self.signal(Signal::KILL);
        let Some((guard, _)) = self.pids() else { return };
        let shared = Arc::clone(&self.shared);
        let spawned =
            std::thread::Builder::new().name("kill".into()).spawn(move || shared.confirm_kill(guard));
        if let Err(e) = spawned {
            tracing::error!(error = %e, "can't start a thread that checks whether the database has ended");
        }
    }
}

/// Why no connection to a guard was made.
enum ConnectFailure {
    NotRunning,
    Unresponsive(Option<OwnedFd>),
}

impl Shared {
    /// Whether a guard holds the lock of this node.
    fn is_guard_running(&self) -> bool {
        use rustix::fs::{FlockOperation, flock};
        let Ok(lock) = std::fs::File::open(&self.lock) else { return false };
        // Closing the file releases the lock again.
        flock(&lock, FlockOperation::NonBlockingLockShared).is_err()
    }

    /// Kills the processes that work in `folders`, and the containers. Waits until nothing is left, or
    /// `patience` is over. Blocks.
    fn kill_and_wait(&self, folders: &[PathBuf], patience: Duration) -> Result<usize, Vec<u32>> {
        let mut count = process_tree::kill_and_wait(folders, self.filter, patience)?;
        for container in self.containers() {
            count += container.terminate(patience)?;
        }
        Ok(count)
    }

    fn containers(&self) -> Vec<Arc<ContainerProcesses>> {
        self.containers.lock().clone()
    }

    fn send(&self, what: GuardRequest) {
        let mut slot = self.connection.lock();
        let Some(link) = slot.as_mut() else { return };
        let Ok(mut line) = serde_json::to_vec(&what) else { return };
        line.push(b'\n');
        match link.write.write(&line) {
            Ok(n) if n == line.len() => {}
            // A guard that leaves thousands of lines unread is frozen. Once the connection is closed,
            // `kill_without_guard` kills the guard and the database.
            Ok(_) => drop(link.write.shutdown(std::net::Shutdown::Both)),
            Err(e) => tracing::debug!(error = %e, "can't send a message to the guard"),
        }
    }

    /// Reads the guard's messages until the guard is gone.
    async fn read_messages(
        self: Arc<Self>,
        mut lines: tokio::io::Lines<BufReader<pipe::Receiver>>,
        guard: u32,
    ) {
        let mut database_exit = None;
        while let Ok(Some(line)) = lines.next_line().await {
            if let Ok(GuardEvent::Exited(e)) = serde_json::from_str(&line) {
                database_exit = Some(e);
                break;
            }
        }
        if database_exit.is_none() {
            self.kill_without_guard(guard).await;
        }
        if let Some(e) = database_exit
            && e.deadline
        {
            tracing::warn!("the guard killed the database: the agent did not extend the deadline in time");
        }
        *self.last_exit.lock() = database_exit;
        let mut slot = self.connection.lock();
        if slot.as_ref().is_some_and(|l| l.guard == guard) {
            *slot = None;
            drop(slot);
            self.state.send_replace(ProcessState::Stopped);
        }
    }

    /// Kills what is left after the connection to the guard broke without a last message. The guard is dead,
    /// or its connection was cut. No process of the database may run on without a guard.
    async fn kill_without_guard(self: &Arc<Self>, guard: u32) {
        tracing::error!(guard, "the guard is gone: killing the remaining processes of the database");
        if let Some(l) = self.connection.lock().as_ref() {
            let _ = pidfd_send_signal(&l.guard_fd, Signal::KILL);
            let _ = pidfd_send_signal(&l.database_fd, Signal::KILL);
        }
        loop {
            let shared = Arc::clone(self);
            match blocking(move || shared.kill_and_wait(&shared.folders, Duration::from_secs(5))).await {
                Ok(_) => return,
                Err(left) => tracing::error!(?left, "can't kill the remaining processes of the database"),
            }
        }
    }

    /// Makes sure that a kill takes effect, in a thread of its own. The guard may be frozen: the database is
    /// then killed without it.
    fn confirm_kill(&self, guard: u32) {
        let same = || self.connection.lock().as_ref().is_some_and(|l| l.guard == guard);
        let step = Duration::from_millis(10);
        let mut waited = Duration::ZERO;
        while same() && waited < KILL_TIMEOUT {
            {
                let _one = self.kill_lock.lock();
                if same() {
                    process_tree::kill_working_in(&self.folders, self.filter);
                    self.containers().iter().for_each(|c| drop(c.kill()));
                }
            }
            std::thread::sleep(step);
            waited += step;
        }
        if let Some(l) = self.connection.lock().as_ref()
            && l.guard == guard
            && process_tree::working_in(&self.folders, self.filter).is_empty()
            && self.containers().iter().all(|c| c.list().is_empty())
        {
            tracing::error!(guard, "the guard does not confirm that the database ended: killing the guard");
            let _ = pidfd_send_signal(&l.guard_fd, Signal::KILL);
        }
    }

    #[allow(unsafe_code)]
    fn fork(&self, spec: &[u8]) -> io::Result<tokio::process::Child> {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(&self.log)?;
        let mut command = tokio::process::Command::from(own_program::command(&self.command.program));
        command.args(&self.command.args).args(self.folders.first()).current_dir("/");
        // The launch spec is in memory, not in a pipe: it is written at once, however long the guard takes to
        // read it.
        let mut spec_file =
            std::fs::File::from(rustix::fs::memfd_create("order", rustix::fs::MemfdFlags::CLOEXEC)?);
        spec_file.write_all(spec)?;
        spec_file.seek(io::SeekFrom::Start(0))?;
        command.stdin(spec_file).stdout(Stdio::null()).stderr(log);
        // SAFETY: runs in the child between fork and exec, and makes one system call. The guard gets a
        // session of its own, because a signal that ends the agent (from a terminal, or to a process group)
        // must not end the guard.
        unsafe {
            command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?));
        }
        command.spawn()
    }
}

/// The end of a text file, at most `bytes` bytes. Empty when the file can't be read.
///
/// A first line that lacks its beginning gets a tab, as the further lines of PostgreSQL's messages have.
/// Otherwise a client's text in the middle of a line could pass for a line of the database.
pub async fn tail(path: &Path, bytes: u64) -> String {
    let path = path.to_owned();
    blocking(move || tail_blocking(&path, bytes)).await
}

fn tail_blocking(path: &Path, bytes: u64) -> String {
    use std::io::{Read, SeekFrom};
    let read = || -> io::Result<Vec<u8>> {
        let mut f = std::fs::File::open(path)?;
        let length = f.metadata()?.len();
        let (start, mut before) = (length.saturating_sub(bytes), *b"\n");
        if start > 0 {
            f.seek(SeekFrom::Start(start - 1))?;
            f.read_exact(&mut before)?;
        }
        let mut content = if before == *b"\n" { Vec::new() } else { vec![b'\t'] };
        f.take(bytes).read_to_end(&mut content)?;
        Ok(content)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}

/// Runs `f`, which may block on a disk or on `/proc`, outside the async threads.
pub async fn blocking<T: Send + 'static>(f: impl FnOnce() -> T + Send + 'static) -> T {
    trine_platform::Blocking::Threads.run(f).await
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_middle_of_a_line_does_not_pass_for_its_beginning() {
        let log = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&log, "a\nb c\n").unwrap();
        let tails = [2, 4, 9].map(|bytes| super::tail_blocking(log.path(), bytes));
        assert_eq!(tails, ["\tc\n", "b c\n", "a\nb c\n"]);
    }
}
