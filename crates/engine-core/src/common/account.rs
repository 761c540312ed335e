//! The operating system user that runs the database: never root.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use crate::{EngineError, common::safe_fs};

/// A user, and whether the agent has to change to this user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The user's name, or a description when no name was looked up.
    pub name: String,
    /// The number of the user.
    pub uid: u32,
    /// The number of the user's group.
    pub gid: u32,
    /// Whether the agent itself runs as this user.
    is_agent: bool,
}

impl Account {
    /// Finds the user `wanted`. Without `wanted`, the result is `default` when the agent is root, and the
    /// agent's own user otherwise. `key` is the setting that names the user, for error messages.
    pub fn find(wanted: Option<&str>, default: Option<&str>, key: &'static str) -> Result<Self, EngineError> {
        let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        let name = match wanted.or(default.filter(|_| uid == 0)) {
            None if uid != 0 => {
                return Ok(Self { name: "the agent's user".into(), uid, gid, is_agent: true });
            }
            None => {
                return Err(EngineError::config(format!(
                    "a database does not run as root: set its user in {key}"
                )));
            }
            Some(name) => name,
        };
        let account = Self {
            name: name.to_owned(),
            uid: lookup_id("-u", name, key)?,
            gid: lookup_id("-g", name, key)?,
            is_agent: false,
        };
        if account.uid == 0 {
            return Err(EngineError::config(format!(
                "a database does not run as root: set another user in {key}"
            )));
        }
        if account.uid == uid {
            return Ok(Self { is_agent: true, ..account });
        }
        if uid != 0 {
            return Err(EngineError::config(format!(
                "{key} is {name}, but only root can change to another user: start the agent as root or as \
                 {name}"
            )));
        }
        Ok(account)
    }

    /// The owner of a node's folder when the agent is root, and the agent's own user otherwise.
    pub fn owner_of(folder: &Path, key: &'static str) -> Result<Self, EngineError> {
        if rustix::process::geteuid().as_raw() != 0 {
            return Self::find(None, None, key);
        }
        // A folder that does not exist yet will belong to the owner of its parent.
        let Some(meta) = folder.ancestors().find_map(|f| fs::metadata(f).ok()) else {
            return Self::find(None, None, key);
        };
        if meta.uid() == 0 {
            return Self::find(None, None, key);
        }
        Ok(Self { name: format!("number {}", meta.uid()), uid: meta.uid(), gid: meta.gid(), is_agent: false })
    }

