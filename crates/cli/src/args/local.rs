//! The arguments of `trine local`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use trine_protocol::NodeName;

use super::value;

#[derive(Debug, Subcommand)]
pub(crate) enum LocalCommand {
    /// Create a cluster and leave it running; an existing cluster is started again
    Up(UpArgs),
    /// Stop the cluster
    Down(DownArgs),
    /// Start a node's agent
    StartNode(StartNodeArgs),
    /// Kill all processes of a node at once, as if its machine were lost
    KillNode(LocalNodeArgs),
    /// Start or remove read replicas until this number of them serves; those of the autoscaling stay
    Scale(ScaleArgs),
    /// Start one read replica (the hook `up` of the autoscaling)
    StartReplica(LocalReplicaArgs),
    /// Drain and stop one read replica, and delete its directory (the hook `down` of the autoscaling)
    RemoveReplica(LocalReplicaArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    /// The number of read replicas, from 0 to 15
    #[arg(value_parser = clap::value_parser!(u8).range(0..=15))]
    pub(crate) count: u8,
    /// The cluster's directory
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// How long to wait until the replicas serve, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct LocalReplicaArgs {
    /// The replica's name [default: the variable TRINE_REPLICA]
    #[arg(value_parser = value::node)]
    pub(crate) name: Option<NodeName>,
    /// The cluster's directory
    #[arg(long)]
    pub(crate) dir: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// The cluster's directory
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// The database: postgres, mariadb, mysql, or volume for any other (--set preset=redis) [default:
    /// postgres]
    #[arg(long, value_parser = value::engine)]
    pub(crate) engine: Option<String>,
    /// The number of nodes of a new cluster: 1, 3 or 5 [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=5))]
    pub(crate) nodes: Option<u8>,
    /// Settings to merge into each node's trine.toml
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// One setting of trine.toml, such as timing.lease_ms=2000; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Remove a setting from each node's trine.toml, such as engine.parameters.work_mem; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(crate) unset: Vec<String>,
    /// Start the cluster from this data directory. Shut its database down cleanly first. The data directory
    /// is moved into the cluster's directory; for a volume, it is copied
    #[arg(long, value_name = "DIR")]
    pub(crate) adopt: Option<PathBuf>,
    /// How long to wait until the cluster is healthy, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 180, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
    /// Leave the started nodes running if the cluster does not become healthy
    #[arg(long)]
    pub(crate) keep: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DownArgs {
    /// The cluster's directory
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Delete the directory as well, with all data
    #[arg(long)]
    pub(crate) wipe: bool,
    /// How long the databases may take to stop before they are killed, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct LocalNodeArgs {
    /// The node's name
    #[arg(value_parser = value::node)]
    pub(crate) node: NodeName,
    /// The cluster's directory
    #[arg(long)]
    pub(crate) dir: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct StartNodeArgs {
    #[command(flatten)]
    pub(crate) node: LocalNodeArgs,
    /// Wait until the node's database runs, and show the progress
    #[arg(long)]
    pub(crate) wait: bool,
    /// How long to wait, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}
