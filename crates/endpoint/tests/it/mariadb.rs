//! Tests an endpoint in front of a real MariaDB, with MariaDB's command-line client and with packets built by
//! hand.

mod boundary;

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpListener, UnixStream};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use trine_endpoint::{Backend, Dialer, Endpoint, EndpointKind, EndpointLimits, Route, Target, WireProtocol};
use trine_platform::{BootClock, RelayThreads};
use trine_protocol::Epoch;

use crate::common::within;
use crate::mysql::raw_client::Client;
use crate::startup::certificate;

/// A command that runs as an ordinary user, because MariaDB should not run as root.
pub(crate) fn command(name: &str) -> Command {
    let root =
        String::from_utf8(Command::new("id").arg("-u").output().unwrap().stdout).unwrap().trim() == "0";
    let mut c = Command::new(if root { "setpriv" } else { name });
    if root {
        c.args(["--reuid=mysql", "--regid=mysql", "--clear-groups", "--", name]);
    }
    c.arg("--no-defaults").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    c
}

pub(crate) struct MariaDb {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) server: Child,
}

impl MariaDb {
    pub(crate) fn start(options: &[&str]) -> Self {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
        let data = format!("--datadir={}", dir.path().join("data").display());
        // A starting server deletes files that look like the temporary files of a dead server, so each server
        // has its own directory.
        let tmp = format!("--tmpdir={}", dir.path().display());
        let made = command("mariadb-install-db")
            .args([&data, &tmp, "--auth-root-authentication-method=normal", "--skip-test-db", "--force"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .output()
            .unwrap();
        let said = [made.stdout, made.stderr].concat();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&said));
        let server = command("mariadbd")
            .args([&data, &tmp, "--skip-networking", "--max-allowed-packet=64M", "--local-infile=1"])
            .arg(format!("--socket={}", dir.path().join("socket").display()))
            .args(["--innodb-flush-log-at-trx-commit=0", "--innodb-log-file-size=128M"])
            .args(options)
            .spawn()
            .unwrap();
        Self { dir, server }
    }
}

impl Drop for MariaDb {
    fn drop(&mut self) {
        // Kills the process that the test has started. `setpriv` has replaced itself with the server.
        let _ = Command::new("kill").args(["-KILL", &self.server.id().to_string()]).status();
        let _ = self.server.wait();
    }
}

struct Socket(PathBuf);

#[async_trait]
impl Dialer for Socket {
    async fn dial(&self, _: &Target, _: Epoch) -> io::Result<Backend> {
        Ok(Backend::without_permit(UnixStream::connect(Path::new(&self.0)).await?))
    }
}

/// MariaDB's command-line client.
struct Cli {
    _process: tokio::process::Child,
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
    stderr: ChildStderr,
}

impl Cli {
    fn start(port: u16) -> Self {
        Self::with(port, &["--skip-ssl", "-uroot"])
    }

    fn with(port: u16, options: &[&str]) -> Self {
        let mut c = tokio::process::Command::new("mariadb");
        c.args(["--no-defaults", "--batch", "--skip-column-names", "--unbuffered", "--local-infile=1"]);
        c.args(["--max-allowed-packet=64M", "-h127.0.0.1", &format!("-P{port}")]).args(options);
        c.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = c.spawn().unwrap();
        let stdin = process.stdin.take().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap()).lines();
        let stderr = process.stderr.take().unwrap();
        Self { _process: process, stdin, stdout, stderr }
    }

    async fn run(&mut self, sql: &str) {
        within(async {
            self.stdin.write_all(sql.as_bytes()).await.unwrap();
            self.stdin.write_all(b"\n").await.unwrap();
            self.stdin.flush().await.unwrap();
        })
        .await;
    }

    async fn line(&mut self) -> String {
        match within(self.stdout.next_line()).await.unwrap() {
            Some(line) => line,
            None => panic!("{}", self.error_output().await),
        }
    }

    async fn error_output(&mut self) -> String {
        let mut text = String::new();
        within(self.stderr.read_to_string(&mut text)).await.unwrap();
        text
    }
}

struct MariaDbEnv {
    endpoint: Endpoint,
    routes: tokio::sync::watch::Sender<Route>,
    port: u16,
    db: MariaDb,
}

impl MariaDbEnv {
    async fn start(tls: Option<Arc<rustls::ServerConfig>>) -> Self {
        Self::with(tls, &[]).await
    }

    async fn with(tls: Option<Arc<rustls::ServerConfig>>, options: &'static [&str]) -> Self {
        let db = tokio::task::spawn_blocking(|| MariaDb::start(options)).await.unwrap();
        let (routes, rx) = tokio::sync::watch::channel(Route::local(Epoch(1)));
        let dialer = Arc::new(Socket(db.dir.path().join("socket")));
        let limits =
            EndpointLimits { termination_timeout: Duration::from_millis(200), ..EndpointLimits::default() };
        let clock = Arc::new(BootClock);
        let endpoint =
            Endpoint::new(EndpointKind::Writer, WireProtocol::MySql, limits, dialer, rx, clock, tls);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let running = endpoint.clone();
        tokio::spawn(async move { running.run(listener, &RelayThreads::inline(), Default::default()).await });
        Self { endpoint, routes, port, db }
    }

