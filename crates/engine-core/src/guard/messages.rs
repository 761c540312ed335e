//! The messages between the agent and a guard: one JSON object per line, over a unix socket.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::container::GuardedContainer;

/// A message from the agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GuardRequest {
    /// Kill the database at this moment (nanoseconds of `CLOCK_BOOTTIME`). The first deadline arms the guard.
    Deadline(u64),
    /// Kill the database now.
    Kill,
    /// Send this signal to the database's first process.
    Signal(i32),
}

/// A message from the guard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GuardEvent {
    /// The first line: identifies the guard and its database.
    Hello {
        /// The process number of the guard.
        guard: u32,
        /// The process number of the database's first process.
        database: u32,
    },
    /// The last line: no process of the database is left.
    Exited(DatabaseExit),
}

/// How the database's first process ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DatabaseExit {
    /// The exit code, if the process exited by itself.
    pub code: Option<i32>,
    /// The signal that killed the process, if there was one.
    pub signal: Option<i32>,
    /// Whether the guard killed the database because its deadline had passed.
    pub deadline: bool,
}

/// What a guard has to run. The guard reads this from stdin, as JSON. It is not
/// among the arguments, which every user can read, because the environment may contain a password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("LaunchSpec({program:?}, {args:?}, {data:?})")] // Keeps the environment out of logs.
pub struct LaunchSpec {
    /// The socket on which the guard listens for the agent.
    pub socket: PathBuf,
    /// The file that the guard keeps locked while it lives, so that there is never a second guard.
    pub lock: PathBuf,
    /// The file for the database's output.
    pub log: PathBuf,
    /// The database's data directory.
    pub data: PathBuf,
    /// The working directory of the database. `None`: the data directory.
    #[serde(default)]
    pub workdir: Option<PathBuf>,
    /// The user and group that run the database. `None`: the guard's own.
    pub account: Option<(u32, u32)>,
    /// The program.
    pub program: PathBuf,
    /// The arguments of the program.
    pub args: Vec<String>,
    /// The whole environment of the program.
    pub env: Vec<(String, String)>,
    /// The container that the program starts and holds. `None`: the program is the database itself.
    #[serde(default)]
    pub cage: Option<GuardedContainer>,
}

impl LaunchSpec {
    /// The working directory of the database.
    pub fn workdir(&self) -> &Path {
        self.workdir.as_ref().unwrap_or(&self.data)
    }
}
