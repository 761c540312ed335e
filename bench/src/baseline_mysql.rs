//! Three MariaDB or MySQL servers with the settings of a cluster's nodes, but without agents. The endpoint is
//! compared with these servers.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::mysql_folder;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, namespace, wait_for, wait_until};

use crate::engine::Engine;

/// The ports of the three servers, all on 127.0.0.1 of the cluster's own network namespace.
const PORTS: [u16; 3] = [7511, 7512, 7513];

/// The same for Galera. Its own ports are 10, 20 and 30 higher.
const GALERA_PORTS: [u16; 3] = [7611, 7612, 7613];

/// Settings that are not copied from the cluster's primary: they belong to one node, or block direct
/// connections. Here, clients and standbys connect directly, because there is no agent. The relay log is not
/// flushed for a commit, as people run such servers.
const EXCLUDED_SETTINGS: [&str; 10] = [
    "sync_relay_log",
    "datadir",
    "socket",
    "pid_file",
    "server_id",
    "tmpdir",
    "ignore_db_dirs",
    "skip_networking",
    "read_only",
    "super_read_only",
];

const PASSWORD: &str = "benchmark0";

const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// The statements and names in which MariaDB and MySQL differ.
struct Statements {
    section: &'static str,
    wait_for_standbys: &'static str,
    acknowledge: &'static str,
    /// The statement that makes a standby replicate from the primary. The port has to be appended.
    follow: &'static str,
    start: &'static str,
    /// The primary's status variables: whether commits wait for standbys (`waits`), how many standbys
    /// acknowledge (`acknowledging`), and how many commits no standby acknowledged (`unacknowledged`).
    waits: &'static str,
    acknowledging: &'static str,
    unacknowledged: &'static str,
}

// As in a cluster of trine: a heartbeat every second, and no TLS between the databases.
const MARIADB: Statements = Statements {
    section: "mariadbd",
    wait_for_standbys: "set global rpl_semi_sync_master_enabled = ON",
    acknowledge: "set global rpl_semi_sync_slave_enabled = ON",
    follow: "change master to master_host = '127.0.0.1', master_user = 'replication', \
        master_password = 'benchmark0', master_connect_retry = 1, master_heartbeat_period = 1, \
        master_ssl = 0, master_use_gtid = slave_pos, master_port = ",
    start: "start slave",
    waits: "Rpl_semi_sync_master_status",
    acknowledging: "Rpl_semi_sync_master_clients",
    unacknowledged: "Rpl_semi_sync_master_no_tx",
};

const MYSQL: Statements = Statements {
    section: "mysqld",
    wait_for_standbys: "set global rpl_semi_sync_source_enabled = ON",
    acknowledge: "set global rpl_semi_sync_replica_enabled = ON",
    follow: "change replication source to source_host = '127.0.0.1', source_user = 'replication', \
        source_password = 'benchmark0', source_connect_retry = 1, source_heartbeat_period = 1, \
        source_ssl = 0, get_source_public_key = 1, source_auto_position = 1, source_port = ",
    start: "start replica",
    waits: "Rpl_semi_sync_source_status",
    acknowledging: "Rpl_semi_sync_source_clients",
    unacknowledged: "Rpl_semi_sync_source_no_tx",
};

/// A primary and two standbys. One of the standbys must acknowledge each commit.
pub(crate) struct BaselineMysql<'a> {
    cluster: &'a Cluster,
    engine: Engine,
    statements: &'static Statements,
    dir: PathBuf,
    /// The settings that were copied from the cluster's primary.
    pub(crate) settings: Vec<String>,
    /// A session of each server. The primary is the first.
    pub(crate) servers: Vec<NodeSession>,
}

impl<'a> BaselineMysql<'a> {
    /// Creates and starts the three servers beside a cluster, with the settings of the cluster's primary.
    pub(crate) fn start(cluster: &'a Cluster, engine: Engine) -> Result<Self> {
        let statements = if engine == Engine::Mysql { &MYSQL } else { &MARIADB };
        let settings = copied_settings(&cluster.node(&cluster.primary()?).dir.join("conf/my.cnf"))?;
        let dir = cluster.dir().join("plain");
        fs::create_dir_all(&dir)?;
        chown_to_mysql(&dir)?;
        let mut made = Self { cluster, engine, statements, dir, settings, servers: Vec::new() };
        let sessions = PORTS.map(|port| made.create(port, &made.settings.join("\n")));
        let [primary, first, second] = sessions;
        let (primary, standbys) = (primary?, [first?, second?]);
        create_app(&primary)?;
        for statement in [
            "create user replication@'%' identified by 'benchmark0'",
            "grant replication slave on *.* to replication@'%'",
            // No standby acknowledges yet, so every commit after this statement waits.
            statements.wait_for_standbys,
        ] {
            primary.rows(statement)?;
        }
        for standby in &standbys {
            let follow = format!("{}{}", statements.follow, PORTS[0]);
            ["set global read_only = ON", statements.acknowledge, &follow, statements.start]
                .into_iter()
                .try_for_each(|statement| standby.rows(statement).map(drop))?;
        }
        wait_until("two plain standbys to acknowledge", STARTS_WITHIN, || {
            Ok(status(&primary, statements.acknowledging)? == "2")
        })?;
        made.servers = [primary].into_iter().chain(standbys).collect();
        made.check_semisync()?;
        Ok(made)
    }

