//! The figures of the database, for the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::FromValue;
use trine_engine_core::guard::blocking;
use trine_engine_core::measurements::short_version;
use trine_engine_core::{CommitTimes, ConnectionCounts, EngineError, Measurements};
use trine_platform::DiskRole;

use crate::dialect::Dialect;
use crate::file_sizes::FileSizes;
use crate::last_measurement::{CommitWaits, MeasuredProcess};
use crate::log_end::count_of;
use crate::session::{MysqlSession, REPLICATION, USER, column};
use crate::state::Mysql;

const ACTION: &str = "report its figures";

const STATUS: &str = "show global status where variable_name in ('Uptime', \
    'Innodb_buffer_pool_read_requests', 'Innodb_buffer_pool_reads')";

const DEADLOCKS: &str = "select `count` from information_schema.innodb_metrics where name = 'lock_deadlocks'";

/// The sessions with an open transaction, and the ages of these transactions in seconds.
const TRANSACTIONS: &str = "select trx_mysql_thread_id, \
    greatest(timestampdiff(second, trx_started, now()), 0) from information_schema.innodb_trx";

impl Mysql {
    /// Measures the database, unless an earlier measurement is still under way.
    pub(crate) async fn measure(this: &Arc<Self>) -> Option<Measurements> {
        let engine = Arc::clone(this);
        let measured = this.measurements.run(&this.threads, |mut known| async move {
            let measured = engine.measure_now(&mut known).await;
            measured
                .inspect_err(|e| tracing::debug!(error = e.chain(), "the database reports no figures"))
                .ok()
        });
        measured.await
    }

    async fn measure_now(&self, known: &mut MeasuredProcess) -> Result<Measurements, EngineError> {
        let process = self.database_pid()?;
        if known.process != process {
            *known = MeasuredProcess { process, ..MeasuredProcess::default() };
        }
        // The connection does not stay open: it could be the last one that is free, and a stop of MySQL would
        // wait for it.
        let mut session = self.new_session().await?;
        session.run(ACTION, session_settings(self.config.dialect)).await?;
        let version: String = session.value(ACTION, "select @@version").await?;
        let max_connections: u64 = session.value(ACTION, "select @@max_connections").await?;
        let status: BTreeMap<String, u64> = pairs(&mut session, STATUS).await?;
        let deadlocks: u64 = session.value(ACTION, DEADLOCKS).await?;
        let clients = format!(
            "select id, command from {} where user not in ('{USER}', '{REPLICATION}', 'system user', \
             'event_scheduler', 'unauthenticated user') and command not like 'Binlog Dump%'",
            self.info().process_list
        );
        let clients: BTreeMap<u64, String> = pairs(&mut session, &clients).await?;
        let transactions: BTreeMap<u64, u64> = pairs(&mut session, TRANSACTIONS).await?;
        let (connections, oldest_transaction) = count_clients(&clients, &transactions);
        let commits = count_of(self.log_end(&mut session).await?.number);
        let (mut supplies, lock_waits) =
            (super::supplies::limits(&mut session).await?, self.long_waits(&mut session).await?);
        // `LOCK TABLES` on the accounts must not hide the other figures.
        supplies.extend(self.account_limits(&mut session).await.unwrap_or_default());
        drop(session);
        let data = self.paths.data.clone();
        let files = blocking(move || FileSizes::read(&data)).await;
        let files = files.map_err(EngineError::io("read the sizes of the files in", &self.paths.data))?;
        let (size, log_size) = (files.data, files.log());
        let of = |name: &str| status.get(name).copied();
        if known.started_at.is_none() {
            let age = of("Uptime").map(Duration::from_secs);
            known.started_at = age.map(|age| self.clock.wall().saturating_sub(age));
        }
        let (reads, misses) = (of("Innodb_buffer_pool_read_requests"), of("Innodb_buffer_pool_reads"));
        Ok(Measurements {
            version: Some(short_version(&version).to_owned()),
            started_at: known.started_at,
            connections: Some(connections),
            max_connections: Some(max_connections),
            size: Some(size),
            log_size: Some(log_size),
            log_written: Some(known.written.update(files.binlogs)),
            oldest_transaction: Some(oldest_transaction),
            commits: Some(commits),
            deadlocks: Some(deadlocks),
            cache_hits: reads.zip(misses).map(|(reads, misses)| reads.saturating_sub(misses)),
            cache_misses: misses,
            supplies,
            space: vec![
                (DiskRole::Data, "data".to_owned(), size.saturating_sub(files.temporary)),
                (DiskRole::Data, "temporary tables".to_owned(), files.temporary),
                (DiskRole::Log, "binlogs".to_owned(), log_size - files.received),
                (DiskRole::Log, "relay logs".to_owned(), files.received),
            ],
            lock_waits,
            ..Measurements::default()
        })
    }

