//! Clients of PostgreSQL.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::timeout;
use tokio_postgres::types::ToSql;
use tokio_postgres::{AsyncMessage, Client, Statement};
use trine_drill::LibpqHost;

use super::{Acknowledgement, WriterOptions, WriterSession, limit};
use crate::dsn::AS_PRINTED;

/// Returns the statement that creates a writer's table. The primary itself fills in the node and the epoch,
/// so each row says which node wrote it.
fn table_sql(table: &str) -> String {
    format!(
        "create table if not exists {table} (id bigint primary key, client int not null, at timestamptz not \
         null default clock_timestamp(), node text not null default current_setting('cluster_name'), epoch \
         text not null default substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))"
    )
}

/// A session with prepared statements, and a flag for the warning that a commit was not replicated.
pub(super) struct PostgresWriter {
    client: Client,
    number: i32,
    insert: Statement,
    read: Option<Statement>,
    not_replicated: Arc<AtomicBool>,
}

/// PostgreSQL's warning when it stops waiting for a standby and answers OK anyway. The text is the same in
/// every version since 9.1.
const NOT_REPLICATED: &str = "canceling wait for synchronous replication";

/// Connects to the first host that accepts a session, as libpq does. `each` replaces the URI's time limit for
/// a login, unless it is [`AS_PRINTED`]. The returned flag becomes true when the server sends a warning that
/// makes an OK worthless.
///
/// # Errors
/// No host of the DSN accepts a session. Returns the error of the last host.
pub async fn connect(dsn: &str, each: Duration) -> Result<(Client, Arc<AtomicBool>)> {
    let mut last = anyhow::anyhow!("the DSN names no host");
    for host in LibpqHost::all_of(dsn)? {
        let each = host.login_timeout.filter(|_| each == AS_PRINTED).unwrap_or(each);
        let (client, mut connection) = match timeout(each, host.config.connect(host.tls().await?)).await {
            Ok(Ok(session)) => session,
            Ok(Err(e)) => {
                last = e.into();
                continue;
            }
            Err(e) => {
                last = e.into();
                continue;
            }
        };
        let warned = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&warned);
        tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(n) = message
                    && n.message().contains(NOT_REPLICATED)
                {
                    flag.store(true, Ordering::SeqCst);
                }
            }
        });
        return Ok((client, warned));
    }
    Err(last)
}

fn epoch_of(timeline: &str) -> u64 {
    u64::from_str_radix(timeline, 16).unwrap_or(0)
}

impl PostgresWriter {
    /// Runs a statement that returns (node, epoch).
    async fn request(
        &self,
        statement: &Statement,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Acknowledgement> {
        // `query` returns when the server is ready for the next statement. By then, the commit is complete,
        // and not only the row is sent.
        let rows = self.client.query(statement, parameters).await?;
        let row = rows.first().context("no row came back")?;
        let not_replicated = self.not_replicated.swap(false, Ordering::SeqCst);
        Ok(Acknowledgement { node: row.try_get(0)?, epoch: epoch_of(row.try_get(1)?), not_replicated })
    }
}

impl WriterSession for PostgresWriter {
    async fn prepare(options: &WriterOptions) -> Result<()> {
        let (client, _) = connect(&options.dsn, Duration::from_secs(5)).await?;
        Ok(client.batch_execute(&table_sql(&options.table)).await?)
    }

    async fn open(options: &WriterOptions, client: usize) -> Result<Self> {
        let number = i32::try_from(client)?;
        let (client, not_replicated) = connect(&options.dsn, limit(options.connect_timeout_ms)).await?;
        let table = &options.table;
        let prepare = async {
            let mut settings = format!("set statement_timeout = {}", options.statement_timeout_ms);
            if let Some(level) = &options.synchronous_commit {
                settings.push_str(&format!("; set synchronous_commit = {level}"));
            }
            client.batch_execute(&settings).await?;
            let insert = format!("insert into {table} (id, client) values ($1, $2) returning node, epoch");
            let insert = client.prepare(&insert).await?;
            let read = "select current_setting('cluster_name'), \
                substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8)";
            let read = if options.reads { Some(client.prepare(read).await?) } else { None };
            anyhow::Ok((insert, read))
        };
        let (insert, read) = timeout(limit(options.answer_timeout_ms), prepare).await??;
        Ok(Self { client, number, insert, read, not_replicated })
    }

    async fn write(&mut self, id: i64) -> Result<Acknowledgement> {
        self.request(&self.insert, &[&id, &self.number]).await
    }

    async fn read(&mut self) -> Result<Acknowledgement> {
        self.request(self.read.as_ref().context("it was not said that it will read")?, &[]).await
    }

    fn kind(e: &anyhow::Error) -> String {
        match e.downcast_ref::<tokio_postgres::Error>() {
            Some(e) => match e.code() {
                Some(code) => code.code().to_owned(),
                None if e.is_closed() => "closed".into(),
                None => "connection".into(),
            },
            None => "timeout".into(),
        }
    }

    fn code(e: &anyhow::Error) -> Option<String> {
        e.downcast_ref::<tokio_postgres::Error>().and_then(|e| e.code()).map(|c| c.code().to_owned())
    }
}
