//! Replicas outside the cluster that acknowledge commits.
//!
//! The database counts every replica that asks for semi-synchronous replication. A commit that only a foreign
//! replica has acknowledged is on no standby. The endpoints keep such replicas from acknowledging. Here the
//! primary's agent finds those that come another way. The agent decides for each connection:
//!
//! | connection of | what the agent does |
//! |---|---|
//! | a standby in the sync rule | nothing |
//! | another standby that wants to acknowledge | prevents it (`acks.rs`); a finding names the standby |
//! | a foreign replica that acknowledges | ends the connection, with an alarm |
//! | a foreign replica that is asynchronous | nothing |
//!
//! The number of replicas that acknowledge is always known. MariaDB names their connections in its log file,
//! and MySQL in the performance schema. If MySQL runs without this schema, or if the line in the log file is
//! lost, nothing tells the foreign replicas apart. Then the agent ends all of their connections. An
//! asynchronous replica connects again and loses nothing.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use mysql_async::Row;
use trine_engine_core::guard::tail;
use trine_engine_core::{EngineError, Finding};

use crate::observe::inspect::LOG_TAIL_BYTES;
use crate::session::{MysqlSession, NO_SUCH_THREAD, REPLICATION, column};
use crate::state::Mysql;

const ACTION: &str = "look for foreign replicas";

/// The database counts a connection a moment before it names the connection. After this time, in seconds, it
/// has named the connection, or it will not.
const NAMING_TIMEOUT_S: i64 = 2;

/// A connection that reads the binary log.
#[derive(Clone, PartialEq, Eq, Debug)]
struct LogReader {
    id: u64,
    user: String,
    host: String,
    /// For how long it has read the log, in seconds.
    seconds: i64,
}

impl LogReader {
    fn read(row: &Row) -> Option<Self> {
        let (id, user, host) = (column(row, 0)?, column(row, 1)?, column(row, 2)?);
        Some(Self { id, user, host, seconds: column(row, 3).unwrap_or(0) })
    }
}

/// Returns the foreign replicas whose connections must end. `named`: the connections that acknowledge, as far
/// as the database names them. `counts_more`: whether the database counts more of them than standbys.
fn to_end(mut foreign: Vec<LogReader>, named: &BTreeSet<u64>, counts_more: bool) -> Vec<LogReader> {
    if foreign.iter().any(|reader| named.contains(&reader.id)) {
        foreign.retain(|reader| named.contains(&reader.id));
        return foreign;
    }
    let is_unnamed = counts_more && foreign.iter().all(|reader| reader.seconds >= NAMING_TIMEOUT_S);
    if is_unnamed { foreign } else { Vec::new() }
}

impl Mysql {
    /// On a primary: ends the connections of foreign replicas that acknowledge.
    pub(crate) async fn end_foreign_acks(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let clients = self.ack_clients(session).await?;
        // A standby that is connected and receives nothing does not count: it would hide a foreign replica.
        if clients <= self.standby_registry.count_received(0, self.clock.now()) {
            return Ok(());
        }
        let asked = format!(
            "select id, user, host, time from {} where command in ('Binlog Dump', 'Binlog Dump GTID')",
            self.info().process_list
        );
        let rows = session.rows(ACTION, &asked).await?;
        // No client can log in as this user: the endpoints refuse it.
        let (own, foreign): (Vec<_>, Vec<_>) =
            rows.iter().filter_map(LogReader::read).partition(|reader| reader.user == REPLICATION);
        if foreign.is_empty() {
            return Ok(());
        }
        // The database may still count a standby that has left the registry.
        let silent = self.standby_registry.threads(false);
        let own = own.iter().filter(|reader| !silent.contains(&reader.id)).count();
        // A standby may have left the database since the first count.
        let counts_more = clients.min(self.ack_clients(session).await?) > own;
        let new = trine_platform::bytes_added(self.log_length(), self.log_mark.load(Ordering::Relaxed));
        // A client can forge lines, so they only choose among the replicas once the count proves a fault.
        let log =
            if counts_more { tail(&self.paths.log, new.min(LOG_TAIL_BYTES)).await } else { String::new() };
        let named = self.config.dialect.acknowledging_connections(session, &log).await?;
        for LogReader { id, user, host, .. } in to_end(foreign, &named, counts_more) {
            session.run_ignoring(ACTION, &format!("kill connection {id}"), NO_SUCH_THREAD).await?;
            tracing::error!(
                %user, %host,
                "ended a connection: a replica outside the cluster may have acknowledged commits"
            );
            self.foreign_acks.lock().add(user, self.clock.now());
        }
        Ok(())
    }

    /// Returns how many connected replicas acknowledge, as the database counts them.
    async fn ack_clients(&self, session: &mut MysqlSession) -> Result<usize, EngineError> {
        Ok(session.status(ACTION, self.info().ack_clients).await?.parse().unwrap_or_default())
    }

    /// The users whose replicas were recently ended.
    fn foreign_users(&self) -> Vec<String> {
        self.foreign_acks.lock().list(self.clock.now())
    }

    /// The alarm about foreign replicas. `None`: there was none recently.
    pub(crate) fn foreign_acks_alarm(&self) -> Option<String> {
        let users = self.foreign_users();
        (!users.is_empty()).then(|| {
            format!(
                "a replica outside the cluster acknowledges commits (user {}). Such connections are ended",
                users.join(", ")
            )
        })
    }

    /// The finding about foreign replicas.
    pub(crate) fn foreign_acks_finding(&self) -> Option<Finding> {
        Finding::warning(
            "a replica outside the cluster acknowledges commits",
            self.foreign_users(),
            "Commits that only this replica has acknowledged are on no standby, and can be lost with the \
             primary.",
            &format!("set {} = OFF on the replica, and restart its replication.", self.info().ack_setting),
        )
    }

    /// The finding about standbys that want to acknowledge, although the sync rule does not name them.
    pub(crate) fn declined_acks_finding(&self) -> Option<Finding> {
        let info = self.info();
        Finding::warning(
            "standbys that want to acknowledge commits, although they are not in the sync rule",
            self.standby_registry.declined().iter().map(ToString::to_string).collect(),
            "Somebody has changed a setting there. Such a standby may not have on disk what it acknowledges. \
             So the primary's agent keeps it from acknowledging.",
            &format!(
                "on these nodes: set global {} = OFF; {}; {}",
                info.ack_setting, info.stop_receiver, info.start_receiver
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(id: u64, seconds: i64) -> LogReader {
        LogReader { id, user: "reports".into(), host: "localhost".into(), seconds }
    }

    fn ended(all: &[LogReader], named: &[u64], counts_more: bool) -> Vec<u64> {
        let named = named.iter().copied().collect();
        to_end(all.to_vec(), &named, counts_more).iter().map(|reader| reader.id).collect()
    }

    #[test]
    fn only_replicas_that_acknowledge_are_ended() {
        let all = [reader(5, 90), reader(8, 60), reader(9, 0)];
        assert_eq!(ended(&all, &[4, 8], true), [8]);
        // A standby that does not acknowledge yet can make the numbers equal.
        assert_eq!(ended(&all, &[5, 9], false), [5, 9]);
        assert!(ended(&all, &[4], false).is_empty(), "they are asynchronous");
    }

    #[test]
    fn without_names_all_are_ended() {
        assert!(ended(&[reader(5, 90), reader(9, 0)], &[], true).is_empty(), "9 may still be named");
        assert_eq!(ended(&[reader(5, 92), reader(9, 2)], &[], true), [5, 9]);
        assert!(ended(&[reader(5, 92), reader(9, 2)], &[], false).is_empty());
    }
}
