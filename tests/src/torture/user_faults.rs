//! Faults that users, their tools and their machines cause in a database. No such fault may lose an
//! acknowledged row.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::process::Signal;

use crate::checks;
use crate::cluster::{Cluster, DATABASE_PORT, TestDatabase};
use crate::mariadb::NodeSession;
use crate::postgres;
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

/// Waits until a node's database takes a new session.
///
/// # Errors
/// It does not in time.
pub fn wait_login(cluster: &Cluster, node: &str) -> Result<()> {
    wait_until("a login", Duration::from_secs(60), || Ok(Reader::open(cluster, node).is_ok()))
}

/// Cancels the waits of the clients' commits until the step is over, as the timeouts of drivers do.
///
/// # Errors
/// The node's secrets can't be read.
pub fn cancel_waits(cluster: &Cluster, node: &str, stop: &AtomicBool) -> Result<()> {
    let (dir, socket, database) =
        (cluster.node(node).dir.clone(), socket(cluster, node), cluster.test_database());
    let password = SecretsFile::read(&dir)?.superuser_password;
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    let goes_on = move || ended.recv_timeout(5 * POLL_INTERVAL) == Err(RecvTimeoutError::Timeout);
    // The step does not wait for this thread, whose database may be frozen.
    thread::spawn(move || -> Result<()> {
        if database == TestDatabase::Postgres {
            let session = Sql::open(&dir, DATABASE_PORT, "app")?;
            let waiting = "from pg_stat_activity where wait_event = 'SyncRep' and usename = 'app'";
            while goes_on() {
                session.rows(&format!("select pg_cancel_backend(pid) {waiting}"))?;
            }
            return Ok(());
        }
        let session = NodeSession::open(&socket, "trine", Some(password))?;
        let waiting =
            "from information_schema.processlist where state like '%semi-sync ACK%' and user = 'app'";
        while goes_on() {
            for kill in session.rows(&format!("select concat('kill query ', id) {waiting}"))?.concat() {
                // The session may have ended.
                let _ = session.rows(&kill);
            }
        }
        Ok(())
    });
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Deletes the binary log of a primary that has standbys.
///
/// # Errors
/// The database accepts no session of the superuser.
pub fn reset_log(cluster: &Cluster, node: &str) -> Result<()> {
    let session = NodeSession::of(cluster, node)?;
    // MySQL 8.2 has renamed the statement. MariaDB skips this comment.
    let is_renamed = session.value("select 0 /*!80200 + 1 */")? == "1";
    let reset = if is_renamed { "reset binary logs and gtids" } else { "reset master" };
    // The agent may kill the database before it answers.
    let _ = session.rows(reset);
    Ok(())
}

/// Reads a table on a standby until the step is over, while the primary drops the table.
///
/// # Errors
/// The reader gets no session, or its session is ended. The session has to be ended if the standby is needed.
pub fn block_replay(cluster: &Cluster, node: &str, stop: &AtomicBool) -> Result<()> {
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
    let changed = write(&format!("drop table {TABLE}"));
    while !stop.load(Ordering::Relaxed) {
        reader.keep_alive()?;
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
        match cluster.test_database() {
            TestDatabase::Postgres => cluster.sql(node, "app").map(Self::Postgres),
            _ => NodeSession::of(cluster, node).map(Self::Mysql),
        }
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

    fn keep_alive(&self) -> Result<()> {
        match self {
            Self::Postgres(s) => s.rows("select 1").map(drop),
            Self::Mysql(s) => s.rows("select 1").map(drop),
        }
    }
}

/// Reads a primary's log with PostgreSQL's own tool, twice. One tool has the plain name of the node `name`,
/// as a careless user would choose it. The other tool copies a name from the sync rule, and connects to the
/// writer endpoint.
///
/// # Errors
/// The database does not answer, or a tool can't be started.
pub fn receive_log(cluster: &Cluster, node: &str, name: &str, stop: &AtomicBool) -> Result<()> {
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
    fs::remove_dir_all(&into).context("removing what the tools have taken")
}
