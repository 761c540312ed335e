//! Clients of PostgreSQL, MariaDB and MySQL that have one connection to an endpoint, and never reconnect.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::join_all;
use mysql_async::prelude::Queryable as _;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_postgres::{AsyncMessage, CancelToken, NoTls, SimpleQueryMessage, Statement};
use trine_tests::mariadb::{self, NodeSession};
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, wait_for, wait_until};

use super::drivers::is_postgres;

pub(crate) const LONG: Duration = Duration::from_secs(90);
pub(crate) const WRITER: u16 = 6432;
pub(crate) const READER: u16 = 6433;

/// An expression that has another value on each node.
pub(crate) fn server_sql(cluster: &Cluster) -> &'static str {
    if is_postgres(cluster) { "current_setting('cluster_name')" } else { "@@global.server_id" }
}

/// The value of [`server_sql`] on a node.
pub(crate) fn server_of(cluster: &Cluster, node: &str) -> Result<String> {
    cluster.parameter(node, if is_postgres(cluster) { "cluster_name" } else { "server_id" })
}

/// The values that a client has got, and the error that has ended it.
#[derive(Default)]
pub(crate) struct Received {
    values: Mutex<Vec<String>>,
    error: Mutex<Option<String>>,
}

impl Received {
    pub(crate) fn error(&self) -> Option<String> {
        self.error.lock().unwrap().clone()
    }

    /// Waits until the values meet a condition, and returns them. Fails as soon as the client has an error.
    pub(crate) fn wait(&self, what: &str, is_it: impl Fn(&[String]) -> bool) -> Result<Vec<String>> {
        wait_until(what, LONG, || Ok(self.error().is_some() || is_it(&self.values.lock().unwrap())))?;
        match self.error() {
            Some(error) => bail!("while waiting for {what}: {error}"),
            None => Ok(self.values.lock().unwrap().clone()),
        }
    }

    /// Waits for the answer to a request that is sent after this call.
    pub(crate) fn wait_more(&self, what: &str) -> Result<Vec<String>> {
        let before = self.values.lock().unwrap().len();
        self.wait(what, |values| values.len() > before + 1)
    }
}

enum Connection {
    Postgres(Box<tokio_postgres::Client>),
    Mysql(mysql_async::Conn),
}

/// What the login has given to a client for cancelling its statements.
#[derive(Clone)]
pub(crate) enum CancelKey {
    Postgres(Box<CancelToken>),
    Mysql(u32),
}

pub(crate) struct Session {
    connection: Connection,
    runtime: Runtime,
    port: u16,
    prepared: Option<Statement>,
    /// What PostgreSQL sends without a request: notifications, and a fatal error.
    pub(crate) unasked: Arc<Received>,
}

impl Session {
    pub(crate) fn open(cluster: &Cluster, node: &str, port: u16) -> Result<Self> {
        Self::open_as(cluster, "app", node, port)
    }

    /// The user must have the password of `app`.
    pub(crate) fn open_as(cluster: &Cluster, user: &str, node: &str, port: u16) -> Result<Self> {
        let (node, scheme) = (cluster.node(node), if is_postgres(cluster) { "postgresql" } else { "mysql" });
        let password = SecretsFile::read(&node.dir)?.app_password;
        let uri = format!("{scheme}://{user}:{password}@{}:{port}/app", node.address);
        Ok(Self { port, ..Self::at(cluster, uri)? })
    }

    /// A session of any server that the cluster's clients reach.
    pub(crate) fn at(cluster: &Cluster, uri: String) -> Result<Self> {
        cluster.client_namespace().enter(move || {
            let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let unasked = Arc::new(Received::default());
            let connection = if mariadb::is_mariadb(&uri) {
                Connection::Mysql(runtime.block_on(mariadb::connect(&uri, LONG))?)
            } else {
                Connection::Postgres(runtime.block_on(connect_postgres(&uri, Arc::clone(&unasked)))?.into())
            };
            Ok(Self { connection, runtime, port: WRITER, prepared: None, unasked })
        })
    }

