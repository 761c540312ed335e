//! Finds and kills processes: all descendants of this process, or all processes that work in a folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, pidfd_open, pidfd_send_signal};
use trine_platform::{ThreadPriority, free_memory_of_killed, set_thread_priority};

/// Sends a signal to a process for which `is_it` holds. Another process may have got the number since `/proc`
/// was read. `is_it` is therefore called after a descriptor was opened, because the descriptor stays with its
/// process. Returns false when the process is no longer there.
pub(crate) fn signal_if(process: u32, signal: Signal, is_it: impl FnOnce(u32) -> bool) -> bool {
    let Some(fd) = pid(process).and_then(|p| pidfd_open(p, PidfdFlags::empty()).ok()) else { return false };
    is_it(process) && pidfd_send_signal(&fd, signal).is_ok()
}

/// Kills every descendant of this process, and waits until none is left. `first` is the database's first
/// process. It is frozen first, because it must not see its children die and start new ones. Returns how
/// `first` ended.
///
/// When the parent of a descendant dies, the descendant becomes a child of this process, which is its
/// subreaper. The loop therefore ends only when the last descendant is gone, whatever was forked in the
/// meantime.
pub(super) fn kill_and_reap_all(first: Pid) -> Option<WaitStatus> {
    let (mut database_exit, mut is_walk_due) = (None, true);
    loop {
        // A walk for each ended child would take the square of the sessions, at real-time priority.
        if is_walk_due {
            kill_all(first);
        }
        let ended =
            rustix::process::wait(if is_walk_due { WaitOptions::empty() } else { WaitOptions::NOHANG });
        is_walk_due = matches!(ended, Ok(None));
        match ended {
            Ok(Some((pid, status))) if pid == first => database_exit = Some(status),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(_) => return database_exit,
        }
    }
}

/// Sends SIGKILL to all descendants, and helps to free the memory of `first`. Blocks no longer than a wait
/// for the end of `first` would.
pub(super) fn kill_and_free(first: Pid) {
    // The descriptor is opened first, because the kernel accepts help only for a short time after the signal.
    let fd = pidfd_open(first, PidfdFlags::empty());
    kill_all(first);
    if let Ok(fd) = fd {
        free_memory_of_killed(fd);
        set_thread_priority(ThreadPriority::Guard);
    }
}

/// Sends SIGKILL to all descendants, without waiting.
pub(super) fn kill_all(first: Pid) {
    let first = first.as_raw_nonzero().get().unsigned_abs();
    // The process may have been reaped already, so that its number is free. It dies after its children:
    // those of PostgreSQL would notice its death, and take it for the end of their wait for the standbys.
    signal_if(first, Signal::STOP, is_descendant);
    kill_subtree(std::process::id());
}

fn kill_subtree(parent: u32) {
    for child in children(parent) {
        kill_subtree(child);
        signal_if(child, Signal::KILL, is_descendant);
    }
}

/// Whether a process is a descendant of this one.
fn is_descendant(process: u32) -> bool {
    let own = std::process::id();
    let mut at = process;
    loop {
        match parent(at) {
            Some(above) if above == own => return true,
            Some(0 | 1) => return false,
            Some(above) => at = above,
            None if at == process => return false,
            // This ancestor has ended meanwhile, and its children have another parent now.
            None => at = process,
        }
    }
}

/// The children of a process's first thread. If the kernel does not list them, the function looks at the
/// parent of every process.
pub fn children(of: u32) -> Vec<u32> {
    match fs::read_to_string(format!("/proc/{of}/task/{of}/children")) {
        Ok(list) => list.split_ascii_whitespace().filter_map(|p| p.parse().ok()).collect(),
        // The process has ended. When thousands end at once, a search for each would take their square.
        Err(_) if Path::new("/proc/thread-self/children").exists() => Vec::new(),
        Err(_) => all_processes().into_iter().filter(|&p| parent(p) == Some(of)).collect(),
    }
}

/// The parent of a process. `None`: the process has ended.
pub fn parent(process: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// The numbers of all processes that this one can see.
pub fn all_processes() -> Vec<u32> {
    let Ok(list) = fs::read_dir("/proc") else { return Vec::new() };
    list.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok()).collect()
}

