//! The arguments of `trine upgrade`.

use clap::Args;

use super::cluster::ClusterArgs;
use super::value;

pub(super) const UPGRADE_HELP: &str = "Upgrade the cluster to the installed versions of trine and of the \
database.

Install them on every node first, or give each node an upgrade.command. The standbys restart one after the \
other. Then comes one switchover, and the former primary restarts. The upgrade stops at the first node that \
does not come back.

With --major, PostgreSQL gets its next major version. The primary rehearses pg_upgrade on a copy while it \
serves, and the command says how long clients will wait before it asks. Until the new version takes writes, \
any failure brings the old one back.

The cluster goes on without this command. Run it again to watch.";

#[derive(Debug, Args)]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// Upgrade PostgreSQL to this major version [default: the newest that is installed]
    #[arg(long, value_name = "VERSION")]
    pub(crate) major: Option<Option<u32>>,
    /// Only show the versions and the steps. With --major, also rehearse
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Begin in the next maintenance.window
    #[arg(long)]
    pub(crate) in_window: bool,
    /// Cancel the upgrade that is scheduled or in progress
    #[arg(long, conflicts_with_all = ["dry_run", "in_window"])]
    pub(crate) cancel: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// How long to wait for one step, in seconds or with a unit (5m) [default: 10m; with --major, no limit]
    #[arg(long, value_name = "SECONDS", value_parser = value::seconds)]
    pub(crate) timeout: Option<u64>,
}
