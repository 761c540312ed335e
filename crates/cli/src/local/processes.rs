//! Finds the processes of a node in /proc.
//!
//! Only programs that are known to belong to a node get signals. A shell in the cluster's folder or an editor
//! with an open file does not belong to it. A signal is sent through a pidfd after a check of the process's
//! start time, so it never reaches another process with the same pid.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use derive_more::Display;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use trine_config::CONFIG_FILE;

/// A process, as it was when it was read from /proc.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    parent: u32,
    /// The start time in clock ticks since boot. Together with the pid, it identifies the process.
    pub(crate) start: u64,
    /// The process is a zombie without remaining threads.
    gone: bool,
    /// The process has a terminal, so a person has started it.
    terminal: bool,
    program: String,
    args: Vec<Vec<u8>>,
    cwd: PathBuf,
}

/// The part of a node that a process belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display(rename_all = "lowercase")]
pub(crate) enum Component {
    Agent,
    Guard,
    Database,
}

impl Process {
    /// Reads the process with this pid. `None`: there is no such process, or it has ended.
    pub(crate) fn of(pid: u32) -> Option<Self> {
        Self::read(pid).filter(|p| !p.gone)
    }

    /// Whether this process still exists. Until it has ended, it holds its files and ports.
    pub(crate) fn is_there(&self) -> bool {
        Self::of(self.pid).is_some_and(|now| now.start == self.start)
    }

    /// Whether the process was killed and is about to end, or has ended since it was read.
    pub(crate) fn is_ending(&self) -> bool {
        fs::read_to_string(format!("/proc/{}/status", self.pid)).map_or(true, |status| is_exiting(&status))
    }

    fn read(pid: u32) -> Option<Self> {
        let base = PathBuf::from(format!("/proc/{pid}"));
        let stat = fs::read_to_string(base.join("stat")).ok()?;
        // The process name is in parentheses, and may contain any characters.
        let (before, after) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = after.split_whitespace().collect();
        let exe = fs::read_link(base.join("exe")).ok();
        let exe = exe.as_deref().and_then(Path::file_name).map(|n| n.to_string_lossy().into_owned());
        let comm = before.split_once('(').map(|(_, name)| name.to_owned()).unwrap_or_default();
        let program = exe.unwrap_or(comm).trim_end_matches(" (deleted)").to_owned();
        let cmdline = fs::read(base.join("cmdline")).unwrap_or_default();
        Some(Self {
            pid,
            parent: fields.get(1)?.parse().ok()?,
            start: fields.get(19)?.parse().ok()?,
            gone: gone(&fields),
            terminal: fields.get(4).is_some_and(|tty| *tty != "0"),
            program,
            args: cmdline.split(|b| *b == 0).map(<[u8]>::to_vec).collect(),
            cwd: fs::read_link(base.join("cwd")).unwrap_or_default(),
        })
    }

    /// The name of the program.
    pub(crate) fn program(&self) -> &str {
        &self.program
    }

    /// The part of the node in `dir` that this process is. Looks only at this process, not at its parents and
    /// children.
    fn component(&self, dir: &Path) -> Option<Component> {
        let word = self.args.get(1).map(Vec::as_slice).unwrap_or_default();
        // After an upgrade, an agent may run a program of any name, such as `trine.old`.
        let has_agent_args = matches!(self.args.as_slice(), [_, agent, flag, file, ..]
            if agent == b"agent" && flag == b"--config" && OsStr::from_bytes(file) == dir.join(CONFIG_FILE));
        if has_agent_args || self.program == "trine" || self.is_this_program() {
            let named = self.args.iter().any(|a| mentions_folder(a, dir));
            return match word {
                b"agent" if named => Some(Component::Agent),
                b"guard" if named => Some(Component::Guard),
                _ => None,
            };
        }
        let of_a_database = matches!(
            self.program.as_str(),
            "postgres" | "postmaster" | "initdb" | "mariadbd" | "mysqld" | "mbstream"
        ) || ["pg_", "mariadb-"].iter().any(|prefix| self.program.starts_with(prefix));
        let here = self.cwd.starts_with(dir) || self.args.iter().any(|a| mentions_folder(a, dir));
        // Any program can be the database of a volume. Therefore, every process that works in the database's
        // folders counts, except a person's shell. The configuration file shows whether the node has a
        // volume; access to the data could hang.
        let of_any = || {
            !self.terminal && WORKING_DIRS.iter().any(|f| self.cwd.starts_with(dir.join(f))) && is_volume(dir)
        };
        ((of_a_database && here) || of_any()).then_some(Component::Database)
    }

