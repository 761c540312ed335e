//! Reads from a replica, and compares what the sessions saw with the acknowledgements of a writer.

use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::redis::{self, RedisReply, RedisSession};
use crate::wait::{now_ns, seconds_between};
use crate::{Cluster, WriterReport, mariadb, writer};

/// The limit only ends a read that hangs.
const WITHIN: Duration = Duration::from_secs(30);

/// Counts the rows of a writer's table, in a new session.
///
/// # Errors
/// The session or the query is refused.
pub fn count_rows(cluster: &Cluster, uri: &str, table: &str) -> Result<usize> {
    let (uri, table) = (uri.to_owned(), table.to_owned());
    let count = async move {
        let query = format!("select count(*) from {table}");
        let count: i64 = if redis::is_redis(&uri) {
            match RedisSession::connect(&uri, WITHIN).await?.request(&["HLEN", &table]).await? {
                RedisReply::Integer(count) => count,
                other => bail!("HLEN has answered {other:?}"),
            }
        } else if mariadb::is_mariadb(&uri) {
            mariadb::rows(&mut mariadb::connect(&uri, WITHIN).await?, &query).await?[0]
        } else {
            writer::connect(&uri, WITHIN).await?.0.query_one(&query, &[]).await?.get(0)
        };
        Ok(usize::try_from(count)?)
    };
    cluster.client_namespace().block_on(async move || tokio::time::timeout(WITHIN, count).await?)
}

/// What one session after the other has seen of a table that only grows.
#[derive(Debug, Default)]
pub struct ReplicaReads {
    /// When each session began, in nanoseconds since boot, and the number of rows that it saw.
    served: Vec<(u64, usize)>,
    /// The errors of the other sessions.
    pub refusals: Vec<String>,
}

impl ReplicaReads {
    /// Reads in a new session.
    ///
    /// # Errors
    /// The session has seen fewer rows than an earlier one.
    pub fn read(&mut self, cluster: &Cluster, uri: &str, table: &str) -> Result<()> {
        let (began_ns, before) = (now_ns(), self.served.last().map_or(0, |(_, rows)| *rows));
        match count_rows(cluster, uri, table) {
            Ok(rows) => {
                ensure!(rows >= before, "the replica had {before} rows, and now has {rows}");
                self.served.push((began_ns, rows));
            }
            Err(error) => self.refusals.push(format!("{error:#}")),
        }
        Ok(())
    }

    /// For each session that was served: for how long the oldest commit that it did not see had been
    /// acknowledged, in seconds. The writer must have had one client.
    #[must_use]
    pub fn ages(&self, report: &WriterReport) -> Vec<f64> {
        let age = |&(began_ns, rows): &(u64, usize)| {
            report.acks.get(rows).map_or(0.0, |missing| seconds_between(missing.acked_ns, began_ns))
        };
        self.served.iter().map(age).collect()
    }
}