/// Which of the processes that work in a database's folders belong to the database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProcessFilter {
    /// The processes that run one of PostgreSQL's programs.
    Postgres,
    /// The processes that run one of MariaDB's or MySQL's programs.
    MariaDb,
    /// Every process without a terminal, whatever program it runs. A person's shell and the programs started
    /// from it have a terminal.
    Any,
}

/// The database's processes whose working directory is one of `folders`, or below one of them.
///
/// The folders may be on a file system that hangs or is dead. This function therefore looks up no path, and
/// only asks the kernel for names: reading a link in `/proc` does not access the target of the link. After a
/// lazy unmount the kernel names these directories relative to the root of the removed mount, and this
/// function no longer finds the processes. Call [`kill_and_wait`] before such an unmount.
pub fn working_in(folders: &[PathBuf], filter: ProcessFilter) -> Vec<u32> {
    all_processes().into_iter().filter(|p| works_in(*p, folders, filter)).collect()
}

fn works_in(process: u32, folders: &[PathBuf], filter: ProcessFilter) -> bool {
    let Ok(at) = fs::read_link(format!("/proc/{process}/cwd")) else { return false };
    process != std::process::id() && folders.iter().any(|f| at.starts_with(f)) && filter.matches(process)
}

impl ProcessFilter {
    fn matches(self, process: u32) -> bool {
        // A process that is being torn down first loses its memory, and with it the link to its program. Only
        // then does the kernel close its files and sockets, and after that it removes the working directory.
        // The process is not gone until then.
        let Ok(program) = fs::read_link(format!("/proc/{process}/exe")) else { return true };
        match self {
            Self::Postgres => {
                let name = name_of(&program);
                name.starts_with("postgres") || name.starts_with("pg_") || name.starts_with("initdb")
            }
            Self::MariaDb => {
                let name = name_of(&program);
                ["mariadb", "mysql", "mbstream"].iter().any(|prefix| name.starts_with(prefix))
            }
            Self::Any => terminal(process) == Some(0),
        }
    }
}

fn name_of(program: &Path) -> String {
    program.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default()
}

/// The number of a process's terminal. 0: the process has no terminal.
fn terminal(process: u32) -> Option<i64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(4)?.parse().ok()
}

/// Kills the processes that work in `folders`, and waits until none is left or `timeout` is over. Blocks.
///
/// A process whose parent does not wait for it remains as a zombie for a moment. A zombie has no working
/// directory any more, and is not counted.
pub fn kill_and_wait(
    folders: &[PathBuf],
    filter: ProcessFilter,
    timeout: Duration,
) -> Result<usize, Vec<u32>> {
    let mut ended = 0;
    let mut waited = Duration::ZERO;
    loop {
        let left = kill_working_in(folders, filter);
        if left.is_empty() {
            return Ok(ended);
        }
        if waited >= timeout {
            return Err(left);
        }
        ended = ended.max(left.len());
        std::thread::sleep(POLL_INTERVAL);
        waited += POLL_INTERVAL;
    }
}

/// Kills the database's processes that work in `folders`, without waiting. Returns their numbers.
pub(crate) fn kill_working_in(folders: &[PathBuf], filter: ProcessFilter) -> Vec<u32> {
    let found = working_in(folders, filter);
    for process in &found {
        signal_if(*process, Signal::KILL, |p| works_in(p, folders, filter));
    }
    found
}

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Converts a process number to the type that the system calls take.
pub fn pid(number: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(number).ok()?)
}

/// The current title of a process.
pub fn title(process: u32) -> Option<String> {
    let raw = fs::read(format!("/proc/{process}/cmdline")).ok()?;
    let text = String::from_utf8_lossy(&raw);
    Some(text.trim_end_matches(['\0', ' ']).replace('\0', " "))
}

