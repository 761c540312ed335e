//! PostgreSQL. The list is a table. The length and the last value of the list are one row of another table,
//! and the same statement changes both tables. So the database itself says at which place of the list a value
//! is. A client that reads this row knows how long the list is.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use tokio::time::timeout;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row, Statement};

use super::{ClientSession, Failure, WorkloadRequest, WorkloadResponse, list_of};
use crate::checks;
use crate::cluster::Cluster;
use crate::writer;

const NODE_AND_EPOCH: &str =
    "current_setting('cluster_name'), substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8)";

/// A session with prepared statements.
pub struct Postgres {
    client: Client,
    not_replicated: Arc<AtomicBool>,
    append: Statement,
    read_list: Statement,
    write: Statement,
    read: Statement,
}

impl Postgres {
    /// Creates the tables.
    ///
    /// # Errors
    /// The tables can't be created.
    pub fn prepare(cluster: &Cluster, registers: u32) -> Result<()> {
        let who = "node text not null default current_setting('cluster_name'), \
                   epoch text not null default substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8)";
        let tables = format!(
            "create table torture_list (pos bigint primary key, value bigint not null, {who}, \
             stamp pg_lsn not null default pg_current_wal_insert_lsn()); \
             create table torture_end (length bigint not null, last bigint); \
             insert into torture_end values (0, null); \
             create table torture_registers (key int primary key, value bigint); \
             insert into torture_registers (key) select generate_series(0, {registers} - 1)"
        );
        checks::select(cluster, &cluster.endpoints()?.writer, &tables, Duration::from_secs(20)).map(drop)
    }

    /// Opens a session. Each host has the time `each`.
    ///
    /// # Errors
    /// No host accepts a session.
    pub async fn open(dsn: &str, each: Duration) -> Result<Self> {
        let (client, not_replicated) = writer::connect(dsn, each).await?;
        let append = format!(
            "with grown as (update torture_end set length = length + 1, last = $1 returning length), put as \
             (insert into torture_list (pos, value) select length, $1 from grown) select {NODE_AND_EPOCH}, \
             length from grown"
        );
        let append = client.prepare(&append).await?;
        let read_list =
            client.prepare(&format!("select {NODE_AND_EPOCH}, length, last from torture_end")).await?;
        let write =
            format!("update torture_registers set value = $2 where key = $1 returning {NODE_AND_EPOCH}");
        let write = client.prepare(&write).await?;
        let read = client
            .prepare(&format!("select {NODE_AND_EPOCH}, value from torture_registers where key = $1"))
            .await?;
        Ok(Self { client, not_replicated, append, read_list, write, read })
    }

    /// Returns the current list.
    ///
    /// # Errors
    /// The list can't be read, has a gap, or contains rows of one epoch that two nodes wrote.
    pub async fn list(dsn: &str) -> Result<Vec<u64>> {
        let (client, _) = writer::connect(dsn, Duration::from_secs(10)).await?;
        let double = client
            .query("select epoch from torture_list group by epoch having count(distinct node) > 1", &[])
            .await?;
        anyhow::ensure!(double.is_empty(), "rows of one epoch were written by two nodes: {double:?}");
        let rows = timeout(
            Duration::from_secs(60),
            client.query("select pos, value from torture_list order by pos", &[]),
        );
        let rows = rows.await.context("no answer in time")??;
        let numbers = rows.iter().map(|row| Ok([number(row.try_get(0)?), number(row.try_get(1)?)]));
        let numbers: Vec<_> = numbers.collect::<Result<_>>()?;
        list_of(numbers.iter().map(<[_; 2]>::as_slice))
    }

    async fn query_one(
        &self,
        statement: &Statement,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, Failure> {
        // `query` returns when the server is ready for the next statement. By then, the commit is complete,
        // and not only the row is sent.
        let rows = self.client.query(statement, parameters).await.map_err(|e| failure(&e))?;
        rows.into_iter().next().ok_or_else(|| Failure::unknown("no row"))
    }
}

/// Returns the kind of an error, and whether the database has certainly done nothing.
fn failure(e: &tokio_postgres::Error) -> Failure {
    let Some(code) = e.code() else {
        return Failure::unknown(if e.is_closed() { "closed" } else { "connection" });
    };
    // A read-only session (on a standby), a serialization failure, or a deadlock.
    let refused = matches!(code.code(), "25006" | "40001" | "40P01");
    Failure { refused, ..Failure::unknown(code.code()) }
}

fn number(value: Option<i64>) -> Option<u64> {
    value.and_then(|v| u64::try_from(v).ok())
}

impl ClientSession for Postgres {
    fn request(&mut self, request: WorkloadRequest) -> BoxFuture<'_, Result<WorkloadResponse, Failure>> {
        let signed = |value: u64| i64::try_from(value).unwrap_or_default();
        let key_of = |key: u32| i32::try_from(key).unwrap_or_default();
        Box::pin(async move {
            let row = match request {
                WorkloadRequest::Append(value) => self.query_one(&self.append, &[&signed(value)]).await?,
                WorkloadRequest::ReadList => self.query_one(&self.read_list, &[]).await?,
                WorkloadRequest::Write { key, value } => {
                    self.query_one(&self.write, &[&key_of(key), &signed(value)]).await?
                }
                WorkloadRequest::Read(key) => self.query_one(&self.read, &[&key_of(key)]).await?,
            };
            let node: String = row.get(0);
            let epoch: String = row.get(1);
            let by = (
                node.trim_start_matches('n').parse().unwrap_or(0),
                u64::from_str_radix(&epoch, 16).unwrap_or(0),
            );
            let let_through = self.not_replicated.swap(false, Ordering::SeqCst);
            let mut response = WorkloadResponse { by: Some(by), let_through, ..WorkloadResponse::default() };
            match request {
                WorkloadRequest::Append(_) => {
                    response.length = number(row.get(2)).and_then(|n| n.try_into().ok()).unwrap_or(0)
                }
                WorkloadRequest::ReadList => {
                    response.length = number(row.get(2)).and_then(|n| n.try_into().ok()).unwrap_or(0);
                    response.value = number(row.get(3));
                }
                WorkloadRequest::Write { .. } => {}
                WorkloadRequest::Read(_) => response.value = number(row.get(2)),
            }
            Ok(response)
        })
    }
}
