//! The arguments of `trine rotate`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use trine_protocol::NodeName;

use super::cluster::ClusterArgs;
use super::value;

#[derive(Debug, Subcommand)]
pub(crate) enum RotateCommand {
    /// Replace a password, in the database and in each secrets.toml
    Password {
        /// Whose password
        #[arg(value_enum, default_value = "app")]
        account: PasswordOwner,
        #[command(flatten)]
        new: NewSecretArgs,
    },
    /// Replace the api_token of secrets.toml, and print the new one
    Token(NewSecretArgs),
    /// Give nodes new certificates and keys
    Certificate {
        /// Which nodes [default: all]
        #[arg(value_name = "NODE", value_parser = value::node)]
        nodes: Vec<NodeName>,
        #[command(flatten)]
        issuer: IssuerArgs,
    },
    /// Replace the CA and all certificates, or resume an unfinished replacement
    Ca {
        /// Stop when the nodes trust both CAs, so that clients can get the new ca.pem
        #[arg(long)]
        prepare: bool,
        /// The old CA's key is lost: create the new CA in the new directory --ca-dir, and print the next
        /// steps
        #[arg(long, requires = "ca_dir", conflicts_with = "prepare")]
        lost_key: bool,
        /// The old CA's key has leaked: replace it at once, and lock out the clients that lack the new ca.pem
        #[arg(long, conflicts_with_all = ["prepare", "lost_key"])]
        leaked_key: bool,
        #[command(flatten)]
        issuer: IssuerArgs,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum PasswordOwner {
    App,
    Superuser,
}

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Only say what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NewSecretArgs {
    /// A file with the new value, or - for standard input [default: a random value]
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// How long the old value stays valid [default: 1h for the token, and for app on MariaDB and MySQL]
    #[arg(long, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) grace: Option<u64>,
    /// How long to wait for each step, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) options: RotateArgs,
}

#[derive(Debug, Args)]
pub(crate) struct IssuerArgs {
    /// The directory with the cluster's ca.pem and ca.key [default: that of a local cluster, or of --ca]
    #[arg(long, value_name = "DIR")]
    pub(crate) ca_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) options: RotateArgs,
}
