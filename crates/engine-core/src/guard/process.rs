//! The guard process. It has one thread, allocates almost no memory, and only waits in `poll`.
//!
//! The guard starts the database as its child. It kills every process of the database when the agent says so,
//! when the deadline has passed that the agent has to move forward again and again, or when the database's
//! first process has ended. When the guard itself is killed, the kernel kills that first process.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::mm::MlockAllFlags;
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, pidfd_open, pidfd_send_signal};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};
use trine_platform::if_found;

use super::container::ContainerProcesses;
use super::messages::{DatabaseExit, GuardEvent, GuardRequest, LaunchSpec};
use super::process_tree::{kill_all, kill_and_free, kill_and_reap_all, pid};

/// The maximum number of messages that are kept for later.
const MAX_PENDING_MESSAGES: usize = 20;
/// How long a container may take to end before this is noted.
const CONTAINER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
/// The maximum number of bytes that a connection may send without a line end.
const LINE_LIMIT: usize = 4096;
/// The maximum size of a [`LaunchSpec`] in bytes, far above the size of any real one.
const SPEC_LIMIT: u64 = 16 << 20;

/// Runs a guard to its end. This is the command `trine guard DATA`, with the launch spec on stdin. `args` are
/// the arguments after `guard`: the data directory, by which people and `trine local` recognize whose guard
/// it is.
///
/// Exit code 0: the database has ended, and none of its processes is left. 1: the database could not be
/// started, or the guard can't continue; the reason is on stderr. 2: wrong arguments, or a launch spec that
/// can't be read.
pub fn main(args: impl IntoIterator<Item = String>) -> ExitCode {
    let mut args = args.into_iter();
    if args.next().is_none() || args.next().is_some() {
        log("guard: only the agent starts this program, with one argument");
        return ExitCode::from(2);
    }
    let spec = match io::read_to_string(io::stdin().take(SPEC_LIMIT))
        .map(|text| serde_json::from_str::<LaunchSpec>(&text))
    {
        Ok(Ok(spec)) => spec,
        Ok(Err(e)) => {
            log(&format!("guard: can't read the order: {e}"));
            return ExitCode::from(2);
        }
        Err(e) => {
            log(&format!("guard: can't read the order: {e}"));
            return ExitCode::from(2);
        }
    };
    match Guard::start(&spec).and_then(Guard::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            log(&format!("guard of {}: {e}", spec.data.display()));
            ExitCode::FAILURE
        }
    }
}

fn log(what: &str) {
    let _ = writeln!(io::stderr(), "{what}");
}

struct Guard {
    _lock: File,
    listener: UnixListener,
    agents: Vec<AgentConnection>,
    database: Pid,
    data: PathBuf,
    /// Readable once the database's first process has ended.
    database_fd: OwnedFd,
    /// Readable once the deadline has passed. The clock of this timer continues during suspend.
    timer: OwnedFd,
    /// The container of the database, if there is one. The database's first process is then the holder.
    container: Option<ContainerProcesses>,
    container_seen: bool,
    deadline: Option<u64>,
    kill_requested: bool,
    /// Messages that are written once the database is gone: the log may be on the disk that hangs.
    pending_messages: Vec<String>,
}

struct AgentConnection {
    stream: UnixStream,
    line: Vec<u8>,
}

