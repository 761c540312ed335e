//! What every client of the API needs: the name of its user, and the address of a node.

use trine_api::api_url;
use trine_config::Config;

/// The user of the command. With `sudo`, the user who called it.
pub(crate) fn user() -> Option<String> {
    ["SUDO_USER", "USER", "LOGNAME"]
        .iter()
        .find_map(|name| std::env::var(name).ok().filter(|u| !u.is_empty()))
}

/// The URL of a node's API.
pub(crate) fn node_api_url(config: &Config) -> String {
    api_url(config.me.socket_address(config.ports.api))
}
