//! Faults that users, their tools and their machines cause in a database. No such fault may lose an
//! acknowledged row.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::process::Signal;

use super::effects::{self, FaultEvidence};
use crate::checks;
use crate::cluster::{Cluster, DATABASE_PORT, TestDatabase};
use crate::mariadb::NodeSession;
use crate::postgres;
use crate::process::Process;
use crate::sql::{SecretsFile, Sql};
use crate::wait::wait_until;

/// The pause between two checks whether the step is over.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A table that only readers use. The table is created again for each reader.
const TABLE: &str = "torture_read";

/// The role of the tools that read a primary's log.
pub const LOG_ROLE: &str = "torture_log";

/// The path of the socket of a node's database.
#[must_use]
pub fn socket(cluster: &Cluster, node: &str) -> PathBuf {
    let name = match cluster.test_database() {
        TestDatabase::Postgres => format!(".s.PGSQL.{DATABASE_PORT}"),
        _ => "mysqld.sock".to_owned(),
    };
    cluster.node(node).dir.join("run/db").join(name)
}

/// Kills a node's database, and creates a folder in the place of its socket. So no database can start there.
///
/// # Errors
/// The database does not run.
pub fn block_socket(cluster: &Cluster, node: &str) -> Result<()> {
    let at = socket(cluster, node);
    cluster.signal(cluster.database(node)?, Signal::KILL)?;
    // The next database may have created its socket already. Then the folder replaces that socket, and nobody
    // reaches that database, which is just as bad.
    wait_until("a folder in the socket's place", Duration::from_secs(2), || {
        let _ = fs::remove_file(&at);
        let _ = fs::create_dir(&at);
        Ok(at.is_dir())
    })
}

/// Kills the database on a node's volume, and makes its folder `run/db` immutable. The agent creates this
/// folder anew for each start, so no database can start there.
///
/// # Errors
/// The folder does not exist.
pub fn block_run_folder(cluster: &Cluster, node: &str) -> Result<()> {
    set_immutable(cluster, node, true)?;
    // Another fault of the same step may have ended the database already.
    let _ = cluster.database(node).and_then(|pid| cluster.signal(pid, Signal::KILL));
    Ok(())
}

fn set_immutable(cluster: &Cluster, node: &str, is_immutable: bool) -> Result<()> {
    let folder = fs::File::open(cluster.node(node).dir.join("run/db"))?;
    let mut flags = ioctl_getflags(&folder)?;
    flags.set(IFlags::IMMUTABLE, is_immutable);
    Ok(ioctl_setflags(&folder, flags)?)
}

/// Watches the agent's log for a start that [`block_socket`] or [`block_run_folder`] prevents from now on.
pub(super) fn failed_start<'a>(cluster: &'a Cluster, node: &'a str) -> FaultEvidence<'a> {
    let error = if cluster.is_on_volume() { "Operation not permitted" } else { "Is a directory" };
    let count = move || cluster.node(node).agent_log().matches(error).count();
    let before = count();
    FaultEvidence::when(move || {
        // On a volume, only the primary starts a database, and another node has usually taken over.
        if cluster.is_on_volume() && count() <= before {
            cluster.trine(&["switchover", "--to", node, "--timeout", "2"])?;
        }
        Ok(count() > before)
    })
}

/// Undoes [`block_socket`] and [`block_run_folder`].
pub fn unblock_start(cluster: &Cluster, node: &str) {
    if cluster.is_on_volume() {
        // This fails on a node that has never run a database.
        let _ = set_immutable(cluster, node, false);
    } else {
        // This fails if there is no folder.
        let _ = fs::remove_dir(socket(cluster, node));
    }
}

/// Removes what new sessions need, as cleaners of a machine do: PostgreSQL's shared memory, or the socket.
///
/// # Errors
/// The database does not run.
pub fn refuse_logins(cluster: &Cluster, node: &str) -> Result<()> {
    let maps = fs::read_to_string(format!("/proc/{}/maps", cluster.database(node)?))?;
    if cluster.test_database() != TestDatabase::Postgres {
        return Ok(fs::remove_file(socket(cluster, node))?);
    }
    // Most segments are mapped only by the sessions.
    let session = cluster.backend(node, "trine postgres")?;
    let maps = maps + &fs::read_to_string(format!("/proc/{session}/maps"))?;
    let files = maps.split_whitespace().filter(|word| word.starts_with("/dev/shm/PostgreSQL."));
    ensure!(files.filter(|file| fs::remove_file(file).is_ok()).count() > 0, "there is no shared memory");
    Ok(())
}

