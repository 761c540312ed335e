//! SQLite behind the small HTTP server of its preset. A request contains one statement, and the answer
//! contains its rows. By then, the changes are durable. The length of the list is the key that SQLite itself
//! assigns to the newest row.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;
use trine_drill::UriStream;

use super::{ClientSession, Failure, WorkloadRequest, WorkloadResponse, list_of};
use crate::cluster::Cluster;
use crate::dsn;

/// The longest accepted answer, in bytes. No answer in the tests is as long.
const LONGEST: usize = 64 << 20;

/// A connection that stays open.
pub struct Sqlite {
    stream: BufReader<UriStream>,
    /// The user and the password, in Base64 for the HTTP header.
    login: String,
}

impl Sqlite {
    /// Creates the tables.
    ///
    /// # Errors
    /// The tables can't be created.
    pub fn prepare(cluster: &Cluster, registers: u32) -> Result<()> {
        cluster.as_client(async move |dsn| {
            let mut session = Self::open(&dsn, Duration::from_secs(10)).await?;
            session.rows("create table list (pos integer primary key, value integer not null)").await?;
            session.rows("create table registers (key integer primary key, value integer)").await?;
            for key in 0..registers {
                session.rows(&format!("insert into registers (key) values ({key})")).await?;
            }
            Ok(())
        })
    }

    /// Opens a connection to the first address that accepts and answers one. Each address has the time
    /// `each`.
    ///
    /// # Errors
    /// No address answers in time.
    pub async fn open(dsn: &str, each: Duration) -> Result<Self> {
        dsn::connect_first(dsn, each, Self::connect_one).await
    }

    async fn connect_one(uri: &str) -> Result<Self> {
        let (_, rest) = uri.split_once("://").context("no scheme in the URI")?;
        let (login, _) = rest.rsplit_once('@').context("no login in the URI")?;
        let stream = dsn::stream_to(uri).await?;
        let mut session = Self { stream: BufReader::new(stream), login: BASE64_STANDARD.encode(login) };
        // An endpoint accepts a connection before it knows whether there is a database behind it.
        session.rows("select 1").await?;
        Ok(session)
    }

    /// Returns the current list.
    ///
    /// # Errors
    /// The list can't be read, or has a gap.
    pub async fn list(dsn: &str) -> Result<Vec<u64>> {
        let mut session = Self::open(dsn, Duration::from_secs(10)).await?;
        let rows = timeout(Duration::from_secs(60), session.rows("select pos, value from list order by pos"))
            .await??;
        list_of(rows.iter().map(Vec::as_slice))
    }

    /// Runs one statement, and returns its rows of numbers.
    async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<u64>>>> {
        let head = format!(
            "POST / HTTP/1.1\r\nAuthorization: Basic {}\r\nContent-Length: {}",
            self.login,
            sql.len()
        );
        self.stream.get_mut().write_all(format!("{head}\r\n\r\n{sql}").as_bytes()).await?;
        self.stream.flush().await?;
        let status = self.line().await?;
        let mut length = 0;
        loop {
            let line = self.line().await?;
            if line.is_empty() {
                break;
            }
            if let Some((name, value)) = line.split_once(':')
                && name.eq_ignore_ascii_case("content-length")
            {
                length = value.trim().parse().context("the length of an answer")?;
            }
        }
        ensure!(length <= LONGEST, "an answer of {length} bytes");
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        ensure!(status.contains(" 200 "), "{}", String::from_utf8_lossy(&body));
        let rows: Vec<Vec<Value>> =
            serde_json::from_slice(&body).context("an answer that is not a list of rows")?;
        Ok(rows.iter().map(|row| row.iter().map(Value::as_u64).collect()).collect())
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.stream.read_line(&mut line).await? > 0, "closed");
        Ok(line.trim_end().to_owned())
    }

    async fn execute(&mut self, request: WorkloadRequest) -> Result<WorkloadResponse> {
        let sql = match request {
            WorkloadRequest::Append(value) => {
                format!("insert into list (value) values ({value}) returning pos, null")
            }
            WorkloadRequest::ReadList => "select pos, value from list order by pos desc limit 1".to_owned(),
            WorkloadRequest::Write { key, value } => {
                format!("update registers set value = {value} where key = {key} returning key, null")
            }
            WorkloadRequest::Read(key) => format!("select key, value from registers where key = {key}"),
        };
        let rows = self.rows(&sql).await?;
        let (first, value) = match rows.first().map(Vec::as_slice) {
            Some([Some(first), value]) => (*first, *value),
            // The list is still empty.
            None if request == WorkloadRequest::ReadList => (0, None),
            other => bail!("the row that answers {request:?}: {other:?}"),
        };
        Ok(WorkloadResponse { length: usize::try_from(first)?, value, ..WorkloadResponse::default() })
    }
}

impl ClientSession for Sqlite {
    fn request(&mut self, request: WorkloadRequest) -> BoxFuture<'_, Result<WorkloadResponse, Failure>> {
        Box::pin(async move {
            self.execute(request).await.map_err(|e| {
                let said = e.to_string();
                let connection = e.is::<std::io::Error>() || said == "closed";
                let impossible = said.starts_with("the row that") || said.contains("malformed");
                Failure {
                    impossible,
                    ..Failure::unknown(if connection { "connection".to_owned() } else { said })
                }
            })
        })
    }
}
