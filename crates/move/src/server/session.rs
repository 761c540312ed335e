//! A connection to PostgreSQL, MariaDB or MySQL, and the rows that it returns.

use std::str::FromStr;
use std::sync::Arc;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Value};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::error::{MoveInError, MoveResult};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Row {
    /// In lower case.
    pub(crate) names: Arc<[String]>,
    pub(crate) values: Vec<Option<Vec<u8>>>,
}

impl Row {
    pub(crate) fn bytes(&self, at: usize) -> Option<&[u8]> {
        self.values.get(at)?.as_deref()
    }

    pub(crate) fn named(&self, name: &str) -> Option<&[u8]> {
        self.bytes(self.names.iter().position(|own| own == name)?)
    }

    /// NULL gives an empty text.
    pub(crate) fn text(&self, at: usize) -> String {
        String::from_utf8_lossy(self.bytes(at).unwrap_or_default()).into_owned()
    }

    pub(crate) fn texts<const N: usize>(&self) -> [String; N] {
        std::array::from_fn(|at| self.text(at))
    }

    pub(crate) fn is_true(&self, at: usize) -> bool {
        matches!(self.bytes(at), Some(b"t" | b"1"))
    }

    pub(crate) fn number<T: FromStr>(&self, at: usize) -> MoveResult<T> {
        let name = self.names.get(at).map_or("", String::as_str);
        self.text(at)
            .parse()
            .map_err(|_| MoveInError::failed(format!("the server gives no number for {name}")))
    }
}

pub(crate) enum Driver {
    Postgres(Client),
    MySql(Conn),
}

pub(crate) struct Session {
    pub(crate) driver: Driver,
    pub(crate) dialect: Option<trine_engine_mysql::Dialect>,
    /// What errors call the server.
    pub(crate) place: &'static str,
    /// The server's number for this session.
    pub(crate) id: u64,
    /// Such as 150018, or 80402.
    pub(crate) version: u32,
}

impl Session {
    /// Runs statements, and returns the rows of all of them.
    pub(crate) async fn rows(&mut self, statements: impl AsRef<[u8]>) -> MoveResult<Vec<Row>> {
        Box::pin(self.query(statements.as_ref())).await.map_err(|error| error.at(self.place))
    }

    async fn query(&mut self, statements: &[u8]) -> MoveResult<Vec<Row>> {
        let (mut rows, mut names) = (Vec::new(), Arc::<[String]>::from([]));
        match &mut self.driver {
            Driver::Postgres(client) => {
                for message in client.simple_query(&String::from_utf8_lossy(statements)).await? {
                    if let SimpleQueryMessage::RowDescription(columns) = &message {
                        names = columns.iter().map(|column| column.name().to_owned()).collect();
                    } else if let SimpleQueryMessage::Row(row) = message {
                        let values = (0..row.len()).map(|at| Ok(row.try_get(at)?.map(Vec::from)));
                        rows.push(Row { names: names.clone(), values: values.collect::<MoveResult<_>>()? });
                    }
                }
            }
            Driver::MySql(connection) => {
                let mut result = connection.query_iter(statements).await?;
                while !result.is_empty() {
                    names =
                        result.columns_ref().iter().map(|column| column.name_str().to_lowercase()).collect();
                    while let Some(row) = result.next().await? {
                        let values = row.unwrap_raw().into_iter().map(|value| match value {
                            Some(Value::Bytes(bytes)) => Some(bytes),
                            _ => None,
                        });
                        rows.push(Row { names: names.clone(), values: values.collect() });
                    }
                }
                result.drop_result().await?;
            }
        }
        Ok(rows)
    }

    pub(crate) async fn run(&mut self, statements: impl AsRef<[u8]>) -> MoveResult {
        self.rows(statements).await.map(drop)
    }

    /// The last row.
    pub(crate) async fn row(&mut self, statements: impl AsRef<[u8]>) -> MoveResult<Row> {
        self.rows(statements)
            .await?
            .pop()
            .ok_or_else(|| MoveInError::failed("a row is missing").at(self.place))
    }

    /// The first column.
    pub(crate) async fn texts(&mut self, statements: impl AsRef<[u8]>) -> MoveResult<Vec<String>> {
        Ok(self.rows(statements).await?.iter().map(|row| row.text(0)).collect())
    }

    /// In PostgreSQL: the search path of the clients of this database.
    pub(crate) async fn search_path(&mut self) -> MoveResult<String> {
        Ok(self.row("select reset_val from pg_settings where name = 'search_path'").await?.text(0))
    }

    /// Runs the statements that a query returns. In PostgreSQL, they are one transaction.
    pub(crate) async fn run_generated(&mut self, query: impl AsRef<[u8]>) -> MoveResult {
        let statements = self.texts(query).await?.join(";");
        self.run(statements).await
    }
}