    async fn busy(&self, n: usize) {
        within(async { self.endpoint.busy().watch().wait_for(|b| *b == n).await.map(|_| ()).unwrap() }).await;
    }

    async fn closed(&self) {
        within(async {
            while self.endpoint.counters().snapshot().open > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn mariadbs_own_client_does_not_see_the_endpoint_but_for_its_end() {
    let env = MariaDbEnv::start(None).await;
    // The connection waits until the database is up.
    let mut cli = Cli::start(env.port);
    cli.run("create database d; use d; create table t (i int auto_increment primary key, s longblob);").await;
    cli.run("delimiter //\nselect 'one'; insert into t (s) values ('x'); select 'two'//\ndelimiter ;").await;
    assert_eq!((cli.line().await, cli.line().await), ("one".into(), "two".into()));
    cli.run("prepare p from 'select i + ? from t'; set @n = 41; execute p using @n; deallocate prepare p;")
        .await;
    assert_eq!(cli.line().await, "42");
    // Both sides send more than fits into one packet.
    cli.run("select repeat('y', 17000000);").await;
    let line = cli.line().await;
    assert!(line.len() == 17_000_000 && line.bytes().all(|b| b == b'y'));
    cli.run(&format!(
        "insert into t (s) values ('{}'); select length(s) from t where i = 2;",
        "z".repeat(17_000_000)
    ))
    .await;
    assert_eq!(cli.line().await, "17000000");
    let file = env.db.dir.path().join("rows");
    std::fs::write(&file, format!("{}\n", "r".repeat(999)).repeat(20_000)).unwrap();
    cli.run(&format!(
        "load data local infile '{}' into table t (s); select count(*) from t;",
        file.display()
    ))
    .await;
    assert_eq!(cli.line().await, "20002");
    cli.run("load data local infile '/no/such/file' into table t (s);").await;
    assert!(cli.error_output().await.contains("/no/such/file"));

    // While the endpoint is paused, an open transaction continues to its end. Then its session is paused,
    // too.
    let mut cli = Cli::start(env.port);
    cli.run("set autocommit = 0; select 'first';").await;
    assert_eq!(cli.line().await, "first");
    let mut idle = Cli::start(env.port);
    idle.run("select 'idle';").await;
    assert_eq!(idle.line().await, "idle");
    cli.run("insert into d.t (s) values ('in a transaction'); select last_insert_id() > 0;").await;
    assert_eq!(cli.line().await, "1");
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    env.busy(1).await;
    idle.run("select 'held';").await;
    cli.run("select row_count(); commit;").await;
    assert_eq!(cli.line().await, "-1");
    env.busy(0).await;
    cli.run("select 'held';").await;
    env.routes.send_replace(Route::local(Epoch(1)));
    assert_eq!((cli.line().await, idle.line().await), ("held".into(), "held".into()));

    // An idle session ends as on a plain server.
    env.routes.send_replace(Route::local(Epoch(1)).with_generation(1));
    env.closed().await;
    cli.run("select 'too late';").await;
    let error_output = cli.error_output().await;
    assert!(error_output.contains("ERROR 2013"), "{error_output}");

    // A client that waits for an answer when the route changes is told that its request was not answered.
    let mut cli = Cli::start(env.port);
    cli.run("select sleep(60);").await;
    let mut watcher = Cli::start(env.port);
    loop {
        watcher
            .run("select count(*) from information_schema.processlist where info like 'select sleep%';")
            .await;
        if watcher.line().await == "1" {
            break;
        }
    }
    env.routes.send_replace(Route::hold(Epoch(1), "the lease has run out"));
    let error_output = cli.error_output().await;
    assert!(
        error_output.contains("ERROR 1927 (08S01)") && error_output.contains("had not been answered"),
        "{error_output}"
    );
}

/// The endpoint provides TLS with its certificate, although the database has none. The authentication takes
/// several round trips.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn mariadbs_own_client_gets_tls_from_the_endpoint() {
    let (tls, _) = certificate();
    let env = MariaDbEnv::start(Some(tls)).await;
    let mut plain = Cli::start(env.port);
    plain.run("install soname 'auth_ed25519';").await;
    plain
        .run("create user e@localhost identified via ed25519 using password('secret'); select 'made';")
        .await;
    assert_eq!(plain.line().await, "made");
    for options in
        [&["--ssl", "-uroot"][..], &["--ssl", "-ue", "-psecret"], &["--skip-ssl", "-ue", "-psecret"]]
    {
        let mut cli = Cli::with(env.port, options);
        cli.run("select repeat('y', 17000000);").await;
        assert_eq!(cli.line().await.len(), 17_000_000);
        // The client does not flush the output of `status` by itself.
        cli.run("status\nselect 'flushed';").await;
        let mut line = String::new();
        while !line.starts_with("SSL:") {
            line = cli.line().await;
        }
        assert_eq!(line.contains("Cipher in use is TLS_"), options.contains(&"--ssl"), "{line}");
        let generation = env.routes.borrow().generation + 1;
        env.routes.send_replace(Route::local(Epoch(1)).with_generation(generation));
        env.closed().await;
        cli.run("select 'too late';").await;
        let error_output = cli.error_output().await;
        assert!(error_output.contains("ERROR 2013"), "{options:?}: {error_output}");
    }
    let mut cli = Cli::with(env.port, &["--ssl", "-ue", "-pwrong"]);
    let error_output = cli.error_output().await;
    assert!(error_output.contains("ERROR 1045 (28000)"), "{error_output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn the_endpoint_compresses_for_a_client_that_asks() {
    for (tls, option) in [(None, "--skip-ssl"), (Some(certificate().0), "--ssl")] {
        let env = MariaDbEnv::start(tls).await;
        let mut cli = Cli::with(env.port, &[option, "--compress", "-uroot"]);
        cli.run("show status like 'Compression';").await;
        assert_eq!(cli.line().await, "Compression\tOFF", "{option}");
        cli.run("status\nselect 'flushed';").await;
        let mut lines = String::new();
        while !lines.ends_with("flushed") {
            lines += &cli.line().await;
        }
        assert!(lines.contains("Compressed"), "{lines}");
        // Both sides send more than fits into one packet.
        cli.run(&format!("select repeat('y', length('{}'));", "z".repeat(17_000_000))).await;
        assert_eq!(cli.line().await, "y".repeat(17_000_000));
        let file = env.db.dir.path().join("rows");
        std::fs::write(&file, (0..900_000).map(|n| format!("{n}\n")).collect::<String>()).unwrap();
        cli.run("create database d; use d; create table t (i int) engine = aria;").await;
        cli.run(&format!("load data local infile {file:?} into table t; select count(*) from t;")).await;
        assert_eq!(cli.line().await, "900000");
    }
}

/// Tests what the command-line client does not use: every form of answer, with and without EOF packets, and
/// with and without MariaDB's omission of column definitions. The last request gets an error message only
/// if the endpoint could follow the session to the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn statements_are_followed_with_all_that_can_be_agreed_on() {
    let env = MariaDbEnv::start(None).await;
    for (round, (deprecate_eof, extended)) in
        [(false, 0), (true, 0), (false, 0x14), (true, 0x14)].into_iter().enumerate()
    {
        let mut c = Client::login(env.port, deprecate_eof, extended).await;
        c.query("create database if not exists d").await;
        c.query("create or replace table d.t (i int, s longblob)").await;
        c.command(b"\x02d").await;
        let insert = c.prepare("insert into t values (?, 'x')").await;
        if extended == 0 {
            c.query("insert into t (i) values (1), (2), (3), (4)").await;
        } else {
            c.bulk_execute(insert, &[1, 2, 3, 4]).await;
        }
        c.execute(insert, Some(5), false).await;
        assert_eq!(c.query("select i from t").await, 5);
        let select = c.prepare("select i, s from t where i > ?").await;
        // From the second execution on, the server may omit the definitions.
        for _ in 0..3 {
            assert_eq!(c.execute(select, Some(1), false).await, 4);
        }
        assert_eq!(c.execute(select, Some(1), true).await, 0);
        assert_eq!((c.fetch(select, 3).await, c.fetch(select, 3).await), (3, 1));
        c.command(&[&[0x1a], &select.to_le_bytes()[..]].concat()).await;
        c.unanswered(&[&[0x18], &insert.to_le_bytes()[..], &[0, 0], b"7"].concat()).await;
        c.unanswered(&[&[0x19], &select.to_le_bytes()[..]].concat()).await;
        c.query("create or replace procedure p(out o int) begin select 1; select i from t; set o = 3; end")
            .await;
        let call = c.prepare("call p(?)").await;
        c.execute(call, Some(0), false).await;
        c.query("call p(@x); select 1; update t set i = i; no statement").await;
        c.command(b"\x16no statement").await;
        for command in [&b"\x04t\0"[..], b"\x0a", b"\x0d", b"\x0e", b"\x1b\0\0", b"\x1b\x01\0", b"\x1f"] {
            c.command(command).await;
        }
        c.change_user("root").await;
        // The client sends a statement and its execution at once, without knowing the statement's number yet.
        c.pipeline(&[b"\x16select 1", b"\x17\xff\xff\xff\xff\0\x01\0\0\0", b"\x03select 2", b"\x0e"]).await;
        c.begin_query(&format!("do sleep(60), {round}")).await;
        let mut watcher = Client::login(env.port, false, 0).await;
        let sleeps =
            &format!("select 1 from information_schema.processlist where info = 'do sleep(60), {round}'");
        within(async { while watcher.query(sleeps).await == 0 {} }).await;
        env.routes.send_replace(Route::local(Epoch(1)).with_generation(round as u64 + 1));
        let text = c.last_error().await;
        assert!(text.starts_with("#08S01terminating connection"), "{round}: {text}");
    }
}
