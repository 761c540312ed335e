//! Starts the running program once more, even if an upgrade has replaced or removed its file.
//!
//! An agent and its guards then always have the same version, and only the operator's restart changes it.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// The path that leads to the running program.
pub const PATH: &str = "/proc/self/exe";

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