impl Guard {
    fn start(spec: &LaunchSpec) -> io::Result<Self> {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        let lock =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&spec.lock)?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| io::Error::other("another guard is running here"))?;
        if_found(std::fs::remove_file(&spec.socket))?;
        let listener = UnixListener::bind(&spec.socket)?;
        listener.set_nonblocking(true)?;
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let alarm = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        // The database inherits its OOM score from the guard, and the guard from the agent, which a service
        // manager may protect. The score is therefore reset before the database starts.
        let score = std::fs::read_to_string(OOM_SCORE).unwrap_or_default();
        // The highest score stays. A test restore sets it, so that its database is killed first.
        if score.trim() != "1000" {
            let _ = std::fs::write(OOM_SCORE, "0");
        }
        let database = spawn(spec)?;
        // The guard is hardened only now: the database must inherit neither its priority nor its protection
        // from the OOM killer.
        harden(score.trim());
        let database_fd = pidfd_open(database, PidfdFlags::empty())?;
        Ok(Self {
            _lock: lock,
            listener,
            agents: Vec::new(),
            database,
            data: spec.data.clone(),
            database_fd,
            timer: alarm,
            container: spec.cage.clone().map(ContainerProcesses::new),
            container_seen: false,
            deadline: None,
            kill_requested: false,
            pending_messages: Vec::new(),
        })
    }

    fn run(mut self) -> io::Result<()> {
        loop {
            let (ended, connecting) = self.wait_for_event()?;
            if connecting {
                self.accept_agents();
            }
            // All messages are read before the deadline is checked: a guard that was frozen for a while finds
            // both.
            self.read_requests();
            self.find_container();
            let late = self.deadline.is_some_and(|d| now() >= d);
            if ended || late || self.kill_requested {
                let status = if ended { reap(self.database) } else { None };
                if let Some(container) = &self.container {
                    container.kill();
                }
                if late {
                    self.abort_volume();
                } else if !ended {
                    kill_and_free(self.database);
                }
                let status = kill_and_reap_all(self.database).or(status);
                self.terminate_container();
                let deadline = late && !self.kill_requested && !ended;
                self.report_exit(status, deadline);
                if deadline {
                    self.log_later(format!(
                        "the deadline has passed: killed the database (process {})",
                        self.database
                    ));
                }
                for line in &self.pending_messages {
                    log(&format!("guard: {line}"));
                }
                return Ok(());
            }
        }
    }

    /// Looks for the container whenever the guard wakes, until one of the container's processes was seen and
    /// is remembered.
    fn find_container(&mut self) {
        if let Some(container) = self.container.as_ref().filter(|_| !self.container_seen) {
            self.container_seen = !container.list().is_empty();
        }
    }

    /// Aborts the volume, whose agent has not been heard of. A system call on a volume does not return before
    /// the agent answers it, even when the calling process is killed. Nothing that is lost by the abort was
    /// acknowledged.
    fn abort_volume(&mut self) {
        kill_all(self.database);
        if let Err(e) = trine_volume::abort_mount(&self.data) {
            self.log_later(format!("can't end the volume {}: {e}", self.data.display()));
        }
    }

    /// Waits until nothing of the container is left, however long that takes, as with processes.
    fn terminate_container(&mut self) {
        let Some(container) = self.container.take() else { return };
        while let Err(left) = container.terminate(CONTAINER_TIMEOUT) {
            self.log_later(format!(
                "can't kill processes {left:?} of the container, or can't remove its gate"
            ));
        }
    }

    /// Waits for any event. Returns whether the database has ended, and whether somebody wants to connect.
    fn wait_for_event(&mut self) -> io::Result<(bool, bool)> {
        let mut fds = Vec::with_capacity(self.agents.len() + 3);
        fds.push(PollFd::new(&self.database_fd, PollFlags::IN));
        fds.push(PollFd::new(&self.listener, PollFlags::IN));
        fds.push(PollFd::new(&self.timer, PollFlags::IN));
        fds.extend(self.agents.iter().map(|a| PollFd::new(&a.stream, PollFlags::IN)));
        match poll(&mut fds, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
        let ready = |i: usize| fds.get(i).is_some_and(|f| !f.revents().is_empty());
        Ok((ready(0), ready(1)))
    }

    fn accept_agents(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            let hello = GuardEvent::Hello {
                guard: std::process::id(),
                database: self.database.as_raw_nonzero().get().unsigned_abs(),
            };
            if stream.set_nonblocking(true).is_ok() && send(&stream, &hello) {
                self.agents.push(AgentConnection { stream, line: Vec::new() });
            }
        }
    }

    fn read_requests(&mut self) {
        let mut said = Vec::new();
        let mut wrong = Vec::new();
        self.agents.retain_mut(|agent| agent.read(&mut said).map_err(|e| wrong.extend(e)).is_ok());
        for e in wrong {
            self.log_later(format!("can't understand a message from the agent: {e}"));
        }
        for message in said {
            match message {
                GuardRequest::Kill => self.kill_requested = true,
                GuardRequest::Signal(number) => match Signal::from_named_raw(number) {
                    Some(signal) => drop(pidfd_send_signal(&self.database_fd, signal)),
                    None => self.log_later(format!("no such signal: {number}")),
                },
                GuardRequest::Deadline(at) => self.set_deadline(at),
            }
        }
    }

    fn set_deadline(&mut self, at: u64) {
        if self.deadline.is_some_and(|d| at <= d) {
            return;
        }
        self.deadline = Some(at);
        let when = Timespec {
            tv_sec: i64::try_from(at / 1_000_000_000).unwrap_or(i64::MAX),
            tv_nsec: (at % 1_000_000_000).try_into().unwrap_or(0),
        };
        let never_again = Timespec { tv_sec: 0, tv_nsec: 0 };
        let timer = Itimerspec { it_interval: never_again, it_value: when };
        if let Err(e) = timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &timer) {
            // Without an alarm nothing would enforce the deadline.
            self.log_later(format!("can't set the timer for the deadline ({e}): killing the database"));
            self.kill_requested = true;
        }
    }

    fn log_later(&mut self, what: String) {
        if self.pending_messages.len() < MAX_PENDING_MESSAGES {
            self.pending_messages.push(what);
        }
    }

    fn report_exit(&self, status: Option<WaitStatus>, deadline: bool) {
        let database_exit = DatabaseExit {
            code: status.and_then(WaitStatus::exit_status),
            signal: status.and_then(WaitStatus::terminating_signal),
            deadline,
        };
        for agent in &self.agents {
            send(&agent.stream, &GuardEvent::Exited(database_exit));
        }
    }
}