    /// Whether the process runs the same program as this one, which may have another name.
    fn is_this_program(&self) -> bool {
        let own = std::env::current_exe().ok();
        own.as_deref().and_then(Path::file_name).is_some_and(|n| n == OsStr::new(&self.program))
    }

    /// Sends a signal to the process, if it is still the same one. `false`: the process has ended, or this
    /// user may not signal it.
    pub(crate) fn signal(&self, signal: Signal) -> bool {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else { return false };
        let Ok(fd) = pidfd_open(pid, PidfdFlags::empty()) else { return false };
        // Compare the start times after the pidfd was opened. From then on, the pidfd can't refer to another
        // process.
        let same = Self::read(self.pid).is_some_and(|now| now.start == self.start);
        same && pidfd_send_signal(&fd, signal).is_ok()
    }

    /// Whether this user may send it no signal.
    pub(crate) fn is_protected(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        pid.map(rustix::process::test_kill_process) == Some(Err(rustix::io::Errno::PERM))
    }
}

/// The working directories of a volume's database, relative to the node's folder.
const WORKING_DIRS: [&str; 2] = ["data", "run/db"];

/// Whether the node's database runs on a volume.
fn is_volume(dir: &Path) -> bool {
    let text = fs::read_to_string(dir.join(CONFIG_FILE)).unwrap_or_default();
    let table: toml::Table = text.parse().unwrap_or_default();
    table.get("engine").and_then(|e| e.get("kind")).and_then(toml::Value::as_str) == Some("volume")
}

/// Whether a process has ended, from the fields of /proc/PID/stat, beginning with the state. A killed process
/// is a zombie as soon as its first thread has ended, but the other threads still hold its files and ports.
/// It has ended when no other thread is left (field 20 of the line).
fn gone(fields: &[&str]) -> bool {
    let threads = fields.get(17).and_then(|n| n.parse().ok()).unwrap_or(1);
    matches!(fields.first(), Some(&("Z" | "X"))) && threads <= 1
}

/// Whether a process is ending, from /proc/PID/status: its first thread has ended, or it has a pending
/// SIGKILL.
fn is_exiting(status: &str) -> bool {
    const KILL: u64 = 1 << (9 - 1);
    status.lines().filter_map(|l| l.split_once(':')).any(|(name, value)| match name {
        "State" => value.trim().starts_with(['Z', 'X']),
        "SigPnd" | "ShdPnd" => u64::from_str_radix(value.trim(), 16).is_ok_and(|pending| pending & KILL != 0),
        _ => false,
    })
}

/// Whether an argument contains the folder or a path below it. (`/x/n10` is not below `/x/n1`.)
fn mentions_folder(arg: &[u8], dir: &Path) -> bool {
    let dir = dir.as_os_str().as_bytes();
    let mut rest = arg;
    while let Some(at) = rest.windows(dir.len()).position(|w| w == dir) {
        let after = rest.get(at + dir.len()..).unwrap_or_default();
        if matches!(after.first(), None | Some(b'/' | b'"' | b'\'' | b',')) {
            return true;
        }
        rest = after;
    }
    false
}

/// All processes that this user can see.
pub(crate) fn all() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.filter_map(|e| e.ok()?.file_name().to_str()?.parse().ok());
    pids.filter_map(Process::read).filter(|p| !p.gone).collect()
}

/// The processes of the node in `dir`: its agent, guard and database, and all processes that these have
/// started.
pub(crate) fn of_node(dir: &Path) -> Vec<(Process, Component)> {
    of_node_among(dir, &all())
}

