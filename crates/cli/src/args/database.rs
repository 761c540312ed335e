//! The arguments of the commands that open the node's own database.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use trine_protocol::NodeName;

use super::value;

pub(super) const IMPORT_HELP: &str = "\
Restore a dump, so that every node gets the data.

The dump is restored on the primary as a superuser, and every commit waits for the standbys as usual. For a \
real cluster, run this on the primary's machine, as a user who can read the node's secrets.toml.

MariaDB and MySQL: statements for the binlog of the server that wrote the dump are left out, and so are its \
accounts (the database mysql). By default, MySQL's dumps switch the binlog off: restored by hand, the data \
would be on one node only. Each line that is left out is named.

PostgreSQL: SQL goes through psql, other formats (pg_dump -Fc, -Ft, or a directory of -Fd) through pg_restore.

The command stops at the first error, names its line, and exits with code 1. Everything before this line was \
restored.";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The dump; -: read it from stdin
    pub(crate) file: PathBuf,
    /// The directory of a local cluster, or of a node
    #[arg(long, conflicts_with = "config")]
    pub(crate) dir: Option<PathBuf>,
    /// The trine.toml of this machine's node, which must be the primary [default: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The database for statements that name none
    #[arg(long, default_value = "app", value_name = "NAME")]
    pub(crate) database: String,
    /// PostgreSQL: restore as this role, which becomes the owner of objects without an owner [default: the
    /// superuser]
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Option<String>,
    /// Also copy the accounts of this running server, with their passwords and privileges
    #[arg(long, value_name = "URL")]
    pub(crate) accounts_from: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ExamineArgs {
    /// The server: postgresql://USER@HOST:PORT or mysql://USER@HOST:PORT. A password can be in the URL, in
    /// PGPASSWORD or in MYSQL_PWD
    pub(crate) url: String,
    /// The directory of the database's programs that the cluster will use [default: found by trine]
    #[arg(long, value_name = "DIR")]
    pub(crate) bin_dir: Option<PathBuf>,
    /// With PostgreSQL: check for logical replication, even if streaming replication is possible
    #[arg(long)]
    pub(crate) logical: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

pub(super) const SQL_HELP: &str = "\
Open the database's own shell on this machine's node, as a superuser: psql, mariadb or mysql. For a \
database on a volume: the shell of the presets postgres, mariadb, redis, valkey, mongodb and firebird.

Root and the database's user need no password; nobody else can use this command. If root runs the command, \
the shell runs as the database's user, and can only open files that this user can read. For other files: \
trine sql < FILE.

First, the command says on stderr which node this is, and whether its database is the primary or a standby. \
A standby can only be read. A switchover ends the shell's session on the primary as soon as it runs no DDL: \
an open transaction is rolled back.

The exit code is that of the shell, or 1 if the shell can't be started or the database does not answer.";

#[derive(Debug, Args)]
pub(crate) struct SqlArgs {
    /// The trine.toml of this machine's node [default: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The directory of a local cluster, or of a node
    #[arg(long, conflicts_with = "config")]
    pub(crate) dir: Option<PathBuf>,
    /// The node of the local cluster [default: the primary]
    #[arg(long, value_name = "NODE", requires = "dir", value_parser = value::node)]
    pub(crate) node: Option<NodeName>,
    /// Arguments for the shell, such as: -- -c 'select 1'
    #[arg(last = true)]
    pub(crate) args: Vec<OsString>,
}
