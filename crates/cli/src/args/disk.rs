//! The arguments of `trine disk`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use trine_platform::DiskRole;
use trine_protocol::NodeName;

#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// Show where this node's disks are, and whether they are there
    List(DiskNodeArgs),
    /// Let this node use a new disk instead of a lost one
    Accept(AcceptDiskArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DiskNodeArgs {
    /// The node's configuration
    #[arg(long, value_name = "FILE", default_value = super::cluster::OWN_CONFIG)]
    pub(crate) config: PathBuf,
    /// The directory of a local cluster, a group of one, or a read replica
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    pub(crate) dir: Option<PathBuf>,
    /// The node of the local cluster
    #[arg(long, value_name = "NAME", requires = "dir")]
    pub(crate) node: Option<NodeName>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AcceptDiskArgs {
    /// What the disk is for: data, log or state
    pub(crate) role: DiskRole,
    /// Where the new data or log disk is, if not where the old one was
    #[arg(long, value_name = "DIR")]
    pub(crate) at: Option<PathBuf>,
    /// Use the node directory instead of a separate disk
    #[arg(long, conflicts_with = "at")]
    pub(crate) plain: bool,
    /// Proceed even if the new location has files of this node, or the old disk still works
    #[arg(long)]
    pub(crate) yes: bool,
    /// Only check, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) target: DiskNodeArgs,
}
