//! MariaDB and MySQL for the tests: a client of their endpoints, and a superuser's session in one node's
//! database that uses no endpoint.

pub mod copies;
mod session;
mod standalone;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, Error, Opts, OptsBuilder, Row, from_value_opt};
use trine_drill::UriTls;

pub use session::NodeSession;
pub use standalone::{StandaloneServer, mysql_version, version};

use crate::cluster::{mysql_folder, trine_binary};
use crate::dsn;
use crate::namespace::{on_path, run};

/// The schemas that do not belong to users: the server's own schemas, and the agents' schema.
const OWN_SCHEMAS: &str = "('trine', 'mysql', 'information_schema', 'performance_schema', 'sys')";

/// Whether `dsn` is a DSN of MariaDB or MySQL: one URI, or several URIs with commas in between.
#[must_use]
pub fn is_mariadb(dsn: &str) -> bool {
    dsn.starts_with("mysql://")
}

/// Checks that this machine and the program under test can run MariaDB with its own replication.
///
/// # Errors
/// Something is missing. The error says what.
pub fn check_mariadb() -> Result<()> {
    ensure!(on_path("mariadbd"), "there is no MariaDB here (package mariadb-server)");
    let help = run(Command::new(trine_binary()?).args(["local", "up", "--help"]))?;
    ensure!(help.contains("mariadb"), "this trine has no engine for MariaDB's own replication");
    Ok(())
}

/// Checks that this machine can run MySQL.
///
/// # Errors
/// MySQL is missing.
pub fn check_mysql() -> Result<()> {
    let server = mysql_folder().join("bin/mysqld");
    ensure!(server.is_file(), "there is no MySQL here ({}): scripts/install.sh mysql", server.display());
    Ok(())
}

/// Sets the options that all clients use.
fn settings(opts: Opts) -> OptsBuilder {
    // The builder does not take the brackets of an IPv6 address.
    let host = opts.ip_or_hostname().trim_matches(['[', ']']).to_owned();
    let builder = OptsBuilder::from_opts(opts).ip_or_hostname(host);
    // With these two values, the client need not ask the server for them first.
    let known = builder.max_allowed_packet(Some(16 << 20)).wait_timeout(Some(28800));
    // Two defaults are changed. By default, the client asks a server on the same machine for its socket, and
    // continues over the socket, past the endpoint. By default, an update does not count a row that already
    // has the new values.
    known.prefer_socket(false).tcp_nodelay(true).client_found_rows(true)
}

/// Opens a session at the first address that accepts one. Each address has the time `each` to answer.
///
/// # Errors
/// No address accepts a session. Returns the last error.
pub async fn connect(dsn: &str, each: Duration) -> Result<Conn> {
    let one = async |uri: String| {
        let (uri, tls) = UriTls::take_from(&uri)?;
        Ok(tls.connect_mysql(settings(Opts::from_url(&uri).context("a URI of MariaDB")?).into()).await?)
    };
    dsn::connect_first(dsn, each, |uri| one(uri.to_owned())).await
}

/// Runs a statement without parameters, and returns its rows.
///
/// # Errors
/// The connection breaks, or the database refuses.
pub async fn rows<T: FromRow + Send + 'static>(conn: &mut Conn, sql: &str) -> Result<Vec<T>> {
    conn.query(sql).await.with_context(|| sql.to_owned())
}

/// Like [`rows`], with all values as text.
///
/// # Errors
/// The connection breaks, or the database refuses.
pub async fn text_rows(conn: &mut Conn, sql: &str) -> Result<Vec<Vec<Option<String>>>> {
    let text = |row: Row| row.unwrap().into_iter().map(from_value_opt::<Option<String>>).collect();
    let found: Result<_, _> = rows(conn, sql).await?.into_iter().map(text).collect();
    found.with_context(|| format!("a value that is not text: {sql}"))
}

/// The database's error number, if the error comes from the database.
#[must_use]
pub fn code(e: &anyhow::Error) -> Option<u16> {
    match e.downcast_ref() {
        Some(Error::Server(e)) => Some(e.code),
        _ => None,
    }
}

/// The kind under which an error is counted.
#[must_use]
pub fn kind(e: &anyhow::Error) -> String {
    match e.downcast_ref() {
        Some(Error::Server(e)) => e.code.to_string(),
        Some(Error::Io(_) | Error::Driver(_)) => "connection".to_owned(),
        _ if e.is::<tokio::time::error::Elapsed>() => "timeout".to_owned(),
        _ => format!("{e:#}"),
    }
}
