//! Sends statements to a running server with the database's own client, which knows every way to log in.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use trine_config::{Config, EngineKind};
use trine_engine::mysql::Dialect;

use crate::failure::{CliResult, Failure};

/// How long a connection may take, in seconds.
const CONNECT_SECONDS: &str = "10";

/// Has no `Debug`, because of the password.
pub(crate) struct Server {
    /// `None`: PostgreSQL.
    pub(crate) dialect: Option<Dialect>,
    program: PathBuf,
    /// For PostgreSQL, only the URL.
    arguments: Vec<String>,
    /// It goes into the environment, because everybody can read a command line.
    password: Option<String>,
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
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

/// The first of these programs in `bin_dir`, or else on the path.
fn find_program(bin_dir: Option<&Path>, names: &[&str]) -> CliResult<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = bin_dir.map(Path::to_owned).into_iter().chain(std::env::split_paths(&path));
    let mut programs = folders.flat_map(|folder| names.iter().map(move |name| folder.join(name)));
    programs.find(|program| program.is_file()).ok_or_else(|| {
        Failure::failed(format!("can't find {}", names.join(" or "))).hint("install the database's client")
    })
}

impl Server {
    /// Does not connect, so it takes a MariaDB for a MySQL.
    pub(crate) fn unchecked(url: &str, bin_dir: Option<&Path>) -> CliResult<Self> {
        let wrong = || {
            Failure::wrong_use("this is not the URL of a server").hint(
                "write postgresql://USER@HOST:PORT or mysql://USER@HOST:PORT, with %40 for an @ in a name",
            )
        };
        let (scheme, url, password) = split_password(url).ok_or_else(wrong)?;
        Ok(match scheme {
            "postgres" | "postgresql" => {
                // Without a name, libpq would look for a database with the user's name.
                let place = url.split('?').next().unwrap_or_default();
                let has_name =
                    url.contains("dbname=") || place.trim_end_matches('/').matches('/').count() > 2;
                let url = if has_name { url } else { with_parameter(&url, "dbname", "postgres") };
                Self {
                    dialect: None,
                    program: find_program(bin_dir, &["psql"])?,
                    arguments: vec![url],
                    password,
                }
            }
            "mysql" | "mariadb" => {
                let url = url::Url::parse(&url).map_err(|_| wrong())?;
                let host = url.host_str().ok_or_else(wrong)?.trim_matches(['[', ']']);
                // A password in an option file would win over that of the URL.
                let mut arguments = Vec::from_iter(password.as_ref().map(|_| "--no-defaults".to_owned()));
                arguments.extend(
                    (!url.username().is_empty()).then(|| format!("--user={}", decoded(url.username()))),
                );
                match url.query_pairs().find(|(key, _)| key == "socket") {
                    Some((_, socket)) => arguments.push(format!("--socket={socket}")),
                    None => arguments
                        .extend([format!("--host={host}"), format!("--port={}", url.port().unwrap_or(3306))]),
                }
                let tls = url.query_pairs().filter(|(key, _)| key.starts_with("ssl"));
                arguments.extend(tls.map(|(key, value)| format!("--{key}={value}")));
                let program = find_program(bin_dir, &["mariadb", "mysql"])?;
                Self { dialect: Some(Dialect::MySql), program, arguments, password }
            }
            _ => return Err(wrong()),
        })
    }

    /// Connects once, to check the login and to learn the product.
    pub(crate) fn at(url: &str, bin_dir: Option<&Path>) -> CliResult<Self> {
        let mut this = Self::unchecked(url, bin_dir)?;
        let version = this.rows(None, "select version()").map_err(|why| {
            Failure::failed(format!("can't log in: {why}"))
                .hint("check the address and the password, which can be in PGPASSWORD or MYSQL_PWD")
        })?;
        if version.concat().contains("MariaDB") {
            this.dialect = Some(Dialect::MariaDb);
        }
        Ok(this)
    }

    /// The database of this machine's node, as its superuser.
    pub(crate) fn of_node(config: &Config, password: &str) -> CliResult<Self> {
        let (sockets, password) = (encoded(&config.dir.join("run/db").to_string_lossy()), encoded(password));
        let url = match config.engine.kind {
            EngineKind::Postgres => {
                format!("postgresql://trine:{password}@{sockets}:{}", config.ports.database)
            }
            _ => format!("mysql://trine:{password}@localhost?socket={sockets}/mysqld.sock"),
        };
        Self::at(&url, config.engine.bin_dir.as_deref())
    }

