//! Tests an endpoint in front of a real PostgreSQL.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::watch;
use trine_endpoint::{
    Backend, Counters, Dialer, Endpoint, EndpointKind, EndpointLimits, Route, Target, WireProtocol,
};
use trine_platform::{BootClock, RelayThreads};
use trine_protocol::Epoch;

use crate::common::{fatal, msg, packet, query, show, within};

/// The name in the sync rule.
const STANDBY: &str = "n2_0123456789abcdef";

/// The path of a PostgreSQL program, from the newest installed package. Without a package, the program is
/// searched for in `PATH`.
fn bin(name: &str) -> PathBuf {
    let installed = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut found: Vec<_> =
        installed.map(|d| d.path().join("bin").join(name)).filter(|p| p.exists()).collect();
    found.sort();
    found.pop().unwrap_or_else(|| name.into())
}

/// A command that runs as an ordinary user: PostgreSQL refuses root.
fn command(name: &str) -> Command {
    let root =
        String::from_utf8(Command::new("id").arg("-u").output().unwrap().stdout).unwrap().trim() == "0";
    let mut c;
    if root {
        c = Command::new("setpriv");
        c.args(["--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]).arg(bin(name));
    } else {
        c = Command::new(bin(name));
    }
    c.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    c
}

pub(crate) struct Postgres {
    pub(crate) dir: tempfile::TempDir,
    server: Child,
}

impl Postgres {
    /// Starts a primary. In sessions that set `synchronous_commit`, commits wait for a standby that does not
    /// exist.
    pub(crate) fn start() -> Self {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
        let data = dir.path().join("data");
        let made = command("initdb")
            .arg("-D")
            .arg(&data)
            .args(["-A", "trust", "-U", "app", "-N", "-E", "UTF8", "--no-locale"])
            .status()
            .unwrap();
        assert!(made.success(), "initdb (is PostgreSQL installed?)");
        let server = command("postgres")
            .arg("-D")
            .arg(&data)
            .args(["-c", "listen_addresses=", "-c", "fsync=off"])
            .args(["-c", &format!("synchronous_standby_names={STANDBY}")])
            .args(["-c", "synchronous_commit=local"])
            .arg("-k")
            .arg(dir.path())
            .spawn()
            .unwrap();
        Self { dir, server }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join(".s.PGSQL.5432")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Sends an immediate shutdown to the process that the test has started. `setpriv` has replaced itself
        // with the server.
        let _ = Command::new("kill").args(["-QUIT", &self.server.id().to_string()]).status();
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

pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    pub(crate) cancel: Vec<u8>,
}

impl Client {
    /// Sends a startup packet with these further parameters.
    async fn open(on: SocketAddr, parameters: &str) -> Self {
        let mut stream = TcpStream::connect(on).await.unwrap();
        let startup = format!("user\0app\0database\0postgres\0{parameters}\0");
        stream.write_all(&packet(196_608, startup.as_bytes())).await.unwrap();
        Self { stream, cancel: vec![] }
    }

    async fn connect(on: SocketAddr) -> Self {
        let mut c = Self::open(on, "").await;
        let answer = c.until_ready().await;
        let at = answer.windows(5).position(|w| w == [b'K', 0, 0, 0, 12]).unwrap();
        c.cancel = packet(80_877_102, &answer[at + 5..at + 13]);
        c
    }

    pub(crate) async fn message(&mut self) -> io::Result<Vec<u8>> {
        let mut m = vec![0; 5];
        within(self.stream.read_exact(&mut m)).await?;
        let len = u32::from_be_bytes(m[1..5].try_into().unwrap()) as usize;
        m.resize(len + 1, 0);
        within(self.stream.read_exact(&mut m[5..])).await?;
        Ok(m)
    }

    pub(crate) async fn until_ready(&mut self) -> Vec<u8> {
        let mut all = vec![];
        loop {
            let m = self.message().await.unwrap();
            let last = m[0] == b'Z';
            all.extend(m);
            if last {
                return all;
            }
        }
    }

    pub(crate) async fn query(&mut self, sql: &str) -> Vec<u8> {
        self.stream.write_all(&query(sql)).await.unwrap();
        self.until_ready().await
    }
}

/// Starts a database and its writer endpoint.
async fn start() -> (Postgres, watch::Sender<Route>, SocketAddr, Arc<Counters>) {
    let pg = tokio::task::spawn_blocking(Postgres::start).await.unwrap();
    let (routes, rx) = watch::channel(Route::local(Epoch(1)));
    let dialer = Arc::new(Socket(pg.socket()));
    let limits =
        EndpointLimits { termination_timeout: Duration::from_millis(200), ..EndpointLimits::default() };
    let clock = Arc::new(BootClock);
    let endpoint =
        Endpoint::new(EndpointKind::Writer, WireProtocol::Postgres, limits, dialer, rx, clock, None);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let on = listener.local_addr().unwrap();
    let counters = endpoint.counters();
    tokio::spawn(async move { endpoint.run(listener, &RelayThreads::inline(), Default::default()).await });
    (pg, routes, on, counters)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL: make test runs it"]
async fn a_cancelled_wait_for_the_standbys_is_never_an_acknowledged_commit() {
    let (_pg, _routes, on, counters) = start().await;

    // The connection waits until the database is up. Then it works like a direct connection.
    let mut watcher = Client::connect(on).await;
    watcher.query("create table t (i int)").await;
    let extended = [
        msg(b'P', b"\0insert into t values (2) returning i\0\0\0"),
        msg(b'B', b"\0\0\0\0\0\0\0\0"),
        msg(b'E', b"\0\0\0\0\0"),
        msg(b'S', b""),
    ]
    .concat();
    for (round, insert) in [query("insert into t values (1)"), extended].iter().enumerate() {
        let mut client = Client::connect(on).await;
        client.query("set synchronous_commit = on").await;
        client.stream.write_all(insert).await.unwrap();
        loop {
            let waiting =
                watcher.query("select count(*) from pg_stat_activity where wait_event = 'SyncRep'").await;
            if show(&waiting).contains("\\x00\\x00\\x00\\x011C") {
                break;
            }
        }
        let mut canceller = TcpStream::connect(on).await.unwrap();
        canceller.write_all(&client.cancel).await.unwrap();
        let mut all = vec![];
        within(client.stream.read_to_end(&mut all)).await.unwrap();
        let text = show(&all);
        assert!(!text.contains("INSERT 0 1"), "{text}");
        let last = all
            .iter()
            .rposition(|b| *b == b'E')
            .map(|_| all.windows(6).rposition(|w| w == b"SFATAL").unwrap() - 5);
        fatal(&all[last.unwrap()..], "08007");
        assert_eq!(counters.snapshot().ended_by_sync_cancel, round as u64 + 1);
    }
    // An ordinary cancel request still works.
    let mut client = Client::connect(on).await;
    client.stream.write_all(&query("select pg_sleep(60)")).await.unwrap();
    loop {
        let waiting =
            watcher.query("select count(*) from pg_stat_activity where wait_event = 'PgSleep'").await;
        if show(&waiting).contains("\\x00\\x00\\x00\\x011C") {
            break;
        }
    }
    let mut canceller = TcpStream::connect(on).await.unwrap();
    canceller.write_all(&client.cancel).await.unwrap();
    let text = show(&client.until_ready().await);
    assert!(text.contains("C57014"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL: make test runs it"]
async fn no_client_acknowledges_under_the_name_of_a_standby() {
    let (_pg, _routes, on, _) = start().await;
    let mut watcher = Client::connect(on).await;
    // Other sessions may have any name.
    watcher.query(&format!("set application_name = '{STANDBY}'")).await;
    let mut writer = Client::connect(on).await;
    writer.stream.write_all(&query("set synchronous_commit = on; create table t (i int)")).await.unwrap();
    let waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'";
    let mut commit_waits = async || show(&watcher.query(waiting).await).contains("\\x00\\x00\\x00\\x011C");
    while !commit_waits().await {}

    let stream = query("START_REPLICATION 0/1000000");
    // A status update which says that all of the log is written, flushed and applied.
    let ack = msg(b'd', &[&b"r"[..], &[0x7f; 24], &[0; 9]].concat());
    let rename = query(&format!("set application_name = '{}'", STANDBY.to_uppercase()));
    let attempts = [
        (format!("replication\0true\0application_name\0{STANDBY}"), vec![], "is reserved"),
        (format!("replication\0ON\0options\0-c application_name={STANDBY}"), vec![], "is reserved"),
        ("replication\0database".to_owned(), rename.clone(), "is reserved"),
        ("replication\0database".to_owned(), [&rename[..], &stream, &ack].concat(), "unexpected"),
    ];
    for (parameters, then, refusal) in attempts {
        let mut tool = Client::open(on, &format!("{parameters}\0")).await;
        if !then.is_empty() {
            tool.until_ready().await;
            tool.stream.write_all(&then).await.unwrap();
        }
        let mut all = vec![];
        within(tool.stream.read_to_end(&mut all)).await.unwrap();
        assert!(show(&all).contains(refusal), "{parameters:?}: {}", show(&all));
    }

    // A tool with a name of its own streams and reports its position, but no commit waits for the tool.
    let mut tool = Client::open(on, "replication\0database\0application_name\0n2\0").await;
    tool.until_ready().await;
    tool.stream.write_all(&stream).await.unwrap();
    assert_eq!(tool.message().await.unwrap()[0], b'W');
    tool.stream.write_all(&[ack, msg(b'c', b"")].concat()).await.unwrap();
    tool.until_ready().await;
    // The server remembers this position. The tool must not stream again under a standby's name.
    tool.stream.write_all(&[rename, stream].concat()).await.unwrap();
    let mut all = vec![];
    within(tool.stream.read_to_end(&mut all)).await.unwrap();
    assert!(show(&all).contains("unexpected"), "{}", show(&all));
    assert!(commit_waits().await);
}