/// Whether a login to a node's database fails. One that hangs does not count.
pub(super) fn is_login_refused(cluster: &Cluster, node: &str) -> bool {
    let (dir, socket, database) =
        (cluster.node(node).dir.clone(), socket(cluster, node), cluster.test_database());
    let login = move || Reader::open_at(database, &dir, &socket).is_err();
    effects::within(Duration::from_millis(500), login) == Some(true)
}

/// Waits until a node's database takes a new session.
///
/// # Errors
/// It does not in time.
pub fn wait_login(cluster: &Cluster, node: &str) -> Result<()> {
    wait_until("a login", Duration::from_secs(60), || Ok(Reader::open(cluster, node).is_ok()))
}

/// Cancels the waits of the clients' commits until the step is over, as the timeouts of drivers do. It has an
/// effect if the database has cancelled a commit that it has shown as waiting.
pub(super) fn cancel_waits(
    cluster: &Cluster,
    node: &str,
    stop: &AtomicBool,
    has_effect: &mut bool,
) -> Result<()> {
    let (dir, socket, database) =
        (cluster.node(node).dir.clone(), socket(cluster, node), cluster.test_database());
    let password = SecretsFile::read(&dir)?.superuser_password;
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    let cancelled = Arc::new(AtomicBool::new(false));
    let has_hit = Arc::clone(&cancelled);
    // The step does not wait for this thread, whose database may be frozen.
    thread::spawn(move || -> Result<()> {
        let goes_on = || {
            // In a healthy cluster, a commit waits so briefly that most looks find none.
            let pause = if has_hit.load(Ordering::Relaxed) { 5 * POLL_INTERVAL } else { POLL_INTERVAL / 2 };
            ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
        };
        if database == TestDatabase::Postgres {
            let session = Sql::open(&dir, DATABASE_PORT, "app")?;
            let waiting = "from pg_stat_activity where wait_event = 'SyncRep' and usename = 'app'";
            while goes_on() {
                let answers = session.rows(&format!("select pg_cancel_backend(pid) {waiting}"))?.concat();
                has_hit.fetch_or(answers.iter().any(|answer| answer == "t"), Ordering::Relaxed);
            }
            return Ok(());
        }
        let session = NodeSession::open(&socket, "trine", Some(password))?;
        let waiting =
            "from information_schema.processlist where state like '%semi-sync ACK%' and user = 'app'";
        while goes_on() {
            for kill in session.rows(&format!("select concat('kill query ', id) {waiting}"))?.concat() {
                // The session may have ended.
                has_hit.fetch_or(session.rows(&kill).is_ok(), Ordering::Relaxed);
            }
        }
        Ok(())
    });
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(POLL_INTERVAL);
    }
    *has_effect = cancelled.load(Ordering::Relaxed);
    Ok(())
}

/// Deletes the binary log of a primary that has standbys. Returns the file that was its newest.
///
/// # Errors
/// The database accepts no session of the superuser.
pub fn reset_log(cluster: &Cluster, node: &str) -> Result<fs::File> {
    let session = NodeSession::of(cluster, node)?;
    let base = cluster.node(node).data().join(session.value("select @@log_bin_basename")?);
    let files = session.rows("show binary logs")?;
    let name = files.last().and_then(|row| row.first()).context("the database has no log")?;
    let newest = fs::File::open(base.with_file_name(name)).with_context(|| format!("opening {name}"))?;
    // MySQL 8.2 has renamed the statement. MariaDB skips this comment.
    let is_renamed = session.value("select 0 /*!80200 + 1 */")? == "1";
    let reset = if is_renamed { "reset binary logs and gtids" } else { "reset master" };
    // The agent may kill the database before it answers.
    let _ = session.rows(reset);
    Ok(newest)
}

