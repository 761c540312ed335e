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
    /// Connects once, to check the login and to learn the product.
    pub(crate) fn at(url: &str, bin_dir: Option<&Path>) -> CliResult<Self> {
        let wrong = || {
            Failure::wrong_use("this is not the URL of a server").hint(
                "write postgresql://USER@HOST:PORT or mysql://USER@HOST:PORT, with %40 for an @ in a name",
            )
        };
        let (scheme, url, password) = split_password(url).ok_or_else(wrong)?;
        let mut this = match scheme {
            "postgres" | "postgresql" => {
                // Without a name, libpq would look for a database with the user's name.
                let place = url.split('?').next().unwrap_or_default();
                let has_name =
                    url.contains("dbname=") || place.trim_end_matches('/').matches('/').count() > 2;
                let url = if has_name { url } else { with_database(&url, "postgres") };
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
                let program = find_program(bin_dir, &["mariadb", "mysql"])?;
                Self { dialect: Some(Dialect::MySql), program, arguments, password }
            }
            _ => return Err(wrong()),
        };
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

    /// Runs statements, and returns the rows. The error is the client's message.
    pub(crate) fn rows(&self, database: Option<&str>, statements: &str) -> Result<Vec<String>, String> {
        let mut command = Command::new(&self.program);
        if self.dialect.is_some() {
            command.args(&self.arguments).args(["--batch", "--skip-column-names", "--binary-mode"]);
            command
                .args(["--default-character-set=utf8mb4", &format!("--connect-timeout={CONNECT_SECONDS}")]);
            command.envs(self.password.iter().map(|password| ("MYSQL_PWD", password)));
        } else {
            let url = self.arguments.concat();
            command.arg("-d").arg(database.map_or(url.clone(), |name| with_database(&url, name)));
            command.args([
                "-XAtqw0",
                "-v",
                "ON_ERROR_STOP=1",
                "-v",
                "VERBOSITY=terse",
                "-c",
                "set search_path = ''",
                "-f",
                "-",
            ]);
            command.env("PGCLIENTENCODING", "UTF8").env("PGCONNECT_TIMEOUT", CONNECT_SECONDS);
            command.envs(self.password.iter().map(|password| ("PGPASSWORD", password)));
        }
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

fn with_database(url: &str, name: &str) -> String {
    format!("{url}{}dbname={}", if url.contains('?') { '&' } else { '?' }, encoded(name))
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
        }
        assert_eq!(unescaped(r"a\\nb\n\\\t"), "a\\nb\n\\\t");
    }
}
