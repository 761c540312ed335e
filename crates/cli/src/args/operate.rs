//! The arguments of the commands that change the cluster.

use clap::{Args, Subcommand};
use trine_protocol::NodeName;

use super::cluster::ClusterArgs;
use super::members::{AddNodeArgs, JoinArgs, MoveNodeArgs, NewMachineArgs, RemoveNodesArgs};
use super::value;

/// A request to a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct RequestArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// How long to wait until it is done, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

pub(super) const RESTART_HELP: &str = "\
Restart the database of one node, or of all nodes in turn.

Standbys restart one at a time, and only if the cluster can spare them. The primary hands over to a standby \
first, as in a switchover. The agents keep running.";

#[derive(Debug, Args)]
pub(crate) struct RestartArgs {
    /// The node
    #[arg(value_parser = value::node, required_unless_present = "all")]
    pub(crate) node: Option<NodeName>,
    /// Restart all nodes, the primary last
    #[arg(long, conflicts_with = "node")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) options: RequestArgs,
}

#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub(crate) options: RequestArgs,
    /// The new primary [default: the most advanced node]
    #[arg(long, value_name = "NODE", value_parser = value::node)]
    pub(crate) to: Option<NodeName>,
    /// Continue even if acknowledged commits may be lost: shows an estimate, then asks for confirmation
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "accept_data_loss")]
    pub(crate) yes: bool,
    /// Do not replay the commits that the new primary lacks from the store; they are lost
    #[arg(long, requires = "accept_data_loss")]
    pub(crate) ignore_store: bool,
    /// Let a primary without a standby take writes, until a standby is back [default: it only answers reads]
    #[arg(long, requires = "accept_data_loss")]
    pub(crate) write_alone: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SwitchoverArgs {
    #[command(flatten)]
    pub(crate) options: RequestArgs,
    /// The new primary [default: the best standby]
    #[arg(long, value_name = "NODE", value_parser = value::node)]
    pub(crate) to: Option<NodeName>,
    /// Change nothing: show the steps, how many sessions would move, and which would end
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not wait for DDL and long writes: cut off what still runs after 5 s
    #[arg(long)]
    pub(crate) force: bool,
}

pub(super) const DRILL_HELP: &str = "\
Kill a database on purpose, and measure what clients notice.

Four clients write rows through the writer endpoint into the drill's own schema, trine_drill, which is \
dropped at the end. Meanwhile, the database of a standby is killed. With --primary, a switchover follows, \
and then the primary's database is killed, which ends its clients' sessions. After each step, the cluster \
must become healthy without any command. The clients connect as `trine endpoints` says, with no other \
timeouts. The report shows for each step how long the worst of them could not write (RTO), and how many \
sessions moved and ended. At its end is the number of acknowledged rows that were lost (RPO), which must be \
0.

With --run, your own command takes the place of these steps, to measure any fault or maintenance: cut a \
cable, power off a machine, patch a host. The step lasts until the command has ended and the cluster has \
been healthy for 3 s. The command's output goes to stderr.

The drill is refused (exit code 3) if the cluster is not healthy, another request is under way, there is an \
alarm, or too few standbys would be left. The exit code is 1 if a row was lost, a pause was longer than its \
aim, the cluster did not become healthy, or the command of --run failed. Ctrl-C ends the drill and this \
command: the schema is dropped, and the results so far are shown.";

#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Include the primary: a switchover, then its database is killed. Asks for confirmation
    #[arg(long, group = "asks")]
    pub(crate) primary: bool,
    /// Run this shell command instead of the drill's own steps. Asks for confirmation
    #[arg(long, value_name = "COMMAND", group = "asks", conflicts_with_all = ["primary", "node"])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) run: Option<String>,
    /// Do not ask for confirmation
    #[arg(long, requires = "asks")]
    pub(crate) yes: bool,
    /// The standby [default: the first one in the sync rule]
    #[arg(long, value_name = "NODE", value_parser = value::node)]
    pub(crate) node: Option<NodeName>,
    /// The URI for the drill's clients, without TLS [default: the writer endpoint, as the role app]
    #[arg(long, value_name = "URI")]
    pub(crate) connect: Option<String>,
    /// The longest acceptable pause [default: 2 for a standby and a switchover; 5 for a volume's switchover,
    /// a failover and --run]
    #[arg(long, value_name = "SECONDS", value_parser = value::exact_seconds)]
    pub(crate) aim: Option<f64>,
    /// How long the cluster may take to be healthy again after each step, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 120, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    pub(crate) options: RequestArgs,
    /// The reason, which is shown to other operators
    #[arg(long, required_unless_present = "seconds")]
    pub(crate) reason: Option<String>,
    /// End the pause after this time, such as 30m or 2h
    #[arg(long = "for", value_name = "TIME", value_parser = value::seconds)]
    pub(crate) seconds: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Add a node, and create the one file that its machine needs
    Add(AddNodeArgs),
    /// Make this machine a node, with the file of `trine node add`
    Join(JoinArgs),
    /// Remove nodes, whether they run or not
    Remove(RemoveNodesArgs),
    /// Give a stopped node another address; it keeps its data
    Move(MoveNodeArgs),
    /// Copy the primary's data to a node again; its old data directory stays until the new one is complete
    Rebuild(RebuildArgs),
    /// Give a node another machine (--address), or let it join again after its state was lost
    Replace(NewMachineArgs),
    /// Create the secrets of a new cluster whose nodes use `trine node prepare`
    CreateSecrets(super::SecretsArgs),
    /// Fill a node's directory from read-only settings and secrets, before each start of its agent
    Prepare(super::PrepareArgs),
    /// The same as `trine status`
    #[command(hide = true)]
    List(super::StatusArgs),
    /// The same as `trine restart`
    #[command(hide = true, alias = "reboot")]
    Restart(RestartArgs),
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The node's name
    #[arg(value_parser = value::node)]
    pub(crate) node: NodeName,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// How long to wait until it is done, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 3600, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct RebuildArgs {
    #[command(flatten)]
    pub(crate) of: NodeArgs,
    /// Even if it is the last standby; writes then wait for the whole copy
    #[arg(long)]
    pub(crate) force: bool,
}
