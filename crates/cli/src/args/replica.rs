//! The arguments of a read replica.

use std::path::PathBuf;

use clap::Args;
use trine_protocol::NodeName;

use super::value;

#[derive(Debug, Args)]
#[command(next_help_heading = "A read replica")]
pub(crate) struct ReplicaArgs {
    /// Run a read replica, which replays the transaction log from the store
    #[arg(long, group = "from_store", requires_all = ["store", "key_file"])]
    pub(crate) replica: bool,
    /// The replica's name [default: from its address]
    #[arg(long, requires = "replica", conflicts_with = "solo", value_parser = value::node)]
    pub(crate) name: Option<NodeName>,
    /// The API of a node; may be repeated. The reader endpoints of the cluster then route clients to this
    /// replica, if reads are eventual
    #[arg(long, value_name = "URL", value_delimiter = ',', conflicts_with = "solo")]
    #[arg(requires_all = ["replica", "token_file", "ca"])]
    pub(crate) api: Vec<String>,
    /// A file with the token from `trine replica-token`
    #[arg(long, value_name = "FILE", requires = "api")]
    pub(crate) token_file: Option<PathBuf>,
    /// The certificate of the cluster's CA: the replica accepts sessions only from its nodes
    #[arg(long, value_name = "FILE", requires = "api")]
    pub(crate) ca: Option<PathBuf>,
    /// Refuse and end sessions while the data is older than this; 0: never
    #[arg(long, value_name = "MS", default_value_t = 60_000, requires = "replica", conflicts_with = "solo")]
    #[arg(value_parser = value::millis)]
    pub(crate) max_staleness_ms: u64,
    /// How long the replica waits for its sessions when it is stopped
    #[arg(long, value_name = "MS", default_value_t = 10_000, requires = "replica", conflicts_with = "solo")]
    #[arg(value_parser = value::millis)]
    pub(crate) drain_ms: u64,
    /// For a volume: the time after which new sessions see newer data
    #[arg(long, value_name = "MS", default_value_t = 10_000, requires = "replica", conflicts_with = "solo")]
    #[arg(value_parser = value::millis_within::<100, 86_400_000>)]
    pub(crate) refresh_ms: u64,
    /// For a volume: how long older sessions go on after a refresh. The next refresh waits for them
    #[arg(long, value_name = "MS", default_value_t = 30_000, requires = "replica", conflicts_with = "solo")]
    #[arg(value_parser = value::millis_within::<0, 86_400_000>)]
    pub(crate) view_drain_ms: u64,
    /// For a volume or MySQL: a file with the password of app, or a node's secrets.toml
    #[arg(long, value_name = "FILE", requires = "replica", conflicts_with = "solo")]
    pub(crate) password_file: Option<PathBuf>,
    /// A directory from `trine cert`, for clients that check the certificate
    #[arg(long, value_name = "DIR", requires = "replica", conflicts_with = "solo")]
    pub(crate) tls_dir: Option<PathBuf>,
}
