//! The arguments of the commands that show and change settings.

use std::path::PathBuf;

use clap::Args;

use super::RequestArgs;

pub(super) const SET_HELP: &str = "\
Change settings of the running cluster, on all nodes. The keys are those of trine.toml:

  trine set engine.parameters.work_mem=64MB endpoint.hold_ms=45s
  trine set engine.parameters.max_connections=300 --dry-run
  trine set members.n2.priority=50

Every node tries the values first. If they need a restart, the standbys restart one by one, and one \
switchover follows. A value with which a node does not start is rolled back.

Programs, paths and ports can be set only in each node's trine.toml.";

#[derive(Debug, Args)]
pub(crate) struct SettingsChangeArgs {
    #[command(flatten)]
    pub(crate) request: RequestArgs,
    /// Only say what would reload and what would restart
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask before a restart or a risky change
    #[arg(long)]
    pub(crate) yes: bool,
    /// Refuse the change unless this is the newest revision
    #[arg(long, value_name = "REVISION")]
    pub(crate) if_revision: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// The new values; `trine settings` lists the keys
    #[arg(required = true, value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    #[command(flatten)]
    pub(crate) options: SettingsChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UnsetArgs {
    /// The keys to reset to their value in trine.toml, or to their default
    #[arg(required = true, value_name = "KEY")]
    pub(crate) keys: Vec<String>,
    #[command(flatten)]
    pub(crate) options: SettingsChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// A trine.toml or a part of one, such as that of `trine settings --export`; - is the standard input
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) options: SettingsChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Show only the keys that contain this, with their meanings
    #[arg(group = "what")]
    pub(crate) key: Option<String>,
    /// Show who has changed what
    #[arg(long, group = "what")]
    pub(crate) history: bool,
    /// Print what has been set, as a file for `trine apply`
    #[arg(long, group = "what", conflicts_with = "json")]
    pub(crate) export: bool,
    /// Go back to the values as they were in this revision; 0 is before the first change
    #[arg(long, group = "what", value_name = "REVISION")]
    pub(crate) revert: Option<u64>,
    #[command(flatten)]
    pub(crate) options: SettingsChangeArgs,
}
