//! The arguments of the commands for a cluster that follows.

use std::path::PathBuf;

use clap::Args;

use super::cluster::ClusterArgs;
use super::value;

pub(super) const PROMOTE_HELP: &str =
    "Promote a second site, or perform the cutover of a migration, so that \
the cluster accepts writes.

The command is refused (exit code 3) while the source can still be written to, or while anything is missing. \
Run `trine demote` on the other site, or stop writes on the old server: `trine status` says what blocks the \
promotion. For the shortest pause, start the command with --wait before you do so.

With logical or binlog replication, the cluster must first compare itself with the source. The command waits \
for this comparison, and --dry-run estimates the pause.

On a site that is being demoted, the command cancels the demotion.";

#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    pub(crate) options: SiteArgs,
    /// The source is lost: promote without its last changes
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
    /// Promote despite the differences from the source that `trine verify` currently lists
    #[arg(long, conflicts_with = "accept_data_loss")]
    pub(crate) accept_differences: bool,
    /// Promote with the data that the nodes have, without the store. The other site must then be recreated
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
    /// Cancel the migration, and remove what it has created on the source
    #[arg(long, conflicts_with = "allow")]
    pub(crate) cancel: bool,
    /// Discard the migrated data, and repeat the initial copy
    #[arg(long, conflicts_with_all = ["allow", "cancel"])]
    pub(crate) copy_again: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SiteArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Only say what the command would do, or what blocks it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// How long to wait until nothing blocks the command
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
    /// With PostgreSQL: migrate by logical replication, even if streaming replication is possible
    #[arg(long, requires = "follow", conflicts_with = "key_file")]
    pub(crate) logical: bool,
    /// With PostgreSQL: do not migrate this database; may be repeated
    #[arg(long, value_name = "NAME", requires = "follow", conflicts_with = "key_file")]
    pub(crate) exclude_database: Vec<String>,
}
