//! The arguments for clones.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use trine_store::StoreUrl;

use super::backup::{RestoreTo, parse_restore_to};
use super::value;

pub(super) const CLONE_HELP: &str = "\
Start a writable copy of a cluster in seconds, from its store.

A clone is a new local cluster of one node, with its own ports and passwords. It answers before it has its \
data: what a query reads is fetched from the store, and the rest follows in the background. The parent \
need not run. Until the clone has all data, it needs FUSE and the parent's store, where a hold keeps its \
base backup.

  trine clone --of PARENT_DIR --dir DIR
  trine clone --from URL --key-file store.key --to '10 minutes ago' --dir DIR

Remove a clone with `trine local down --dir DIR --wipe`, which also removes its hold.";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(override_usage = "trine clone [--of <PATH>] --dir <DIR> [OPTIONS]\n       \
    trine clone --from <URL> --key-file <FILE> --dir <DIR> [OPTIONS]\n       \
    trine clone status --dir <DIR> [OPTIONS]")]
#[command(group(ArgGroup::new("parent").args(["of", "from"])))]
pub(crate) struct CloneArgs {
    #[command(subcommand)]
    pub(crate) command: Option<CloneCommand>,
    /// The parent: a local cluster's directory, or a node's trine.toml [default: this machine's node]
    #[arg(long, value_name = "PATH")]
    pub(crate) of: Option<PathBuf>,
    /// The parent's store: file:///PATH, s3://BUCKET/PREFIX, az://… or gs://…
    #[arg(long, value_name = "URL", requires = "key_file")]
    pub(crate) from: Option<StoreUrl>,
    /// The parent's store.key
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) key_file: Option<PathBuf>,
    /// The parent's name, or its directory in the store, if the key opens several
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// latest, a time, an LSN or position, name:BACKUP or event:NUMBER, as for `trine restore` [default:
    /// latest]
    #[arg(long, value_name = "TARGET", value_parser = parse_restore_to)]
    pub(crate) to: Option<RestoreTo>,
    /// For event:NUMBER: the directory of a node of the parent [default with --of: the parent's node]
    #[arg(long, value_name = "DIR")]
    pub(crate) events_in: Option<PathBuf>,
    /// The new directory of the clone
    #[arg(long, required = true)]
    pub(crate) dir: Option<PathBuf>,
    /// One setting of the clone's trine.toml; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// A file with the password of app, if a volume's data contains the parent's password
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// How fast the data is fetched in the background, in MiB/s. 0: fetch only what is read
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value::mib_per_second)]
    pub(crate) hydrate_mb_s: u32,
    /// Write nothing into the store. The clone is lost if its base backup expires before it has all data
    #[arg(long)]
    pub(crate) without_hold: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CloneCommand {
    /// Show how much of its data a clone has
    Status(CloneStatusArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CloneStatusArgs {
    /// The clone's directory
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CloneFilesArgs {
    /// The node directory
    pub(crate) node_dir: PathBuf,
    /// The mount point
    pub(crate) at: PathBuf,
    /// Serve the files for the replay of the transaction log
    #[arg(long)]
    pub(crate) preparing: bool,
}