    /// The URL with the password that the environment has, if it has none itself.
    pub(crate) fn complete_url(url: &str) -> String {
        let name = if url.trim().starts_with("postgres") { "PGPASSWORD" } else { "MYSQL_PWD" };
        match (split_password(url), std::env::var(name)) {
            (Some((_, url, None)), Ok(password)) => with_password(&url, &password),
            _ => url.trim().to_owned(),
        }
    }

    /// For PostgreSQL: the URL of a database, without the password.
    pub(crate) fn url(&self, database: Option<&str>) -> String {
        let url = self.arguments.concat();
        database.map_or(url.clone(), |name| with_parameter(&url, "dbname", name))
    }

    /// For PostgreSQL: of several hosts, only the one that takes writes.
    pub(crate) fn only_primary(&self) -> Self {
        let arguments = vec![with_parameter(&self.url(None), "target_session_attrs", "read-write")];
        Self { dialect: None, program: self.program.clone(), arguments, password: self.password.clone() }
    }

    /// The URL of a database with the password.
    pub(crate) fn secret_url(&self, database: &str) -> String {
        let url = self.url(Some(database));
        self.password.as_ref().map_or(url.clone(), |password| with_parameter(&url, "password", password))
    }

    /// The variable with the password.
    pub(crate) fn environment(&self) -> Option<(&'static str, &str)> {
        Some((if self.dialect.is_some() { "MYSQL_PWD" } else { "PGPASSWORD" }, self.password.as_deref()?))
    }

    /// One of the programs beside the client, with the arguments for the login. `None`: the client itself.
    pub(crate) fn tool(&self, name: Option<&str>, database: Option<&str>) -> Command {
        let mut command =
            Command::new(name.map_or(self.program.clone(), |name| self.program.with_file_name(name)));
        if self.dialect.is_some() {
            command.args(&self.arguments);
        } else {
            command.arg("-d").arg(self.url(database)).env("PGAPPNAME", "trine");
            command.env("PGCLIENTENCODING", "UTF8").env("PGCONNECT_TIMEOUT", CONNECT_SECONDS);
        }
        command.envs(self.environment());
        command
    }

    /// The client, which reads statements and prints bare rows.
    pub(crate) fn client(&self, database: Option<&str>) -> Command {
        let mut command = self.tool(None, database);
        if self.dialect.is_some() {
            command.args([
                "--batch",
                "--skip-column-names",
                "--binary-mode",
                "--default-character-set=utf8mb4",
            ]);
            command.arg(format!("--connect-timeout={CONNECT_SECONDS}"));
        } else {
            command.args(["-XAtqw0", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=terse"]);
            command.args(["-c", "set search_path = ''", "-f", "-"]);
        }
        command
    }

    /// Runs statements, and returns the rows. The error is the client's message.
    pub(crate) fn rows(&self, database: Option<&str>, statements: &str) -> Result<Vec<String>, String> {
        let mut command = self.client(database);
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = started.map_err(|e| format!("can't start {}: {e}", self.program.display()))?;
        // A client that has ended says why.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(statements.as_bytes()));
        let output = child.wait_with_output().map_err(|e| e.to_string())?;
        let (rows, said) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if !output.status.success() {
            // Other lines, and the end of a syntax error, may repeat a statement with the hash of a password.
            let line = said.lines().find(|line| line.starts_with("ERROR ") || line.starts_with("psql:"));
            let line = line.unwrap_or("the client has failed").split(" near ").next().unwrap_or_default();
            return Err(line.split_once("ERROR:  ").map_or(line, |(_, message)| message).to_owned());
        }
        Ok(match self.dialect {
            None => rows.split_terminator('\0').map(str::to_owned).collect(),
            Some(_) => rows.lines().map(unescaped).collect(),
        })
    }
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

/// Undoes the escapes of `--batch`.
fn unescaped(line: &str) -> String {
    let plain = |part: &str| part.replace("\\n", "\n").replace("\\t", "\t").replace("\\0", "\0");
    line.split("\\\\").map(plain).collect::<Vec<_>>().join("\\")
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
        assert_eq!(unescaped(r"a\\nb\n\\\t"), "a\\nb\n\\\t");
    }
}
