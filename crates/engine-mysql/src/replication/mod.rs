//! What the database itself does to follow a primary, and to complete its log with what it had received
//! before a start.
//!
//! | file | what |
//! |---|---|
//! | `mariadb.rs`, `mysql.rs` | following a primary, on each of the two databases |
//! | `relay_log.rs` | MariaDB: relay logs that the database would delete when it starts |
//! | `relay_end.rs` | MySQL: the end of the relay log, which the database would cut off when it starts |
//! | `log_cut.rs` | cuts the unfinished end off a log, and keeps it |
//! | `log_tail.rs` | MariaDB: the end of a lost primary's log, which perhaps nobody has acknowledged |
//! | `xa_recovery.rs` | MariaDB: XA statements that the binlog has, and that a crash has kept from InnoDB |
//! | `saved_channel.rs` | the channels that apply what is missing, and the log from the store |

mod log_cut;
mod log_tail;
mod mariadb;
mod mysql;
mod relay_end;
mod relay_log;
mod saved_channel;
mod xa_recovery;

use std::net::SocketAddr;
use std::ops::Range;

pub(super) use self::log_tail::binlogs_in;
pub(super) use self::saved_channel::{FETCHED_CHANNEL, serial_applier};
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::{EngineError, ReplayFault};

use super::dialect::mariadb::last_in_list;
use super::dialect::mysql::executed;
use super::dialect::{Dialect, GtidSet};
use super::log_end::LogEnd;
use super::session::{MysqlSession, column};
use super::state::Mysql;

/// The state of a standby's receiver and applier, as the database reports it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ReplicationStatus {
    /// The state of the receiver: `Yes`, `No`, `Connecting`, …
    pub(super) receiver: String,
    /// Whether the applier runs.
    pub(super) applies: bool,
    /// The last transaction that was received completely.
    pub(super) received: LogEnd,
    pub(super) receiver_error: Option<String>,
    pub(super) applier_error: Option<String>,
    /// The code of that error.
    pub(super) applier_code: u16,
    /// How far the standby is behind the primary, in seconds.
    pub(super) behind: Option<u64>,
}

/// An applier takes its settings from the server when it starts. It must accept each table that a client has
/// created without this setting, which the log does not have.
pub(super) const LENIENT_APPLIER: &str = "set global innodb_strict_mode = OFF";

/// The errors of an applier that has met other rows than the primary had: a key exists already (1022, 1062,
/// 1586), a row is missing (1032), or a foreign key finds other rows (1451, 1452).
const OTHER_ROWS: [u16; 6] = [1022, 1032, 1062, 1451, 1452, 1586];

impl Mysql {
    /// Notes that the applier has stopped with the error `code`, at the first transaction of `log`.
    pub(super) fn set_replay_fault(&self, log: Range<u64>, code: u16, text: String) {
        let fault = ReplayFault::new(log, [(self.config.me.clone(), text)].into());
        self.running().replay_fault = Some(ReplayFault { rows_differ: OTHER_ROWS.contains(&code), ..fault });
    }

    /// Notes the error of an applier that has stopped. Until it has, it may still complete transactions.
    pub(super) async fn note_applier_error(
        &self,
        session: &mut MysqlSession,
        status: &ReplicationStatus,
    ) -> Result<(), EngineError> {
        let Some(text) = status.applier_error.clone().filter(|_| !status.applies) else { return Ok(()) };
        let last = self.log_end(session).await?.number;
        // If somebody has written to this copy, the log is not at fault.
        if last < status.received.number && self.divergence(session).await?.is_none() {
            self.set_replay_fault(last..status.received.number, status.applier_code, text);
        }
        Ok(())
    }

    /// Runs a statement that starts the applier.
    pub(super) async fn start_applier(
        &self,
        session: &mut MysqlSession,
        action: &'static str,
        statement: &str,
    ) -> Result<(), EngineError> {
        session.run(action, LENIENT_APPLIER).await?;
        session.run(action, statement).await
    }

    /// Makes the database take the log from `address` from now on. Before the call, the receiver must be
    /// stopped, and everything received must be applied.
    pub(super) async fn start_following(
        &self,
        session: &mut MysqlSession,
        address: SocketAddr,
    ) -> Result<(), EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => self.mariadb_start_following(session, address).await,
            Dialect::MySql => self.mysql_start_following(session, address).await,
        }
    }

    /// Makes the database follow nobody. Before the call, everything received must be applied.
    pub(super) async fn stop_following(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => self.mariadb_stop_following(session).await,
            Dialect::MySql => self.mysql_stop_following(session).await,
        }
    }

    /// Returns the state of replication. `None`: the database is not set up to follow anybody.
    pub(super) async fn replication_status(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<ReplicationStatus>, EngineError> {
        const ACTION: &str = "report its replication status";
        let unreadable = || EngineError::Unreadable { action: ACTION };
        let Some(row) = session.row(ACTION, self.info().replication_status).await? else { return Ok(None) };
        let text = |name: &str| column::<String>(&row, name).filter(|t| !t.is_empty());
        let [receiver, applier, received, behind] = self.info().replication_status_columns;
        let received = text(received).unwrap_or_default();
        let received = match self.config.dialect {
            Dialect::MariaDb => last_in_list(&received),
            // The column has only what was received since the database follows this upstream.
            Dialect::MySql => match GtidSet::parse(&received) {
                Ok(received) => Ok(executed(session).await?.union(&received).log_end()),
                Err(why) => Err(why),
            },
        };
        let applier_error = match text("Last_SQL_Error") {
            Some(said) => Some(self.applier_error(session, said).await),
            None => None,
        };
        let (worker_code, applier_error) = applier_error.unzip();
        Ok(Some(ReplicationStatus {
            receiver: text(receiver).ok_or_else(unreadable)?,
            applies: text(applier).is_some_and(|r| r == "Yes"),
            received: received.map_err(|_| unreadable())?,
            receiver_error: text("Last_IO_Error"),
            applier_error,
            applier_code: worker_code.flatten().or(column(&row, "Last_SQL_Errno")).unwrap_or(0),
            behind: column(&row, behind),
        }))
    }

    /// Returns why the applier has stopped, after the error code of MySQL's worker. `said` is
    /// `Last_SQL_Error`, where MySQL only names the worker.
    pub(super) async fn applier_error(
        &self,
        session: &mut MysqlSession,
        said: String,
    ) -> (Option<u16>, String) {
        const OF_WORKER: &str = "select last_error_message, last_error_number \
            from performance_schema.replication_applier_status_by_worker \
            where last_error_number <> 0 order by last_error_timestamp";
        let row = match self.config.dialect {
            Dialect::MariaDb => None,
            Dialect::MySql => session.row("report its applier's error", OF_WORKER).await.ok().flatten(),
        };
        let code = row.as_ref().and_then(|row| column(row, 1));
        (code, without_values(&row.and_then(|row| column(&row, 0)).unwrap_or(said)))
    }
}
