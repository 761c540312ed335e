//! The arguments of `trine zone`.

use clap::{Args, Subcommand};

use super::cluster::ClusterArgs;
use super::operate::RequestArgs;
use super::value;

#[derive(Debug, Subcommand)]
pub(crate) enum ZoneCommand {
    /// Show the zones with their nodes, and which are avoided
    List(ClusterArgs),
    /// Move the primary and the readers out of a zone for a time; its nodes keep their data and votes
    Avoid {
        #[command(flatten)]
        args: ZoneArgs,
        /// For how long, such as 30m or 4h
        #[arg(long = "for", value_name = "TIME", value_parser = value::seconds)]
        seconds: u64,
    },
    /// Use an avoided zone again before its time is over
    Allow(ZoneArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ZoneArgs {
    /// The zone, as `trine zone list` names it
    pub(crate) zone: String,
    #[command(flatten)]
    pub(crate) options: RequestArgs,
    /// Only check the request, and say what it would do
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Accepted for scripts: nothing is asked
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}