/// The number of voluntary context switches of a process. The process has been awake between two readings
/// that differ.
pub fn context_switches(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|l| l.strip_prefix("voluntary_ctxt_switches:"))?;
    line.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;

    /// The kernel frees the memory of a large process first, which takes a while, and closes its files
    /// afterwards.
    #[test]
    fn a_process_that_is_being_torn_down_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().canonicalize().unwrap();
        let program = folder.join("postgres");
        fs::copy("/usr/bin/tail", &program).unwrap();
        let mut tail = Command::new(&program);
        tail.args(["-c", "1000000000"]).current_dir(&folder).stdin(Stdio::piped()).stdout(Stdio::null());
        // For a moment, a child of another test may have the program's file open for writing.
        let mut child = loop {
            match tail.spawn() {
                Err(e) if e.kind() == std::io::ErrorKind::ExecutableFileBusy => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                spawned => break spawned.unwrap(),
            }
        };
        // `tail` keeps the end of its input in memory, so this makes the process large.
        let megabyte = vec![0; 1 << 20];
        for _ in 0..400 {
            child.stdin.as_mut().unwrap().write_all(&megabyte).unwrap();
        }
        assert_eq!(kill_and_wait(&[folder], ProcessFilter::Postgres, Duration::from_secs(10)), Ok(1));
        assert!(fs::read_link(format!("/proc/{}/cwd", child.id())).is_err(), "it still has its files");
        child.wait().unwrap();
    }

    #[test]
    fn a_number_that_has_become_anothers_gets_no_signal() {
        let mut child = Command::new("sleep").arg("60").stdin(Stdio::null()).spawn().unwrap();
        assert!(!signal_if(child.id(), Signal::KILL, |_| false));
        assert!(child.try_wait().unwrap().is_none(), "it was ended");
        // The parent of the test's process is not a descendant of that process.
        assert!(!is_descendant(parent(std::process::id()).unwrap()) && is_descendant(child.id()));
        assert!(signal_if(child.id(), Signal::KILL, is_descendant));
        child.wait().unwrap();
        assert!(!signal_if(child.id(), Signal::KILL, |_| true), "there is nobody of this number");
    }

    #[test]
    fn a_database_of_another_kind_may_be_any_program() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().canonicalize().unwrap();
        let mut child =
            Command::new("sleep").arg("60").current_dir(&folder).stdin(Stdio::null()).spawn().unwrap();
        let pid = child.id();
        // The tests may have been started from a terminal. The child then has this terminal, too.
        let has_none = terminal(pid) == Some(0);
        assert_eq!(working_in(std::slice::from_ref(&folder), ProcessFilter::Postgres), Vec::<u32>::new());
        assert_eq!(working_in(&[folder.join("below")], ProcessFilter::Any), Vec::<u32>::new());
        if has_none {
            assert_eq!(kill_and_wait(&[folder], ProcessFilter::Any, Duration::from_secs(10)), Ok(1));
        } else {
            child.kill().unwrap();
        }
        child.wait().unwrap();
    }

    #[test]
    fn the_children_of_an_ended_process_are_not_searched_among_all_processes() {
        let reads = || -> u64 {
            let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
            counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
        };
        let mut child = Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let (first, second) = (reads(), reads());
        assert_eq!(children(child.id()), Vec::<u32>::new());
        let (own, with_children) = (second - first, reads() - second);
        // The counters' own text may have grown, and need another read.
        assert!(with_children <= own + 1, "{with_children} reads instead of {own}");
    }

    #[test]
    fn a_person_at_a_terminal_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().canonicalize().unwrap();
        // `script` runs a shell at a terminal of its own.
        let mut shell = Command::new("script");
        shell.args(["-qfc", "echo there; exec sleep 60", "/dev/null"]).current_dir(&folder);
        let Ok(mut script) = shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn() else { return };
        let mut said = [0; 5];
        std::io::Read::read_exact(script.stdout.as_mut().unwrap(), &mut said).unwrap();
        let inside = children(script.id());
        let found = working_in(&[folder], ProcessFilter::Any);
        assert!(!inside.is_empty() && inside.iter().all(|p| !found.contains(p)), "{inside:?} {found:?}");
        for pid in inside.into_iter().filter_map(pid) {
            let _ = rustix::process::kill_process(pid, Signal::KILL);
        }
        let _ = script.kill();
        script.wait().unwrap();
    }
}
