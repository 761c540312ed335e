//! The API client of a local cluster.

use trine_api::Client;

use super::cluster::{LocalCluster, load_api_token};
use crate::client::{node_api_url, user};
use crate::failure::CliResult;

impl LocalCluster {
    /// Creates a client for this cluster. If the user may not read the secrets, the client has no token and
    /// can only read the status and the events.
    pub(crate) fn client(&self) -> CliResult<Client> {
        let mut urls = Vec::new();
        let mut ca = None;
        // A node whose folder is lost must not keep anybody from replacing it.
        for node in self.nodes.iter().filter(|node| node.dir.exists()) {
            let config = node.config()?;
            urls.push(node_api_url(&config));
            ca = ca.or_else(|| Some(config.ca_cert()));
        }
        let token = self.nodes.iter().find_map(|n| load_api_token(n).ok());
        Ok(Client::new(&urls, token, ca.as_deref())?.with_user(user()))
    }
}
