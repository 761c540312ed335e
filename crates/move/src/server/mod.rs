//! A running server: its URL, and sessions that its own settings do not affect.

mod mysql;
mod postgres;
mod session;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use trine_config::{Config, EngineKind};
use trine_engine_core::common::quoting::mysql::hex_literal;
use trine_engine_mysql::Dialect;

pub(crate) use self::postgres::Parameters;
pub(crate) use self::session::{Driver, Row, Session};
use crate::error::{Cause, MoveInError, MoveResult};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client of the source may wait for a table that the move reads.
const YIELD_INTERVAL: Duration = Duration::from_millis(400);
/// The name of the move's sessions in PostgreSQL.
pub(crate) const APPLICATION: &str = "trine";

/// With `row_security` off, a policy is an error instead of a filter.
pub(crate) const POSTGRES_SESSION: &str = "set search_path = ''; set role none; set statement_timeout = 0; \
    set lock_timeout = '3s'; set row_security = off; set default_transaction_read_only = off; \
    set default_transaction_isolation = 'read committed'; set standard_conforming_strings = on; \
    set timezone = 'GMT'; set datestyle = 'ISO, YMD'; set intervalstyle = postgres; set bytea_output = hex; \
    set extra_float_digits = 3; set lc_monetary = 'C'; set xmloption = content; set array_nulls = on; \
    set quote_all_identifiers = off; select set_config(name, '0', false) from pg_settings where name in \
    ('idle_in_transaction_session_timeout', 'idle_session_timeout', 'transaction_timeout', 'jit', \
    'max_parallel_workers_per_gather')";
/// The source's triggers must not run as a superuser, and its password must stay out of the log.
const POSTGRES_NODE: &str = "set session_replication_role = replica; set synchronous_commit = on; \
    set log_statement = none; set log_min_error_statement = panic; set log_min_duration_statement = -1; \
    set pg_stat_statements.track_utility = off";
pub(crate) const MYSQL_SESSION: &str = "set names utf8mb4; set sql_mode = '', time_zone = '+00:00', \
    autocommit = 1, completion_type = 0, wait_timeout = 2000000, net_write_timeout = 86400, \
    sql_select_limit = 18446744073709551615, sql_big_selects = 1, sql_safe_updates = 0, \
    sql_quote_show_create = 1, timestamp = default /*M! , max_statement_time = 0 */ \
    /*!50708 , max_execution_time = 0 */ /*!80017 , print_identified_with_as_hex = on */ \
    /*!80030 , show_gipk_in_create_table_and_information_schema = on */";

const POSTGRES_TLS: &str = "check the address. A source needs a trusted certificate for its name: add \
    ?sslrootcert=FILE to the URL, with the file of its CA. With sslmode=verify-ca, any name will do. Where \
    nobody can intercept the rows, use sslmode=require, or sslmode=disable for a source without TLS";
const MYSQL_TLS: &str = "check the address. A source needs a trusted certificate: add ?ssl-ca=FILE to the \
    URL, with the file of its CA. Where nobody can intercept the rows, use ssl-mode=required, or \
    ssl-mode=disabled for a source without TLS";

pub(crate) const NO_SUCH_TABLE: &str = "1146";
pub(crate) const IS_READ_ONLY: &str = "select concat(@@read_only) not in ('0', 'OFF')";