impl AgentConnection {
    /// Reads all available input. An error means that the agent is gone, or that its message can't be parsed
    /// (then with the reason).
    fn read(&mut self, said: &mut Vec<GuardRequest>) -> Result<(), Option<serde_json::Error>> {
        let mut buffer = [0; 1024];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(None),
                Ok(n) => self.parse(buffer.get(..n).unwrap_or_default(), said)?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(_) => return Err(None),
            }
        }
    }

    fn parse(&mut self, bytes: &[u8], said: &mut Vec<GuardRequest>) -> Result<(), Option<serde_json::Error>> {
        self.line.extend_from_slice(bytes);
        while let Some(end) = self.line.iter().position(|&b| b == b'\n') {
            let line: Vec<u8> = self.line.drain(..=end).collect();
            said.push(serde_json::from_slice(&line)?);
        }
        if self.line.len() > LINE_LIMIT { Err(None) } else { Ok(()) }
    }
}

fn send(mut to: &UnixStream, what: &GuardEvent) -> bool {
    let Ok(mut line) = serde_json::to_vec(what) else { return false };
    line.push(b'\n');
    // The buffer of a new connection has room for these few bytes. An agent that has let the buffer fill up
    // does not read anyway.
    to.write_all(&line).is_ok()
}

fn now() -> u64 {
    let t = clock_gettime(ClockId::Boottime);
    u64::try_from(t.tv_sec)
        .unwrap_or(0)
        .saturating_mul(1_000_000_000)
        .saturating_add(u64::try_from(t.tv_nsec).unwrap_or(0))
}

fn reap(database: Pid) -> Option<WaitStatus> {
    rustix::process::waitpid(Some(database), WaitOptions::NOHANG).ok().flatten().map(|(_, status)| status)
}

fn open_log(spec: &LaunchSpec) -> io::Result<File> {
    trine_platform::rotate_log(&spec.log)?;
    let log = OpenOptions::new().append(true).create(true).open(&spec.log)?;
    log.set_permissions(PermissionsExt::from_mode(0o640))?;
    Ok(log)
}

#[allow(unsafe_code)]
fn spawn(spec: &LaunchSpec) -> io::Result<Pid> {
    let log = open_log(spec)?;
    let mut command = super::own_program::command(&spec.program);
    command.args(&spec.args).env_clear().envs(spec.env.iter().cloned());
    command.current_dir(spec.workdir()).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let run = spec.socket.parent().unwrap_or(&spec.socket);
    crate::common::host_name::configure(&mut command, &spec.env, run, spec.account);
    let (guard, nice) = (std::process::id(), trine_platform::ordinary_nice());
    // SAFETY: runs in the child between fork and exec, and only makes system calls; no lock, no allocation.
    unsafe {
        command.pre_exec(move || {
            rustix::process::setsid()?;
            // The guard has inherited the agent's priority. The database must not have it.
            let _ = rustix::process::setpriority_process(None, nice);
            // This comes after the change of user, which would clear the signal.
            rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
            let parent = rustix::process::getppid().map_or(0, |p| p.as_raw_nonzero().get().unsigned_abs());
            if parent == guard { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
        });
    }
    let child = command
        .spawn()
        .map_err(|e| io::Error::new(e.kind(), format!("can't start {}: {e}", spec.program.display())))?;
    pid(child.id()).ok_or_else(|| io::Error::other("no PID"))
}

/// The file with the OOM score of this process. When memory runs out, the kernel first kills the process with
/// the highest score.
const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// Keeps the guard running when the machine is in trouble. An ordinary user may not be allowed to take some
/// of these steps; the guard works without them. `score` is the OOM score that the guard was started with.
fn harden(score: &str) {
    trine_platform::set_thread_priority(trine_platform::ThreadPriority::Guard);
    if std::fs::write(OOM_SCORE, "-1000").is_err() {
        let _ = std::fs::write(OOM_SCORE, score);
    }
    // Only memory that has been used is locked, not the whole program file. Everything that is needed to kill
    // the database is therefore used once here.
    drop(super::process_tree::children(std::process::id()));
    let _ = serde_json::to_vec(&GuardEvent::Exited(DatabaseExit::default()));
    let _ = now();
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    let _ = rustix::mm::mlockall(flags);
}
