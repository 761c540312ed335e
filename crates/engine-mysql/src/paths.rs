//! The paths of all files of one node's database.

use std::path::{Path, PathBuf};

use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::database_paths::DatabasePaths;

/// The name of the socket of a private run.
const PRIVATE_SOCKET: &str = "private.sock";

/// What the names of the binary log's files begin with (`log_bin` in `settings.rs`).
pub(super) const BINLOG_PREFIX: &str = "binlog.";

/// The folders and files below a node's folder.
#[derive(Clone, Debug, derive_more::Deref)]
pub(super) struct MysqlPaths(DatabasePaths);

impl MysqlPaths {
    /// Creates the folders that every operation needs.
    pub(super) fn prepare(dir: &Path, account: &Account) -> Result<Self, EngineError> {
        DatabasePaths::prepare(dir, account, Path::new(PRIVATE_SOCKET)).map(Self)
    }

    /// The database's unix socket.
    pub(super) fn socket(&self) -> PathBuf {
        self.sockets.join("mysqld.sock")
    }

    /// Exists from before a start until the MEMORY tables, which the start has emptied, are placeholders.
    pub(super) fn memory_emptied(&self) -> PathBuf {
        self.run.join("memory-emptied")
    }

    /// The socket of a private run.
    pub(super) fn private_socket(&self) -> PathBuf {
        self.sockets.join(PRIVATE_SOCKET)
    }

    /// The settings of a running database.
    pub(super) fn settings(&self) -> PathBuf {
        self.conf.join("my.cnf")
    }

    /// The file with the agent's credentials, for the database's tools. Only the database's user can read it.
    pub(super) fn credentials(&self) -> PathBuf {
        self.sockets.join("trine.cnf")
    }

    /// The file with the administrators' credentials, for the database's client. Only the database's user can
    /// read it.
    pub(super) fn admin_credentials(&self) -> PathBuf {
        self.admin.join("client.cnf")
    }

    /// The statements that the database runs at each start, before it accepts connections. Only its user can
    /// read the file.
    pub(super) fn init_file(&self) -> PathBuf {
        self.sockets.join("accounts.sql")
    }

    /// The settings that the running database was started with.
    pub(super) fn variables(&self) -> PathBuf {
        self.conf.join("variables.json")
    }

    /// The chosen settings that the running database has got, at its start or later.
    pub(super) fn applied(&self) -> PathBuf {
        self.conf.join("applied.json")
    }

    /// The file that says of which epoch the running database was made the primary.
    pub(super) fn leading(&self) -> PathBuf {
        self.conf.join("leading.json")
    }

    /// The epochs of the copy in use, as its table `trine.epoch` had them last.
    pub(super) fn epochs(&self) -> PathBuf {
        self.conf.join("epochs.json")
    }

    /// The file whose existence says that the log of the copy in use was reset.
    pub(super) fn reset_log(&self) -> PathBuf {
        self.conf.join("log-was-reset")
    }
}

/// trine's own files in a data directory. They are moved together with the directory.
pub(super) mod own {
    /// The statements that create the triggers of a MEMORY table, while this table is filled.
    pub(crate) const TRIGGERS: &str = "trine.triggers";
    /// The link to the logs, if they are on a disk of their own.
    pub(crate) const LOGS: &str = ".trine-log";
    /// The identity of the data.
    pub(crate) const IDENTITY: &str = "trine.id";
    /// The same once more, from the first start on.
    pub(crate) const SPARE_IDENTITY: &str = "trine.id.spare";
    /// How far a new copy reaches, while the database does not know this yet.
    pub(crate) const COPIED_TO: &str = "trine.gtid";
    /// What the last start has found. It is missing while a start is under way.
    pub(crate) const START: &str = "trine.start";
    /// An LSN that InnoDB's redo log has reached on disk.
    pub(crate) const FLUSHED_LSN: &str = "trine.lsn";
    /// After a crash of MariaDB: the first binlog file whose XA transactions are not checked yet.
    pub(crate) const XA_FROM: &str = "trine.xa";
    /// Exists if the data and the binary log do not agree, and says how.
    pub(crate) const DAMAGED: &str = "trine.damaged";
    /// Relay logs that an earlier run of the database had not applied. They stay with the logs.
    pub(crate) const SAVED_RELAY_LOG: &str = ".trine-received";
    /// The same folder while it is being filled.
    pub(crate) const SAVED_RELAY_LOG_NEW: &str = ".trine-received.new";
    /// The end of the binary log, if the last run was a primary's.
    pub(crate) const SAVED_LOG_TAIL: &str = ".trine-tail";
    /// The same folder while it is being filled.
    pub(crate) const SAVED_LOG_TAIL_NEW: &str = ".trine-tail.new";
}
