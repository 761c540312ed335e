//! The arguments of `trine check`.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "Run it as the agent's user. It changes nothing, and the agent may be running.\n\
    Exit codes: 0 no errors, 1 the machine is not ready, 2 the file is wrong.")]
pub(crate) struct CheckArgs {
    /// The node's configuration, or an edited copy of it
    #[arg(long, value_name = "FILE", default_value = super::cluster::OWN_CONFIG)]
    pub(crate) config: PathBuf,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}
