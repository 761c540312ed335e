//! The arguments of a group of one.

use std::path::PathBuf;

use clap::Args;
use trine_platform::HostAddress;

use super::value;

pub(super) const AGENT_HELP: &str = "\
Run this machine's node.

A node of a cluster:
  trine agent [--config DIR/trine.toml]

A group of one: a single instance, whose only other copy is the store. The instance restores the database \
from the store, or creates it. A second instance waits, and takes over when the first one has stopped or is \
lost. The commits of about the last second are lost with a machine.
  trine store init --store URL --key-file store.key      # once
  trine agent --solo --store URL --key-file store.key

A read replica: a read-only database without a vote, which replays the transaction log from a cluster's \
store. Clients connect to its port 6433.
  trine agent --replica --store URL --key-file store.key";

#[derive(Debug, Args)]
#[command(next_help_heading = "A group of one, or a read replica")]
pub(crate) struct SoloArgs {
    /// Run a single instance that is claimed in the store, and restored from it
    #[arg(long, group = "from_store", requires_all = ["store", "key_file"])]
    pub(crate) solo: bool,
    /// The store, such as s3://BUCKET/PREFIX or file:///PATH
    #[arg(long, value_name = "URL", requires = "from_store")]
    pub(crate) store: Option<String>,
    /// The store's key, from `trine store init` for a group of one
    #[arg(long, value_name = "FILE", requires = "from_store")]
    pub(crate) key_file: Option<PathBuf>,
    /// The instance's directory
    #[arg(long, default_value = super::cluster::OWN_DIR, requires = "from_store")]
    pub(crate) dir: PathBuf,
    /// The database's name in the store. With --solo, instances with the same name replace each other, and
    /// the default is main
    #[arg(long, value_name = "NAME", requires = "from_store")]
    pub(crate) cluster: Option<String>,
    /// The database: postgres, mariadb, mysql, or volume for any other (--set preset=redis)
    #[arg(long, default_value = "postgres", requires = "solo", conflicts_with = "replica")]
    #[arg(value_parser = value::engine)]
    pub(crate) engine: String,
    /// The address at which clients reach this instance [default: that of the default route]
    #[arg(long, requires = "from_store")]
    pub(crate) address: Option<HostAddress>,
    /// How long the instance serves without an answer of the store, and how long the next one waits for it
    #[arg(long, value_name = "MS", default_value_t = 5000, requires = "solo", conflicts_with = "replica")]
    #[arg(value_parser = value::millis_within::<1000, 600_000>)]
    pub(crate) lease_ms: u64,
    /// Answer clients however far archiving lags. Losing the machine may then lose the commits of more than
    /// one lease and one archiving interval
    #[arg(long, requires = "solo", conflicts_with = "replica")]
    pub(crate) allow_store_lag: bool,
    /// One setting of trine.toml, such as store.interval_ms=500; may be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "from_store")]
    pub(crate) set: Vec<String>,
    /// Start although the store has lost a part of the transaction log
    #[arg(long, requires = "solo", conflicts_with = "replica")]
    pub(crate) accept_data_loss: bool,
}
