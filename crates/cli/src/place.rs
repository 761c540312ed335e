//! Finds what `--config` or `--dir` names. Without them, this is the machine's own node.

use std::path::{Path, PathBuf};

use trine_config::{CONFIG_FILE, Config};
use trine_solo::SoloFolder;

use crate::api_address;
use crate::args::{OWN_CONFIG, OWN_DIR};
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;

/// The files that a command is about.
pub(crate) enum Place {
    Node(Box<Config>),
    /// The folder of a group of one.
    Solo(PathBuf),
    Local(LocalCluster),
}

impl Place {
    /// `None`: nothing is named, and this machine has no node.
    pub(crate) fn find(config: Option<&Path>, dir: Option<&Path>) -> CliResult<Option<Self>> {
        let node = |file: &Path| match Config::load(file) {
            Ok(config) => Ok(Some(Self::Node(Box::new(config)))),
            Err(error) if is_missing(file) => Err(Failure::from(error).hint(FLAGS_HINT)),
            Err(error) => Err(error.into()),
        };
        if let Some(file) = config {
            return node(file);
        }
        let folder = dir.unwrap_or(Path::new(OWN_DIR));
        if SoloFolder::is_at(folder) {
            return Ok(Some(Self::Solo(folder.to_owned())));
        }
        let file = folder.join(CONFIG_FILE);
        match LocalCluster::open(folder) {
            Ok(cluster) => Ok(Some(Self::Local(cluster))),
            Err(_) if !is_missing(&file) => node(&file),
            Err(_) if dir.is_none() => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// For a command that works on a node's data or store, without the API. It is refused if the user may
    /// mean another cluster than the one that it would change.
    pub(crate) fn here(config: Option<&Path>, dir: Option<&Path>) -> CliResult<Self> {
        let place = Self::find(config, dir)?.ok_or_else(no_cluster)?;
        if let (Self::Node(node), Some(dir)) = (&place, dir)
            && node.dir.canonicalize().ok() != dir.canonicalize().ok()
        {
            let message = format!("{} is for the directory {}", node.file.display(), node.dir.display());
            return Err(
                Failure::wrong_use(message).hint("run the command on the node, with its own directory")
            );
        }
        let addresses = api_address::from_variable();
        if config.is_none() && dir.is_none() && !addresses.is_empty() {
            let node = place.config()?;
            if !api_address::are_members(&api_address::urls(&addresses, Some(&node)), &node) {
                return Err(Failure::wrong_use(format!(
                    "this command would use this machine's cluster {}, but TRINE_API has other addresses",
                    node.cluster
                ))
                .hint(format!("unset TRINE_API, or add --config {}", node.file.display())));
            }
        }
        Ok(place)
    }

    /// The node's configuration. For a local cluster, this is that of the first node.
    pub(crate) fn config(&self) -> CliResult<Config> {
        match self {
            Self::Node(config) => Ok(Config::clone(config)),
            Self::Solo(dir) => crate::solo::config_in(dir)?.ok_or_else(no_cluster),
            Self::Local(cluster) => cluster.nodes.first().ok_or_else(no_cluster)?.config(),
        }
    }
}

const FLAGS_HINT: &str = "use --config with a node's trine.toml, or --dir with a local cluster's directory";

pub(crate) fn no_cluster() -> Failure {
    Failure::wrong_use(format!("no cluster is given, and this machine has no {OWN_CONFIG}")).hint(FLAGS_HINT)
}

/// A file in a folder that the user may not enter does not count as missing.
fn is_missing(file: &Path) -> bool {
    file.metadata().is_err_and(|error| error.kind() != std::io::ErrorKind::PermissionDenied)
}
