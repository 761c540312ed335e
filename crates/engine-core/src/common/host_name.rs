//! Runs a program under another host name than the machine's.

use std::ffi::CString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use rustix::process::{Gid, Uid};
use rustix::thread::CapabilitySet;

/// The variable in a program's environment that has the name.
pub const VARIABLE: &str = "TRINE_HOST_NAME";

/// The file in the agent's `run` folder that replaces `/etc/hosts` for the program.
const HOSTS: &str = "hosts";

/// The name of this machine.
#[must_use]
pub fn own() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Whether this process may give a program another name.
#[must_use]
pub fn can_be_set() -> bool {
    rustix::thread::capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_ADMIN))
}

/// The name in this environment, unless it is the machine's.
#[must_use]
pub fn other(env: &[(String, String)]) -> Option<&str> {
    env.iter().find(|(key, _)| key == VARIABLE).map(|(_, name)| name.as_str()).filter(|name| *name != own())
}

/// Writes the file with which the name in `env` leads to this machine. It may belong to another one.
///
/// # Errors
/// The file can't be written.
pub fn prepare(env: &[(String, String)], run: &Path) -> io::Result<()> {
    let Some(name) = other(env) else { return Ok(()) };
    let short = name.split('.').next().unwrap_or(name);
    let rest = fs::read_to_string("/etc/hosts").unwrap_or_default();
    fs::write(run.join(HOSTS), format!("127.0.0.1 {name} {short}\n{rest}"))?;
    fs::set_permissions(run.join(HOSTS), std::os::unix::fs::PermissionsExt::from_mode(0o644))
}

/// Makes `command` run as `account`, under the name in `env` as far as the system allows this.
#[allow(unsafe_code)]
pub fn configure(command: &mut Command, env: &[(String, String)], run: &Path, account: Option<(u32, u32)>) {
    let Some(name) = other(env).map(str::to_owned) else {
        if let Some((uid, gid)) = account {
            command.uid(uid).gid(gid);
        }
        return;
    };
    let hosts =
        CString::new(run.join(HOSTS).into_os_string().into_vec()).ok().filter(|_| name != "localhost");
    // SAFETY: runs in the child between fork and exec, and only makes system calls; no lock, no allocation.
    unsafe {
        command.pre_exec(move || {
            let (none, no_data) = (std::ptr::null(), std::ptr::null());
            if libc::unshare(libc::CLONE_NEWUTS) == 0 {
                rustix::system::sethostname(name.as_bytes())?;
            }
            // The mount must not reach the machine's own namespace.
            if let Some(hosts) = &hosts
                && libc::unshare(libc::CLONE_NEWNS) == 0
                && libc::mount(none, c"/".as_ptr(), none, libc::MS_REC | libc::MS_SLAVE, no_data) == 0
            {
                libc::mount(hosts.as_ptr(), c"/etc/hosts".as_ptr(), none, libc::MS_BIND, no_data);
            }
            // `Command` would give up the rights before the steps above.
            if let Some((uid, gid)) = account {
                rustix::thread::set_thread_groups(&[])?;
                rustix::thread::set_thread_gid(Gid::from_raw(gid))?;
                rustix::thread::set_thread_uid(Uid::from_raw(uid))?;
            }
            Ok(())
        });
    }
}
