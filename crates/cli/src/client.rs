//! What every client of the API needs: the name of its user, and the address of a node.

use trine_api::api_url;
use trine_config::Config;

/// The user of the command. With `sudo`, the user who called it.
pub(crate) fn user() -> Option<String> {
    ["SUDO_USER", "USER", "LOGNAME"].into_iter().find_map(variable)
}

/// An environment variable, without what a file from Windows adds to it. An empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    let text = std::env::var_os(name)?.to_string_lossy().trim_start_matches('\u{feff}').trim().to_owned();
    (!text.is_empty()).then_some(text)
}

/// The URL of a node's API.
pub(crate) fn node_api_url(config: &Config) -> String {
    api_url(config.me.socket_address(config.ports.api))
}
