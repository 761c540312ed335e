//! Finds the cluster that a command is about, and creates a client for it.
//!
//! Flags come first, then the variables, then this machine's node.

use std::path::{self, Path, PathBuf};

use trine_api::{Client, Uris};
use trine_config::{Config, SECRETS_FILE, Secrets, typed};

use crate::api_address;
use crate::args::ClusterArgs;
use crate::client::{node_api_url, user, variable};
use crate::create::io_failure;
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;
use crate::place::{self, Place};

/// The environment variable that may contain the token.
const TOKEN_VARIABLE: &str = "TRINE_TOKEN";

/// The cluster that a command is about.
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// Set if the cluster is a local one.
    pub(crate) local: Option<LocalCluster>,
    /// This machine's copy of the cluster's CA. `None`: the agent is on this machine.
    ca: Option<PathBuf>,
}

impl Connection {
    /// Makes the URIs name this machine's copy of the CA, instead of the agent's.
    pub(crate) fn with_own_ca(&self, uris: Uris) -> Uris {
        match self.ca.as_ref().filter(|_| uris.ca_file.is_some()).and_then(|ca| path::absolute(ca).ok()) {
            Some(ca) => uris.with_tls(Some(&ca.to_string_lossy())),
            None => uris,
        }
    }
}

/// Creates a client for the cluster that the arguments name.
pub(crate) fn to_cluster(target: &ClusterArgs) -> CliResult<Connection> {
    let addresses = target.addresses();
    let place = Place::find(target.config.as_deref(), target.dir.as_deref());
    if !addresses.is_empty() {
        let node = place.and_then(|place| place.as_ref().map(Place::config).transpose());
        // A mistake in this machine's trine.toml must not keep anybody from reaching a cluster.
        let node = if target.names_files() { node? } else { node.unwrap_or_default() };
        let urls = api_address::urls(&addresses, node.as_ref());
        // The node's token goes only to its own cluster.
        return to_urls(target, &urls, node.filter(|node| api_address::are_members(&urls, node)).as_ref());
    }
    let without_files = |failure: Failure| match target.names_files() {
        true => failure,
        false => failure.add_hint("or set TRINE_API, TRINE_CA and TRINE_TOKEN"),
    };
    let place = place.map_err(without_files)?.ok_or_else(|| {
        place::no_cluster().add_hint(
            "from another machine, set TRINE_API, TRINE_CA and TRINE_TOKEN, or use --api, --ca and \
             --token-file",
        )
    })?;
    let has_token = target.token_file.is_some() || target.dir.is_none() && variable(TOKEN_VARIABLE).is_some();
    match place {
        Place::Solo(dir) if !has_token => {
            Ok(Connection { client: crate::solo::client(&dir)?, local: None, ca: None })
        }
        Place::Local(cluster) if !has_token => {
            Ok(Connection { client: cluster.client()?, local: Some(cluster), ca: None })
        }
        place => {
            let node = place.config()?;
            // The other nodes answer while this one is down.
            let (mut urls, own) = (node.api_urls(), node_api_url(&node));
            urls.sort_by_key(|url| *url != own);
            to_urls(target, &urls, Some(&node))
        }
    }
}

/// `node` is a member of the cluster at `urls`.
fn to_urls(target: &ClusterArgs, urls: &[String], node: Option<&Config>) -> CliResult<Connection> {
    let folder = node.map(folder_of);
    let named = folder.filter(|_| target.names_files());
    let ca_in = |folder: &Path| folder.join("tls/ca.pem");
    let ca = target.ca.clone().or(named.map(ca_in));
    let ca = ca.or(variable("TRINE_CA").map(PathBuf::from)).or(folder.map(ca_in));
    let own = folder.map(|folder| Secrets::load(&folder.join(SECRETS_FILE)).map(|secrets| secrets.api_token));
    let token = match (&target.token_file, variable(TOKEN_VARIABLE), own) {
        (Some(path), _, _) => Some(read_token(path)?),
        (None, _, Some(Ok(token))) if named.is_some() => Some(token),
        (None, Some(text), _) => Some(checked_token(&text, TOKEN_VARIABLE)?),
        // Some requests need no token.
        (None, None, own) if !target.api.is_empty() => own.and_then(Result::ok),
        (None, None, own) => own.transpose().map_err(|e| Failure::from(e).add_hint("or set TRINE_TOKEN"))?,
    };
    Ok(Connection { client: Client::new(urls, token, ca.as_deref())?.with_user(user()), local: None, ca })
}

/// The folder with a node's token and CA. It may still be where `trine init` has created it.
pub(crate) fn folder_of(node: &Config) -> &Path {
    let is_complete = |folder: &&Path| folder.join(SECRETS_FILE).exists() && folder.join("tls").exists();
    node.file.parent().filter(is_complete).unwrap_or(&node.dir)
}

/// Reads a node's secrets.toml, or a file that contains only the token.
fn read_token(path: &Path) -> CliResult<String> {
    let text = typed::read_text(path).map_err(|e| io_failure("read", path, &e))?;
    let token = if text.contains("api_token") { Secrets::load(path)?.api_token } else { text };
    checked_token(&token, path.display())
}

fn checked_token(text: &str, source: impl std::fmt::Display) -> CliResult<String> {
    let token = text.trim();
    let why = match token.chars().find(|c| !c.is_ascii_graphic()) {
        Some(odd) => format!("it has the character {odd:?}"),
        None if token.is_empty() => "it is empty".to_owned(),
        None => return Ok(token.to_owned()),
    };
    Err(Failure::wrong_use(format!("{source} contains no valid token: {why}"))
        .hint("use a token of `trine token create`, or the api_token of a node's secrets.toml"))
}
