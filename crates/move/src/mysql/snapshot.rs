//! Begins a snapshot of the source, and finds its position in the binary log. It takes no lock: MySQL would
//! end a client's transaction in a deadlock with one, and would never grant one on a busy table.
//!
//! MariaDB knows the position. In MySQL, a transaction is prepared in InnoDB, then logged, and then committed
//! in the order of the log. So a snapshot has all of the log before the first transaction that stays prepared
//! while the snapshot begins, and nothing from there on.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::events::{BinlogPosition, Entry, LogFile, log_end, log_end_query};
use super::requirements::replicates;
use super::statement::Purpose;
use crate::error::{MoveInError, MoveResult};
use crate::server::{Row, Session};
use crate::state::Move;

const BEGIN: &str = "rollback; set transaction isolation level repeatable read";
const SNAPSHOT: &str = "start transaction with consistent snapshot";
const STATUS: &str = "show engine innodb status";
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(10);
const ATTEMPTS_TIME: Duration = Duration::from_secs(60);

/// The connections with a prepared transaction, each with the id of the query that commits it.
type Prepared = BTreeMap<u64, u64>;

/// `None`: the list of the transactions is not complete.
fn prepared(status: &str) -> Option<Prepared> {
    let (_, list) = status.split_once("\nLIST OF TRANSACTIONS FOR EACH SESSION:")?;
    let mut all = Prepared::new();
    for transaction in list.split("\n---TRANSACTION ").skip(1) {
        let number =
            |label: &str| transaction.split_once(label)?.1.split([',', ' ', '\n']).next()?.parse().ok();
        // That of XA may have no connection.
        if transaction.lines().next()?.contains("(PREPARED)") && transaction.contains(" thread id ") {
            all.insert(number(" thread id ")?, number(" query id ")?);
        }
    }
    (!status.contains("... truncated...") && list.contains("END OF INNODB MONITOR OUTPUT")).then_some(all)
}

/// Leaves `reader` within the snapshot.
pub(super) async fn begin(
    work: &Move,
    source: &mut Session,
    reader: &mut Session,
) -> MoveResult<BinlogPosition> {
    if source.is_mariadb() {
        let status = |name: &str| {
            format!(
                "(select variable_value from information_schema.session_status \
                 where variable_name = 'binlog_snapshot_{name}')"
            )
        };
        let query = format!("{BEGIN}; {SNAPSHOT}; select {}, {}", status("file"), status("position"));
        return BinlogPosition::of(&reader.row(query).await?);
    }
    // Otherwise only a moment without a commit will do. A replica logs the connections of its primary.
    let is_ordered =
        source.row("select @@binlog_order_commits").await?.is_true(0) && !replicates(source).await?;
    let end = log_end_query(source);
    let attempt = format!("{BEGIN}; {end}; {STATUS}; {SNAPSHOT}; {STATUS}; {end}");
    let mut from = log_end(source).await?.0;
    // The limit must not drop a statement of a session that is used again.
    let mut watcher = work.source.open(None).await?;
    let attempts = async {
        loop {
            sleep(ATTEMPT_INTERVAL).await;
            let Ok([first, before, after, last]) = <[Row; 4]>::try_from(reader.rows(&attempt).await?) else {
                return Err(MoveInError::failed("the source does not say where its binlog ends"));
            };
            let (first, last) = (BinlogPosition::of(&first)?, BinlogPosition::of(&last)?);
            let Some((before, after)) = prepared(&before.text(2)).zip(prepared(&after.text(2))) else {
                continue;
            };
            let mut position = first.clone();
            if !before.is_empty() {
                if !is_ordered || before.iter().any(|(id, query)| after.get(id) != Some(query)) {
                    continue;
                }
                let from = std::mem::replace(&mut from, first.clone());
                let found = first_of(work, &mut watcher, &before, &from).await?;
                let Some(offset) = found.filter(|_| from.file == first.file) else { continue };
                position.offset = offset.min(first.offset);
            }
            if position != first || first == last {
                return Ok(position);
            }
        }
    };
    timeout(ATTEMPTS_TIME, attempts).await.unwrap_or_else(|_| {
        Err(MoveInError::failed(
            "the snapshot needs a moment without commits on the source, and there was none",
        ))
    })
}

/// Waits for the end of these transactions, and returns where the first begins. `None`: not all of them are
/// in this file after `from`.
async fn first_of(
    work: &Move,
    source: &mut Session,
    transactions: &Prepared,
    from: &BinlogPosition,
) -> MoveResult<Option<u64>> {
    let have_ended = |now: Prepared| transactions.iter().all(|(id, query)| now.get(id) != Some(query));
    while !prepared(&source.row(STATUS).await?.text(2)).is_some_and(have_ended) {
        sleep(ATTEMPT_INTERVAL).await;
    }
    let end = log_end(source).await?.0;
    if end.file != from.file {
        return Ok(None);
    }
    let mut file = LogFile::open(&work.source, from).await?;
    let (mut starts, mut start, mut connection) = (BTreeMap::new(), file.offset, 0);
    // The events within a compressed transaction have the offset of its end.
    while start < end.offset
        && let Some(entry) = file.next().await?
    {
        match entry {
            Entry::Statement(statement) => match statement.purpose() {
                Purpose::Begin => connection = statement.connection,
                Purpose::Savepoint => {}
                _ if transactions.contains_key(&statement.connection) => return Ok(None),
                _ => start = file.offset,
            },
            Entry::Commit => {
                // An XID is the id of the transaction's first query, so the last match is the right one.
                if transactions.get(&connection).is_some_and(|query| file.xid <= *query) {
                    starts.insert(connection, start);
                }
                start = file.offset;
            }
            Entry::Nothing => start = file.offset,
            _ => {}
        }
    }
    let is_complete = start >= end.offset && starts.len() == transactions.len();
    Ok(starts.into_values().min().filter(|_| is_complete))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_list_says_what_is_prepared() {
        let status = "TRANSACTIONS\nLIST OF TRANSACTIONS FOR EACH SESSION:\n\
            ---TRANSACTION 7, ACTIVE 0 sec\nMySQL thread id 8, OS thread handle 1, query id 50 localhost a\n\
            select '(PREPARED)'\n\
            ---TRANSACTION 6, ACTIVE (PREPARED) 0 sec\n2 lock struct(s), heap size 1128, 1 row lock(s)\n\
            MySQL thread id 9, OS thread handle 2, query id 49 localhost a waiting for handler commit\n\
            ---TRANSACTION 5, ACTIVE (PREPARED) 90 sec recovered trx\n\
            END OF INNODB MONITOR OUTPUT\n";
        assert_eq!(prepared(status), Some(Prepared::from([(9, 49)])));
        assert_eq!(prepared(&status.replace("select", "... truncated...")), None);
        assert_eq!(prepared(&status.replace("END OF", "")), None);
        assert_eq!(prepared(&status.replace("query id 49", "")), None);
        assert_eq!(prepared(""), None);
    }
}
