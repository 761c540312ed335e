//! The arguments that say which cluster a command is for.

use std::path::PathBuf;

use clap::Args;

/// Which cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClusterArgs {
    /// A local cluster's folder, or that of a group of one
    #[arg(long, conflicts_with_all = ["api", "token_file", "ca"])]
    pub(crate) dir: Option<PathBuf>,
    /// The API of a node; may be repeated
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(crate) api: Vec<String>,
    /// A file that contains the token, or a node's secrets.toml [default: the variable TRINE_TOKEN]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The certificate of the cluster's CA, for https
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}
