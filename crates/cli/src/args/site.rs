//! The arguments of the commands for a cluster that follows.

use std::path::PathBuf;

use clap::Args;

use super::cluster::ClusterArgs;
use super::value;

pub(super) const PROMOTE_HELP: &str = "\
Let a cluster that follows take writes.

The command is refused (exit 3) while the source may get further changes, or while anything is missing. Run \
`trine demote` on the other site, or stop the writers of the old server: `trine status` says what is in the \
way. For the shortest pause, start the command with --wait before you do so.

A cluster that repeats the rows of a server must have compared itself with it. The command waits for this \
comparison, and --dry-run estimates the pause.

On a site that is being demoted, the command calls the demotion off.";

#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    pub(crate) options: SiteArgs,
    /// The source is lost: promote without its last changes
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
    /// Promote although the cluster differs from the old server in what `trine verify` lists now
    #[arg(long, conflicts_with = "accept_data_loss")]
    pub(crate) accept_differences: bool,
    /// Lead with the copies as they are, without the store. The other site must then be created anew
    #[arg(long, requires = "accept_data_loss")]
    pub(crate) ignore_store: bool,
    /// If only one node is left: take writes without a standby, until one is back
    #[arg(long, requires = "accept_data_loss")]
    pub(crate) write_alone: bool,
    /// Do not ask for a confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FollowArgs {
    #[command(flatten)]
    pub(crate) options: SiteArgs,
    /// Let other sites follow this cluster: its passwords go into the store, encrypted
    #[arg(long)]
    pub(crate) allow: bool,
    /// Give the move from a server up, and remove what it has made there
    #[arg(long, conflicts_with = "allow")]
    pub(crate) cancel: bool,
    /// Give the cluster's copy of a server up, and copy the server again
    #[arg(long, conflicts_with_all = ["allow", "cancel"])]
    pub(crate) copy_again: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SiteArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Only say what the command would do, or what is in its way
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// How long to wait for what is in the way
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = value::seconds)]
    pub(crate) wait: u64,
    /// How long to wait for the result
    #[arg(long, default_value = "5m", value_name = "TIME", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// Follow the cluster that writes to this store, or a running server: postgresql://USER@HOST or
    /// mysql://USER@HOST. A password can be in the URL, in PGPASSWORD or in MYSQL_PWD
    #[arg(long, value_name = "URL")]
    pub(crate) follow: Option<String>,
    /// With a store: the file with its key
    #[arg(long, value_name = "FILE", requires = "follow")]
    pub(crate) key_file: Option<PathBuf>,
    /// With a store of several clusters: the name or the id of the one to follow
    #[arg(long = "source", value_name = "NAME", requires = "key_file")]
    pub(crate) source_cluster: Option<String>,
    /// With PostgreSQL: move by subscriptions, even if streaming would do
    #[arg(long, requires = "follow", conflicts_with = "key_file")]
    pub(crate) logical: bool,
    /// With PostgreSQL: leave this database behind. Can be repeated
    #[arg(long, value_name = "NAME", requires = "follow", conflicts_with = "key_file")]
    pub(crate) exclude_database: Vec<String>,
}
