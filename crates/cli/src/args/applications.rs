//! The arguments of `trine user` and `trine database`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ClusterArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user, and show its password and URIs once
    Create {
        /// A database whose rows the user may read and write; only its owner changes tables
        #[arg(long, value_name = "NAME")]
        database: Option<String>,
        /// The user only reads that database
        #[arg(long, requires = "database")]
        read_only: bool,
        /// An additional privilege
        #[arg(long, value_name = "RIGHT", requires = "database")]
        grant: Option<Right>,
        #[command(flatten)]
        args: LoginArgs,
    },
    /// Grant an additional privilege to a user
    Grant {
        /// The user
        name: String,
        /// The privilege
        right: Right,
        #[command(flatten)]
        target: ClusterArgs,
    },
    /// Show the users, and their databases
    List(ClusterArgs),
    /// Give a user a new password; open sessions continue
    Password(LoginArgs),
    /// Drop a user who owns no database
    Drop(NamedArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DatabaseCommand {
    /// Create a database that only its owner can use, and show its URIs
    Create {
        /// An existing user [default: the user with the database's name, who is created if necessary]
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
        /// A locale that all nodes have, such as C; for MariaDB and MySQL, a collation
        #[arg(long, value_name = "NAME", alias = "collation")]
        locale: Option<String>,
        #[command(flatten)]
        args: LoginArgs,
    },
    /// Show the databases, and their owners
    List(ClusterArgs),
    /// Drop a database with all its data
    Drop(NamedArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// A file with the user's new password, or - for the standard input [default: a random password]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) named: NamedArgs,
}

#[derive(Debug, Args)]
pub(crate) struct NamedArgs {
    /// Its name, exactly as clients write it
    pub(crate) name: String,
    /// Only say what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Right {
    /// Read changes through logical replication or from the binlog
    ChangeData,
    /// On MySQL: list prepared XA transactions
    XaRecovery,
}

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Also show idle sessions
    #[arg(long)]
    pub(crate) all: bool,
    /// Cancel the statement of a session, such as n1/4711
    #[arg(long, value_name = "SESSION", conflicts_with = "end")]
    pub(crate) cancel: Option<String>,
    /// Terminate a session, and roll its transaction back
    #[arg(long, value_name = "SESSION")]
    pub(crate) end: Option<String>,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}
