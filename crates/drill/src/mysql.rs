//! The drill's clients for MariaDB and MySQL.

use std::collections::BTreeSet;

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use trine_platform::error_chain;

use crate::session::{DrillSession, Host};
use crate::session_error::{DrillSessionError, DrillStatementError};
use crate::tls::UriTls;

/// The error code for an existing table (`ER_TABLE_EXISTS_ERROR`).
const TABLE_EXISTS: u16 = 1050;
/// The error codes for a wrong user or password, for a missing right to the database, and for a missing
/// database.
const REJECTED: [u16; 3] = [1045, 1044, 1049];

/// The options for connecting to one address.
#[derive(Debug)]
pub(crate) struct MysqlHost(Opts, UriTls);

/// Reads a list of URIs, separated by commas or spaces. Each URI names one address.
pub(crate) fn hosts(uris: &str) -> Result<Vec<MysqlHost>, DrillSessionError> {
    let of_each = uris.split([',', ' ']).map(str::trim).filter(|u| !u.is_empty()).map(|uri| {
        let (uri, tls) = UriTls::take_from(uri).map_err(|e| DrillSessionError::Uri(e.to_string()))?;
        let opts = Opts::from_url(&uri).map_err(|e| {
            DrillSessionError::Uri(format!(
                "{}: use mysql://user:password@host:port/database",
                error_chain(&e)
            ))
        })?;
        if opts.db_name().is_none() {
            return Err(DrillSessionError::Uri(
                "it names no database: use mysql://user:password@host:port/database".to_owned(),
            ));
        }
        // The driver's options take an IPv6 address without the brackets that the URI has.
        let host = opts.ip_or_hostname().trim_matches(['[', ']']).to_owned();
        let opts = OptsBuilder::from_opts(opts).ip_or_hostname(host);
        // Otherwise, the driver asks a server on the same machine for its Unix socket and reconnects through
        // it, which bypasses the endpoint.
        let opts = opts.prefer_socket(false).tcp_nodelay(true);
        // With these values, the driver need not ask the server for them first.
        Ok(MysqlHost(opts.max_allowed_packet(Some(16 << 20)).wait_timeout(Some(28800)).into(), tls))
    });
    of_each.collect()
}

#[async_trait]
impl Host for MysqlHost {
    /// Only a table, because a user with access to one database can't create another.
    const LOCATION: (&'static str, &'static str) = ("table trine_drill", "drop table trine_drill");

    async fn open(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        match self.1.connect_mysql(self.0.clone()).await {
            Ok(conn) => Ok(Box::new(MysqlSession { conn })),
            Err(Error::Server(e)) if REJECTED.contains(&e.code) => {
                Err(DrillSessionError::Rejected(e.message))
            }
            Err(e) => Err(DrillSessionError::Refused(error_chain(&e))),
        }
    }
}

struct MysqlSession {
    conn: Conn,
}

#[async_trait]
impl DrillSession for MysqlSession {
    async fn create_table(&mut self, label: &str) -> Result<(), DrillStatementError> {
        let sql = format!("create table trine_drill (id bigint primary key) comment '{label}'");
        match self.conn.query_drop(sql).await {
            Err(Error::Server(e)) if e.code == TABLE_EXISTS => Err(DrillStatementError::AlreadyExists),
            done => done.map_err(failed),
        }
    }

    async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError> {
        self.conn.query_drop(format!("insert into trine_drill values ({id})")).await.map_err(failed)
    }

    async fn ids(&mut self, last: i64) -> Result<BTreeSet<i64>, DrillStatementError> {
        let sql = format!("select distinct id from trine_drill where id between 0 and {last}");
        let ids: Vec<i64> = self.conn.query(sql).await.map_err(failed)?;
        Ok(ids.into_iter().collect())
    }

    async fn label(&mut self) -> Result<Option<String>, DrillStatementError> {
        let sql = "select table_comment from information_schema.tables \
                   where table_schema = database() and table_name = 'trine_drill'";
        let label: Option<Option<String>> = self.conn.query_first(sql).await.map_err(failed)?;
        Ok(label.flatten())
    }

    async fn remove_table(&mut self) -> Result<(), DrillStatementError> {
        self.conn.query_drop(MysqlHost::LOCATION.1).await.map_err(failed)
    }
}

fn failed(e: Error) -> DrillStatementError {
    DrillStatementError::Failed(error_chain(&e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_uri_is_one_address() {
        let all = hosts("mysql://app:a%2Fb@10.0.0.1:6432/app, mysql://app:x@10.0.0.2:6433/app").unwrap();
        assert_eq!((all.len(), all[1].0.tcp_port(), all[0].0.pass()), (2, 6433, Some("a/b")));
        assert!(!all[0].0.prefer_socket());
        assert_eq!(hosts("mysql://app:x@[fd00::1]:6432/app").unwrap()[0].0.ip_or_hostname(), "fd00::1");
        assert!(hosts("").unwrap().is_empty());
        for wrong in ["postgresql://app@10.0.0.1/app", "nonsense", "mysql://app@10.0.0.1"] {
            assert!(matches!(hosts(wrong), Err(DrillSessionError::Uri(_))), "{wrong}");
        }
    }
}
