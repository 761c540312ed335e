//! The arguments that say which cluster a command is for.

use std::path::PathBuf;

use clap::Args;

/// The folder of this machine's node.
pub(crate) const OWN_DIR: &str = "/var/lib/trine";
/// The configuration of this machine's node.
pub(crate) const OWN_CONFIG: &str = "/var/lib/trine/trine.toml";

/// Which cluster.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ClusterArgs {
    /// A local cluster's directory, or that of a node or a group of one
    #[arg(long, conflicts_with_all = ["config", "api", "token_file", "ca"])]
    pub(crate) dir: Option<PathBuf>,
    /// A node's configuration [default: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The API of a node, as a host or a URL; may be repeated [default: the variable TRINE_API]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(crate) api: Vec<String>,
    /// A file that contains the token, or a node's secrets.toml [default: the variable TRINE_TOKEN]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The certificate of the cluster's CA, for https [default: the variable TRINE_CA]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

impl ClusterArgs {
    pub(crate) fn names_files(&self) -> bool {
        self.dir.is_some() || self.config.is_some()
    }

    /// The addresses of `--api`. Those of the variable count only if no flag names a cluster.
    pub(crate) fn addresses(&self) -> Vec<String> {
        if self.api.is_empty() && !self.names_files() {
            return crate::api_address::from_variable();
        }
        self.api.clone()
    }
}
