//! The paths of everything that belongs to one node's database.

use std::path::{Path, PathBuf};

use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::copy_log::CopyLog;
use trine_engine_core::common::database_paths::DatabasePaths;
pub(super) use trine_engine_core::common::files::{remove_file, remove_tree, sync_all, sync_dir};

/// The name of the folder of a private run. It is short, because the socket's path is limited.
const PRIVATE: &str = "p";

/// The name that PostgreSQL gives its socket.
fn socket_name(port: u16) -> String {
    format!(".s.PGSQL.{port}")
}

/// The folders and files below a node's folder.
#[derive(Clone, Debug, derive_more::Deref)]
pub(super) struct PgPaths {
    #[deref]
    common: DatabasePaths,
    /// The folder for the tablespaces of the copies.
    pub(super) tablespaces: PathBuf,
    /// The file that marks a copy whose rewind is not complete.
    pub(super) rewind_mark: PathBuf,
    /// The parts of the log that rewinds have cut off.
    pub(super) kept: PathBuf,
}

impl PgPaths {
    /// Creates the folders that every operation needs.
    pub(super) fn prepare(dir: &Path, account: &Account, port: u16) -> Result<Self, EngineError> {
        let longest_socket = Path::new(PRIVATE).join(socket_name(port));
        let common = DatabasePaths::prepare(dir, account, &longest_socket)?;
        let below = |name: &str| common.dir.join(name);
        let (tablespaces, rewind_mark, kept) =
            (below("spaces"), below("rewind.incomplete"), common.home.join("kept"));
        Ok(Self { tablespaces, rewind_mark, kept, common })
    }

    /// The database's unix socket.
    pub(super) fn socket(&self, port: u16) -> PathBuf {
        self.sockets.join(socket_name(port))
    }

    /// The administrators' unix socket.
    pub(super) fn admin_socket(&self, port: u16) -> PathBuf {
        self.admin.join(socket_name(port))
    }

    /// The file with the administrators' password, in libpq's format. The file exists only if the database's
    /// user is the agent's user.
    pub(super) fn admin_password(&self) -> PathBuf {
        self.admin.join("pgpass")
    }

    /// The folder of a private run.
    pub(super) fn private(&self) -> PathBuf {
        self.sockets.join(PRIVATE)
    }

    pub(super) fn copy_log(&self) -> CopyLog<'_> {
        CopyLog { copy: &self.data, disk: self.log_disk.as_deref(), link: "pg_wal", loose: None }
    }

    /// The WAL of the copy in use.
    pub(super) fn wal(&self) -> PathBuf {
        self.data.join("pg_wal")
    }
}
