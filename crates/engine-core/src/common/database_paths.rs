//! The folders and files that every engine with a database process of its own has on a node.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use trine_platform::{KnownDisk, data_home, log_disk, temp_disk};

use super::account::Account;
use super::identity_file::IdentityFile;
use super::safe_fs;
use crate::EngineError;

/// The maximum length of a unix socket's path in bytes. `sun_path` has one more byte for the terminating
/// zero.
const SOCKET_LIMIT: usize = 107;

/// The folders and files below a node's folder. Each engine adds its own.
#[derive(Clone, Debug)]
pub struct DatabasePaths {
    /// The node's folder, with all links resolved.
    pub dir: PathBuf,
    /// The folder of the copies, with all links resolved: the root of the data disk, or else `dir`.
    pub home: PathBuf,
    /// The root of the disk for the database's log of changes, if the node has one.
    pub log_disk: Option<PathBuf>,
    /// The root of the disk for temporary files, if the node has one.
    pub temp_disk: Option<PathBuf>,
    /// The data directory in use.
    pub data: PathBuf,
    /// The identity that the data in use must have.
    pub identity: IdentityFile,
    /// A new copy that is being made. A copy that is found here when the agent starts is removed.
    pub fresh: PathBuf,
    /// The previous copy, while it is being replaced.
    pub old: PathBuf,
    /// A data directory that is being adopted. It may be the only copy, so it is never removed.
    pub adopting: PathBuf,
    /// The settings files. Only the agent and the database can enter this folder.
    pub conf: PathBuf,
    /// The agent's own sockets and locks.
    pub run: PathBuf,
    /// The files that the database's user needs at run time: sockets, credentials, certificates.
    pub sockets: PathBuf,
    /// What administrators on this machine need to log in as a superuser. Only the database's user and root
    /// can enter this folder. It has none of the agent's credentials.
    pub admin: PathBuf,
    /// The working directory of the database's tools. It is on the data disk: they make copies there.
    pub tools: PathBuf,
    /// The database's log.
    pub log: PathBuf,
    /// The guard's log.
    pub guard_log: PathBuf,
}

impl DatabasePaths {
    /// Creates the folders that every operation needs. `longest_socket` is the longest path of a socket below
    /// [`sockets`](Self::sockets).
    pub fn prepare(dir: &Path, account: &Account, longest_socket: &Path) -> Result<Self, EngineError> {
        fs::create_dir_all(dir).map_err(EngineError::io("create the directory", dir))?;
        let dir = fs::canonicalize(dir).map_err(EngineError::io("find the directory", dir))?;
        let below = |name: &str| dir.join(name);
        let home = data_home(&dir);
        // The agent also runs while it waits for this disk.
        let home = fs::canonicalize(&home).unwrap_or(home);
        let paths = Self {
            data: home.join("data"),
            identity: IdentityFile::new(&dir),
            fresh: home.join("data.new"),
            old: home.join("data.old"),
            adopting: home.join("data.adopt"),
            conf: below("conf"),
            run: below("run"),
            sockets: below("run/db"),
            admin: below("run/sql"),
            tools: if home == dir { below("run/tools") } else { home.join("tools") },
            log: below("log/database.log"),
            guard_log: below("log/guard.log"),
            log_disk: log_disk(&dir),
            temp_disk: temp_disk(&dir),
            home,
            dir: dir.clone(),
        };
        let socket = paths.sockets.join(longest_socket);
        if socket.as_os_str().len() > SOCKET_LIMIT {
            return Err(EngineError::config(format!(
                "the path of the unix socket, {}, is longer than {SOCKET_LIMIT} bytes: use a directory with \
                 a shorter path",
                socket.display()
            )));
        }
        for folder in [&paths.conf, &paths.run, &below("log")] {
            fs::create_dir_all(folder).map_err(EngineError::io("create the directory", folder))?;
        }
        // Parameters may be secret. The database reads them as a member of its group, and can't change them.
        let keeper = fs::metadata(&paths.conf).map_err(EngineError::io("look at", &paths.conf))?.uid();
        let group = account.owner().map(|(_, gid)| (keeper, gid));
        safe_fs::make_folder(&paths.conf, if group.is_some() { 0o750 } else { 0o700 }, group)
            .map_err(EngineError::io("protect", &paths.conf))?;
        for folder in [&paths.sockets, &paths.admin] {
            account.make_dir(folder)?;
        }
        if paths.home == dir {
            account.make_dir(&paths.tools)?;
        } else if paths.home.join(KnownDisk::MARKER).exists()
            && let Err(error) = account.make_dir(&paths.tools)
        {
            // Only an agent that runs can report a failed disk, and replace it.
            tracing::warn!(error = error.chain(), "the data disk can't be written");
        }
        // The database's user must be able to reach its own folders, but must not see what else is in the
        // node's folder.
        if account.is_other() {
            for folder in [&paths.dir, &paths.run] {
                account.allow_traversal(folder)?;
            }
            account.check_traversal(&paths.dir)?;
            if let Some(above) = paths.home.parent().filter(|_| paths.home.exists()) {
                account.check_traversal(above)?;
            }
        }
        Ok(paths)
    }

    /// The folders in which only the processes and tools of the database work.
    pub fn process_folders(&self) -> Vec<PathBuf> {
        vec![
            self.data.clone(),
            self.fresh.clone(),
            self.old.clone(),
            self.adopting.clone(),
            self.tools.clone(),
        ]
    }
}