/// Reads a table on a standby until the step is over, while the primary drops the table. It has an effect if
/// the standby waits for the reader's lock, or ends its session, as it has to if the standby is needed.
pub(super) fn block_replay(
    cluster: &Cluster,
    node: &str,
    stop: &AtomicBool,
    has_effect: &mut bool,
) -> Result<()> {
    const PATIENCE: Duration = Duration::from_secs(5);
    let write = |sql: &str| checks::select(cluster, &cluster.writers()?, sql, PATIENCE).map(drop);
    write(&format!("drop table if exists {TABLE}"))?;
    write(&format!("create table {TABLE} (id int)"))?;
    let reader = Reader::open(cluster, node)?;
    // The standby may not have the table yet.
    while reader.hold().is_err() {
        ensure!(!stop.load(Ordering::Relaxed), "the standby did not get the table in time");
        thread::sleep(POLL_INTERVAL);
    }
    let database = cluster.database(node)?;
    let changed = write(&format!("drop table {TABLE}"));
    while !stop.load(Ordering::Relaxed) {
        let waits = reader.is_waited_for();
        *has_effect |= waits.as_ref().map_or_else(|_| changed.is_ok() && Process::alive(database), |w| *w);
        waits?;
        thread::sleep(POLL_INTERVAL);
    }
    changed
}

/// The session of a reader on a standby.
enum Reader {
    Postgres(Sql),
    Mysql(NodeSession),
}

impl Reader {
    fn open(cluster: &Cluster, node: &str) -> Result<Self> {
        Self::open_at(cluster.test_database(), &cluster.node(node).dir, &socket(cluster, node))
    }

    fn open_at(database: TestDatabase, dir: &Path, socket: &Path) -> Result<Self> {
        if database == TestDatabase::Postgres {
            return Sql::open(dir, DATABASE_PORT, "app").map(Self::Postgres);
        }
        NodeSession::open(socket, "trine", Some(SecretsFile::read(dir)?.superuser_password)).map(Self::Mysql)
    }

    /// Begins a transaction that needs the table in its present state.
    fn hold(&self) -> Result<()> {
        match self {
            Self::Postgres(s) => {
                s.rows("rollback")?;
                s.rows(&format!("begin isolation level repeatable read; select * from {TABLE}")).map(drop)
            }
            Self::Mysql(s) => {
                s.rows("start transaction")?;
                s.rows(&format!("select * from app.{TABLE}")).map(drop)
            }
        }
    }

    /// Whether the standby waits for the lock of a table.
    fn is_waited_for(&self) -> Result<bool> {
        let waiting = match self {
            Self::Postgres(s) => s.rows("select 1 from pg_locks where locktype = 'relation' and not granted"),
            Self::Mysql(s) => {
                s.rows("select 1 from information_schema.processlist where state like '%table metadata lock'")
            }
        };
        Ok(!waiting?.is_empty())
    }
}

/// Reads a primary's log with PostgreSQL's own tool, twice. One tool has the plain name of the node `name`,
/// as a careless user would choose it. The other tool copies a name from the sync rule, and connects to the
/// writer endpoint. It has an effect if a tool gets WAL.
pub(super) fn receive_log(
    cluster: &Cluster,
    node: &str,
    name: &str,
    stop: &AtomicBool,
    has_effect: &mut bool,
) -> Result<()> {
    let password = SecretsFile::read(&cluster.node(node).dir)?.superuser_password;
    let session = cluster.sql(node, "postgres")?;
    // Another fault of the same step may have taken the standbys away.
    session.rows("set synchronous_commit = local")?;
    session.rows(&format!(
        "drop role if exists {LOG_ROLE}; create role {LOG_ROLE} login replication password '{password}'"
    ))?;
    let rule = session.value("show synchronous_standby_names")?;
    let stolen = rule.split(['(', ',', ')']).nth(1).unwrap_or(name).trim_matches('"');
    let into = cluster.dir().join("taken-log");
    let mut tools = Vec::new();
    for application_name in [name, stolen] {
        let folder = into.join(tools.len().to_string());
        fs::create_dir_all(&folder)?;
        let mut tool = Command::new(postgres::bin_dir()?.join("pg_receivewal"));
        tool.env("PGAPPNAME", application_name).env("PGPASSWORD", &password);
        tool.args(["-h", &cluster.node(node).address, "-p", "6432", "-U", LOG_ROLE, "--synchronous", "-D"]);
        tool.arg(folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        tools.push(cluster.client_namespace().enter(move || tool.spawn().context("pg_receivewal"))?);
    }
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(POLL_INTERVAL);
    }
    for mut tool in tools {
        tool.kill()?;
        tool.wait()?;
    }
    let has_files = |folder: &str| fs::read_dir(into.join(folder)).is_ok_and(|mut all| all.next().is_some());
    *has_effect = has_files("0") || has_files("1");
    fs::remove_dir_all(&into).context("removing what the tools have taken")
}
