//! The databases that torture tests run on, and the differences between them.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::kind::{FaultKind, FaultTarget};
use super::session::{ClientSession, Failure, Firebird, Mariadb, Postgres, Redis, Sqlite};
use super::verify;
use crate::checks;
use crate::cluster::{Cluster, Options, TestDatabase};
use crate::disks::DiskKind;
use crate::docker::{self, Docker};
use crate::mariadb;
use crate::namespace;

/// The database of a torture test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum TestedEngine {
    /// PostgreSQL with its own replication.
    #[default]
    Postgres,
    /// Redis with an append-only file, on a replicated volume.
    Redis,
    /// The same Redis in a container of Docker.
    RedisDocker,
    /// Firebird with forced writes, on a replicated volume.
    Firebird,
    /// The same Firebird in a container of Docker.
    FirebirdDocker,
    /// SQLite behind the small server of its preset, on a replicated volume.
    Sqlite,
    /// The same server in a container of Docker.
    SqliteDocker,
    /// MariaDB with its own replication.
    Mariadb,
    /// MariaDB on a replicated volume.
    MariadbVolume,
    /// MySQL with its own replication.
    Mysql,
}

/// The user as numbers, because the image does not know the user's name.
const NUMBERS: &str = "database.user=\"999:999\"";

impl TestedEngine {
    /// The name of the database on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::RedisDocker => "redis-docker",
            Self::Firebird => "firebird",
            Self::FirebirdDocker => "firebird-docker",
            Self::Sqlite => "sqlite",
            Self::SqliteDocker => "sqlite-docker",
            Self::Mariadb => "mariadb",
            Self::MariadbVolume => "mariadb-volume",
            Self::Mysql => "mysql",
        }
    }

    /// The options of the cluster: three nodes, each in its own network and on its own file system.
    ///
    /// # Errors
    /// Docker can't run on this machine.
    pub fn options(self) -> Result<Options> {
        let disks = ["n1", "n2", "n3"].map(|n| (n, DiskKind::Freezable));
        let options = Options { disks: disks.to_vec(), ..Options::network().with_measured_strain() };
        match self {
            // Allows a backup tool to read the log.
            Self::Postgres => Ok(options.set(super::applications::PREPARED_TRANSACTIONS).set(&format!(
                "engine.hba=[\"local replication {} scram-sha-256\"]",
                super::user_faults::LOG_ROLE
            ))),
            Self::Redis | Self::Firebird | Self::Sqlite => Ok(options.volume(self.name())),
            Self::Mariadb => Ok(options.with(TestDatabase::Mariadb)),
            Self::Mysql => Ok(options.with(TestDatabase::Mysql)),
            Self::MariadbVolume => Ok(options.volume("mariadb")),
            Self::RedisDocker => {
                let options = options.volume("redis").set(NUMBERS);
                Ok(options.in_container(Docker::ready()?, docker::REDIS, "{run}/redis.sock"))
            }
            Self::FirebirdDocker => {
                let socket = "{run}/firebird.sock";
                // The container creates its first data itself. Firebird listens on TCP only, so `socat`
                // forwards the socket to TCP.
                let first = "rm -f {data}/* && isql-fb -q -bail -i {run}/init.sql && : > {data}/made";
                let relay = format!("socat UNIX-LISTEN:{socket},fork,mode=0666 TCP:127.0.0.1:{{port}}");
                let script =
                    format!("test -f {{data}}/made || {{{{ {first}; }}}} || exit; {relay} & exec firebird");
                let options = options.volume("firebird").set(NUMBERS);
                let options = options.set(&format!("database.args=[\"sh\", \"-c\", {script:?}]"));
                Ok(options.in_container(Docker::ready()?, docker::FIREBIRD, socket))
            }
            Self::SqliteDocker => {
                let socket = "{run}/db.sock";
                let options =
                    options.volume("sqlite").set(NUMBERS).set(&format!("database.env.SOCKET={socket}"));
                Ok(options.in_container(Docker::ready()?, docker::PYTHON, socket))
            }
        }
    }

    /// Whether the database has its own replication, and so standbys that can be read.
    pub(super) const fn replicates_itself(self) -> bool {
        matches!(self, Self::Postgres | Self::Mariadb | Self::Mysql)
    }

    /// Whether the database runs in a container.
    const fn is_contained(self) -> bool {
        matches!(self, Self::RedisDocker | Self::FirebirdDocker | Self::SqliteDocker)
    }

    /// Whether this fault is possible on a node of this role. On a volume, only the primary runs a database.
    /// Only PostgreSQL's log has a port of its own: the others use that of the calls between agents.
    #[must_use]
    pub fn supports(self, kind: FaultKind, role: FaultTarget) -> bool {
        let on_volume = !self.replicates_itself();
        match kind {
            FaultKind::ReplicationCut => self == Self::Postgres,
            FaultKind::CantStart if on_volume => role == FaultTarget::Primary,
            FaultKind::CantStart => role != FaultTarget::Cluster,
            FaultKind::ReaderInTheWay => !on_volume && role == FaultTarget::Standby,
            FaultKind::LoginsRefused => {
                !on_volume && matches!(role, FaultTarget::Primary | FaultTarget::Standby)
            }
            FaultKind::FalseStandby | FaultKind::WaitsCancelled => !on_volume && role == FaultTarget::Primary,
            FaultKind::LogReset => {
                matches!(self, Self::Mariadb | Self::Mysql) && role == FaultTarget::Primary
            }
            FaultKind::DiskLies => !on_volume || self == Self::Redis,
            FaultKind::MountLost => on_volume && role == FaultTarget::Primary,
            // PostgreSQL always has further processes. Redis has one only while it rewrites its file, and the
            // other databases have none. For a database in a container, there is also the process that holds
            // the container.
            FaultKind::ProcessKilled | FaultKind::ProcessFrozen => {
                self == Self::Postgres || (self.is_contained() && role == FaultTarget::Primary)
            }
            FaultKind::DatabaseKilled
            | FaultKind::DatabaseFrozen
            | FaultKind::GuardKilled
            | FaultKind::GuardFrozen
            | FaultKind::MemoryShort => !on_volume || role == FaultTarget::Primary,
            _ => true,
        }
    }

    /// Creates the tables that the clients need.
    ///
    /// # Errors
    /// The tables can't be created.
    pub fn prepare(self, cluster: &Cluster, registers: u32) -> Result<()> {
        match self {
            Self::Postgres => Postgres::prepare(cluster, registers),
            Self::Redis | Self::RedisDocker => Ok(()),
            Self::Firebird | Self::FirebirdDocker => Firebird::prepare(cluster, registers),
            Self::Sqlite | Self::SqliteDocker => Sqlite::prepare(cluster, registers),
            Self::Mariadb | Self::MariadbVolume | Self::Mysql => Mariadb::prepare(cluster, registers),
        }
    }

    /// Opens a session. Each address of the DSN has the time `each` to answer.
    ///
    /// # Errors
    /// No address accepts a session.
    pub async fn open(self, dsn: &str, each: Duration) -> Result<Box<dyn ClientSession>, Failure> {
        match self {
            Self::Postgres => Postgres::open(dsn, each).await.map(|s| Box::new(s) as Box<dyn ClientSession>),
            Self::Redis | Self::RedisDocker => {
                Redis::open(dsn, each).await.map(|s| Box::new(s) as Box<dyn ClientSession>)
            }
            Self::Firebird | Self::FirebirdDocker => {
                Firebird::open(dsn, each).await.map(|s| Box::new(s) as Box<dyn ClientSession>)
            }
            Self::Sqlite | Self::SqliteDocker => {
                Sqlite::open(dsn, each).await.map(|s| Box::new(s) as Box<dyn ClientSession>)
            }
            Self::Mariadb | Self::MariadbVolume | Self::Mysql => {
                Mariadb::open(dsn, each).await.map(|s| Box::new(s) as Box<dyn ClientSession>)
            }
        }
        .map_err(|e| Failure::of_connecting(&e))
    }

    /// Returns the current list.
    ///
    /// # Errors
    /// The list can't be read, or is damaged.
    pub async fn list(self, dsn: &str) -> Result<Vec<u64>> {
        match self {
            Self::Postgres => Postgres::list(dsn).await,
            Self::Redis | Self::RedisDocker => Redis::list(dsn).await,
            Self::Firebird | Self::FirebirdDocker => Firebird::list(dsn).await,
            Self::Sqlite | Self::SqliteDocker => Sqlite::list(dsn).await,
            Self::Mariadb | Self::MariadbVolume | Self::Mysql => Mariadb::list(dsn).await,
        }
    }

    /// Returns for each value of the list the end of the log just before its commit, as an offset. Empty: the
    /// database can't say this. MySQL counts a commit only after it has released the locks.
    ///
    /// # Errors
    /// The list can't be read.
    pub fn stamps(self, cluster: &Cluster) -> Result<Vec<u64>> {
        let rows = match self {
            Self::Postgres => cluster
                .sql(&cluster.primary()?, "app")?
                .rows("select stamp - '0/0' from torture_list order by pos")?,
            Self::Mariadb => mariadb::NodeSession::of(cluster, &cluster.primary()?)?
                .rows("select substring_index(stamp, '-', -1) from app.torture_list order by pos")?,
            _ => Vec::new(),
        };
        rows.concat().iter().map(|stamp| Ok(stamp.parse()?)).collect()
    }

    /// Runs the database's own check of its data, and returns the result as text. Called when the copies are
    /// known to be equal. On a volume, all processes of the cluster are killed by then, and each copy is
    /// checked separately.
    ///
    /// # Errors
    /// The check finds a problem.
    pub fn verify(self, cluster: &Cluster) -> Result<String> {
        match self {
            Self::Postgres => checks::amcheck(cluster).map(|()| "pg_amcheck finds nothing".to_owned()),
            Self::Redis | Self::RedisDocker => verify::each_copy(cluster, verify::redis),
            Self::Firebird | Self::FirebirdDocker => verify::each_copy(cluster, verify::firebird),
            Self::Sqlite | Self::SqliteDocker => verify::each_copy(cluster, verify::sqlite),
            Self::Mariadb | Self::Mysql => mariadb::copies::check(cluster),
            Self::MariadbVolume => verify::each_copy(cluster, verify::mariadb),
        }
    }

    /// Returns the name and the version of the database. A server with its own replication is asked itself,
    /// because a machine may have several.
    ///
    /// # Errors
    /// The server does not answer.
    pub fn version(self, cluster: &Cluster) -> Result<String> {
        let of_server = |name: &str| cluster.parameter(&cluster.primary()?, name);
        let ask = |program: &std::path::Path, how: &str| {
            namespace::run(Command::new(program).arg(how)).unwrap_or_default().trim().to_owned()
        };
        let run = |program: &std::path::Path| ask(program, "--version");
        Ok(match self {
            Self::Postgres => format!("PostgreSQL {}", of_server("server_version")?),
            Self::Mariadb => format!("MariaDB {}", of_server("version")?),
            Self::Mysql => format!("MySQL {}", of_server("version")?),
            // `Redis server v=7.0.15 sha=…`
            // `gfix version LI-V3.0.11.33703 Firebird 3.0`
            Self::Firebird | Self::FirebirdDocker => {
                ask("gfix".as_ref(), "-z").replace("gfix version", "Firebird")
            }
            Self::Sqlite | Self::SqliteDocker => {
                format!("SQLite {}", run("sqlite3".as_ref()).split(' ').next().unwrap_or_default())
            }
            Self::MariadbVolume => mariadb::version(),
            Self::Redis | Self::RedisDocker => {
                run("redis-server".as_ref()).split(" sha=").next().unwrap_or_default().to_owned()
            }
        })
    }
}
