//! The arguments of the commands that change the members.

use std::path::PathBuf;

use clap::Args;
use trine_platform::HostAddress;
use trine_protocol::NodeName;

use super::cluster::ClusterArgs;
use super::value;

#[derive(Debug, Args)]
pub(crate) struct MemberChangeArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Say what would happen, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// How long to wait until it is done, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 3600, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct NewMachineArgs {
    /// The node's name
    #[arg(value_parser = value::node)]
    pub(crate) node: NodeName,
    /// The IP address or host name of the new machine
    #[arg(long)]
    pub(crate) address: Option<HostAddress>,
    /// The zone of the new machine
    #[arg(long)]
    pub(crate) zone: Option<String>,
    /// The file to create for `trine node join`. Without it, a local cluster starts the node itself [default:
    /// NODE.join]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// The directory with ca.pem and ca.key, which `trine init` has created [default: ca beside the node
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) ca_dir: Option<PathBuf>,
    /// For the agent, which has already locked out the old machine: only print the file for the new one
    #[arg(long, hide = true)]
    pub(crate) print_file: bool,
    #[command(flatten)]
    pub(crate) options: MemberChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AddNodeArgs {
    #[command(flatten)]
    pub(crate) machine: NewMachineArgs,
    /// From 0 (never the primary) to 1000 [default: 100]
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub(crate) priority: Option<u32>,
    /// Never give the node a vote
    #[arg(long)]
    pub(crate) no_vote: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveNodesArgs {
    /// The nodes' names
    #[arg(required = true, value_name = "NODE", value_delimiter = ',', value_parser = value::node)]
    pub(crate) nodes: Vec<NodeName>,
    #[command(flatten)]
    pub(crate) options: MemberChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct MoveNodeArgs {
    /// The node's name
    #[arg(value_parser = value::node)]
    pub(crate) node: NodeName,
    /// Its new IP address or host name
    #[arg(long)]
    pub(crate) address: HostAddress,
    #[command(flatten)]
    pub(crate) options: MemberChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The file that `trine node add` or `trine node replace --address` has created
    pub(crate) file: PathBuf,
    /// The node directory: a new or an empty one [default: as on the other nodes]
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Only fill the directory, and do not start the agent
    #[arg(long)]
    pub(crate) no_start: bool,
    /// How long to wait until the node streams, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 86_400, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}
