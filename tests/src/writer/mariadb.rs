//! Clients of MariaDB and MySQL. They insert numbered rows into a table that accepts a number more than once.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Statement};
use tokio::time::timeout;

use super::{Acknowledgement, WriterOptions, WriterSession, limit};
use crate::mariadb;

/// A session with prepared statements.
pub(super) struct MariadbWriter {
    conn: Conn,
    client: usize,
    insert: Statement,
    read: String,
}

impl WriterSession for MariadbWriter {
    async fn prepare(options: &WriterOptions) -> Result<()> {
        let mut conn = mariadb::connect(&options.dsn, Duration::from_secs(5)).await?;
        // The number has no unique key. So an insert that is done twice leaves two rows, and the checks find
        // them.
        let columns = "id bigint primary key auto_increment, writer int not null, number bigint not null, \
                       at timestamp(6) not null default current_timestamp(6), key (number)";
        Ok(conn.query_drop(format!("create table if not exists {} ({columns})", options.table)).await?)
    }

    async fn open(options: &WriterOptions, client: usize) -> Result<Self> {
        let mut conn = mariadb::connect(&options.dsn, limit(options.connect_timeout_ms)).await?;
        let table = &options.table;
        let prepare = async {
            if options.statement_timeout_ms > 0 {
                let seconds = Duration::from_millis(options.statement_timeout_ms).as_secs_f64();
                // MySQL has no time limit for writes.
                conn.query_drop(format!("/*M! set max_statement_time = {seconds} */")).await?;
            }
            anyhow::Ok(conn.prep(format!("insert into {table} (writer, number) values (?, ?)")).await?)
        };
        let insert = timeout(limit(options.answer_timeout_ms), prepare).await??;
        Ok(Self { conn, client, insert, read: format!("select id from {table} order by id desc limit 1") })
    }

    async fn write(&mut self, id: i64) -> Result<Acknowledgement> {
        self.conn.exec_drop(&self.insert, (self.client, id)).await?;
        ensure!(self.conn.affected_rows() == 1, "an insert of {} rows", self.conn.affected_rows());
        Ok(Acknowledgement::default())
    }

    async fn read(&mut self) -> Result<Acknowledgement> {
        let last: Option<u64> = self.conn.query_first(&self.read).await?;
        last.context("the table is empty, and there was a row")?;
        Ok(Acknowledgement::default())
    }

    fn kind(e: &anyhow::Error) -> String {
        mariadb::kind(e)
    }

    fn code(e: &anyhow::Error) -> Option<String> {
        mariadb::code(e).map(|code| code.to_string())
    }
}