/// A server and the login to it. Has no `Debug`, because of the password.
#[derive(Clone)]
pub struct Server {
    /// `None`: PostgreSQL.
    pub(crate) dialect: Option<Dialect>,
    url: String,
    /// Programs get it in their environment, because everybody can read a command line.
    pub(crate) password: Option<String>,
    pub(crate) bin_dir: Option<PathBuf>,
    /// The user, if this is the database of a node.
    node_user: Option<&'static str>,
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn wrong_url() -> MoveInError {
    MoveInError::wrong_use("this is not the URL of a server")
        .hint("write postgresql://USER@HOST:PORT or mysql://USER@HOST:PORT, with %40 for an @ in a name")
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn home_file(name: &str) -> PathBuf {
    std::env::home_dir().unwrap_or_default().join(name)
}

/// The settings in one section of a client's file.
fn section(file: &Path, name: &str) -> Vec<(String, String)> {
    let found = trine_platform::ini_sections(file).into_iter().find(|(title, _)| title == name);
    let settings = found.into_iter().flat_map(|(_, settings)| settings);
    settings.map(|(key, value)| (key, value.trim_matches(['"', '\'']).to_owned())).collect()
}

async fn in_time<T>(login: impl Future<Output = MoveResult<T>>) -> MoveResult<T> {
    timeout(CONNECT_TIMEOUT, login).await.unwrap_or_else(|_| Err(MoveInError::failed("it does not answer")))
}

/// Takes the password out of a URL. One of libpq may have several hosts, which no parser of URLs accepts.
fn split_password(url: &str) -> Option<(&str, String, Option<String>)> {
    let (scheme, rest) = url.trim().split_once("://")?;
    let login = rest.split(['/', '?']).next()?.rsplit_once('@').map(|(login, _)| login);
    Some(match login.and_then(|login| Some((login.split_once(':')?, rest.get(login.len()..)?))) {
        Some(((user, password), place)) => {
            (scheme, format!("{scheme}://{user}{place}"), Some(decoded(password)))
        }
        None => (scheme, format!("{scheme}://{rest}"), None),
    })
}

impl Server {
    /// Does not connect, so it takes a MariaDB for a MySQL.
    pub(crate) fn unchecked(url: &str, bin_dir: Option<&Path>) -> MoveResult<Self> {
        let (scheme, mut url, password) = split_password(url).ok_or_else(wrong_url)?;
        let dialect = match scheme {
            "postgres" | "postgresql" => None,
            "mysql" | "mariadb" => Some(Dialect::MySql),
            _ => return Err(wrong_url()),
        };
        // Without a name, libpq would look for a database with the user's name.
        if dialect.is_none() && Parameters::of(&url, None, false).get("dbname").is_empty() {
            url = with_parameter(&url, "dbname", "postgres");
        }
        if dialect.is_none() {
            for (key, value) in Parameters::of(&url, None, true).default_tls() {
                url = with_parameter(&url, key, value);
            }
        }
        Ok(Self { dialect, url, password, bin_dir: bin_dir.map(Path::to_owned), node_user: None })
    }

    /// Connects once, to check the login and to learn the product. `bin_dir` has the nodes' programs.
    ///
    /// # Errors
    /// The URL is wrong, or the login fails.
    pub async fn at(url: &str, bin_dir: Option<&Path>) -> Result<Self, MoveInError> {
        let mut this = Self::unchecked(url, bin_dir)?;
        let mut session = this.open(None).await.map_err(|error| {
            let usual = "check the address and the password, which can be in PGPASSWORD or MYSQL_PWD, in \
                         ~/.pgpass, or under [client] in ~/.my.cnf itself";
            if error.hint.is_some() { error } else { error.hint(usual) }
        })?;
        if session.row("select version()").await?.text(0).contains("MariaDB") {
            this.dialect = Some(Dialect::MariaDb);
        }
        Ok(this)
    }

    /// The database of this machine's node.
    pub(crate) fn of_node(config: &Config, user: &'static str, password: &str) -> Self {
        let sockets = encoded(&config.dir.join("run/db").to_string_lossy());
        let dialect = dialect_of(config.engine.kind);
        let url = match dialect {
            None => format!("postgresql://{user}@{sockets}:{}/postgres", config.ports.database),
            Some(_) => format!("mysql://{user}@localhost?socket={sockets}/mysqld.sock"),
        };
        let bin_dir = config.engine.bin_dir.clone();
        Self { dialect, url, password: Some(password.to_owned()), bin_dir, node_user: Some(user) }
    }

    /// The URL with the password and the choice of TLS that the environment has, which the nodes lack.
    #[must_use]
    pub fn complete_url(url: &str) -> String {
        let name = if url.trim().starts_with("postgres") { "PGPASSWORD" } else { "MYSQL_PWD" };
        let mut url = match (split_password(url), std::env::var(name)) {
            (Some((_, url, None)), Ok(password)) => with_password(&url, &password),
            _ => url.trim().to_owned(),
        };
        let [own, all] = [false, true].map(|uses_environment| Parameters::of(&url, None, uses_environment));
        for key in ["sslmode", "sslrootcert"] {
            if url.starts_with("postgres") && own.get(key) != all.get(key) {
                url = with_parameter(&url, key, all.get(key));
            }
        }
        url
    }

    /// For PostgreSQL: the URL of a database, without the password. Of several hosts, it means the primary.
    pub(crate) fn url(&self, database: Option<&str>) -> String {
        let url = database.map_or(self.url.clone(), |name| with_parameter(&self.url, "dbname", name));
        let has_one = Parameters::of(&url, None, false).hosts().len() == 1;
        if has_one { url } else { with_parameter(&url, "target_session_attrs", "read-write") }
    }

    pub(crate) fn hosts(&self, database: Option<&str>) -> Vec<Parameters> {
        Parameters::of(&self.url(database), self.password.as_deref(), self.node_user.is_none()).hosts()
    }

    /// For PostgreSQL: the variable with the password.
    pub(crate) fn environment(&self) -> Option<(&'static str, &str)> {
        Some(("PGPASSWORD", self.password.as_deref()?))
    }

    /// A program of PostgreSQL, with the arguments for the login.
    pub(crate) fn tool(&self, name: &str, url: &str) -> Command {
        let mut command = Command::new(self.bin_dir.clone().unwrap_or_default().join(name));
        command.args(["-w", "-d", url]).env("PGAPPNAME", APPLICATION).envs(self.environment());
        command.env("PGCONNECT_TIMEOUT", CONNECT_TIMEOUT.as_secs().to_string()).stdin(Stdio::null());
        command.kill_on_drop(true);
        command
    }

    /// A session with the settings that any client gets.
    pub(crate) async fn open_plain(&self, database: Option<&str>) -> MoveResult<Session> {
        let place = if self.node_user.is_some() { "the cluster" } else { "the source" };
        let failed = |error: MoveInError| {
            let may_be_tls = self.node_user.is_none() && error.cause == Cause::Other && !error.is_wrong_use;
            let remedy = if self.dialect.is_none() { POSTGRES_TLS } else { MYSQL_TLS };
            let error = if may_be_tls { error.hint(remedy) } else { error };
            error.at(format!("can't log in to {place}"))
        };
        if self.dialect.is_some() {
            let connection =
                Box::pin(mysql::connect(&self.url, self.password.as_deref())).await.map_err(failed)?;
            let (id, (major, minor, patch)) = (connection.id().into(), connection.server_version());
            let version = [major, minor, patch].iter().fold(0, |sum, part| sum * 100 + u32::from(*part));
            return Ok(Session {
                driver: Driver::MySql(connection),
                dialect: self.dialect,
                place,
                id,
                version,
            });
        }
        let (hosts, mut last) = (self.hosts(database), MoveInError::failed("none of its hosts is a primary"));
        for host in &hosts {
            let client = Box::pin(host.connect()).await.map_err(|error| last = error);
            let Ok(client) = client else { continue };
            let mut session =
                Session { driver: Driver::Postgres(client), dialect: None, place, id: 0, version: 0 };
            let row = session
                .row(
                    "select pg_catalog.pg_backend_pid(), pg_catalog.pg_is_in_recovery(), \
                pg_catalog.current_setting('server_version_num'::pg_catalog.text)",
                )
                .await?;
            if hosts.len() == 1 || !row.is_true(1) {
                return Ok(Session { id: row.number(0)?, version: row.number(2)?, ..session });
            }
        }
        Err(failed(last))
    }

    /// A session that writes each value exactly, and in the same way as on any other server.
    pub(crate) async fn open(&self, database: Option<&str>) -> MoveResult<Session> {
        let mut session = self.open_plain(database).await?;
        session
            .run(match (self.dialect, self.node_user) {
                (Some(_), _) => MYSQL_SESSION.to_owned(),
                (None, Some("trine")) => format!("{POSTGRES_SESSION}; {POSTGRES_NODE}"),
                (None, _) => POSTGRES_SESSION.to_owned(),
            })
            .await?;
        // The superuser of MariaDB can write to a standby. A primary that loses its role ends all sessions.
        if self.dialect.is_some() && self.node_user.is_some() && session.row(IS_READ_ONLY).await?.is_true(0) {
            return Err(MoveInError::failed("this node is not the primary"));
        }
        Ok(session)
    }

    /// Runs `reading`, which uses the session `id`, and ends its statement if it fails. A statement that
    /// waits for the lock of one of `tables` holds up all later ones, so the reading gives way to it.
    pub(crate) async fn politely<T>(
        &self,
        id: u64,
        tables: &[&str],
        reading: impl Future<Output = MoveResult<T>>,
    ) -> MoveResult<T> {
        // After a restart of the source, the number may be that of a client.
        let (waiters, end) = match self.dialect {
            None => (
                format!("select from pg_locks where not granted and {id} = any (pg_blocking_pids(pid))"),
                format!(
                    "select 'select pg_terminate_backend({id})' from pg_stat_activity where pid = {id} and \
                     application_name = '{APPLICATION}' and state = 'active'"
                ),
            ),
            Some(_) => {
                let name = hex_literal(&format!(r"(?i)(?<!\w)(\Q{}\E)(?!\w)", tables.join(r"\E|\Q")));
                // MySQL 5.7 has no such patterns, so any table counts there.
                let named = format!(
                    "from information_schema.processlist where true /*!80000 and {0} */ /*M! and {0} */",
                    format_args!("convert(info using utf8mb4) rlike {name}")
                );
                (
                    format!(
                        "select 1 {named} and state = 'Waiting for table metadata lock' and id <> {id} \
                         or state = 'Waiting for table flush'"
                    ),
                    format!(
                        "select 'kill {id}' from information_schema.processlist where id = {id} and \
                         command <> 'Sleep' and user = substring_index(current_user(), '@', 1)"
                    ),
                )
            }
        };
        let watch = async {
            sleep(YIELD_INTERVAL).await;
            let mut session = self.open(None).await?;
            while session.rows(&waiters).await?.is_empty() {
                sleep(YIELD_INTERVAL).await;
            }
            Err(MoveInError::failed(
                "a client of the source needs an exclusive lock on the table, so the migration yields",
            ))
        };
        let outcome = tokio::select! { outcome = reading => outcome, outcome = watch => outcome };
        if outcome.is_err()
            && let Ok(mut session) = self.open(None).await
        {
            drop(session.run_generated(end).await);
        }
        outcome
    }
}

pub(crate) fn dialect_of(kind: EngineKind) -> Option<Dialect> {
    match kind {
        EngineKind::MariaDb => Some(Dialect::MariaDb),
        EngineKind::MySql => Some(Dialect::MySql),
        _ => None,
    }
}

/// Runs a program, and returns its output.
pub(crate) async fn output(command: &mut Command) -> MoveResult<String> {
    let name =
        Path::new(command.as_std().get_program()).file_name().unwrap_or_default().display().to_string();
    let ran =
        command.output().await.map_err(|e| MoveInError::with_cause(format!("can't start {name}"), &e))?;
    if !ran.status.success() {
        let said = String::from_utf8_lossy(&ran.stderr);
        return Err(MoveInError::failed(format!("{name} has failed: {}", said.trim())));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// Adds a parameter to a URL of libpq.
pub(crate) fn with_parameter(url: &str, key: &str, value: &str) -> String {
    format!("{url}{}{key}={}", if url.contains('?') { '&' } else { '?' }, encoded(value))
}

/// `url` has no password.
fn with_password(url: &str, password: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let user = rest.split(['/', '?']).next().and_then(|place| place.rsplit_once('@')).map(|(user, _)| user);
    let place = user.and_then(|user| rest.get(user.len() + 1..)).unwrap_or(rest);
    format!("{scheme}://{}:{}@{place}", user.unwrap_or_default(), encoded(password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_password_stays_in_a_url() {
        for (url, rest, password) in [
            ("postgresql://u:p%40:x@a:1,b:2/db?x=@", "postgresql://u@a:1,b:2/db?x=@", Some("p@:x")),
            (" mysql://u:p@ss@[::1]:3306 ", "mysql://u@[::1]:3306", Some("p@ss")),
            ("mysql://u@a:1", "mysql://u@a:1", None),
        ] {
            let (_, found, secret) = split_password(url).unwrap();
            assert_eq!((&*found, secret.as_deref()), (rest, password));
            let (_, again, secret) =
                split_password(&with_password(rest, "a@:/b")).map(|(_, a, b)| ((), a, b)).unwrap();
            assert_eq!((&*again, secret.as_deref()), (rest, Some("a@:/b")));
        }
    }
}
