//! Finds the cluster that a command is about, and creates a client for it.

use std::fs;

use trine_api::Client;
use trine_config::Secrets;
use trine_solo::SoloFolder;

use crate::args::ClusterArgs;
use crate::client::user;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;

/// The environment variable that may contain the token.
const TOKEN_VARIABLE: &str = "TRINE_TOKEN";

/// The cluster that a command is about.
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// Set if the cluster is a local one.
    pub(crate) local: Option<LocalCluster>,
}

/// Creates a client for the cluster that the arguments name.
pub(crate) fn to_cluster(target: &ClusterArgs) -> CliResult<Connection> {
    if let Some(dir) = &target.dir {
        if SoloFolder::is_at(dir) {
            return Ok(Connection { client: crate::solo::client(dir)?, local: None });
        }
        let cluster = LocalCluster::open(dir)?;
        return Ok(Connection { client: cluster.client()?, local: Some(cluster) });
    }
    if target.api.is_empty() {
        return Err(Failure::wrong_use("no cluster is given")
            .hint("use --dir DIR for a local cluster, or --api URL --token-file FILE for a real one"));
    }
    let token = match &target.token_file {
        Some(path) => {
            let text = fs::read_to_string(path).map_err(|e| io_failure("read", path, &e))?;
            // The file is either a node's secrets.toml, or contains only the token.
            let token = if text.contains("api_token") {
                Secrets::load(path)?.api_token
            } else {
                text.trim().to_owned()
            };
            Some(token)
        }
        None => std::env::var(TOKEN_VARIABLE).ok().filter(|t| !t.is_empty()),
    };
    if token.as_ref().is_some_and(|t| t.is_empty() || !t.chars().all(|c| c.is_ascii_graphic())) {
        let file = target.token_file.as_ref();
        let place = file.map_or_else(|| TOKEN_VARIABLE.to_owned(), |p| p.display().to_string());
        return Err(Failure::wrong_use(format!("{place} contains no valid token"))
            .hint("use the api_token of a node's secrets.toml"));
    }
    let client = Client::new(&target.api, token, target.ca.as_deref())?.with_user(user());
    Ok(Connection { client, local: None })
}
