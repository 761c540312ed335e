//! What can run out in the database.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_engine_core::EngineError;
use trine_protocol::{Resource, Supply};

use super::measure::pairs;
use crate::diagnose::{SYSTEM_DATABASES, limits as time_limits};
use crate::dialect::Dialect;
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

const ACTION: &str = "report what runs out";

/// Each limit, with the status variable that counts against it.
const LIMITS: [(Resource, &str, &str, &str); 2] = [
    (Resource::Connections, "connections", "Threads_connected", "max_connections"),
    (Resource::Handles, "prepared statements", "Prepared_stmt_count", "max_prepared_stmt_count"),
];

pub(super) async fn limits(session: &mut MysqlSession) -> Result<Vec<Supply>, EngineError> {
    let counters = LIMITS.map(|(_, _, counter, _)| counter).join("', '");
    let status = format!("show global status where variable_name in ('{counters}')");
    let (status, mut all): (BTreeMap<String, u64>, _) = (pairs(session, &status).await?, Vec::new());
    for (resource, name, counter, setting) in LIMITS {
        let limit = session.value(ACTION, &format!("select @@global.{setting}")).await?;
        all.extend(status.get(counter).map(|used| Supply::new(resource, name, *used, limit)));
    }
    Ok(all)
}

impl Mysql {
    /// The sessions of each account that has a limit of its own. A user with several hosts is left out,
    /// because the process list does not say which account a session has.
    pub(super) async fn account_limits(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Vec<Supply>, EngineError> {
        let limits = "select user, max(if(max_user_connections > 0, max_user_connections, \
                      greatest(@@global.max_user_connections, 0))) from mysql.user \
                      group by user having count(*) = 1 and min(max_user_connections) >= 0";
        let (list, listed) = (self.info().process_list, super::activity::LISTED);
        let counts = format!("select user, count(*) from {list} where {listed} group by user");
        let limits: BTreeMap<String, u64> = pairs(session, limits).await?;
        let counts: BTreeMap<String, u64> = pairs(session, &counts).await?;
        let supply = |(user, used): (String, u64)| {
            Supply::of_own_limit(&format!("the account {user}"), used, *limits.get(&user)?)
        };
        Ok(counts.into_iter().filter_map(supply).collect())
    }

    /// The clients that wait for a lock, and their longest wait. A wait in `GET_LOCK` is often meant to last.
    pub(super) async fn long_waits(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<(u64, Duration)>, EngineError> {
        let query = format!(
            "select count(*), max(time) from {} where {} and (state like 'Waiting for % lock' \
             or state = '{}' or id in \
             (select trx_mysql_thread_id from information_schema.innodb_trx where trx_state = 'LOCK WAIT'))",
            self.info().process_list,
            super::activity::LISTED,
            super::activity::FLUSH_WAIT
        );
        let row = session.row(ACTION, &query).await?;
        Ok(row.and_then(|row| column(&row, 0).zip(column(&row, 1).map(Duration::from_secs))))
    }

    pub(crate) async fn fullest_sequence(&self) -> Result<Option<Supply>, EngineError> {
        let mut session = self.new_session().await?;
        session.run(ACTION, &format!("{}, names utf8mb4", time_limits(self.config.dialect))).await?;
        if self.config.dialect == Dialect::MySql {
            // By default, MySQL shows counters that are up to a day old.
            session.run(ACTION, "set session information_schema_stats_expiry = 0").await?;
        }
        // A join of these two views would open each table once for each other one.
        let name = "concat(table_schema, '.', table_name)";
        let users = format!("table_schema not in {SYSTEM_DATABASES}");
        let next = format!("select {name}, auto_increment from information_schema.tables where {users}");
        // A tinyint counts the rows of a small table that is meant to stay small.
        let last = format!(
            "select {name}, ~0 >> (64 - 8 * elt(field(data_type, 'smallint', 'mediumint', 'int', 'bigint'), \
             2, 3, 4, 8) + (column_type not like '%unsigned%')) from information_schema.columns \
             where extra like '%auto_increment%' and {users}"
        );
        let next: BTreeMap<String, u64> = pairs(&mut session, &next).await?;
        let last: BTreeMap<String, u64> = pairs(&mut session, &last).await?;
        session.close().await;
        let supply = |(table, limit): (String, u64)| {
            let name = format!("the AUTO_INCREMENT column of {table}");
            Some(Supply::new(Resource::Sequence, name, next.get(&table)?.saturating_sub(1), limit))
        };
        Ok(last.into_iter().filter_map(supply).max_by_key(Supply::percent))
    }
}
