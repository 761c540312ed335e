//! What can be typed.

mod applications;
mod backup;
mod check;
mod clone;
mod cluster;
mod database;
mod disk;
mod endpoints;
mod local;
mod members;
mod observe;
mod operate;
mod replica;
mod rotate;
mod setup;
mod site;
mod solo;
mod specification;
mod store;
mod token;
mod upgrade;
mod user_data;
mod value;
mod zone;

use clap::{Parser, Subcommand};

pub(crate) use applications::{DatabaseCommand, LoginArgs, NamedArgs, Right, TopArgs, UserCommand};
pub(crate) use backup::{
    BackupArgs, BackupCommand, CreateBackupArgs, DeleteBackupArgs, KeyFileArgs, RestoreArgs, RestoreTo,
    ShowBackupArgs, StoreArgs, StoreOrApiArgs, VerifyBackupArgs,
};
pub(crate) use check::CheckArgs;
pub(crate) use clone::{CloneArgs, CloneCommand, CloneFilesArgs, CloneStatusArgs};
pub(crate) use cluster::{ClusterArgs, OWN_CONFIG, OWN_DIR};
pub(crate) use database::{ExamineArgs, ImportArgs, SqlArgs};
pub(crate) use disk::{AcceptDiskArgs, DiskCommand, DiskNodeArgs};
pub(crate) use endpoints::{Driver, EndpointsArgs};
pub(crate) use local::{
    DownArgs, LocalCommand, LocalNodeArgs, LocalReplicaArgs, ScaleArgs, StartNodeArgs, UpArgs,
};
pub(crate) use members::{
    AddNodeArgs, JoinArgs, MemberChangeArgs, MoveNodeArgs, NewMachineArgs, RemoveNodesArgs,
};
pub(crate) use observe::{
    AcknowledgeArgs, AlarmsArgs, AlarmsCommand, AvailabilityArgs, ConsoleArgs, DoctorArgs, EventsArgs,
    LogsArgs, NotifyCommand, NotifyTestArgs, StatusArgs, VerifyArgs,
};
pub(crate) use operate::{
    DrillArgs, FailoverArgs, NodeArgs, NodeCommand, PauseArgs, RequestArgs, RestartArgs, SwitchoverArgs,
};
pub(crate) use replica::ReplicaArgs;
pub(crate) use rotate::{IssuerArgs, NewSecretArgs, PasswordOwner, RotateCommand};
pub(crate) use setup::{AdoptArgs, AgentArgs, CertArgs, InitArgs, NodeSpec, PrepareArgs, SecretsArgs};
pub(crate) use site::{FollowArgs, PromoteArgs, SiteArgs, SourceArgs};
pub(crate) use solo::SoloArgs;
pub(crate) use specification::{ApplyArgs, SetArgs, SettingsArgs, SettingsChangeArgs, UnsetArgs};
pub(crate) use store::{
    AddHoldArgs, CopyStoreArgs, GcArgs, HoldCommand, InitStoreArgs, RemoveHoldArgs, StoreCommand,
};
pub(crate) use token::TokenCommand;
pub(crate) use upgrade::UpgradeArgs;
pub(crate) use user_data::{LaunchRole, UserDataArgs};
pub(crate) use zone::{ZoneArgs, ZoneCommand};

use backup::{BACKUP_HELP, RESTORE_HELP};
use clone::CLONE_HELP;
use database::{IMPORT_HELP, SQL_HELP};
use observe::{ALARMS_HELP, AVAILABILITY_HELP, CONSOLE_HELP, DOCTOR_HELP, VERIFY_HELP};
use operate::DRILL_HELP;
use solo::AGENT_HELP;

const AFTER_HELP: &str = "\
On a node, commands find their cluster in /var/lib/trine. Elsewhere, set TRINE_API, TRINE_CA and \
TRINE_TOKEN, or use --dir for a local cluster. Durations take units: 500ms, 30s, 1h30m.

Exit codes: 0 success, 1 failure, 2 usage error, 3 refused for safety.";

