//! The arguments of `trine store`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use jiff::ZonedDateTime;
use trine_store::{RestoreTarget, StoreUrl};

use super::backup::{KeyFileArgs, StoreArgs, StoreOrApiArgs, parse_target};
use crate::since::{parse_duration, parse_since};

const COPY_HELP: &str = "Copy the base backups and the archived transaction log into another store, for \
example in another region.

The command copies only what the other store lacks, so run it again after an interruption, or regularly. It \
deletes nothing. The same key opens the copy.";

const GC_HELP: &str = "\
Let old backups expire, and delete what has expired a day ago.

The agents do this after each base backup, if their credentials allow deleting. Otherwise run this command \
every day, with other credentials. The settings come from [store] in the trine.toml.";

const INIT_HELP: &str =
    "Create the directory for a group of one in a store, and a key file that is bound to \
it.

`trine agent --solo` creates a database only in this directory. It refuses a bare mount point, another \
prefix and another name. If the group and its key file exist, the command binds this file.";

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Create the store directory for a group of one, and a key that is bound to it
    #[command(long_about = INIT_HELP)]
    Init(InitStoreArgs),
    /// Test the store's requests, and that the key opens it
    Check(StoreArgs),
    /// Copy the base backups and the archived transaction log into another store
    #[command(long_about = COPY_HELP)]
    Copy(CopyStoreArgs),
    /// Let old backups expire, and delete what has expired a day ago
    #[command(long_about = GC_HELP)]
    Gc(GcArgs),
    /// Keep backups from being deleted
    #[command(subcommand)]
    Hold(HoldCommand),
    /// Create a key file, for a cluster that gets a store later
    CreateKey(KeyFileArgs),
    /// Add a new key to a key file; the agents encrypt with it once their file has it
    RotateKey(KeyFileArgs),
}

#[derive(Debug, Args)]
pub(crate) struct InitStoreArgs {
    /// The store, such as s3://BUCKET/PREFIX or file:///PATH
    #[arg(long, value_name = "URL")]
    pub(crate) store: StoreUrl,
    /// The key file to create, or that of an existing group
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: PathBuf,
    /// The database's name in the store
    #[arg(long, value_name = "NAME", default_value = "main")]
    pub(crate) cluster: String,
}

#[derive(Debug, Args)]
#[command(override_usage = "trine store copy --to <URL> [OPTIONS]")]
pub(crate) struct CopyStoreArgs {
    /// The other store
    #[arg(long, value_name = "URL")]
    pub(crate) to: StoreUrl,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("settings").args(["dir", "config"])))]
pub(crate) struct GcArgs {
    /// Only show what would expire, and what would be deleted
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// For a full store: delete what expires at once, not a day later
    #[arg(long)]
    pub(crate) now: bool,
    /// The directory of a local cluster, or of a node
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// A node's configuration [default: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// A copy of the store, instead of store.url
    #[arg(long, value_name = "URL")]
    pub(crate) url: Option<StoreUrl>,
    /// The cluster's directory in the store, if it has several
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum HoldCommand {
    /// Keep everything in the store, or one time
    Add(AddHoldArgs),
    /// Show the holds
    List(StoreOrApiArgs),
    /// Remove a hold, so that its backups can expire
    Remove(RemoveHoldArgs),
}

#[derive(Debug, Args)]
#[command(override_usage = "trine store hold add <NAME> [OPTIONS]")]
pub(crate) struct AddHoldArgs {
    /// The name of the hold
    pub(crate) name: String,
    /// Keep only what `trine restore --to TARGET` needs [default: everything]
    #[arg(long, value_name = "TARGET", value_parser = parse_target)]
    pub(crate) to: Option<RestoreTarget>,
    /// When the hold ends: after a time (12h, 30d), or on a day (2027-12-01) [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    pub(crate) expires: Option<u64>,
    #[command(flatten)]
    pub(crate) store: StoreOrApiArgs,
}

#[derive(Debug, Args)]
#[command(override_usage = "trine store hold remove <NAME> --yes [OPTIONS]")]
pub(crate) struct RemoveHoldArgs {
    /// The name of the hold
    pub(crate) name: String,
    /// Confirm that the backups of the hold may be deleted
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) store: StoreOrApiArgs,
}

/// Parses a time in the future. Returns milliseconds since the Unix epoch.
fn parse_end(text: &str) -> Result<u64, String> {
    // A hold for six months must not end after six minutes.
    if text.trim().strip_suffix('M').is_some_and(|number| number.trim().parse::<f64>().is_ok()) {
        return Err("M could mean minutes or months: use min or mo".to_owned());
    }
    let now = ZonedDateTime::now();
    let time = match parse_duration(text) {
        Some(span) => now.checked_add(span).ok().map(|time| time.timestamp()),
        None => parse_since(text).ok(),
    };
    let time = time.filter(|time| *time > now.timestamp());
    time.and_then(|time| u64::try_from(time.as_millisecond()).ok())
        .ok_or_else(|| "use a duration (12h, 30d), or a day in the future (2027-12-01)".to_owned())
}