    /// Starts three more servers as a Galera cluster, with its defaults and four appliers. Returns the URI of
    /// the first server, and a session of each.
    pub(crate) fn start_galera(&self) -> Result<(String, Vec<NodeSession>)> {
        let (mut servers, mut known) = (Vec::new(), String::new());
        for port in GALERA_PORTS {
            let [group, increments, copies] = [10, 20, 30].map(|more| format!("127.0.0.1:{}", port + more));
            let settings = format!(
                "wsrep_on = ON\nwsrep_provider = /usr/lib/galera/libgalera_smm.so\nbinlog_format = ROW\n\
                 innodb_autoinc_lock_mode = 2\nwsrep_slave_threads = 4\nskip_name_resolve = ON\n\
                 wsrep_cluster_address = gcomm://{known}\nwsrep_node_address = {group}\n\
                 wsrep_node_name = g{port}\nwsrep_sst_receive_address = {copies}\n\
                 wsrep_provider_options = 'gmcast.listen_addr=tcp://{group};ist.recv_addr={increments}'"
            );
            let server = self.create(port, &settings)?;
            wait_until("Galera", STARTS_WITHIN, || Ok(status(&server, "wsrep_ready")? == "ON"))?;
            servers.push(server);
            known = group;
        }
        ensure!(status(&servers[0], "wsrep_cluster_size")? == "3", "Galera lacks a server");
        create_app(&servers[0])?;
        Ok((format!("mysql://app:{PASSWORD}@127.0.0.1:{}/app", GALERA_PORTS[0]), servers))
    }

    /// Checks that a standby acknowledged each commit so far, and that commits still wait for a standby.
    pub(crate) fn check_semisync(&self) -> Result<()> {
        let primary = self.servers.first().context("it has not been started")?;
        let said = [self.statements.waits, self.statements.acknowledging, self.statements.unacknowledged]
            .map(|s| status(primary, s));
        let [waits, acknowledging, unacknowledged] = said;
        let said = (waits?, acknowledging?, unacknowledged?);
        ensure!(
            (said.0.as_str(), said.1.as_str()) == ("ON", "2") && said.2 == "0",
            "the plain primary does not wait for its standbys as it has to: {said:?}"
        );
        Ok(())
    }

    /// The URI with which clients connect.
    pub(crate) fn uri() -> String {
        format!("mysql://app:{PASSWORD}@127.0.0.1:{}/app", PORTS[0])
    }

    /// A command for one of the database's programs, in the clients' network namespace.
    fn program(&self, name: &str) -> Command {
        let program = match self.engine {
            Engine::Mysql => mysql_folder().join("bin").join(name),
            _ => name.into(),
        };
        // Linux shares the processors among sessions. In one session with the load, these standbys would get
        // less than the cluster's, and leave their work for after the measurement.
        let mut c = self.cluster.client_namespace().command("setsid".as_ref());
        c.arg("--wait").arg(program).current_dir("/");
        c
    }

    fn create(&self, port: u16, settings: &str) -> Result<NodeSession> {
        let name = format!("p{port}");
        let below = |end: &str| self.dir.join(format!("{name}{end}"));
        let (data, socket, tools, conf) = (below(""), below(".sock"), below(".tmp"), below(".cnf"));
        for folder in [&data, &tools] {
            fs::create_dir_all(folder)?;
            chown_to_mysql(folder)?;
        }
        let at = format!("--datadir={}", data.display());
        let mut install = match self.engine {
            Engine::Mysql => self.program("mysqld"),
            _ => self.program("mariadb-install-db"),
        };
        install.args(["--no-defaults", "--user=mysql", &at, "--tmpdir=."]);
        install.args(match self.engine {
            Engine::Mysql => {
                ["--initialize-insecure", "--auto-generate-certs=OFF", "--secure-file-priv=NULL"]
            }
            _ => ["--skip-test-db", "--skip-name-resolve", "--auth-root-authentication-method=normal"],
        });
        namespace::run(&mut install)?;
        let own = format!(
            "datadir = {}\nsocket = {}\npid_file = {}\ntmpdir = {}\nserver_id = {port}\nport = {port}\n\
             bind_address = 127.0.0.1\n",
            data.display(),
            socket.display(),
            below(".pid").display(),
            tools.display(),
        );
        fs::write(&conf, format!("[{}]\n{settings}\n{own}", self.statements.section))?;
        let log = File::create(below(".log"))?;
        let mut server = self.program(self.statements.section);
        server.arg(format!("--defaults-file={}", conf.display())).arg("--user=mysql");
        server.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
        let mut child = server.spawn()?;
        let started = wait_for("a session", STARTS_WITHIN, || {
            ensure!(child.try_wait()?.is_none(), "it has ended");
            NodeSession::open(&socket, "root", None).map(Some)
        });
        // Reaps the server process, which ends with the cluster's network namespace.
        std::thread::spawn(move || child.wait());
        started.with_context(|| fs::read_to_string(below(".log")).unwrap_or_default())
    }
}

/// The lines of a node's settings file, without the settings in `EXCLUDED_SETTINGS`.
fn copied_settings(path: &Path) -> Result<Vec<String>> {
    let text = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    let settings = text.lines().filter(|line| {
        let name = line.split_once(" = ").map(|(name, _)| name);
        name.is_some_and(|name| !name.starts_with('#') && !EXCLUDED_SETTINGS.contains(&name))
    });
    Ok(settings.map(str::to_owned).collect())
}

fn create_app(server: &NodeSession) -> Result<()> {
    server.rows("create user app@'%' identified by 'benchmark0'")?;
    server.rows("create database app character set utf8mb4")?;
    server.rows("grant all on app.* to app@'%'").map(drop)
}

fn status(session: &NodeSession, name: &str) -> Result<String> {
    let row = session.rows(&format!("show global status like '{name}'"))?.into_iter().next();
    row.and_then(|row| row.into_iter().nth(1)).with_context(|| format!("it has no {name}"))
}

/// Makes the database's user the owner of a path.
fn chown_to_mysql(path: &Path) -> Result<()> {
    namespace::run(Command::new("chown").arg("mysql:mysql").arg(path)).map(drop)
}