    /// Opens a session that the reader endpoint of `node` has led to `standby`.
    pub(crate) fn open_reader(cluster: &Cluster, node: &str, standby: &str) -> Result<Self> {
        let server = server_of(cluster, standby)?;
        // The table may not have reached the standby yet.
        let ask = format!("select {} from counter", server_sql(cluster));
        // They stay open, because the endpoint chooses the standby with the fewest sessions.
        let mut elsewhere = Vec::new();
        wait_for(&format!("a reader on {standby} through {node}"), LONG, || {
            let mut session = Self::open(cluster, node, READER)?;
            if session.run(&ask)? == server {
                return Ok(Some(session));
            }
            elsewhere.push(session);
            Ok(None)
        })
    }

    /// Returns the first column of the result, with a line for each row.
    pub(crate) fn run(&mut self, sql: &str) -> Result<String> {
        let column: Vec<_> = self.rows(sql)?.into_iter().filter_map(|row| row.into_iter().next()?).collect();
        Ok(column.join("\n"))
    }

    pub(crate) fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>> {
        let connection = &mut self.connection;
        let rows = async move {
            match connection {
                Connection::Postgres(client) => {
                    Ok(client.simple_query(sql).await?.into_iter().filter_map(fields).collect())
                }
                Connection::Mysql(conn) => mariadb::text_rows(conn, sql).await,
            }
        };
        let answer = self.runtime.block_on(async { timeout(LONG, rows).await });
        answer.map_err(anyhow::Error::from).and_then(|rows| rows).with_context(|| {
            format!("{sql}{}", self.unasked.error().map(|error| format!(" ({error})")).unwrap_or_default())
        })
    }

    /// Returns the text that a query selects. The first call prepares it, so all calls need the same query.
    pub(crate) fn run_prepared(&mut self, sql: &str) -> Result<String> {
        let (connection, prepared) = (&mut self.connection, &mut self.prepared);
        let value = async move {
            let value: String = match connection {
                Connection::Postgres(client) => {
                    let statement = match prepared.clone() {
                        Some(statement) => statement,
                        None => prepared.insert(client.prepare(sql).await?).clone(),
                    };
                    client.query_one(&statement, &[]).await?.try_get(0)?
                }
                // The driver keeps the statement.
                Connection::Mysql(conn) => {
                    conn.exec_first::<String, _, _>(sql, ()).await?.context("no row")?
                }
            };
            anyhow::Ok(value)
        };
        self.runtime.block_on(async { timeout(LONG, value).await })?
    }

    /// Sends all requests at once, and returns the last value. MySQL's driver can only send them in turn.
    pub(crate) fn pipeline(&mut self, requests: &[&str]) -> Result<String> {
        let connection = &mut self.connection;
        let last = async move {
            let mut values: Vec<String> = Vec::new();
            match connection {
                Connection::Postgres(client) => {
                    for answer in join_all(requests.iter().map(|sql| client.simple_query(sql))).await {
                        values.extend(
                            answer?.into_iter().filter_map(|message| fields(message)?.into_iter().next()?),
                        );
                    }
                }
                Connection::Mysql(conn) => {
                    for sql in requests {
                        let mut results = conn.query_iter(*sql).await?;
                        while !results.is_empty() {
                            values.extend(results.collect::<String>().await?);
                        }
                    }
                }
            }
            values.pop().context("no row")
        };
        self.runtime.block_on(async { timeout(LONG, last).await })?
    }

    /// Repeats a statement until it fails, or until the result is dropped.
    pub(crate) fn repeat(mut self, sql: String) -> Arc<Received> {
        let received = Arc::new(Received::default());
        let wanted = Arc::downgrade(&received);
        thread::spawn(move || {
            while let Some(received) = wanted.upgrade().filter(|received| received.error().is_none()) {
                match self.run(&sql) {
                    Ok(value) => received.values.lock().unwrap().push(value),
                    Err(error) => *received.error.lock().unwrap() = Some(format!("{error:#}")),
                }
                thread::sleep(Duration::from_millis(20));
            }
        });
        received
    }

    /// Waits until an idle session of PostgreSQL is ended with these words.
    pub(crate) fn expect_end(&self, words: &str) -> Result<()> {
        let error = wait_for("the end of a session", LONG, || Ok(self.unasked.error()))?;
        ensure!(error.contains(words), "the session has not ended with {words:?}, but with {error}");
        Ok(())
    }