fn of_node_among(dir: &Path, all: &[Process]) -> Vec<(Process, Component)> {
    let own = std::process::id();
    let mut found: Vec<(Process, Component)> =
        all.iter().filter(|p| p.pid != own).filter_map(|p| Some((p.clone(), p.component(dir)?))).collect();
    let mut pids: BTreeSet<u32> = found.iter().map(|(p, _)| p.pid).collect();
    loop {
        let children: Vec<&Process> = all
            .iter()
            .filter(|p| pids.contains(&p.parent) && !pids.contains(&p.pid) && p.pid != own)
            .collect();
        if children.is_empty() {
            break;
        }
        for child in children {
            pids.insert(child.pid);
            found.push((child.clone(), Component::Database));
        }
    }
    found.sort_by_key(|(_, component)| *component);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: u32, parent: u32, program: &str, args: &[&str], cwd: &str) -> Process {
        let args = args.iter().map(|a| a.as_bytes().to_vec()).collect();
        Process {
            pid,
            parent,
            start: 1,
            gone: false,
            terminal: false,
            program: program.into(),
            args,
            cwd: cwd.into(),
        }
    }

    #[test]
    fn a_zombie_is_there_as_long_as_a_thread_of_it_is() {
        let stat = |state, threads| {
            format!("{state} 1 9 9 0 -1 4227084 3022 6497 16 0 3 1 2 2 20 0 {threads} 0 1315447")
        };
        let gone = |state, threads| gone(&stat(state, threads).split(' ').collect::<Vec<_>>());
        assert!(gone("Z", 1));
        assert!(!gone("Z", 2));
        assert!(!gone("S", 1));
    }

    #[test]
    fn a_killed_process_is_ending() {
        let status = |state, pending, shared| {
            format!("Name:\tx\nState:\t{state}\nSigPnd:\t{pending}\nShdPnd:\t{shared}\n")
        };
        assert!(is_exiting(&status("Z (zombie)", "0000000000000000", "0000000000000000")));
        assert!(is_exiting(&status("D (disk sleep)", "0000000000000100", "0000000000000000")));
        assert!(is_exiting(&status("D (disk sleep)", "0000000000000000", "0000000000000100")));
        assert!(!is_exiting(&status("S (sleeping)", "0000000000004000", "0000000000000200")));
    }

    #[test]
    fn a_process_that_is_gone_before_the_second_look_does_not_count_as_running() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let found = Process::of(child.id()).unwrap();
        assert!(!found.is_ending());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(found.is_ending());
    }

    #[test]
    fn only_parts_of_the_node_are_found() {
        let dir = Path::new("/c/n1");
        let all = [
            process(10, 1, "trine", &["trine", "agent", "--config", "/c/n1/trine.toml"], "/c/n1"),
            process(11, 10, "trine", &["trine", "guard", "/c/n1/data"], "/"),
            process(12, 11, "postgres", &["postgres", "-D", "/c/n1/data"], "/c/n1/data"),
            process(13, 12, "postgres", &["postgres: walwriter"], "/c/n1/data"),
            process(14, 10, "sh", &["sh", "-c", "hook"], "/"),
            process(15, 1, "old", &["./old", "agent", "--config", "/c/n1/trine.toml"], "/c/n1"),
            process(19, 1, "grep", &["grep", "agent", "/c/n1/trine.toml"], "/"),
            process(20, 1, "bash", &["bash"], "/c/n1"),
            process(21, 20, "trine", &["trine", "local", "down", "--dir", "/c/n1"], "/c/n1"),
            process(22, 20, "tail", &["tail", "-f", "/c/n1/log/agent.log"], "/c/n1"),
            process(23, 1, "trine", &["trine", "agent", "--config", "/c/n10/trine.toml"], "/"),
            process(24, 1, "postgres", &["postgres"], "/c/n10/data"),
        ];
        let mut found: Vec<u32> = of_node_among(dir, &all).iter().map(|(p, _)| p.pid).collect();
        found.sort_unstable();
        assert_eq!(found, [10, 11, 12, 13, 14, 15]);
        assert_eq!(of_node_among(dir, &all)[0].1, Component::Agent);
    }

    #[test]
    fn whatever_works_in_a_volume_without_a_terminal_is_its_database() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data/x");
        let text = data.to_string_lossy();
        let all = [
            process(11, 1, "mydb", &["mydb"], &text),
            process(12, 1, "mydb", &["mydb"], &dir.path().join("log").to_string_lossy()),
            Process { terminal: true, ..process(13, 1, "vi", &["vi"], &text) },
        ];
        let found = || of_node_among(dir.path(), &all).iter().map(|(p, _)| p.pid).collect::<Vec<_>>();
        assert_eq!(found(), Vec::<u32>::new());
        fs::write(dir.path().join(CONFIG_FILE), "[engine]\nkind = \"volume\"\n").unwrap();
        assert_eq!(found(), [11]);
    }

    #[test]
    fn a_process_of_another_start_time_is_not_signalled() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let mut found = Process::of(child.id()).unwrap();
        found.start += 1;
        assert!(!found.signal(Signal::KILL));
        assert!(child.try_wait().unwrap().is_none());
        found.start -= 1;
        assert!(found.signal(Signal::KILL));
        child.wait().unwrap();
    }
}