    /// Returns the time of a flush, and the average wait of the commits since the last call.
    pub(crate) async fn commit_times(this: &Arc<Self>) -> Option<CommitTimes> {
        this.leading()?;
        let engine = Arc::clone(this);
        let measured = this.commit_waits.run(&this.threads, |mut last| async move {
            // The connection does not stay open, for the same reasons as that of `measure`.
            let mut session = engine.new_session().await.ok()?;
            let read = engine.read_commit_waits(&mut session).await;
            let waits = read
                .inspect_err(|e| tracing::debug!(error = e.chain(), "the time of a commit is not known"))
                .ok()?;
            let replication = waits.average_since(std::mem::replace(&mut *last, waits));
            let local = engine.time_write(session).await.ok();
            local.or(replication).map(|_| CommitTimes { local, replication: replication.unwrap_or_default() })
        });
        let so_far = |local| CommitTimes { local: Some(local), replication: Duration::ZERO };
        measured.await.or_else(|| this.flush_time_so_far().map(so_far))
    }

    async fn read_commit_waits(&self, session: &mut MysqlSession) -> Result<CommitWaits, EngineError> {
        const ACTION: &str = "report how long its commits wait";
        let process = self.database_pid()?;
        let [count, micros] = self.info().ack_waits;
        let count = session.status(ACTION, count).await?;
        let micros = session.status(ACTION, micros).await?;
        let number =
            |text: String| text.parse::<u64>().map_err(|_| EngineError::Unreadable { action: ACTION });
        Ok(CommitWaits { process, count: number(count)?, micros: number(micros)? })
    }
}

/// Returns the statement that limits the time of the session's other statements. The start of a transaction
/// is in the time zone of the system, and so `now()` must be, too.
const fn session_settings(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::MariaDb => "set session max_statement_time = 1, lock_wait_timeout = 1, time_zone = 'SYSTEM'",
        Dialect::MySql => {
            "set session max_execution_time = 1000, lock_wait_timeout = 1, time_zone = 'SYSTEM'"
        }
    }
}

/// Runs a query and returns its first two columns.
pub(super) async fn pairs<K, V>(
    session: &mut MysqlSession,
    statement: &str,
) -> Result<BTreeMap<K, V>, EngineError>
where
    K: FromValue + Ord,
    V: FromValue,
{
    let rows = session.rows(ACTION, statement).await?;
    Ok(rows.iter().filter_map(|row| Some((column(row, 0)?, column(row, 1)?))).collect())
}

/// Counts the clients by what they do, and returns the age of their oldest transaction. `clients` has the
/// command of each session, and `transactions` the age of the session's transaction in seconds.
fn count_clients(
    clients: &BTreeMap<u64, String>,
    transactions: &BTreeMap<u64, u64>,
) -> (ConnectionCounts, Duration) {
    let (mut counts, mut oldest) = (ConnectionCounts::default(), 0);
    for (session, command) in clients {
        let age = transactions.get(session).copied();
        oldest = oldest.max(age.unwrap_or(0));
        match (command.as_str(), age) {
            ("Sleep", None) => counts.idle += 1,
            ("Sleep", Some(_)) => counts.idle_in_transaction += 1,
            _ => counts.active += 1,
        }
    }
    (counts, Duration::from_secs(oldest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_counted_by_what_they_do() {
        let clients = [(1, "Sleep"), (2, "Sleep"), (3, "Query"), (4, "Execute"), (5, "Sleep")];
        let clients = BTreeMap::from(clients.map(|(session, command)| (session, command.to_owned())));
        // The last transaction belongs to the applier.
        let transactions = BTreeMap::from([(2, 7), (3, 9), (100, 1000)]);
        let expected = ConnectionCounts { active: 2, idle: 2, idle_in_transaction: 1 };
        assert_eq!(count_clients(&clients, &transactions), (expected, Duration::from_secs(9)));
        assert_eq!(count_clients(&BTreeMap::new(), &transactions).1, Duration::ZERO);
    }
}
