//! The arguments of the commands that only look.

use clap::{Args, Subcommand};
use trine_api::Month;

use super::cluster::ClusterArgs;
use super::value;

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Keep showing the present state
    #[arg(long, short)]
    pub(crate) watch: bool,
}

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// The node [default: the primary]
    #[arg(value_parser = value::node)]
    pub(crate) node: Option<trine_protocol::NodeName>,
    /// Show the agent's log, instead of the database's
    #[arg(long)]
    pub(crate) agent: bool,
    /// How many of the last lines to show, up to 1000
    #[arg(long, short = 'n', default_value_t = 100, value_name = "NUMBER")]
    pub(crate) lines: usize,
    /// Show only lines with this text, in upper or lower case
    #[arg(long, value_name = "TEXT")]
    pub(crate) grep: Option<String>,
    /// Keep showing new lines
    #[arg(long, short)]
    pub(crate) follow: bool,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

pub(super) const ALARMS_HELP: &str = "\
Show what is wrong with the cluster, and what is known about it.

When something goes wrong, every node checks its disk, its endpoint, and the agents and databases of the \
others. A problem that persists becomes an alarm (!): after 5 s without a primary, 30 s in which commits \
wait, 60 s without a node, and at once if a disk is nearly full. One that clears earlier leaves only an \
event. `?` marks what is still being investigated.";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct AlarmsArgs {
    #[command(subcommand)]
    pub(crate) command: Option<AlarmsCommand>,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmsCommand {
    /// Tell other operators that you are handling an alarm
    #[command(alias = "ack")]
    Acknowledge(AcknowledgeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AcknowledgeArgs {
    /// The alarm's id, such as standby-lost/n2
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Send a test to the targets of notifications, and show what they answer
    #[command(long_about = NOTIFY_TEST_HELP)]
    Test(NotifyTestArgs),
}

const NOTIFY_TEST_HELP: &str = "\
Send a test to the targets of notifications ([[notify]] in trine.toml), and show what they answer.

The node that answers this command sends an alarm with the name `test`, and its end right afterwards. The \
alarm has the lowest severity that the target gets, so it may page people.

Any node may have to tell people about an alarm. So run the test once for each node: --api URL.

The exit code is 0 if all targets have accepted the test, and 1 otherwise.";

#[derive(Debug, Args)]
pub(crate) struct NotifyTestArgs {
    /// The target's name in trine.toml [default: all targets]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

pub(super) const AVAILABILITY_HELP: &str = "\
Show how long the cluster was available in a month, and each outage with its events.

Every second, one of the nodes connects to the writer endpoint as a client and, on PostgreSQL, makes a \
commit. A minute is down if all connections in it have failed, and unknown if no node has tried. Beside the \
minutes, the seconds in which no write succeeded are counted. They are planned, and counted apart, if a \
person had asked for another primary. A month begins and ends in UTC.";

#[derive(Debug, Args)]
pub(crate) struct AvailabilityArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// The month, such as 2026-12 [default: the present month]
    #[arg(long, value_name = "MONTH")]
    pub(crate) month: Option<Month>,
}

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Keep showing new events
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Show the events after this number; 0: all events of the last 400 days [default: the latest 100 events]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) after: Option<u64>,
    /// Show the events since a time: an age such as 90m, 12h or 30d, a day such as 2026-12-01, or a day and a
    /// time
    #[arg(long, value_name = "TIME", value_parser = crate::since::parse_since, conflicts_with = "after")]
    pub(crate) since: Option<jiff::Timestamp>,
}

pub(super) const CONSOLE_HELP: &str = "\
Show the address of the web console, with a link that logs you in.

The link works once, within 5 minutes. Whoever opens the link can do everything that the token allows, for \
up to 12 hours. Every node has the console at the address of its API. You can also open this address without \
a link, and log in with the token: the api_token of a node's secrets.toml.";

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Open the console in this machine's browser
    #[arg(long)]
    pub(crate) open: bool,
}

pub(super) const DOCTOR_HELP: &str = "\
Find tables, settings and accounts that cause problems with replication.

Every node examines its database, within 10 s, and changes nothing. It looks for tables without a primary \
key, or whose content is lost with a node; events that do not run; settings that were changed after the \
database has started; roles whose commits wait for no standby; accounts that can write to a standby; \
different versions of trine; disks with less than 10 % of free space. For a database on a volume, only the \
last two are checked.

A critical finding is a critical alarm: clients fail, or will soon. A warning means that losing a node can \
lose data, or make recovery slow. A note describes something that may be intended. The agents also run these \
checks by themselves, and raise an alarm for what is urgent.

The exit code is 1 if a finding is critical or no node could be examined, and otherwise 0. A single node \
that could not be examined is reported as a warning.";

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

pub(super) const VERIFY_HELP: &str = "Compare the data of all nodes. Clients can write meanwhile.

PostgreSQL is compared by pages, MariaDB and MySQL by rows, indexes and definitions, and volumes by files. \
If two nodes agree and the third differs, the third is repaired or rebuilt; if that is the primary, another \
node takes over first. Any other difference raises an alarm, and `trine doctor` says what to do.

The cluster also compares by itself, slowly: after a crash, and once a day (engine.verify_every_h), or \
once a week for a volume (volume.verify_every_h).

The exit code is 0 if all nodes have the same data, possibly after a repair, and 1 if a difference remains \
or the comparison is incomplete. Ctrl-C stops waiting, but the comparison continues.

During a migration by logical or binlog replication, the cluster first compares itself with the source.";

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// How long to wait until it is done, in seconds or with a unit (5m)
    #[arg(long, default_value_t = 86_400, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: u64,
}