    /// The user in a container that has these numbers (user and group). `None`: the user that the image
    /// defines. The agent's user then owns the files.
    pub fn from_ids(numbers: Option<(u32, u32)>) -> Self {
        let (own_uid, own_gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        match numbers {
            Some((uid, gid)) if own_uid == 0 => {
                Self { name: format!("number {uid}"), uid, gid, is_agent: false }
            }
            _ => Self { name: "the image's user".into(), uid: own_uid, gid: own_gid, is_agent: true },
        }
    }

    /// The name by which the system knows this user, or the number if there is none.
    pub fn login_name(&self) -> String {
        let number = self.uid.to_string();
        let output = Command::new("id").args(["-nu", "--", &number]).output();
        let found = output.ok().filter(|output| output.status.success());
        found.map_or(number, |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Whether this user is another user than the agent's.
    pub fn is_other(&self) -> bool {
        !self.is_agent
    }

    /// The user and group to change to when a process is started, if any.
    pub fn change_to(&self) -> Option<(u32, u32)> {
        (!self.is_agent).then_some((self.uid, self.gid))
    }

    /// Sets up `command` to run as this user, without the agent's priority. The kernel kills the process when
    /// the agent ends.
    #[allow(unsafe_code)]
    pub fn configure_command(&self, command: &mut tokio::process::Command) {
        command.kill_on_drop(true);
        if let Some((uid, gid)) = self.change_to() {
            command.uid(uid).gid(gid);
        }
        let nice = trine_platform::ordinary_nice();
        // SAFETY: runs in the child between fork and exec, and only makes system calls.
        unsafe {
            command.pre_exec(move || {
                let _ = rustix::process::setpriority_process(None, nice);
                // This comes after the change of user, which would clear the signal.
                Ok(rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?)
            });
        }
    }

    /// Does blocking `work` on files with the rights of this user, so that it may follow this user's links.
    pub async fn with_own_rights<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        use rustix::thread::{Gid, Uid, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
        let (owner, (done, result)) = (self.change_to(), tokio::sync::oneshot::channel());
        // The rights belong to this one thread, which ends with the work. Its real user stays, so that the
        // other user can't send it signals.
        let change_and_work = move || {
            if let Some((uid, gid)) = owner {
                set_thread_groups(&[])?;
                set_thread_res_gid(None, Gid::from_raw(gid), None)?;
                set_thread_res_uid(None, Uid::from_raw(uid), None)?;
            }
            work()
        };
        std::thread::Builder::new().spawn(move || drop(done.send(change_and_work())))?;
        result.await.map_err(std::io::Error::other)?
    }

    /// The owner for files of this user. `None`: the files stay with the agent's user.
    pub fn owner(&self) -> safe_fs::Owner {
        self.change_to()
    }

    /// Makes this user the owner of a file or folder.
    pub fn chown(&self, path: &Path) -> Result<(), EngineError> {
        if self.is_agent {
            return Ok(());
        }
        safe_fs::change_owner(path, self.owner()).map_err(EngineError::io("change the owner of", path))
    }

    /// Creates a folder that only this user can use. The mode and the owner of an existing folder are
    /// corrected.
    pub fn make_dir(&self, path: &Path) -> Result<(), EngineError> {
        safe_fs::make_folder(path, 0o700, self.owner()).map_err(EngineError::io("create the directory", path))
    }

    /// Writes a whole file that only this user can read. The write is durable and atomic: after a crash the
    /// file has either the old or the new content.
    pub fn write(&self, path: &Path, content: &[u8]) -> Result<(), EngineError> {
        safe_fs::write(path, content, 0o600, self.owner(), true).map_err(EngineError::io("write", path))
    }

    /// Like [`write`](Self::write), but for a run-time folder: the file need not survive a power loss.
    pub fn write_without_sync(&self, path: &Path, content: &[u8]) -> Result<(), EngineError> {
        safe_fs::write(path, content, 0o600, self.owner(), false).map_err(EngineError::io("write", path))
    }

    /// Creates an empty file for the output of a program that runs as this user.
    pub fn create_log(&self, path: &Path) -> Result<fs::File, EngineError> {
        safe_fs::create(path, 0o600, self.owner()).map_err(EngineError::io("write", path))
    }

    /// Lets this user reach its own folders on a disk, if there is one.
    pub fn admit_to(&self, disk: Option<&Path>) -> Result<(), EngineError> {
        let Some(disk) = disk.filter(|_| self.is_other()) else { return Ok(()) };
        self.allow_traversal(disk)?;
        self.check_traversal(&fs::canonicalize(disk).map_err(EngineError::io("find the directory", disk))?)
    }

    /// Lets this user pass through a folder, without access to the list of its entries.
    pub fn allow_traversal(&self, folder: &Path) -> Result<(), EngineError> {
        if self.is_agent {
            return Ok(());
        }
        let open = || -> std::io::Result<()> {
            let mode = fs::metadata(folder)?.mode();
            if mode & 0o001 != 0 {
                Ok(())
            } else {
                fs::set_permissions(folder, PermissionsExt::from_mode(mode | 0o011))
            }
        };
        open().map_err(EngineError::io("let the database's user pass through", folder))
    }

    /// Checks that this user can pass through every folder on the way to `path`.
    pub fn check_traversal(&self, path: &Path) -> Result<(), EngineError> {
        for folder in path.ancestors() {
            let meta = fs::metadata(folder).map_err(EngineError::io("look at", folder))?;
            let bit = match () {
                () if meta.uid() == self.uid => 0o100,
                () if meta.gid() == self.gid => 0o010,
                () => 0o001,
            };
            if meta.mode() & bit == 0 {
                return Err(EngineError::config(format!(
                    "the user {} can't enter {}, which is above its data: use a directory that this user can \
                     reach, or run chmod o+x {}",
                    self.name,
                    folder.display(),
                    folder.display()
                )));
            }
        }
        Ok(())
    }
}

fn lookup_id(what: &str, name: &str, key: &str) -> Result<u32, EngineError> {
    let output =
        Command::new("id").args([what, "--", name]).output().map_err(EngineError::io("run", "id"))?;
    String::from_utf8_lossy(&output.stdout).trim().parse().map_err(|_| {
        EngineError::config(format!("can't run the database as {name}: no such user. Set another in {key}"))
    })
}
