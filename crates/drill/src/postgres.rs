//! The drill's clients for PostgreSQL.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use tokio_postgres::{Client, Statement};
use trine_platform::error_chain;

use crate::libpq::LibpqHost;
use crate::session::{DrillSession, Host};
use crate::session_error::{DrillSessionError, DrillStatementError};

/// The error code for an existing schema.
const DUPLICATE_SCHEMA: &str = "42P06";

#[async_trait]
impl Host for LibpqHost {
    const LOCATION: (&'static str, &'static str) = ("schema trine_drill", "drop schema trine_drill cascade");

    fn login_timeout(&self) -> Option<Duration> {
        self.login_timeout
    }

    async fn open(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        let tls = self.tls().await.map_err(|e| DrillSessionError::Rejected(e.to_string()))?;
        match self.config.clone().application_name("trine drill").connect(tls).await {
            Ok((client, connection)) => {
                // The client notices when the connection ends.
                tokio::spawn(connection);
                Ok(Box::new(PostgresSession { client, insert: None }))
            }
            Err(e) if e.code().is_some_and(|c| c.code().starts_with("28") || c.code() == "3D000") => {
                Err(DrillSessionError::Rejected(error_chain(&e)))
            }
            Err(e) => Err(DrillSessionError::Refused(error_chain(&e))),
        }
    }
}

struct PostgresSession {
    client: Client,
    insert: Option<Statement>,
}

#[async_trait]
impl DrillSession for PostgresSession {
    async fn create_table(&mut self, label: &str) -> Result<(), DrillStatementError> {
        let sql = format!(
            "create schema trine_drill; comment on schema trine_drill is '{label}'; \
             create table trine_drill.rows (id bigint primary key)"
        );
        match self.client.batch_execute(&sql).await {
            Err(e) if e.code().is_some_and(|c| c.code() == DUPLICATE_SCHEMA) => {
                Err(DrillStatementError::AlreadyExists)
            }
            done => done.map_err(failed),
        }
    }

    async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError> {
        let insert = match self.insert.take() {
            Some(insert) => insert,
            None => self.client.prepare("insert into trine_drill.rows values ($1)").await.map_err(failed)?,
        };
        self.client.execute(&insert, &[&id]).await.map_err(failed)?;
        self.insert = Some(insert);
        Ok(())
    }

    async fn ids(&mut self, last: i64) -> Result<BTreeSet<i64>, DrillStatementError> {
        let sql = "select distinct id from trine_drill.rows where id between 0 and $1";
        let rows = self.client.query(sql, &[&last]).await.map_err(failed)?;
        Ok(rows.iter().filter_map(|r| r.try_get(0).ok()).collect())
    }

    async fn label(&mut self) -> Result<Option<String>, DrillStatementError> {
        let sql =
            "select obj_description(oid, 'pg_namespace') from pg_namespace where nspname = 'trine_drill'";
        let row = self.client.query_opt(sql, &[]).await.map_err(failed)?;
        Ok(row.and_then(|r| r.try_get::<_, Option<String>>(0).ok().flatten()))
    }

    async fn remove_table(&mut self) -> Result<(), DrillStatementError> {
        self.client.batch_execute(LibpqHost::LOCATION.1).await.map_err(failed)
    }
}

fn failed(e: tokio_postgres::Error) -> DrillStatementError {
    DrillStatementError::Failed(error_chain(&e))
}