/// Highly available PostgreSQL, MySQL, MariaDB or any other database, on three machines.
#[derive(Debug, Parser)]
#[command(name = "trine", version = env!("TRINE_VERSION"))]
#[command(max_term_width = 100)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: CliCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// A cluster of three nodes on this machine
    #[command(subcommand)]
    Local(LocalCommand),
    /// Create the directories of a real cluster's nodes: configuration, certificates, secrets
    Init(InitArgs),
    /// Print a file for cloud-init that launches a group of one, a replica or a node
    UserData(Box<UserDataArgs>),
    /// Check a node's configuration and its machine before starting the agent
    Check(CheckArgs),
    /// Create new certificates for a node: for a new address, or because its database has none
    Cert(CertArgs),
    /// Replace a password, the API token, certificates or the CA while the cluster serves
    #[command(subcommand)]
    Rotate(RotateCommand),
    /// Run this machine's node
    #[command(long_about = AGENT_HELP)]
    Agent(AgentArgs),
    /// Run as the parent of a database (started by the agent)
    #[command(hide = true)]
    Guard {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// List what would block the migration of a running server into a cluster, or differ afterwards
    Examine(ExamineArgs),
    /// Use an existing data directory for a new cluster, before its first start
    Adopt(AdoptArgs),
    /// Show this node's disks, or accept a new one
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Show the state of the cluster
    #[command(alias = "list")]
    Status(StatusArgs),
    /// Show what is wrong with the cluster, and what is known about it
    #[command(long_about = ALARMS_HELP)]
    Alarms(AlarmsArgs),
    /// Show how long the cluster was available in a month, and each outage with its events
    #[command(long_about = AVAILABILITY_HELP)]
    Availability(AvailabilityArgs),
    /// Test the notifications for alarms and events
    #[command(subcommand)]
    Notify(NotifyCommand),
    /// Show the cluster's decisions, with the evidence
    Events(EventsArgs),
    /// Show, search or follow the log of a node's database or agent
    #[command(alias = "log")]
    Logs(LogsArgs),
    /// Show the sessions of all nodes, what they wait for, and the costliest statements
    Top(TopArgs),
    /// Show the address of the web console, with a link that logs you in
    #[command(long_about = CONSOLE_HELP)]
    Console(ConsoleArgs),
    /// Find tables, settings and accounts that cause problems with replication
    #[command(long_about = DOCTOR_HELP)]
    Doctor(DoctorArgs),
    /// Show where the database's clients connect
    Endpoints(EndpointsArgs),
    /// Elect another primary now, without the help of the old one
    Failover(FailoverArgs),
    /// Stop the primary cleanly, and hand over to another node: clients wait, none is refused
    Switchover(SwitchoverArgs),
    /// Restart the database of one node, or of all nodes in turn
    #[command(long_about = operate::RESTART_HELP, alias = "reboot")]
    Restart(RestartArgs),
    /// Promote a second site, or perform the cutover of a migration
    #[command(long_about = site::PROMOTE_HELP)]
    Promote(PromoteArgs),
    /// Stop writes on this site, so that another can be promoted without data loss
    Demote(SiteArgs),
    /// Let this site follow the one that has replaced it, allow a second site, or cancel a migration
    Follow(FollowArgs),
    /// Run the migration from a server (started by the agent)
    #[command(hide = true)]
    FollowServer {
        /// The node's configuration
        #[arg(long, value_name = "FILE")]
        config: std::path::PathBuf,
    },
    /// Kill a standby's database on purpose, and measure what clients notice; with --primary, also the
    /// primary's
    #[command(long_about = DRILL_HELP)]
    Drill(DrillArgs),
    /// Upgrade the cluster to a new version of trine or of the database
    #[command(long_about = upgrade::UPGRADE_HELP)]
    Upgrade(UpgradeArgs),
    /// Show the settings with their sources, differences between nodes, and the history
    Settings(SettingsArgs),
    /// Change settings of the running cluster
    #[command(long_about = specification::SET_HELP)]
    Set(SetArgs),
    /// Reset settings that were changed with `trine set`
    Unset(UnsetArgs),
    /// Set the keys of a file, and unset all others
    Apply(ApplyArgs),
    /// Pause automatic repair for a time, or until `trine resume`; failovers still happen
    Pause(PauseArgs),
    /// Resume automatic repair after a pause, and end caution
    Resume(RequestArgs),
    /// Keep the primary and the readers out of a zone for a time
    #[command(subcommand)]
    Zone(ZoneCommand),
    /// Cancel the rebuild, restart, switchover or failover that is under way
    Cancel(RequestArgs),
    /// Take a base backup now, or inspect the backups
    #[command(long_about = BACKUP_HELP, alias = "snapshot")]
    Backup(BackupArgs),
    /// Restore to a point in time (PITR) from the store, into a new cluster or in place
    #[command(long_about = RESTORE_HELP)]
    Restore(RestoreArgs),
    /// Start a writable copy of a cluster in seconds, from its store
    #[command(long_about = CLONE_HELP)]
    Clone(CloneArgs),
    /// Serve the files of a clone (started by the agent)
    #[command(hide = true)]
    CloneFiles(CloneFilesArgs),
    /// Manage the backup store: its key, holds, expiry and copies
    #[command(subcommand)]
    Store(StoreCommand),
    /// Create, list and revoke tokens for viewers, operators and admins
    #[command(subcommand, long_about = token::TOKEN_HELP)]
    Token(TokenCommand),
    /// Show the token with which read replicas register; it permits nothing else
    ReplicaToken(ClusterArgs),
    /// Create, list or drop the databases of applications
    #[command(subcommand)]
    Database(DatabaseCommand),
    /// Create, list or drop the users of applications, or change a password
    #[command(subcommand)]
    User(UserCommand),
    /// Restore a dump, so that every node gets the data
    #[command(long_about = IMPORT_HELP)]
    Import(ImportArgs),
    /// Open the database's own shell on this machine's node, as a superuser
    #[command(long_about = SQL_HELP)]
    Sql(SqlArgs),
    /// Add, remove, replace or rebuild nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Compare the data of all nodes
    #[command(long_about = VERIFY_HELP)]
    Verify(VerifyArgs),
    /// Print a shell completion script
    #[command(after_help = "For the present session of bash: source <(trine completions bash)")]
    Completions {
        /// The shell
        #[arg(ignore_case = true)]
        shell: clap_complete::Shell,
    },
    /// Write the manual pages (for packages)
    #[command(hide = true)]
    Man {
        /// The directory for the pages
        #[arg(long, value_name = "DIR")]
        out: std::path::PathBuf,
    },
    /// Show the version
    Version,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
