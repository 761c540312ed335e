//! Starts the running program once more, even if an upgrade has replaced or removed its file.
//!
//! An agent and its guards then always have the same version, and only a restart changes it.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The path that leads to the running program.
pub const PATH: &str = "/proc/self/exe";

/// The file that the command line of this process would start now. A link in it may have a new target.
pub fn installed() -> PathBuf {
    let name = PathBuf::from(env::args_os().next().unwrap_or_default());
    if name.components().count() > 1 {
        return name;
    }
    let folders = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&folders).map(|folder| folder.join(&name)).find(|file| file.is_file());
    found.unwrap_or_else(|| PATH.into())
}

/// A command for `program`. For [`PATH`], the command line begins like that of this process.
pub fn command(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    if program.as_ref() == Path::new(PATH) {
        command.arg0(env::args_os().next().unwrap_or_default());
    }
    command
}

/// Names this process after its command line. The kernel calls a process from [`PATH`] `exe`, in `top` and
/// in its own log.
pub fn restore_name() {
    if let Some(name) = Path::new(&env::args_os().next().unwrap_or_default()).file_name() {
        let _ = fs::write("/proc/self/comm", name.as_encoded_bytes());
    }
}
