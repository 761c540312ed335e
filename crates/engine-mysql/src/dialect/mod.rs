//! The differences between MariaDB and MySQL, as far as they need only a session or plain values.
//!
//! Different names and statements are data ([`DialectInfo`]). Where the two databases behave differently,
//! each has a function of its own. The function in this file then calls the right one, and its comment says
//! what both must do.
//!
//! The engine's state (`state.rs`) uses this module, so this module must not import the state. Methods of the
//! state that differ between the databases are beside their callers, such as in `replication/` and `copy/`.

pub(crate) mod mariadb;
pub(crate) mod mysql;

use std::collections::BTreeSet;

use trine_engine_core::EngineError;
use trine_engine_core::common::password_hash;
use trine_protocol::Epoch;

use super::binaries::RequiredPrograms;
use super::dialect_info::{DataDirectoryFormat, DialectInfo, SettingRules};
use super::log_end::{self, LogEnd};
use super::session::MysqlSession;

pub(crate) use mysql::GtidSet;

/// The first epoch in which anything is written.
const FIRST_EPOCH: Epoch = Epoch(2);

/// The kind of database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// MariaDB 10.11 or later.
    MariaDb,
    /// MySQL 8.0.26 or later.
    MySql,
}

/// The transactions that a standby has, or has been sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum KnownTransactions {
    /// The number of the last transaction.
    MariaDb(u64),
    /// The GTIDs of all transactions.
    MySql(GtidSet),
}

impl KnownTransactions {
    /// Adds the transaction that an event of the log begins, if it begins one. Returns whether the standby
    /// had this transaction already.
    pub(super) fn insert(&mut self, kind: u8, body: &[u8]) -> bool {
        match self {
            Self::MariaDb(last) => mariadb::begun_transaction(kind, body).is_some_and(|number| {
                let known = number <= *last || log_end::epoch_of(number) < FIRST_EPOCH;
                *last = number;
                known
            }),
            Self::MySql(names) => mysql::begun_transaction(kind, body)
                .is_some_and(|(source, number)| !names.insert(&source, number)),
        }
    }
}

impl Dialect {
    /// Returns the statements that create `account` if it is missing, and give it `password`. They contain
    /// only a hash of the password.
    #[must_use]
    pub fn password_statements(self, account: &str, password: &str) -> Vec<String> {
        let method = match self {
            Self::MariaDb => format!("by password '{}'", password_hash::native(password)),
            Self::MySql => {
                format!("with caching_sha2_password as '{}'", password_hash::caching_sha2(password))
            }
        };
        let create = format!("create user if not exists {account} identified {method}");
        let alter = format!("alter user {account} identified {method}");
        let discard = (self == Self::MySql).then(|| format!("alter user {account} discard old password"));
        self.allowing_hashes([create, alter].into_iter().chain(discard).collect())
    }

    /// If a plugin validates passwords, MariaDB refuses each hash in its strict mode.
    pub(crate) fn allowing_hashes(self, mut statements: Vec<String>) -> Vec<String> {
        if self == Self::MariaDb {
            let lift = "set @strict = @@strict_password_validation, global strict_password_validation = 0";
            statements.insert(0, lift.into());
            statements.push("set global strict_password_validation = @strict".into());
        }
        statements
    }

    pub(super) const fn info(self) -> &'static DialectInfo {
        match self {
            Self::MariaDb => &mariadb::DIALECT_INFO,
            Self::MySql => &mysql::DIALECT_INFO,
        }
    }

    pub(super) const fn settings(self) -> &'static SettingRules {
        match self {
            Self::MariaDb => &mariadb::SETTING_RULES,
            Self::MySql => &mysql::SETTING_RULES,
        }
    }

    pub(super) const fn data_directory_format(self) -> &'static DataDirectoryFormat {
        match self {
            Self::MariaDb => &mariadb::DATA_DIRECTORY,
            Self::MySql => &mysql::DATA_DIRECTORY,
        }
    }

    /// The newest series that the tests run.
    #[must_use]
    pub const fn newest_known(self) -> trine_engine_core::NewestKnown {
        self.programs().newest
    }

    pub(super) const fn programs(self) -> &'static RequiredPrograms {
        match self {
            Self::MariaDb => &mariadb::PROGRAMS,
            Self::MySql => &mysql::PROGRAMS,
        }
    }

    /// Returns the end of the log: the last transaction that was applied or written.
    pub(super) async fn log_end(self, session: &mut MysqlSession) -> Result<LogEnd, EngineError> {
        match self {
            Self::MariaDb => {
                let (applied, written) = mariadb::log_ends(session).await?;
                Ok(applied.furthest(written))
            }
            Self::MySql => Ok(mysql::executed(session).await?.log_end()),
        }
    }

    /// On a standby: returns the last transaction that is committed, and so is on disk and can be read, and
    /// the [end of the log](Self::log_end). MariaDB's binary log counts a transaction before it is written.
    pub(super) async fn standby_ends(self, session: &mut MysqlSession) -> Result<(u64, u64), EngineError> {
        match self {
            Self::MariaDb => {
                let (applied, written) = mariadb::log_ends(session).await?;
                Ok((applied.number, applied.number.max(written.number)))
            }
            Self::MySql => self.log_end(session).await.map(|end| (end.number, end.number)),
        }
    }

    /// On a primary: returns the end up to which a reader must see the log, so that it sees everything that a
    /// standby at `place` may have. [`readable_end`](Self::readable_end) returns ends of the same form.
    ///
    /// MariaDB: the file and the offset where the log ends, including commits that wait for the standbys.
    /// MySQL: 0 and `place`.
    pub(super) async fn required_end(
        self,
        session: &mut MysqlSession,
        place: u64,
    ) -> Result<(u64, u64), EngineError> {
        match self {
            Self::MariaDb => mariadb::file_end(session).await,
            Self::MySql => Ok((0, place)),
        }
    }

    /// On a primary: returns the connections of replicas that acknowledge, as far as the database names them.
    /// `log`: the end of the database's log file.
    pub(super) async fn acknowledging_connections(
        self,
        session: &mut MysqlSession,
        log: &str,
    ) -> Result<BTreeSet<u64>, EngineError> {
        match self {
            Self::MariaDb => Ok(mariadb::acknowledging_connections(log)),
            Self::MySql => mysql::acknowledging_connections(session).await,
        }
    }

    /// On a primary: returns the end of the part of the log that readers see. They do not see commits that
    /// still wait for the standbys.
    pub(super) async fn readable_end(self, session: &mut MysqlSession) -> Result<(u64, u64), EngineError> {
        match self {
            Self::MariaDb => mariadb::committed_end(session).await,
            Self::MySql => Ok((0, self.log_end(session).await?.number)),
        }
    }
}