    pub(crate) fn cancel_key(&self) -> CancelKey {
        match &self.connection {
            Connection::Postgres(client) => CancelKey::Postgres(Box::new(client.cancel_token())),
            Connection::Mysql(conn) => CancelKey::Mysql(conn.id()),
        }
    }

    /// Sends a statement, and returns whether it is unanswered after half a second.
    pub(crate) fn is_left_waiting(&mut self, sql: &str) -> bool {
        let answered = async {
            match &mut self.connection {
                Connection::Postgres(client) => drop(client.simple_query(sql).await),
                Connection::Mysql(conn) => drop(mariadb::text_rows(conn, sql).await),
            }
        };
        self.runtime.block_on(async { timeout(Duration::from_millis(500), answered).await }).is_err()
    }

    /// Checks that a single cancel through `node` ends a statement of this session, but not the session.
    pub(crate) fn expect_cancel(&mut self, cluster: &Cluster, node: &str) -> Result<()> {
        let (sleep, words) = sleep_and_cancel_texts(cluster);
        let key = self.cancel_key();
        let port = self.port;
        let answer = thread::scope(|scope| {
            let sleeper = scope.spawn(|| self.run(sleep));
            wait_until("the statement to run", LONG, || Ok(sleeper.is_finished() || has_sleeper(cluster)?))?;
            cancel(cluster, node, port, key)?;
            anyhow::Ok(sleeper.join().expect("the client"))
        })?;
        ensure!(format!("{answer:?}").contains(words), "after a cancel through {node}:{port}: {answer:?}");
        self.run("select 1").map(drop)
    }
}

/// A statement that runs until it is cancelled, and words of its error.
pub(crate) fn sleep_and_cancel_texts(cluster: &Cluster) -> (&'static str, &'static str) {
    if is_postgres(cluster) {
        ("select pg_sleep(600)", "user request")
    } else {
        ("select 1 from counter where sleep(600)", "interrupted")
    }
}

fn fields(message: SimpleQueryMessage) -> Option<Vec<Option<String>>> {
    match message {
        SimpleQueryMessage::Row(row) => Some((0..row.len()).map(|i| row.get(i).map(str::to_owned)).collect()),
        _ => None,
    }
}

async fn connect_postgres(uri: &str, unasked: Arc<Received>) -> Result<tokio_postgres::Client> {
    let host = trine_drill::LibpqHost::all_of(uri)?.remove(0);
    let (client, mut connection) = timeout(LONG, host.config.connect(host.tls().await?)).await??;
    tokio::spawn(async move {
        let end = loop {
            match poll_fn(|cx| connection.poll_message(cx)).await {
                Some(Ok(AsyncMessage::Notification(notification))) => {
                    unasked.values.lock().unwrap().push(notification.payload().to_owned());
                }
                Some(Ok(_)) => {}
                end => break end,
            }
        };
        *unasked.error.lock().unwrap() = Some(format!("{end:?}"));
    });
    Ok(client)
}

pub(crate) fn has_sleeper(cluster: &Cluster) -> Result<bool> {
    for node in cluster.nodes() {
        let sleepers = if is_postgres(cluster) {
            cluster
                .sql(&node.name, "app")?
                .rows("select 1 from pg_stat_activity where wait_event = 'PgSleep'")?
        } else {
            let ask =
                "select 1 from information_schema.processlist where user = 'app' and state = 'User sleep'";
            NodeSession::of(cluster, &node.name)?.rows(ask)?
        };
        if !sleepers.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn cancel(cluster: &Cluster, node: &str, port: u16, key: CancelKey) -> Result<()> {
    match key {
        CancelKey::Postgres(token) => {
            let address = format!("{}:{port}", cluster.node(node).address);
            cluster.client_namespace().block_on(async move || {
                Ok(token.cancel_query_raw(TcpStream::connect(address).await?, NoTls).await?)
            })
        }
        CancelKey::Mysql(id) => {
            Session::open(cluster, node, port)?.run(&format!("kill query {id}")).map(drop)
        }
    }
}
